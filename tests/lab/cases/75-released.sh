#!/bin/bash
# a cluster of an older release is upgraded under load, one host after the other; the format is held; one host goes back; the format switches
if [ -z "$released" ]; then
    echo "SKIP the older release needs a clone with the whole history of git"
    return
fi
if [ "$kind" = deb ]; then
    remove() { on "$1" 'DEBIAN_FRONTEND=noninteractive apt-get -y -qq purge bilrost </dev/null'; }
    install_released() { apt "$1" install --allow-downgrades '/lab/released/bilrost_*.deb'; }
    upgrade() { apt "$1" install bilrost; }
else
    remove() { on "$1" 'systemctl disable -q --now bilrostd; dnf -y -q remove bilrost'; }
    install_released() { on "$1" 'dnf -y install /lab/released/bilrost-[0-9]*.x86_64.rpm'; } # -q hides what scriptlets say
    upgrade() { on "$1" 'dnf -y -q upgrade bilrost'; }
fi
runs() { on "$1" "bilrostctl ready && bilrostctl --json status | grep -o '\"version\":\"[^\"]*\"' | head -n 1 | grep -F '\"$2\"'"; } # HOST VERSION
for h in h1 h2 h3; do
    { remove $h; on $h 'rm -rf /var/lib/bilrost* /etc/bilrost'; } >/dev/null 2>&1
    check "$h: an older release is installed" install_released $h
done
old=$(on h1 'bilrostd --version' | cut -d' ' -f2)
on h1 "bilrost-setup init --env lab --host $(address_of h1)" >"$work/join" 2>"$work/init.err"
line=$(grep '^bilrost-setup join' "$work/join")
for h in h2 h3; do check "$h joins with $old" on $h "${line:-false} --host $(address_of $h)"; done
for h in h1 h2 h3; do
    listen_lab $h
    check "$h is ready" soon 60 runs $h "$old"
done
check "a user and a retained message are stored" on h1 'echo secret | bilrostctl user add before && bilrostctl -q 1 retain set lab/before kept'
check "a backup is taken, as INSTALL says" on h1 'bilrostctl backup /var/tmp/before.backup'

for qos in 1 2; do bench "released$qos" $qos 3600 h1 h2 h3; done
check "h1: the package manager takes $version for newer than $old" upgrade h1
check "h1 runs it when the package manager ends" runs h1 "$version"
check "status shows which host is upgraded" soon 30 on h1 "bilrostctl status | grep -c ' $old\$' | grep -x 2 &&
    bilrostctl status | grep ' [0-9a-f]\{8\} *$version\$'"
check "so does the status of the older version" on h2 "bilrostctl status | grep -F $version"
check "a command that needs all nodes upgraded names the other two" on h1 "bilrostctl ban address 192.0.2.0/24 2>&1 |
    grep 'needs all nodes upgraded.*$(address_of h2), $old.*$(address_of h3), $old'"
check "the format is held" on h1 'bilrostctl format hold'
for h in h2 h3; do
    check "$h: upgraded" upgrade $h
    check "$h runs $version" runs $h "$version"
    check "$h: bilrost-setup check allows the next host" soon 60 on $h 'bilrost-setup check'
done
check "status shows the hold" on h3 "bilrostctl status | grep 'is held'"
check "h1 goes back to $old" install_released h1
check "h1 runs it" soon 60 runs h1 "$old"
check "h1 is upgraded again" upgrade h1
check "the format is released" on h1 'bilrostctl --yes format release'
format=$(sed -n 's/^#define ENGINE_DIR_FORMAT \([0-9]*\)u$/\1/p' src/base-kv/engine/dir.h)
for h in h1 h2 h3; do check "$h has switched the data format" soon 60 on $h "grep -x 'bilrost-data $format' /var/lib/bilrost/FORMAT"; done
check "the load has lasted until now, and ends" kill "$(cat "$work/released1.pid")" "$(cat "$work/released2.pid")"
for qos in 1 2; do check "QoS $qos: no acknowledged message was lost" bench_good "released$qos"; show; done
check "the user and the retained message are there" on h3 'bilrostctl user show before && bilrostctl retain lab/before | grep lab/before'
check "the refused command works now" on h1 'bilrostctl ban address 192.0.2.0/24'
check "the package has the list of changes" on h1 "grep -x '## ${version%%[~+]*}' /usr/share/doc/bilrost/CHANGELOG.md"

before=$(main_pid h1)
install_released h1 >"$work/said" 2>&1
check "after the switch, the older package does not restart the broker, and says why" grep 'newer version' "$work/said"
check "the broker keeps running" on h1 "test \$(systemctl show -p MainPID --value bilrostd) = $before && bilrostctl ready"
check "h1 has $version again" upgrade h1
check "the backup of the older version is restored" on h1 'bilrostctl --yes restore /var/tmp/before.backup && bilrostctl user show before'
