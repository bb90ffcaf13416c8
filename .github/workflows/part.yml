# Runs one part of scripts/check on Debian 12, and keeps the logs of failed tests.
name: part

on:
  workflow_call:
    inputs:
      part:
        type: string
        required: true
      minutes:
        type: number
        required: true

permissions:
  contents: read

jobs:
  check:
    name: ${{ inputs.part }}
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ inputs.minutes }}
    container:
      image: debian:12
      # The tests create network namespaces and mounts. The lab puts overlays into /tmp, which therefore must not be one itself.
      options: --privileged --init --volume /tmp
    steps:
      # Without git, the checkout would be an archive, which lacks the old releases.
      - name: Install git
        run: apt-get update && apt-get install -y --no-install-recommends ca-certificates curl git
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
          persist-credentials: false
      - name: Trust the checkout, which belongs to another user
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - if: inputs.part != 'quick'
        uses: actions/setup-node@v4
        with:
          node-version: 26
      - if: inputs.part == 'kafka' || inputs.part == 'keycloak' || inputs.part == 'libraries' || inputs.part == 'workflow'
        uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - if: inputs.part == 'kafka' || inputs.part == 'keycloak' || inputs.part == 'libraries'
        name: Install Python, Go, Java and Maven
        run: |
          micromamba create -y -p /opt/tools --override-channels -c conda-forge python=3.15 go-nocgo=1.27 openjdk=25 maven=3.10
          echo /opt/tools/bin >>"$GITHUB_PATH"
      - name: Run the tests
        env:
          PART: ${{ inputs.part }}
        run: scripts/check "$PART"
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: logs-${{ inputs.part }}
          path: /tmp/bilrost-check-*
          retention-days: 14
