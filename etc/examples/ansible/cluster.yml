# Installs Bilrost on the hosts of the group `bilrost`, forms a cluster, and gives it the definitions beside this file.
# The hosts need Python, and the package repository that INSTALL describes. A second run changes nothing.
#
#     mkdir -m 700 passwords && for user in sensor backend; do openssl rand -hex 16 >passwords/$user; done
#     ansible-playbook --become -i INVENTORY cluster.yml
#
# ansible-vault can encrypt the files in passwords/.
- name: Bilrost cluster
  hosts: bilrost
  any_errors_fatal: true
  vars:
    bilrost_first: "{{ groups.bilrost[0] }}"  # it has the certificate authority
    bilrost_expose: --self-signed  # or --acme NAME, or --cert FILE --key FILE
    bilrost_exposed: /etc/bilrost/ansible-expose
    bilrost_cluster_conf: /etc/bilrost/conf.d/50-cluster.conf
  tasks:
    - name: Install the package
      ansible.builtin.package:
        name: bilrost

    # Also those outside of --limit.
    - name: Find the hosts that are nodes
      ansible.builtin.stat:
        path: "{{ bilrost_cluster_conf }}"
      delegate_to: "{{ item }}"
      loop: "{{ groups.bilrost }}"
      run_once: true
      register: confs

    - name: List them
      ansible.builtin.set_fact:
        bilrost_nodes: "{{ confs.results | selectattr('stat.exists') | map(attribute='item') }}"

    - name: Do not create a second cluster
      ansible.builtin.assert:
        that: bilrost_first in bilrost_nodes or not bilrost_nodes
        fail_msg: The first host is new. Run bilrost-setup take-ca on a node, and put that node first in the inventory.
        quiet: true

    # Nobody needs the password of the first user, as the import removes that user.
    - name: Create the cluster
      ansible.builtin.command:
        cmd: bilrost-setup init --close-local --password-file -
        stdin: "{{ lookup('ansible.builtin.password', '/dev/null') }}"
        creates: "{{ bilrost_cluster_conf }}"
      when: inventory_hostname == bilrost_first

    - name: Join it
      when: inventory_hostname != bilrost_first and inventory_hostname not in bilrost_nodes and not ansible_check_mode
      throttle: 1
      block:
        - name: Get a join line
          ansible.builtin.command: bilrost-setup token --uses 1 --valid 10m
          delegate_to: "{{ bilrost_first }}"
          register: token

        - name: Run it
          ansible.builtin.command: "{{ token.stdout }}"

    - name: Read the options of the last run
      ansible.builtin.shell: test -f /etc/bilrost/conf.d/60-listeners.conf && cat {{ bilrost_exposed }}
      register: exposed
      check_mode: false
      changed_when: false
      failed_when: false

    - name: Let clients in
      when: exposed.stdout != bilrost_expose
      block:
        # With --console, this restarts the broker. So each host first waits until the cluster can spare its node.
        # Another node may be stopping, which takes up to drain_seconds (900) with a large fleet.
        # expose keeps earlier options, so the default address and ports come first. To replace a certificate by a
        # self-signed one, add --name.
        - name: Run expose
          ansible.builtin.shell: >-
            timeout 1500 sh -c 'until bilrostctl may-stop; do sleep 2; done' &&
            bilrost-setup expose --bind '*' --tls-port 8883 --wss-port 8443 {{ bilrost_expose }}
          throttle: 1

        - name: Close the console
          when: "'--console' in exposed.stdout and '--console' not in bilrost_expose"
          ansible.builtin.shell: >-
            timeout 1500 sh -c 'until bilrostctl may-stop; do sleep 2; done' &&
            rm -f /etc/bilrost/conf.d/61-console.conf && systemctl restart bilrostd
          throttle: 1

        - name: Record its options
          ansible.builtin.copy:
            content: "{{ bilrost_expose }}"
            dest: "{{ bilrost_exposed }}"
            mode: "0600"

    - name: Wait until the node is ready
      ansible.builtin.command: bilrostctl ready
      register: ready
      until: ready is success
      retries: 60
      delay: 1
      changed_when: false

    - name: Apply the definitions
      when: inventory_hostname == bilrost_first
      check_mode: false
      block:
        - name: Create a private directory
          ansible.builtin.tempfile:
            state: directory
            path: /run
          register: stage
          changed_when: false

        - name: Copy the definitions and passwords
          ansible.builtin.copy:
            src: "{{ item }}"
            dest: "{{ stage.path }}/"
            mode: "0600"
          loop: [definitions.jsonl, passwords]
          diff: false
          changed_when: false

        - name: Import them
          ansible.builtin.command: bilrostctl import --json --prune {{ '--dry-run' if ansible_check_mode else '' }} {{ stage.path }}/definitions.jsonl
          register: result
          changed_when: result.rc == 0 and (result.stdout | from_json).changed
      always:
        - name: Remove the copies
          ansible.builtin.file:
            path: "{{ stage.path }}"
            state: absent
          changed_when: false
