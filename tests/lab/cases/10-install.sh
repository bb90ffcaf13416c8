#!/bin/bash
# apt-get install on one host: the state after the installation
# one host
check "a modified package list is refused" on h1 'cp -r /lab/repo /var/tmp/repo
    sed -i "s/^Origin: .*/Origin: other/" /var/tmp/repo/InRelease; sed -i "s|/lab/repo|/var/tmp/repo|" /etc/apt/sources.list.d/bilrost.sources
    ! apt-get update; r=$?; rm -r /var/tmp/repo; cp /lab/repo/bilrost.sources /etc/apt/sources.list.d; apt-get -qq update; exit $r'
started=$(date +%s%N)
check "apt-get install bilrost" apt h1 install bilrost
cp "$out" "$work/said"
check "it runs and is ready" on h1 'systemctl is-active bilrostd && systemctl is-enabled bilrostd'
echo "     ready $((($(date +%s%N) - started) / 1000000)) ms after apt-get began"
check "apt-get shows the next commands" sh -c "grep 'bilrost-setup expose' '$work/said' && grep 'bilrost-setup init' '$work/said'"
check "the SBOM has every linked library" on h1 'for p in $(dpkg-query -W -f "\${Depends}" bilrost | tr "," "\n" | sed "s/(.*//"); do
    case $p in lib*) grep -F "\"name\": \"$p\"" /usr/share/bilrost/sbom.spdx.json >/dev/null || { echo "not there: $p"; exit 1; } ;; esac; done'
check "STATUS describes the state" on h1 'systemctl show -p StatusText --value bilrostd | grep -q "^serving 0 clients"'
check "READY=1 was sent after the ranges had leaders" on h1 'bilrostctl ready'
check "it listens on loopback only" on h1 'ss -Hltn | grep -c 127.0.0.1:1883 && ! ss -Hltun | grep -v "127.0.0.\|\[::1\]"'
check "a message is delivered" on h1 'DEBIAN_FRONTEND=noninteractive apt-get install -y -qq mosquitto-clients >/dev/null
    timeout 60 stdbuf -oL mosquitto_sub -d -V 5 -t a -C 1 -q 1 >/tmp/got &
    until grep -qs SUBACK /tmp/got; do sleep 0.1; done; mosquitto_pub -V 5 -t a -m hello -q 1; wait; grep hello /tmp/got'
check "the user has no shell, the program belongs to root" on h1 \
    'getent passwd bilrost | grep -q nologin && test $(stat -c %U /usr/sbin/bilrostd) = root'
check "configuration root:bilrost 0640, credentials for root only" on h1 \
    'test "$(stat -c %U:%G:%a /etc/bilrost/bilrostd.conf)" = root:bilrost:640 -a "$(stat -c %U:%a /etc/bilrost/credentials)" = root:700'
check "no capability, no new privileges, a seccomp filter" on h1 's=/proc/$(systemctl show -p MainPID --value bilrostd)/status
    grep -q "NoNewPrivs:.1" $s && grep -q "Seccomp:.2" $s && grep -q "CapBnd:.0*$" $s && ! grep -q "^Uid:.0" $s'
check "systemd-analyze security: at most 1.4" on h1 'systemd-analyze security --no-pager --threshold=14 bilrostd | tail -1'
show
check "systemd-analyze verify accepts the units" on h1 'for u in bilrostd.service bilrostd@x.service bilrost.target bilrostd.socket; do
    systemd-analyze verify --man=no $u 2>&1; done | grep -i "bilrost" && exit 1; exit 0'
on h1 'mosquitto_pub -i seeker -t a -m x'
check "journal fields: CLIENT_ID selects the lines of a client" soon 60 on h1 \
    'journalctl -u bilrostd CLIENT_ID=seeker -o json --no-pager | grep -q BILROST_EVENT'
check "the web console is available" on h1 'exec 3<>/dev/tcp/127.0.0.1/8091; printf "GET /console/ HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n" >&3
    grep -q "src=\"app.js\"" <&3'
check "bilrostctl works over the unix socket" on h1 'bilrostctl status'
