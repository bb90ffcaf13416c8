#!/bin/bash
# generated passwords and the key for remembered logins; an upgrade whose stop takes longer than the timeout of the unit
# After 30-cluster: three hosts are a cluster, and h2 has ca.pem.
on h1 "$(book QUICKSTART '3.' 1)" >"$work/generated"
log_in() { on h2 "mosquitto_pub -h 10.77.0.11 -p 8883 --cafile ca.pem -i $1 -u $1 -P $2 -t up/$1/x -m x -q 1"; }
check "the password that QUICKSTART generates logs in" soon 20 log_in pump "$(tail -n 1 "$work/generated")"

on h1 'echo secret | bilrostctl user add valve'
check "LOGINS gives the node a key" on h1 "set -e; $(sed -n '/^### After a power cut/,/^The node/s/^    //p' docs/LOGINS.md)"
check "a user with a slow hash logs in" soon 20 log_in valve secret
check "the node saves the login" soon 30 on h1 'test -s /var/lib/bilrost/LOGINS'
check "it restarts" on h1 'systemctl restart bilrostd'
check "and has read the saved logins" logged h1 'read [1-9][0-9]* logins'
check "status has no warning about the key" not on h1 'bilrostctl status | grep login_key_file'

# The 200 clients of h1 leave within 100 s. TimeoutStopSec is 90 s.
on h1 'echo "mqttServiceConfig: { server: { maxDisconnPerSec = 2; }; };" >/etc/bilrost/conf.d/71-slow.conf; systemctl reload bilrostd'
for h in h1 h2 h3; do soon 60 is_serving $h; done
PAIRS=300 RATE=300 bench fleet 1 170 h1 h2 h3
has_fleet() { on h1 'bilrostctl --json tenant' | grep -Eq '"clients":6[0-9]{2}'; }
check "600 clients have connected" soon 60 has_fleet
began=$SECONDS
(T=400 && apt h1 install /lab/new/bilrost_*.deb >"$work/slow-h1" 2>&1) &
first=$!
is_draining() { status_text h1 | grep '^draining: [0-9]* clients'; }
check "systemctl status counts the remaining clients" soon 60 is_draining
(T=400 && apt h2 install /lab/new/bilrost_*.deb >"$work/slow-h2" 2>&1) &
second=$!
check "h1: the upgrade ends well" wait $first
check "it has taken more than 90 s: $((SECONDS - began)) s" test $((SECONDS - began)) -gt 90
check "apt-get has said why it waits" grep 'after it has moved its clients' "$work/slow-h1"
check "systemd has not ended the old process" not logged h1 'timed out' "-$((SECONDS - began))s"
check "h2: the upgrade ends well" wait $second
check "it has waited for h1" grep '^bilrost: waiting' "$work/slow-h2"
check "no acknowledged message was lost" bench_good fleet
show

on h1 'rm /etc/bilrost/conf.d/{70-login-key,71-slow}.conf; systemctl reload bilrostd'
for h in h1 h2; do check "$h: the older version again" apt $h install --allow-downgrades "bilrost=$version"; done
