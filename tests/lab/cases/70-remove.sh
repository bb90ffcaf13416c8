#!/bin/bash
# remove, install again, purge: data stay unless their removal was confirmed
# one host
on h1 'systemctl is-active -q bilrostd || DEBIAN_FRONTEND=noninteractive apt-get install -y -qq bilrost mosquitto-clients >/dev/null' >/dev/null
# A node leaves its cluster first: its data belongs to the cluster and cannot be used by a single node.
if on h1 'test -e /etc/bilrost/conf.d/50-cluster.conf'; then
    check "h1 leaves the cluster" on h1 'rm -f /etc/bilrost/conf.d/60-lab.conf; bilrost-setup leave --force'
    check "and is ready as a single node" soon 40 is_serving h1
fi
on h1 'mosquitto_pub -V 5 -t keep/1 -m kept -r -q 1'
check "apt-get remove stops it" on h1 'apt-get -y -q remove bilrost && ! systemctl is-active bilrostd && test ! -e /usr/sbin/bilrostd'
check "data and configuration stay" on h1 'test -e /var/lib/bilrost/FORMAT -a -e /etc/bilrost/bilrostd.conf'
check "installed again, it has its old data" on h1 'DEBIAN_FRONTEND=noninteractive apt-get -y -q install bilrost </dev/null &&
    timeout 10 mosquitto_sub -t keep/1 -C 1 | grep kept'
check "purge without an answer keeps the data and reports it" on h1 'DEBIAN_FRONTEND=noninteractive apt-get -y -q purge bilrost </dev/null 2>&1 | grep "was kept" &&
    test -e /var/lib/bilrost/FORMAT -a ! -e /etc/bilrost/bilrostd.conf'
check "no unit, no link and no process is left" on h1 '! ls /etc/systemd/system/*.wants/bilrost* 2>/dev/null && ! pgrep -u bilrost && test ! -e /run/bilrost'
check "installed after a purge, it has its old data" on h1 'DEBIAN_FRONTEND=noninteractive apt-get -y -q install bilrost </dev/null &&
    timeout 10 mosquitto_sub -t keep/1 -C 1 | grep kept'
check "purge with a yes removes the data" on h1 'echo "bilrost bilrost/remove-data boolean true" | debconf-set-selections
    DEBIAN_FRONTEND=noninteractive apt-get -y -q purge bilrost </dev/null && test ! -e /var/lib/bilrost -a ! -e /etc/bilrost'

# A newcomer starts over while the join line is still valid.
check "a new first host waits for others, and has a hook for certbot" on h1 'DEBIAN_FRONTEND=noninteractive apt-get -y -q install bilrost </dev/null &&
    bilrost-setup init && systemctl is-active bilrost-enrol && install -D /dev/null /etc/letsencrypt/renewal-hooks/deploy/bilrost'
check "a purge leaves neither" on h1 'echo "bilrost bilrost/remove-data boolean true" | debconf-set-selections
    DEBIAN_FRONTEND=noninteractive apt-get -y -q purge bilrost </dev/null &&
    ! systemctl is-active bilrost-enrol && test ! -e /etc/letsencrypt/renewal-hooks/deploy/bilrost'
