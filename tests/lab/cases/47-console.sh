#!/bin/bash
# the web console on the network: expose --console, sign-in like in a browser, end of the session
# After 30-cluster: h1, h2 and h3 are the cluster.
on h2 'install -m 755 /lab/clock.so /usr/local/lib/clock.so; mkdir -p /etc/systemd/system/bilrostd.service.d; printf "%-24d" 0 >/lab/ahead; chmod 644 /lab/ahead
    printf "[Service]\nEnvironment=LD_PRELOAD=/usr/local/lib/clock.so BOOT_CLOCK=/lab/ahead\n" >/etc/systemd/system/bilrostd.service.d/clock.conf
    systemctl daemon-reload'
check "h2: bilrost-setup expose --console" on h2 'bilrost-setup expose --self-signed --name h2 --console >/tmp/said 2>&1; grep "^Web console: https://h2:8091/console/" /tmp/said'
check "h2 is ready" soon 60 is_serving h2
on h2 'cat /etc/bilrost/tls/server.pem' >"$work/h2.pem"
browse() { # STATUS PATH ARGUMENTS of curl...: from the network, as the page does
    local want=$1 path=$2
    shift 2
    test "$want" = "$(net curl -s -o "$work/page" -w '%{http_code}' --cacert "$work/h2.pem" --resolve h2:8091:10.77.0.12 -H 'X-Bilrost-Console: 1' \
        -b "$work/cookie" -c "$work/cookie" "$@" "https://h2:8091$path")" || { cat "$work/page"; false; }
}
sign_in() { browse "$1" /console/session -d '{"user": "oda", "password": "lab-secret"}'; }
later() { on h2 "printf '%-24d' $1 1<>/lab/ahead"; } # the time since boot jumps, as after a suspend
check "the page uses the certificate of h2" browse 200 /console/
check "the console refuses connections without TLS" not net curl -s -m 5 http://10.77.0.12:8091/console/
check "the other hosts do not expose the console" not net curl -s -m 5 -k https://10.77.0.13:8091/console/
check "requests without a session are refused" browse 401 /cluster
on h1 "echo lab-secret | bilrostctl user add oda" >/dev/null
check "a user without a role cannot sign in" soon 20 sign_in 401
check "h1: the user gets a role" on h1 'bilrostctl user operator oda read'
check "it signs in" soon 70 sign_in 200
check "and sees the cluster" browse 200 /cluster
check "also after 29 minutes" eval 'later 1740 && browse 200 /cluster'
check "the session ends half an hour after the last request" eval 'later 3600 && browse 401 /cluster'
check "it signs in again" sign_in 200
check "the session ends with the user" eval 'on h3 "bilrostctl --yes user remove oda" && soon 20 browse 401 /cluster'
on h2 'rm /etc/systemd/system/bilrostd.service.d/clock.conf /usr/local/lib/clock.so /etc/bilrost/conf.d/*console*.conf; systemctl daemon-reload; systemctl restart bilrostd'
check "without its file, the console is closed" soon 30 not net curl -s -m 5 -k https://10.77.0.12:8091/console/
check "h2 is ready" soon 60 is_serving h2
