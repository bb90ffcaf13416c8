#!/bin/bash
# the five commands of CONNECTORS fill a table; bilrost-connect runs in its sandbox
on h1 'DEBIAN_FRONTEND=noninteractive apt-get -y -qq purge bilrost-connect </dev/null' >/dev/null 2>&1
book CONNECTORS 'From nothing' 1 >"$work/five"
check "the manual has five commands" test "$(wc -l <"$work/five")" = 5
check "they work as one block" on h1 "cd /; export DEBIAN_FRONTEND=noninteractive; set -e
    $(cat "$work/five") | grep 'sensors/room1 .* 21.5'" </dev/null
check "connector test succeeds" on h1 'bilrostctl connector test db'
check "systemd-analyze security: at most 1.4" on h1 'systemd-analyze security --no-pager --threshold=14 bilrost-connect | tail -1; exit ${PIPESTATUS[0]}'
show
check "the broker does not link the libraries of the connectors" on h1 '! ldd /usr/sbin/bilrostd | grep -e libpq -e librdkafka'
on h1 'umask 027; echo "X-Key: 1" >/etc/bilrost-connect/headers; bilrostctl connector add hook http url=http://localhost:1/ filter=x headersFile=headers'
check "it reads a secret that root has written" soon 30 on h1 'bilrostctl connector test hook | grep "Failed to connect"'
on h1 'bilrostctl connector set hook headersFile=/etc/bilrost/bilrostd.conf'
check "it cannot read the files of the broker" soon 30 on h1 'bilrostctl connector test hook | grep "cannot read"'
on h1 'bilrostctl connector add k kafka brokers=localhost:1 topic=t filter=x'
check "librdkafka works in the sandbox" soon 30 on h1 'bilrostctl connector test k | grep "Connection refused"'
on h1 'systemctl kill -s KILL bilrost-connect; systemctl restart bilrostd postgresql; mosquitto_pub -q 1 -t sensors/room2 -m 19'
check "it goes on after kill -9 and restarts of broker and database" soon 60 on h1 \
    'cd /; runuser -u postgres -- psql -Atc "SELECT count(*) FROM mqtt_messages" iot | grep -x 2'
check "QUICKSTART closes the local listener" on h1 "$(book QUICKSTART '4.' 1)"
check "other accounts reach neither the port nor the socket" on h1 'as="setpriv --reuid nobody --regid nogroup --clear-groups"
    ! $as mosquitto_pub -t t -m x && ! $as mosquitto_pub --unix /run/bilrost/connect.sock -t t -m x'
on h1 'mosquitto_pub --unix /run/bilrost/connect.sock -q 1 -t sensors/room3 -m 20'
check "the connector goes on through the socket" soon 60 on h1 \
    'cd /; runuser -u postgres -- psql -Atc "SELECT count(*) FROM mqtt_messages" iot | grep -x 3'
on h1 'rm /etc/bilrost/conf.d/62-local.conf; systemctl reload bilrostd'
on h1 'for name in db hook k; do bilrostctl --yes connector remove $name; done; bilrostctl --yes queue remove dead; rm /etc/bilrost-connect/headers'
check "a purge leaves nothing" on h1 'DEBIAN_FRONTEND=noninteractive apt-get -y -qq purge bilrost-connect </dev/null &&
    ! pgrep -x bilrost-connect && test ! -e /etc/bilrost-connect'
on h1 'systemctl disable -q --now postgresql'
