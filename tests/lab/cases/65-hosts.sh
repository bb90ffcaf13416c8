#!/bin/bash
# the first host is lost, hosts get other addresses, one creates a cluster by mistake, two leave one after the other
# After 60-members: h1, h2 and h4 are the cluster, h3 is alone.
three_voters() { on "$1" 'all=$(bilrostctl --json range); test "$(grep -o "\"liveVoters\":3" <<<"$all" | wc -l)" -ge 3 && ! grep -q "\"liveVoters\":[012]," <<<"$all"'; }
says() { on "$1" "bilrostctl status; true" | grep -q -- "$2"; }
seeds() { on "$1" 'grep "^  seedEndpoints" /etc/bilrost/conf.d/50-cluster.conf'; }
seeds_have() { seeds "$1" | grep -qF "$2:8899" && ! seeds "$1" | grep -qF "$3:8899"; }
alive_at() { on "$1" "bilrostctl cluster | grep '$2:8899 *alive'"; }
move() { # HOST FROM TO
    on "$1" "ip addr add $3/24 dev eth0; ip addr del $2/24 dev eth0; ip addr replace $3/24 dev eth0"
}
line_of() { on "$1" 'bilrost-setup token' 2>/dev/null | grep '^bilrost-setup join'; }
on h1 'mosquitto_pub -V 5 -t hosts/1 -m dear -r -q 1'

# The data directory of h3 is a separate disk, which cannot be renamed.
on h3 'systemctl stop bilrostd; rm -rf /var/lib/bilrost/*; mkdir -p /var/lib/bilrost; mount -t tmpfs -o size=500m tmpfs /var/lib/bilrost
    chown bilrost:bilrost /var/lib/bilrost; chmod 750 /var/lib/bilrost; systemctl start bilrostd'
check "h3: init by mistake" on h3 'bilrost-setup init'
check "h3: leave undoes it" on h3 'bilrost-setup leave'
check "h3: join" on h3 "$(line_of h1)"
check "h3 has the users and tokens of the cluster" test "$(on h1 'bilrostctl user; cat /etc/bilrost/api-tokens')" = "$(on h3 'bilrostctl ready >/dev/null && bilrostctl user; cat /etc/bilrost/api-tokens')"
check "each range has three voters" soon 60 three_voters h2

"$HOSTS" kill h1
check "h1 is lost: status names it and exits with an error" soon 30 says h2 'is dead'
not on h2 'bilrostctl status' >/dev/null || check "status exits with an error" false
check "h2: without a CA, token explains how to get one" on h2 'bilrost-setup token 2>&1 | grep "bilrost-setup take-ca here first"'
check "h2: take-ca" on h2 'bilrost-setup take-ca'
check "h2: forget h1" on h2 'bilrost-setup forget 10.77.0.11'
check "the replicas of h1 are replaced within a minute" soon 60 three_voters h2
check "h1 starts again and logs why it is rejected" "$HOSTS" start h1
check "h1: status shows the cause and the solution" soon 60 says h1 'not joined: .*rejected this node'
check "h1: leave" on h1 'bilrost-setup leave'
check "h1: join, with a line of h2" on h1 "$(line_of h2)"
check "h1 is ready" soon 60 is_serving h1

on h4 'rm -f /etc/bilrost/conf.d/60-lab.conf'
move h4 10.77.0.14 10.77.0.54
check "h4: move to another address" on h4 'bilrost-setup move 10.77.0.54'
check "h2 reaches it there" soon 30 alive_at h2 10.77.0.54
check "the other hosts update their seeds" soon 180 seeds_have h2 10.77.0.54 10.77.0.14
for h in h1 h2 h3 h4; do on $h 'sed -i "s/^10.77.0.14 /10.77.0.54 /" /etc/hosts'; done
check "h4: move to a name" on h4 'bilrost-setup move h4'
move h4 10.77.0.54 10.77.0.14
for h in h1 h2 h3 h4; do on $h 'sed -i "s/^10.77.0.54 /10.77.0.14 /" /etc/hosts'; done
check "the name gets another address: no command is needed" soon 90 alive_at h2 10.77.0.14

check "h3 leaves" on h3 'bilrost-setup leave'
check "h4: leave with two remaining nodes needs an option" on h4 'bilrost-setup leave 2>&1 | grep -- --fewer-replicas'
check "h4: an interrupted leave is undone" on h4 'timeout -s INT 0.5 bilrost-setup leave --fewer-replicas; sleep 1; test -e /etc/bilrost/conf.d/50-cluster.conf'
check "h4 is ready" soon 60 is_serving h4
check "h4 leaves" on h4 'bilrost-setup leave --fewer-replicas'
check "h2 has the only CA: leave is refused" on h2 'bilrost-setup leave --fewer-replicas 2>&1 | grep "take-ca on another node first"'
for h in h1 h2; do check "$h is ready" soon 40 is_serving $h; done
check "no message was lost" on h2 'timeout 10 mosquitto_sub -t hosts/1 -C 1 | grep dear'
check "h3: check reports old data, and clean deletes it" on h3 'bilrost-setup check | grep "^note  old data" && bilrost-setup clean && ! ls -d /var/lib/bilrost.before-* /var/lib/bilrost/before-*'
# A later case cuts the power of h3, which would empty this disk.
check "h3 on its own disk again" on h3 'systemctl stop bilrostd && umount /var/lib/bilrost'
