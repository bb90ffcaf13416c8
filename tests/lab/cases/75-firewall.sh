#!/bin/bash
# firewalld on h1 and h2, ufw on h3: closed ports are found, bilrost-setup and the commands of SECURITY open them, SSH stays open
vip=10.77.0.120
own_hosts=10.77.0.8/29 # h1 to h5, but not the switch
reaches() { net bash -c "exec 3<>/dev/tcp/$(address_of "$1")/$2"; } # HOST PORT: from the switch, which is no host of the cluster
is_closed() { T=3 not reaches "$@"; }
reaches_from() { on "$1" "nc -z -w 3 $(address_of "$2") $3"; } # HOST HOST PORT
finds() { on "$1" "bilrost-setup check >/tmp/said; code=\$?; cat /tmp/said; test \$code = 1 && grep '^BAD   firewall: $2' /tmp/said"; }
is_fine() { on "$1" "bilrost-setup check >/tmp/said; code=\$?; cat /tmp/said; test \$code = 0 && grep '^ok    firewall: ' /tmp/said"; }
rules() { on "$1" 'if test -x /usr/sbin/ufw; then ufw status; else firewall-cmd --list-all-zones; firewall-cmd --permanent --list-all-zones; fi'; }
has_rules() { rules "$1" | diff "$work/rules.$1" -; }
holders() { for h in h1 h2 h3; do on $h "ip -o addr show to $vip"; done | wc -l; }
reload_firewalls() { on h1 'firewall-cmd --reload' && on h2 'firewall-cmd --reload' && on h3 'ufw reload'; }
for h in h1 h2 h3; do
    on $h 'DEBIAN_FRONTEND=noninteractive apt-get -y -qq purge bilrost </dev/null; rm -rf /var/lib/bilrost /etc/bilrost' >/dev/null 2>&1
    check "$h: apt-get install" apt $h install --no-install-recommends bilrost keepalived netbase "$([ $h = h3 ] && echo ufw || echo firewalld)"
    on $h 'systemd-run -q --unit=like-ssh nc -lk 22'
done
check "without an active firewall, firewall is refused" on h3 "bilrost-setup firewall $own_hosts; test \$? = 69"
for h in h1 h2; do check "$h: firewalld runs" soon 60 on $h 'systemctl start firewalld && firewall-cmd --state'; done
check "h2: its interface is in another zone" on h2 'firewall-cmd --permanent --zone=work --add-interface=eth0 && firewall-cmd --reload'
check "h3: ufw is active" on h3 'ufw logging off; ufw allow 22/tcp && ufw --force enable'
for h in h1 h2 h3; do rules $h >"$work/rules.$h"; done

line=$(on h1 'bilrost-setup init' 2>"$work/init.err" | grep '^bilrost-setup join')
check "init warns about closed ports" grep '^Warning: firewalld closes 8897/tcp (joining)' "$work/init.err"
check "and opens none by itself" eval 'has_rules h1 && ! reaches_from h2 h1 8897'
check "check finds the port for joining" finds h1 'firewalld closes 8897/tcp'
check "--dry-run changes nothing" eval 'on h1 "bilrost-setup firewall --dry-run $own_hosts" && has_rules h1'
for h in h1 h2; do check "$h: bilrost-setup firewall $own_hosts" on $h "bilrost-setup firewall $own_hosts"; done
check "h3: the same with addresses" on h3 'bilrost-setup firewall 10.77.0.11 10.77.0.12 10.77.0.13'
for h in h2 h3; do check "$h: join" on $h "$line"; done
for h in h1 h2 h3; do
    check "$h: expose and address" on $h "bilrost-setup expose --self-signed --console && bilrost-setup sync && bilrost-setup address $vip"
done
check "the firewalls are reloaded" reload_firewalls
for h in h1 h2 h3; do
    check "$h: check finds no problem" soon 120 is_fine $h
    check "$h: all hosts reach SSH, the listeners and the console" eval 'reaches $h 22 && reaches $h 8883 && reaches $h 8443 && reaches $h 8091'
    check "$h: only the cluster reaches its ports" eval 'is_closed $h 8898 && is_closed $h 8899'
done
check "one host has the virtual address" test "$(holders)" = 1
check "the cluster reaches SSH" eval 'reaches_from h2 h1 22 && reaches_from h1 h2 22 && reaches_from h1 h3 22'
check "keepalived may change its domain of SELinux" on h1 'grep "NoNewPrivs:.0" /proc/$(systemctl show -p MainPID --value bilrost-address)/status'
for h in h1 h3; do
    check "$h: a listener that is removed is closed" eval 'on $h "bilrost-setup expose --self-signed --wss-port 0" && ! rules $h | grep 8443'
done
on h1 "firewall-cmd -q --add-rich-rule='rule family=ipv4 source address=10.77.0.13 port port=8898 protocol=tcp drop'"
check "h1: check finds a rule that blocks one node" finds h1 'firewalld closes 8898/tcp (links) to 10.77.0.13:'
on h1 'firewall-cmd -q --reload'
on h3 'ufw prepend deny from 10.77.0.12 to any port 8890:8899 proto udp' >/dev/null
check "h3: the same" finds h3 'ufw closes 8899/udp (gossip) to 10.77.0.12:'
on h3 "ufw delete deny from 10.77.0.12 to any port 8890:8899 proto udp; bilrost-setup firewall $own_hosts" >/dev/null 2>&1

for h in h1 h2 h3; do
    check "$h: --remove leaves the rules as they were" eval 'on $h "bilrost-setup firewall --remove" && has_rules $h'
    check "$h: check finds the closed ports" eval 'finds $h ".* 8883/tcp" && on $h "grep \"closes vrrp\" /tmp/said" && is_closed $h 8883'
done
on h2 'firewall-cmd -q --set-default-zone=work'
for h in h1 h2; do check "$h: the commands of SECURITY for firewalld" on $h "set -e; $(book SECURITY Ports 2)"; done
check "h3: the commands of SECURITY for ufw" on h3 "set -e; $(book SECURITY Ports 3)"
check "h1: check finds the closed console" finds h1 'firewalld closes 8091/tcp (web console)'
for h in h1 h2; do on $h 'firewall-cmd -q --add-service=bilrost-console'; done
on h3 'ufw allow bilrost-console' >/dev/null
for h in h1 h2 h3; do
    check "$h: check finds no problem" soon 120 is_fine $h
    check "$h: the network of the cluster reaches SSH, clients' ports and links" eval 'reaches $h 22 && reaches $h 8883 && reaches $h 8091 && reaches $h 8898'
done
check "one host has the virtual address" test "$(holders)" = 1

on h3 'ufw allow 8883/tcp' >/dev/null
on h2 "firewall-cmd -q --permanent --add-rich-rule='rule port port=8883 protocol=tcp accept'; firewall-cmd -q --reload"
for h in h2 h3; do
    rules $h >"$work/rules.$h"
    check "$h: leave closes what firewall has opened, but not the same rule of the operator" \
        eval 'on $h "bilrost-setup firewall $own_hosts && bilrost-setup leave --force" && has_rules $h'
done
check "h1: reset removes its rules" on h1 "bilrost-setup firewall $own_hosts && bilrost-setup reset --force && ! firewall-cmd --list-rich-rules | grep port="
on h3 'ufw disable' >/dev/null
for h in h1 h2 h3; do
    on $h 'systemctl stop like-ssh firewalld' 2>/dev/null
    apt $h purge "$([ $h = h3 ] && echo ufw || echo firewalld)" >/dev/null 2>&1
done
