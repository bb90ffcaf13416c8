#!/bin/bash
# after a power cut, the hosts boot two minutes before their network and name server; a stuck journal; a cloned host
# After 30-cluster: three hosts are a cluster.  h1 has a numeric address, and the others have names.
printf '%s\n' 'h2.lab A 10.77.0.12' 'h3.lab A 10.77.0.13' >"$work/zone"
start_name_server() {
    "$HOSTS" net sh -c "echo \$\$ >$work/dns.pid; exec tests/e2e/lib/dns.py 10.77.0.1 53 $work/zone" >/dev/null &
    soon 20 on h2 'getent hosts h2.lab'
}
stop_name_server() { kill "$(cat "$work/dns.pid")"; }
for h in h1 h2 h3; do on $h 'cp /etc/resolv.conf /var/tmp; echo "nameserver 10.77.0.1" >/etc/resolv.conf'; done
check "a name server runs" start_name_server
for h in h2 h3; do
    check "$h restarts with its name" on $h "echo 'clusterConfig: { host = \"$h.lab\"; }; rpcConfig: { host = \"$h.lab\"; };' \
        >/etc/bilrost/conf.d/90-name.conf; systemctl restart bilrostd"
done
check "a message waits for an absent client" on h1 'mosquitto_sub -V 5 -x 900 -c -h 10.77.0.11 -i absent -t boot -q 1 -E &&
    mosquitto_pub -h 10.77.0.12 -t boot -m kept -q 1'

# As with a DHCP client that has given up waiting, the boot goes on without an address.
for h in h1 h2 h3; do
    on $h 'printf "%s\n" [Unit] Before=network-online.target [Service] Type=oneshot "ExecStart=ip -4 addr flush dev eth0" [Install] \
        WantedBy=network-online.target >/etc/systemd/system/no-dhcp.service; systemctl enable -q no-dhcp'
done
for h in h1 h2 h3; do "$HOSTS" kill $h; done
stop_name_server
booted=$SECONDS booting=()
for h in h1 h2 h3; do
    "$HOSTS" start $h >/dev/null 2>&1 &
    booting+=($!)
done
for pid in "${booting[@]}"; do check "a host has booted" wait "$pid"; done
sleep $((booted + 120 - SECONDS))
says() { on "$1" 'systemctl status bilrostd' | grep "Status: \"waiting: .*$2"; }
check "h1: systemctl status names the address" soon 20 says h1 '10.77.0.11.*Cannot assign'
check "h2: systemctl status names the name, or the address of its listener" soon 20 says h2 '\(h2.lab\|10.77.0.12\)'

for h in h1 h2 h3; do on $h "systemctl disable -q no-dhcp; ip addr add $(address_of $h)/24 dev eth0"; done
check "h2: with its address, it waits for the name" soon 40 says h2 'h2.lab'
check "the name server returns" start_name_server
returned=$SECONDS
for h in h1 h2 h3; do check "$h serves without a command" soon 60 is_serving $h; done
echo "     $((SECONDS - returned)) s after the name server"
check "the message is there" on h3 'timeout 20 mosquitto_sub -V 5 -x 0 -c -h 10.77.0.13 -i absent -t boot -q 1 -C 1 | grep -q kept'
for h in h2 h3; do check "$h restarts with its address" on $h 'rm /etc/bilrost/conf.d/90-name.conf; systemctl restart bilrostd'; done
for h in h1 h2 h3; do on $h 'cp /var/tmp/resolv.conf /etc'; done
stop_name_server

before=$(main_pid h1)
on h1 'pkill -STOP -x systemd-journal'
check "the journal of h1 hangs: it serves for longer than its watchdog waits" on h1 'for i in {1..800}; do
    mosquitto_pub -h 10.77.0.11 -t x -m x -q 1 && sleep 0.04 || exit; done'
on h1 'pkill -CONT -x systemd-journal'
check "with the same process" test "$(main_pid h1)" = "$before"

before=$(main_pid h3)
check "h4 boots" "$HOSTS" up 4
use_repo h4
check "h4: apt-get install bilrost" apt h4 install bilrost
on h3 'systemctl kill -s STOP bilrostd; tar -C / -cSf /lab/clone.tar etc/bilrost var/lib/bilrost; systemctl kill -s CONT bilrostd'
on h4 'systemctl stop bilrostd; rm -rf /etc/bilrost /var/lib/bilrost; tar -C / -xf /lab/clone.tar; rm /lab/clone.tar /etc/bilrost/conf.d/6[0-9]-*
    sed -i "/seedEndpoints/! s/10.77.0.13/10.77.0.14/" /etc/bilrost/conf.d/50-cluster.conf'
check "a clone of h3 does not start" not on h4 'systemctl start bilrostd'
check "it stays down, and says how to join" on h4 'systemctl is-failed bilrostd && systemctl status -l bilrostd | grep "reset --force"'
check "status tells of it" soon 30 on h1 'bilrostctl status | grep "a copy of node .* at 10.77.0.14 was refused"'
check "h3 has kept running" test "$(main_pid h3)" = "$before"
check "the advice makes it a new node" on h4 "bilrost-setup reset --force && $(on h1 'bilrost-setup token' 2>/dev/null)"
before=$(main_pid h4)
check "a second join restarts nothing" on h4 "$(on h1 'bilrost-setup token' 2>/dev/null) && test \$(systemctl show -p MainPID --value bilrostd) = $before"
check "h4 leaves" on h4 'bilrost-setup leave && DEBIAN_FRONTEND=noninteractive apt-get -y -qq purge bilrost </dev/null; rm -rf /var/lib/bilrost* /etc/bilrost'
for h in h1 h2 h3; do check "$h restarts, which ends the alarm" on $h '/usr/libexec/bilrost/package-hook in-turn'; done
