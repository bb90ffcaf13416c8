#!/bin/bash
# a host leaves and returns as a replacement; a virtual address stays on nodes that serve; names and alarms on the way
# After 30-cluster: h1, h2 and h3 are the cluster.
# Earlier cases have changed the members, unless this one runs right after 30-cluster.
if ! on h3 'test -e /etc/bilrost/conf.d/50-cluster.conf' || on h2 'test -e /etc/bilrost/ca'; then
    . tests/lab/cases/30-cluster.sh
fi
vip=10.77.0.100
has_vip() { on "$1" "ip -o addr show dev eth0 to $vip | grep -q ."; }
status_has() { on "$1" 'bilrostctl status; true' | tee "$work/status" | grep -- "$2" || { cat "$work/status"; false; }; }
accepts() { net timeout 5 bash -c "exec 3<>/dev/tcp/$(address_of "$1")/$2" 2>/dev/null; }
is_trusted() { net openssl s_client -connect "$1:8883" -CAfile "$work/bundle.pem" -verify_ip $vip -verify_return_error </dev/null; }

check "status lists the nodes by name, in order" test "$(on h2 'bilrostctl status' | awk '/^h[0-9] / {printf "%s ", $1}')" = "h1 h2 h3 "
check "drain takes a name" on h1 'bilrostctl drain h2 && until bilrostctl drain list | grep "^h2 "; do sleep 1; done'
check "the drained node closes its port" soon 30 on h2 '! ss -Hltn | grep ":1883 "'
check "expose works on a drained node" on h2 'bilrost-setup expose --self-signed --name mqtt.example.org'
check "undrain takes a name" on h1 'bilrostctl undrain h2'
check "the node opens its port" soon 30 accepts h2 8883
installers=()
for h in h1 h2 h3; do
    apt $h install keepalived >/dev/null 2>&1 &
    installers+=($!)
done
wait "${installers[@]}"
check "the example of CLIENTS with three addresses is accepted" on h1 "$(book CLIENTS 'Virtual addresses' 2) --dry-run"
for h in h1 h2 h3; do check "$h: address" on $h "$(book CLIENTS 'Virtual addresses' 1 | grep ^bilrost-setup)"; done
for h in h1 h2; do check "$h: a certificate for the same name" on $h 'bilrost-setup expose --self-signed --name mqtt.example.org'; done
for h in h1 h2; do on $h 'cat /etc/bilrost/tls/server.pem'; done >"$work/bundle.pem"
for h in h1 h2; do check "a client with both certificates trusts $h" soon 20 is_trusted "$(address_of $h)"; done

check "h3: expose --console" on h3 'bilrost-setup expose --self-signed --console && systemctl enable --now bilrost-backup.timer'
check "/readyz needs no token" soon 60 net curl -fsk https://10.77.0.13:8091/readyz
check "/metrics needs a token" not net curl -fsk https://10.77.0.13:8091/metrics
check "h3 leaves" on h3 'bilrost-setup leave --fewer-replicas 2>&1 | tee /tmp/said; test ! -e /etc/bilrost/conf.d/50-cluster.conf'
for port in 8883 8443 8091 1883; do check "h3 has closed port $port" not accepts h3 $port; done
check "h3 names the listener of the operator, and stays stopped" on h3 'grep "tcp 10.77.0.13:1883 lab" /tmp/said && ! systemctl is-enabled bilrostd'
check "h3 makes no more backups" on h3 '! systemctl is-enabled bilrost-backup.timer && ! systemctl is-active bilrost-backup.timer'

# h3 returns with a certificate of a new CA, which h1 has not accepted yet
on h1 'systemctl stop bilrost-sync.timer'
check "h2: take-ca" on h2 'bilrost-setup take-ca'
line=$(on h2 'bilrost-setup token' 2>/dev/null | grep '^bilrost-setup join')
T=300 on h3 "$line" >"$work/joined" 2>&1 &
joining=$!
check "h1: check blames the new CA, not the firewall" soon 120 on h1 'bilrost-setup check | grep "^BAD   certificate: 10.77.0.13 .*bilrost-setup sync here"'
check "h3: so does its check" on h3 'bilrost-setup check | grep "^BAD   certificate: 10.77.0.11 .*bilrost-setup sync there"'
on h1 'bilrost-setup sync; systemctl start bilrost-sync.timer' 2>/dev/null
check "h3 joins" wait $joining
check "join prints the missing listener" grep '^  tls \*:8883 mqtts' "$work/joined"
check "join takes over the virtual address" on h3 "grep $vip /etc/bilrost/keepalived.conf && systemctl is-active bilrost-address"
check "status names the node without a listener" soon 60 status_has h1 "node h3 has no listener for the virtual address $vip"
soon 100 on h3 'test -z "$(find /run/bilrost-joined -newermt "95 seconds ago")"' # until then, it takes no address anyway
for h in h1 h2; do check "$h knows h3 by then" on $h 'grep 10.77.0.13 /etc/bilrost/keepalived.conf'; done
for h in h1 h2; do on $h 'systemctl stop bilrost-address'; done
check "no node takes the address" soon 60 status_has h2 "no node has the virtual address"
sleep 5
check "h3 does not take it without a listener" not has_vip h3
on h2 'cp /etc/bilrost/tls/server.pem /etc/bilrost/tls/server.key /lab'
check "h3: the command that join printed" on h3 "cd /lab && $(grep '^  bilrost-setup expose' "$work/joined")"
check "h3 takes the address now" soon 60 has_vip h3
check "clients trust it" is_trusted $vip
for h in h1 h2; do on $h 'systemctl start bilrost-address'; done

check "no alarms" soon 120 status_has h1 '^no alarms'
on h3 'kill -STOP $(systemctl show -p MainPID --value bilrostd)'
check "h3 hangs: status names it" soon 60 status_has h1 'node h3 '
"$HOSTS" kill h3
check "h3 loses power: another node has the address" soon 60 eval 'has_vip h1 || has_vip h2'
check "status names the dead node" soon 60 status_has h1 'node h3 (10.77.0.13) is dead'
"$HOSTS" start h3
check "the alarms end" soon 120 status_has h1 '^no alarms'
on h1 'bilrostctl alarms' >"$work/alarms"
check "the history has the alarm" grep -E ' s +critical +node h3 .* is dead' "$work/alarms"
check "VRRP was never blamed" not grep 'both have' "$work/alarms"
for h in h1 h2 h3; do check "$h: address --remove" on $h 'bilrost-setup address --remove'; done
