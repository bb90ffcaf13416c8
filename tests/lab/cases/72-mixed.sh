#!/bin/bash
# nodes that talk over IPv6 keep an IPv4 address for their clients
vip=10.77.0.110
has() { on "$1" "ip -o addr show to $vip | grep ." >/dev/null 2>&1; }
holder() { for h in h1 h2 h3; do ! has $h || echo $h; done; }
is_elsewhere() { test "$(holder | wc -l)" = 1 && test "$(holder)" != "$1"; }
talks() { net mosquitto_pub -V 5 -h $vip -p 2883 -t six -q 1 -m x; }
for h in h1 h2 h3; do
    on $h 'DEBIAN_FRONTEND=noninteractive apt-get -y -qq purge bilrost </dev/null; rm -rf /var/lib/bilrost /etc/bilrost' >/dev/null 2>&1
    check "$h: apt-get install bilrost keepalived" apt $h install bilrost keepalived
done
own() { echo "fd4c:4142::$((10 + ${1#h}))"; }
line=$(on h1 "bilrost-setup init --host $(own h1)" 2>"$out" | grep '^bilrost-setup join')
check "h1: init --host $(own h1)" test -n "$line"
for h in h2 h3; do check "$h: join" on $h "$line --host $(own $h)"; done
for h in h1 h2 h3; do check "$h is ready" soon 60 is_serving $h; done
for h in h1 h2 h3; do
    on $h 'echo "listeners = ( { name = \"virtual\"; kind = \"tcp\"; address = \"*:2883\"; auth = [\"anonymous\"]; } );" >/etc/bilrost/conf.d/65-lab.conf
        chgrp bilrost /etc/bilrost/conf.d/65-lab.conf; chmod 640 /etc/bilrost/conf.d/65-lab.conf; systemctl start bilrost-sync'
    check "$h: bilrost-setup address $vip" on $h "bilrost-setup address $vip"
done
check "one node has it, and clients can connect" soon 30 eval 'is_elsewhere none && talks'
first=$(holder)
"$HOSTS" kill "$first"
check "$first loses power: another node has it" soon 10 is_elsewhere "$first"
check "and clients can connect" soon 30 talks
"$HOSTS" start "$first"
check "$first is ready" soon 60 is_serving "$first"
check "status shows the owner" soon 20 on "$first" "bilrostctl status | grep '^$vip .*fd4c:4142::1[123]'"
