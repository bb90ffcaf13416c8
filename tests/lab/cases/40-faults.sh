#!/bin/bash
# under load: kill -9, power failure, partition, watchdog, full disk; no acknowledged message is lost
for qos in 1 2; do bench "faults$qos" $qos 75 h1 h2 h3; done
sleep 5
before=$(main_pid h1)
on h1 'kill -9 $(systemctl show -p MainPID --value bilrostd)'
check "h1: restarted after kill -9" soon 30 on h1 "bilrostctl ready && test \$(systemctl show -p MainPID --value bilrostd) != $before"
sleep 5
check "h2: power failure" "$HOSTS" kill h2
sleep 6
check "h2 boots again" "$HOSTS" start h2
check "h2 is ready without a command" soon 40 is_serving h2
sleep 5
check "h3: isolated from the network" "$HOSTS" cut h3
check "h3 logs that it is isolated" soon 20 on h3 'systemctl show -p StatusText --value bilrostd | grep -E "isolated|no leader"'
check "its status reports itself as isolated, and no other node" soon 20 on h3 'bilrostctl status >/tmp/said; grep "this node is isolated" /tmp/said && ! grep forget /tmp/said'
check "h3: network healed" "$HOSTS" heal h3
check "h3 is ready again" soon 40 is_serving h3
check "h1 and h2 do not reach each other" "$HOSTS" cut h1 h2
sleep 6
check "healed" "$HOSTS" heal h1 h2
for h in h1 h2 h3; do check "$h is ready" soon 40 is_serving $h; done
for qos in 1 2; do check "QoS $qos: no acknowledged message was lost, and none at QoS 2 was duplicated" bench_good "faults$qos"; show; done

# A full disk, on a separate file system.
on h3 'systemctl stop bilrostd; cp -a /var/lib/bilrost /var/tmp/data; mount -t tmpfs -o size=300m tmpfs /var/lib/bilrost
    cp -a /var/tmp/data/. /var/lib/bilrost; chown bilrost:bilrost /var/lib/bilrost; chmod 750 /var/lib/bilrost; systemctl start bilrostd'
check "h3 on a small disk is ready" soon 40 is_serving h3
bench full 1 40 h1 h2 h3
sleep 4
on h3 'dd if=/dev/zero of=/var/lib/bilrost/filler bs=1M 2>/dev/null; df -h /var/lib/bilrost | tail -1'
sleep 12
check "h3: the disk is full, the other nodes continue" is_serving h1
check "status names it and exits with an error" on h1 'bilrostctl status >/tmp/said; test $? = 1 && grep -e "the disk is full" -e "is dead" -e "was stopped" /tmp/said'
check "h3 logs the reason" on h3 'journalctl -u bilrostd --since -30s -o cat --no-pager | grep -iE "no space|disk"'
on h3 'kill -9 $(systemctl show -p MainPID --value bilrostd)'
check "h3, killed while its disk is full, restarts and serves reads" soon 60 on h3 'timeout 5 mosquitto_sub -h 10.77.0.13 -t ret/1 -C 1 | grep stays'
on h3 'rm /var/lib/bilrost/filler; systemctl reset-failed bilrostd; systemctl start bilrostd'
check "after space was freed, h3 is ready" soon 40 is_serving h3
check "full disk: no acknowledged message was lost" bench_good full
show
on h3 'systemctl stop bilrostd; rm -rf /var/tmp/data; cp -a /var/lib/bilrost /var/tmp/data; umount /var/lib/bilrost; rm -rf /var/lib/bilrost/*
    cp -a /var/tmp/data/. /var/lib/bilrost; rm -rf /var/tmp/data; systemctl start bilrostd'
check "h3 on its own disk again" soon 40 is_serving h3

# The state of all nodes at the time of a backup, with the commands of BACKUP.
on h1 'mosquitto_pub -V 5 -t ret/mistake -m dear -r -q 1'
check "h2: a backup" on h2 "set -e; $(book BACKUP Backup 1)"
check "h2 is ready" soon 40 is_serving h2
on h1 'mosquitto_pub -V 5 -t ret/mistake -n -r -q 1'
check "a second broker on h2 has a message that was removed by mistake" on h2 "$(book BACKUP Single 1) | tee /tmp/then; grep 'ret/mistake dear' /tmp/then"
on h2 'systemctl stop bilrostd@then; rm -r /var/backups/bilrost.zst /var/lib/bilrost-then /etc/bilrost-then'
check "and the cluster is not affected" is_serving h2
