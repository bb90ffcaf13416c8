# The other parts of the full suite, each night. tests/docs compares this list with scripts/check.
name: nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  full:
    strategy:
      fail-fast: false
      matrix:
        part: [asan, unit, tsan, canaries, storage, sick, greedy, slow, timing, large, libraries, setup, console, keycloak, kafka, workflow, demo, lab]
    uses: ./.github/workflows/part.yml
    with:
      part: ${{ matrix.part }}
      minutes: 180
