#!/bin/bash
# every block of QUICKSTART, QUEUES and METRICS, one after the other on the same hosts; then the recipes of CLIENTS for ACME and without TLS
# No block is repeated, and nothing waits between two of them: a reader pastes them as fast as the shell takes them.

# The reader has one shell on h1, so its variables last from block to block.
in_shell() { # COMMANDS
    on h1 "cd /root; . ./variables; set -e -o pipefail
        $1
        declare -p NODE1 NODE2 NODE3 PASSWORD TLS WORKER_PASSWORD >variables 2>/dev/null || true" </dev/null
}
prints() { # REGEX COMMANDS
    in_shell "$2" >"$work/printed" 2>&1
    local code=$?
    cat "$work/printed"
    [ $code = 0 ] && grep -qE -- "$1" "$work/printed"
}
on_all() { # COMMANDS: on one host after the other; mqtt1 becomes the name of each
    local h
    for h in h1 h2 h3; do on $h "export DEBIAN_FRONTEND=noninteractive; set -e; ${1//mqtt1/mqtt${h#h}}" </dev/null || return; done
}
open_page() { page=$1 block_number=0; }
next_block() { block_number=$((block_number + 1)) && block=$(book "$page" '' $block_number); }
is_at_the_end() { next_block && [ -z "$block" ] || { echo "this case does not run: $block" && false; }; }
say_hello() { prints '^hello/world hi$' "$(book QUICKSTART 2. 4)"; }

check "three hosts have the packages" install_afresh bilrost mosquitto-clients
on h1 ': >/root/variables'

open_page QUICKSTART
next_block && check "init" prints '^ *bilrost-setup join' "$block"
password=$(sed -n 's/.*password[^0-9a-f]*\([0-9a-f]\{16\}\).*/\1/p' "$work/printed" | head -n 1)
line=$(grep -o 'bilrost-setup join 10.*' "$work/printed")
next_block && for h in h2 h3; do check "$h: join" on $h "$line"; done
next_block && check "the check of the cluster" prints '10.77.0.13' "$block"
next_block && check "expose" on_all "$block"
next_block && check "the variables of the clients" in_shell "${block/PASSWORD=.../PASSWORD=$password}"
next_block && check "the certificates are collected" prints 'Fingerprint=' "$block"
next_block && check "a message passes three nodes" prints '^hello/world hi$' "$block"
check "a wrong password is refused" not in_shell 'mosquitto_pub -h $NODE1 $TLS -u mqtt -P wrong -t hello/world -m hi'
next_block && check "a role and a user" in_shell "$block"
pump_password=$(tail -n 1 "$out")
next_block && check "the local listener is closed" on_all "$block"
next_block && check "the settings of the tenant" in_shell "$block"
next_block && check "the console is opened" on_all "$block"
token=$(openssl rand -hex 24)
next_block && check "a token for Prometheus" on_all "${block/TOKEN/$token}"
check "that token cannot read messages" prints 'role of this token' "! BILROST_TOKEN=$token bilrostctl -H https://\$NODE2:8091 --ca ca.pem retain"
check "QUICKSTART has no further block" is_at_the_end

open_page QUEUES
next_block && check "a queue and its worker" in_shell "$block"
next_block && check "the worker gets an order" prints '^orders/1 pumps$' "$block"
next_block && check "a dead letter is made, shown and returned" prints 'orders/2' "$block"
next_block && check "the queue is rewound" in_shell "$block"
check "both orders wait again" prints 'orders/1.*orders/2|orders/2.*orders/1' 'bilrostctl queue show jobs | paste -s'
next_block && check "presence is turned on" in_shell "$block"
in_shell 'mosquitto_pub -h $NODE1 $TLS -u mqtt -P $PASSWORD -i mqtt:pump-7 -t x -m x'
next_block && check "the report of the example is queued" soon 30 prints 'SYS/clients/mqtt:pump-7/disconnected' 'bilrostctl queue show presence'
check "QUEUES has no further block" is_at_the_end

open_page METRICS
all_are_scraped() { on h1 'promtool query instant http://127.0.0.1:9090 "up{job=\"bilrost\"} == 1"' | tee /dev/stderr | grep -c '=> 1' | grep -qx 3; }
apt h1 install --no-install-recommends prometheus >/dev/null
next_block && printf 'global: { scrape_interval: 1s }\n%s\n' "${block/TOKEN/$token}" >"$LAB_SHARE/prometheus.yml"
check "Prometheus starts with the job" on h1 'cp /root/ca.pem /etc/prometheus/bilrost-ca.pem; cp /lab/prometheus.yml /etc/prometheus; systemctl restart prometheus'
check "it scrapes the three nodes" soon 60 all_are_scraped
in_shell 'mosquitto_pub -h $NODE1 $TLS -u mqtt -P wrong -i sensor-7 -t x -m x' >/dev/null 2>&1
next_block && check "the journal has the refused login of a client" soon 20 prints 'bilrostd.*sensor-7' "$block"
check "METRICS has no further block" is_at_the_end

check "CLIENTS: a listener without TLS" on_all "$(book CLIENTS 'Without TLS' 1)"
check "a device publishes there" on h1 "mosquitto_pub -h 10.77.0.12 -i pump -u pump -P $pump_password -q 1 -t up/pump/x -m 1"
check "but not without its password" not on h1 'mosquitto_pub -h 10.77.0.12 -t up/pump/x -m 1'

# h3 also plays the Internet: BIND has the zone, and Pebble, the test server of Let's Encrypt, is the CA.
check "a name server and a CA run" on h3 "$(cat tests/lab/acme-server.sh)"
on_all 'cp /etc/hosts /root/hosts; for n in 1 2 3; do echo "10.77.0.1$n mqtt$n.example.org mqtt.example.org" >>/etc/hosts; done
    install -D -t /root/.config/letsencrypt /lab/acme/cli.ini; install -D -m 600 -t /etc/letsencrypt /lab/acme/dns.ini
    echo "APT::Get::Assume-Yes true;" >/etc/apt/apt.conf.d/90lab'
check "the CA answers" soon 30 net curl -skf -o "$LAB_SHARE/acme/root.pem" https://10.77.0.13:15000/roots/0
in_shell 'cp /lab/acme/root.pem ca.pem; NODE1=mqtt1.example.org NODE2=mqtt2.example.org NODE3=mqtt3.example.org'
check "CLIENTS: a certificate for the name of each host" on_all "$(book CLIENTS TLS 3)"
check "the clients of QUICKSTART work with these names" say_hello
check "the address of the console has that name" prints 'https://mqtt1.example.org:8091/' 'bilrost-setup expose --console'
check "CLIENTS: certificates with a common name" on_all "$(book CLIENTS TLS 4 | sed 's/--cert-name/--dns-rfc2136-propagation-seconds 1 &/')"
in_shell 'NODE1=mqtt.example.org'
check "the clients of QUICKSTART work with that name" say_hello
serial() { on h2 'openssl s_client -connect 10.77.0.12:8883 </dev/null 2>/dev/null | openssl x509 -noout -serial'; }
has_new_serial() { serial | grep -vx -- "$1"; }
before=$(serial)
check "certbot renews a certificate" on h2 'certbot renew --cert-name mqtt.example.org --force-renewal --no-random-sleep-on-renew'
check "the node presents the new one" soon 30 has_new_serial "$before"
on h1 'cp /lab/acme/root.pem /etc/prometheus/bilrost-ca.pem; sed -i "s/ca_file:/server_name: mqtt.example.org, &/" /etc/prometheus/prometheus.yml
    systemctl stop prometheus; rm -rf /var/lib/prometheus/metrics2/*; systemctl start prometheus'
check "Prometheus scrapes them with server_name" soon 60 all_are_scraped

on h1 'systemctl disable -q --now prometheus'
on h3 'systemctl stop lab-pebble; systemctl disable -q --now named'
on_all 'cat /root/hosts >/etc/hosts; rm -rf /etc/letsencrypt /root/.config/letsencrypt /etc/apt/apt.conf.d/90lab; systemctl disable -q --now certbot.timer'
