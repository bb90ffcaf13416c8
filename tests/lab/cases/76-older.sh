#!/bin/bash
# a cluster that is older than the previous release refuses the package, and is upgraded by a stop of all
if [ -z "$released" ]; then
    echo "SKIP the older release needs a clone with the whole history of git"
    return
fi
older=$(tests/lab/released deb FIFTH 2>"$work/build.log")
check "the packages of 0.2.0 are built" cp -rT "${older:-$work/none}" "$LAB_SHARE/older"
for h in h1 h2 h3; do
    on $h 'DEBIAN_FRONTEND=noninteractive apt-get -y -qq purge bilrost </dev/null; rm -rf /var/lib/bilrost* /etc/bilrost' >/dev/null 2>&1
    check "$h: 0.2.0 is installed" apt $h install --allow-downgrades '/lab/older/bilrost_*.deb'
done
line=$(on h1 "bilrost-setup init --env lab --host $(address_of h1)" 2>"$work/init.err" | grep '^bilrost-setup join')
for h in h2 h3; do check "$h joins" on $h "${line:-false} --host $(address_of $h)"; done
for h in h1 h2 h3; do check "$h is ready" soon 60 on $h 'bilrostctl ready'; done
check "a retained message is stored" on h1 'bilrostctl -q 1 retain set lab/before kept'

before=$(main_pid h1)
check "the upgrade of one node is refused" not apt h1 install bilrost
cp "$out" "$work/said"
check "and names both ways" grep 'to 0.3.0 first, or stop all nodes' "$work/said"
check "the old broker keeps running" on h1 "test \$(systemctl show -p MainPID --value bilrostd) = $before && bilrostctl ready"
check "its data are as before" on h1 'grep -x "bilrost-data 5" /var/lib/bilrost/FORMAT'

for h in h1 h2 h3; do check "$h stops" on $h 'systemctl stop bilrostd'; done
check "h1 completes its upgrade" on h1 'dpkg --configure -a'
for h in h2 h3; do check "$h is upgraded" apt $h install bilrost; done
for h in h1 h2 h3; do check "$h runs $version" soon 60 on $h "systemctl start bilrostd && bilrostctl ready && bilrostd --version | grep -F '$version'"; done
check "the retained message is there" on h3 'bilrostctl retain lab/before | grep lab/before'
check "bilrost-setup check names the former defaults" on h2 'bilrost-setup check | grep "upgrade: .*PersistentTopicAlias"'
