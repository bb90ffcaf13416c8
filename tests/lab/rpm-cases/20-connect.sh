#!/bin/bash
# bilrost-connect with dnf: a bridge with a secret file, and an upgrade
check "dnf install bilrost-connect" on h2 'dnf -y -q install bilrost-connect && rpm -V bilrost-connect && systemctl enable -q --now bilrostd bilrost-connect'
on h2 'umask 027; echo secret >/etc/bilrost-connect/password'
check "a bridge to the broker itself is added" on h2 'bilrostctl connector add b mqtt url=mqtt://localhost "rule=# out 1 a/ b/" user=u passwordFile=password'
passes() { on h2 "mosquitto_pub -q 1 -r -t a/$1 -m x && timeout 30 mosquitto_sub -t b/$1 -C 1"; }
check "it passes a message" passes 1
before=$(on h2 'systemctl show -p MainPID --value bilrost-connect')
check "an upgrade restarts it" on h2 "dnf -y -q install /lab/new/bilrost-connect-$newer-*.rpm && test \$(systemctl show -p MainPID --value bilrost-connect) != $before"
check "it passes a message again" passes 2
check "dnf remove stops it" on h2 'systemctl disable -q --now bilrostd; dnf -y -q remove bilrost-connect bilrost && ! pgrep -x bilrost-connect'
on h2 'rm -rf /var/lib/bilrost /etc/bilrost /etc/bilrost-connect'
