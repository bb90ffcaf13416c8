#!/bin/bash
# a virtual address: mosquitto clients that know only this address survive each failure of its node
# After 30-cluster: h1, h2 and h3 are the cluster.
vip=10.77.0.100
listens='listeners = ( { name = "virtual"; kind = "tcp"; address = "*:2883"; auth = ["anonymous"]; } );'
has() { on "$1" "ip -o addr show dev eth0 to $2 | grep ." >/dev/null 2>&1; }
holder() { for h in h1 h2 h3; do ! has $h $vip || echo $h; done; }
is_on_one() { test "$(holder | wc -l)" = 1; }
is_elsewhere() { is_on_one && test "$(holder)" != "$1"; }
client() { # NAME PROGRAM ARGUMENTS...
    "$HOSTS" net sh -c 'echo $$ >"$0"; exec "$@"' "$work/$1.pid" "$2" -V 5 -h $vip -p 2883 -i "$1" -c -x 3600 -q 1 "${@:3}"
}
talk() { # publishes a number 20 times a second, and shows when each arrives
    client hears mosquitto_sub -k 5 -t numbers -F '%U %p' >"$work/heard" 2>&1 &
    client waits mosquitto_sub -k 600 -t rare -F '%p' >"$work/rare" 2>&1 &
    while [ ! -e "$work/silence" ]; do echo $((++number)); sleep 0.05; done |
        client says mosquitto_pub -k 5 -t numbers -l -d >"$work/said" 2>&1 &
}
hears_since() { awk -v at="$1" '$1 > at {n++} END {exit n < 20}' "$work/heard"; }
interruption() { # SINCE: the longest pause between two messages
    awk -v from="$1" '$1 > from - 0.2 {if (last && $1 - last > most) most = $1 - last; last = $1} END {printf "%.1f", most}' "$work/heard"
}
moved_after() { # SINCE: when another node took the address, in seconds
    for h in h1 h2 h3; do on $h "journalctl -u bilrost-address -o short-unix --no-pager --since @${1%.*} 2>/dev/null | grep 'MASTER STATE'" 2>/dev/null; done |
        awk -v from="$1" '$1 > from && (!first || $1 < first) {first = $1} END {printf "%.1f", first - from}'
}
survive() { # TEXT SECONDS(the target for the move of the address; 0: it may stay) COMMAND... on the host that has it
    local text=$1 most=$2 began first took
    shift 2
    soon 60 is_on_one
    first=$(holder)
    began=$(date +%s.%N)
    check "$first has the address: $text" "$@" "$first"
    [ "$most" = 0 ] || check "another node has it" soon 20 is_elsewhere "$first"
    check "the clients continue" soon 60 hears_since "$(date +%s.%N)"
    took=$(moved_after "$began")
    echo "     $text: longest interruption $(interruption "$began") s$([ "$most" = 0 ] || echo "; the address moved after $took s, target $most s")"
}
wakes() { # a client that has sent nothing since is connected again
    on h1 "mosquitto_pub -V 5 -p 2883 -t rare -q 1 -m '$1'"
    soon 5 grep -qx "$1" "$work/rare"
}
kill_broker() { on "$1" 'kill -9 $(systemctl show -p MainPID --value bilrostd)'; }
hang_broker() { on "$1" 'kill -STOP $(systemctl show -p MainPID --value bilrostd)'; }
drain() { on "$1" 'bilrostctl --yes drain'; }
lose_packets() { # only those of the broker, so that VRRP alone would not move the address
    local at chain='type filter hook forward priority 0;'
    at=$(address_of "$1")
    for end in "saddr $at tcp sport" "saddr $at tcp dport" "daddr $at tcp sport" "daddr $at tcp dport"; do
        chain+=" ip $end 8898 numgen random mod 5 0 drop;"
    done
    "$HOSTS" net nft "table bridge lossy { chain drops { $chain }; }" && soon 60 on "$1" 'bilrostctl ready 2>&1 | grep sick'
}
is_no_holder_while_resetting() { # a standby runs the hook, with an ss that saves the status of that moment
    on "$(printf '%s\n' h1 h2 | grep -m 1 -vx "$(holder)")" "cd \$(mktemp -d /root/hook-XXXXXX) &&
        printf '#!/bin/sh\nbilrostctl status >status\n' >ss && chmod +x ss &&
        PATH=\$PWD:\$PATH RUNTIME_DIRECTORY=/run/bilrost-address /usr/libexec/keepalived/bilrost lost $vip eth0 &&
        grep '^$vip ' status && ! grep 'both have' status && ! ip route show table local | grep $vip"
}
reboot_all() { for h in h1 h2 h3; do on $h 'systemctl reboot' & done; wait %% 2>/dev/null; sleep 2; }

for h in h1 h2 h3; do
    check "$h: apt-get install keepalived" apt $h install keepalived
    on $h "echo '$listens' >/etc/bilrost/conf.d/65-lab.conf; chgrp bilrost /etc/bilrost/conf.d/65-lab.conf; chmod 640 /etc/bilrost/conf.d/65-lab.conf"
    check "$h: bilrost-setup address" on $h "bilrost-setup address $vip"
done
check "one node has it" soon 20 is_on_one
check "status shows the node" soon 20 on h2 "bilrostctl status | grep '^$vip .*10.77.0.1[123]'"
check "check finds no problem" soon 10 on h3 "bilrost-setup check | tee /tmp/said | grep '^ok    virtual address: $vip is on 10.77.0.1' && ! grep '^BAD   virtual' /tmp/said"
check "a node that resets the connections to the address does not count as its holder" is_no_holder_while_resetting
check "the service of the timer updates the peers" on h1 'sed -i "/^ *10.77.0.13$/d" /etc/bilrost/keepalived.conf
    systemctl start bilrost-sync && grep 10.77.0.13 /etc/bilrost/keepalived.conf && systemctl is-active bilrost-address'
check "an address of another machine is refused" on h1 'bilrost-setup address 10.77.0.1 2>&1 | grep "another machine uses 10.77.0.1 already"'
number=0
talk
check "clients that know only the address exchange messages" soon 20 hears_since 0

survive "kill -9" 2 kill_broker
check "a client that only subscribes reconnects at once" wakes killed
survive "drain" 2 drain
check "a client that only subscribes reconnects at once" wakes drained
for h in h1 h2 h3; do on $h 'bilrostctl --yes undrain' >/dev/null; done
survive "the broker hangs" 3 hang_broker
for h in h1 h2 h3; do on $h 'kill -CONT $(systemctl show -p MainPID --value bilrostd)'; done
for h in h1 h2 h3; do check "$h is ready" soon 60 is_serving $h; done
survive "its links lose 20 % of their packets" 30 lose_packets
"$HOSTS" net nft delete table bridge lossy
for h in h1 h2 h3; do check "$h is ready" soon 120 is_serving $h; done
survive "power cut" 2 "$HOSTS" kill
for h in h1 h2 h3; do "$HOSTS" start $h; done
for h in h1 h2 h3; do check "$h is ready" soon 60 is_serving $h; done
lost=$(holder)
survive "cut off from the network" 2 "$HOSTS" cut
check "$lost has no quorum and releases the address" soon 20 not has "$lost" $vip
"$HOSTS" heal "$lost"
for h in h1 h2 h3; do check "$h is ready" soon 60 is_serving $h; done
lost=$(holder)
other=h$((${lost#h} % 3 + 1))
third=$(printf '%s\n' h1 h2 h3 | grep -vx "$lost" | grep -vx "$other")
is_on_third() { test "$(holder)" = "$third"; }
began=$(date +%s.%N)
"$HOSTS" cut "$lost" "$other"
check "$lost and $other do not reach each other: $third, which reaches both, gets the address" soon 60 is_on_third
check "the clients continue" soon 60 hears_since "$(date +%s.%N)"
check "status names the nodes" soon 20 on "$third" "test \$(bilrostctl status | grep -c 'reaches some nodes only through others') = 2"
sleep 10
check "$third keeps it" is_on_third
"$HOSTS" heal "$lost" "$other"
sleep 15
check "also after they reach each other again" is_on_third
check "the clients continue" soon 60 hears_since "$(date +%s.%N)"
echo "     two nodes lose each other: longest interruption $(interruption "$began") s"
for h in h1 h2 h3; do check "$h is ready" soon 60 is_serving $h; done
survive "all hosts reboot" 0 reboot_all
for h in h1 h2 h3; do check "$h is ready" soon 90 is_serving $h; done
check "one of them has the address" soon 20 is_on_one
touch "$work/silence"
sleep 3
acknowledged() { sed -n 's/.*received PUBACK (Mid: \([0-9]*\), RC:0).*/\1/p' "$work/said" | sort -u; } # message N has identifier N
heard() { awk '{print $2}' "$work/heard" | sort -u; }
check "none of $(acknowledged | wc -l) acknowledged messages was lost" test "$(acknowledged | wc -l)" -gt 500 -a -z "$(comm -23 <(acknowledged) <(heard))"
for name in hears waits says; do kill "$(cat "$work/$name.pid")" 2>/dev/null; done

for h in h1 h2 h3; do on $h "bilrost-setup address 10.77.0.101 10.77.0.102 fd4c:4142::103" >/dev/null 2>&1; done
each_has_one() { has h1 10.77.0.101 && has h2 10.77.0.102 && has h3 fd4c:4142::103; }
check "each node gets one of three addresses, of which one is for IPv6" soon 90 each_has_one
on h2 'systemctl stop bilrostd'
check "when a node stops, another one has two" soon 20 on h1 'bilrostctl status | grep "^10.77.0.102 .*10.77.0.1[13]"'
on h2 'systemctl start bilrostd'
check "and returns one later" soon 60 each_has_one
for h in h1 h2 h3; do check "$h: bilrost-setup address --remove" on $h 'bilrost-setup address --remove && ! ip -o addr | grep -E "[.:]10[0-9]/" && ! systemctl is-active bilrost-address'; done
for h in h1 h2 h3; do on $h 'rm /etc/bilrost/conf.d/65-lab.conf; systemctl reload bilrostd'; done
