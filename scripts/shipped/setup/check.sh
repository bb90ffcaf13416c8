# shellcheck shell=bash
# check: finds what is wrong with this host.  Part of bilrost-setup.  SPDX-License-Identifier: Apache-2.0

bad=0
good() { printf 'ok    %s\n' "$*"; }
wrong() { printf 'BAD   %s\n' "$*"; bad=$((bad + 1)); }
hint() { printf 'note  %s\n' "$*"; }
answers() { timeout 3 bash -c 'exec 3<>"/dev/tcp/$1/$2"' _ "$1" "$2" 2>/dev/null; }

check_disk() {
    local dir free left t0 t1
    dir=$(conf_get data_dir)
    [ -n "$dir" ] || { hint "disk: data_dir is not set, so nothing is stored on disk"; return; }
    [ -d "$dir" ] || dir=${dir%/*}
    read -r free left < <(df -Pk "$dir" | awk 'NR == 2 {print $4, 100 - $5}')
    if [ "${free:-0}" -lt 1048576 ] || [ "${left:-0}" -lt 5 ]; then
        wrong "disk: $dir has $((free / 1024)) MiB ($left %) left: free some space or enlarge the disk; a node with a full disk cannot acknowledge messages"
    else
        good "disk: $dir has $((free / 1024)) MiB left"
    fi
    [ -w "$dir" ] || return 0
    t0=$(date +%s%N)
    dd if=/dev/zero of="$dir/.setup-probe" bs=4096 count=20 oflag=dsync 2>/dev/null
    t1=$(date +%s%N)
    rm -f "$dir/.setup-probe"
    t1=$(((t1 - t0) / 20000))
    if [ "$t1" -gt 20000 ] && ! is_arbiter; then hint "disk: a synchronous write takes $((t1 / 1000)) ms, which delays acknowledgements; SSDs take 1 to 5 ms"; else good "disk: a synchronous write takes $t1 us"; fi
}
check_clock() {
    local apart others='' is_apart=''
    while read -r apart; do
        wrong "clock: $apart: run timedatectl set-ntp true on both hosts"
        is_apart=1
    done < <(clock_skew_alarms)
    [ -z "$is_apart" ] || return 0
    ! is_node || ! api ready >/dev/null || others='; it agrees with the clocks of the other nodes'
    case $(timedatectl show -p NTPSynchronized --value 2>/dev/null) in
    yes) good "clock: synchronised by NTP" ;;
    no) hint "clock: not synchronised by NTP$others: timedatectl set-ntp true (a host joins only if its clock is off by at most 10 s)" ;;
    *) hint "clock: cannot ask systemd whether NTP synchronises it$others; the time is $(date -u '+%F %T UTC')" ;;
    esac
}
check_limits() {
    local pid files used somaxconn
    pid=$(systemctl show -p MainPID --value bilrostd.service 2>/dev/null)
    if [ "${pid:-0}" -gt 0 ]; then
        files=$(awk '/^Max open files/ {print $5}' "/proc/$pid/limits" 2>/dev/null)
        used=$(find "/proc/$pid/fd" -mindepth 1 2>/dev/null | wc -l)
        if [ -z "$files" ]; then :
        elif [ "$used" -gt $((files / 5 * 4)) ]; then
            wrong "limits: bilrostd has $used of $files files open, and each client needs one: raise LimitNOFILE= with systemctl edit bilrostd, then restart it"
        elif [ "$files" -lt 65536 ]; then
            hint "limits: $files open files, so this node serves at most about $((files - 200)) clients; LimitNOFILE= of the service, or the limit of this machine, is lower than usual"
        else
            good "limits: $files open files"
        fi
    fi
    somaxconn=$(cat /proc/sys/net/core/somaxconn 2>/dev/null || echo 4096)
    [ "$somaxconn" -ge 1024 ] || wrong "limits: net.core.somaxconn is $somaxconn: sysctl -w net.core.somaxconn=4096, or bursts of new clients are refused"
}
check_certificate() { # WHAT FILE
    [ -f "$2" ] || return 0
    if ! openssl x509 -in "$2" -noout -checkend 0 >/dev/null 2>&1; then
        wrong "certificate: $1 $2 has expired: $([ "$1" = client ] && echo "bilrost-setup expose" || echo "run bilrost-setup join again with a new join line")"
    elif ! openssl x509 -in "$2" -noout -checkend 1209600 >/dev/null 2>&1; then
        hint "certificate: $1 $2 expires within two weeks"
    else
        good "certificate: $1 $2, until $(openssl x509 -in "$2" -noout -enddate | cut -d= -f2)"
    fi
}
check_peer() { # ENDPOINT LIST
    local at_host at_port state own
    own=$(numeric "$(endpoint "$host" "$port")")
    split "$(numeric "$1")"
    if [ -z "$at_host" ]; then
        wrong "name: the seed $1 has no address: correct DNS or /etc/hosts"
        return
    fi
    [ "$(endpoint "$at_host" "$at_port")" != "$own" ] || return 0
    if ! is_loopback "$at_host" && ! ip route get "$at_host" >/dev/null 2>&1; then
        wrong "route: there is no route to $at_host: ip route get $at_host"
        return
    fi
    state=$(awk -v a="$at_host" -v p="$at_port" '$2 == a && $3 == p {s = $5 == "removed" ? "removed" : $4; if (s == "alive") exit} END {print s}' <<<"$2")
    if [ "$state" = removed ]; then
        hint "gossip: $1 was removed from the cluster; it will be removed from the seeds within two minutes"
        return
    fi
    if answers "$at_host" "$at_port"; then good "port: $1 (gossip, tcp) answers"; else wrong "port: $1 (gossip, tcp) does not answer: does that node run, and is $at_port open, tcp and udp?"; fi
    case $state in
    alive) good "gossip: $1 answers over udp" ;;
    '') [ -z "$2" ] || wrong "gossip: $1 has never answered: is udp $at_port open in both directions, and does it have the same env and keys?" ;;
    left) wrong "gossip: $1 was stopped: start that node, or, if it never returns, bilrost-setup forget $1" ;;
    *) wrong "gossip: $1 is $state: does that node run, and is udp $at_port open in both directions?" ;;
    esac
}
# After take-ca, links also fail until each host has accepted the new CA.
explain_missing_link() { # ADDRESS PORT LIST
    local work is_offered='' own=$etc/cluster/node.pem also=''
    if work=$(mktemp -d); then
        collect_offered_cas "$3" "$work"
        [ ! -s "$work/new" ] || is_offered=1
        rm -rf "$work"
    fi
    if [ -n "$is_offered" ]; then
        wrong "certificate: $1 has no link to this host, which has not accepted the new CA yet: wait two minutes, or run bilrost-setup sync here"
        return
    fi
    if ! openssl verify -CAfile <(openssl x509 -in "$etc/cluster/ca.pem") "$own" >/dev/null 2>&1; then
        if [ -n "$(find "$own" -mmin -3)" ]; then
            wrong "certificate: $1 has no link to this host, and may not have accepted the new CA yet: wait two minutes, or run bilrost-setup sync there"
            return
        fi
        also=", or run bilrost-setup sync there, so that it accepts the CA of this host"
    fi
    wrong "port: $1 has no link to this host: open $2 tcp for connections from that node$also"
}
check_links_in() { # LIST: each node connects to all others, so every live node must have a link to this one
    local others in='' pause=0 at end=$((SECONDS + 10)) to
    to=$(conf_get rpcConfig.port)
    others=$(awk -v me="$(own_id)" '$4 == "alive" && $1 != me {print $2}' <<<"$1" | sort -u)
    [ -n "$others" ] && command -v ss >/dev/null || return 0
    until [ "$(grep -c . <<<"$in")" -ge "$(grep -c . <<<"$others")" ]; do
        if [ "$SECONDS" -ge "$end" ]; then
            for at in $(comm -13 <(echo "$in") <(echo "$others")); do
                explain_missing_link "$at" "$to" "$1"
            done
            return
        fi
        sleep "$pause"
        pause=0.5
        in=$(ss -Htn state established "( sport = :$to )" | awk '{sub(/:[0-9]*$/, "", $4); gsub(/[][]|::ffff:/, "", $4); print $4}' | sort -u)
    done
    good "port: $to (links, tcp) is reachable from all other nodes"
}
check_service() { # LIST
    local why
    if [ -z "$1" ]; then
        wrong "service: bilrostd does not answer on $(conf_get apiServerConfig.unixSocket): $(last_log_line)"
    elif why=$(ctl ready 2>&1); then
        good "service: ready"
    else
        why=${why#bilrostctl: }
        wrong "service: ${why//$'\n'/; }"
    fi
}
check_may_stop() { # only a note: the reasons are problems of other hosts
    local why
    if why=$(ctl may-stop 2>/dev/null); then
        good "restart: this node may stop now"
    elif [ -n "$why" ]; then
        why=${why//no: /}
        hint "restart: do not stop this node now: ${why//$'\n'/; }"
    fi
}
check_upgrade() { # what an upgrade has left for the operator to decide
    local names
    names=$(api tenant show default | tr '{' '\n' | sed -n '/"source":"upgrade"/s/.*"name":"\([^"]*\)".*/\1/p' | paste -sd ' ')
    [ -z "$names" ] || hint "upgrade: these settings keep the defaults of an older release: $names; UPGRADE.md says what they do, and bilrostctl tenant set default NAME=false turns one off"
    if api format | grep -q '"held":true'; then
        hint "upgrade: the data format is held; bilrostctl format release ends that, and the way back with it"
    fi
}
check_backups() {
    local path
    while read -r path; do
        hint "old data: $path ($(du -sh "$path" 2>/dev/null | cut -f1)) was kept as a backup: bilrost-setup clean deletes it"
    done < <(list_backups)
}
# Without root: only what every user can read.
check_as_user() {
    hint "you are not root: configuration, cluster, certificates and limits are not checked; sudo bilrost-setup check includes them"
    if has_service; then
        if systemctl is-active --quiet bilrostd.service; then good "service: running"; else wrong "service: bilrostd is not running: systemctl status bilrostd"; fi
    fi
    conf_value[data_dir]=/var/lib/bilrost
    check_disk
    check_end
}
check_end() { [ $bad -eq 0 ] || { say "bilrost-setup: $bad problem$([ $bad -eq 1 ] || echo s) found"; exit 1; }; }
run_check() {
    local list='' resolved at rpc
    need_tools
    if [ "$(id -u)" != 0 ] && [ -z "$root" ]; then
        check_as_user
        return
    fi
    [ -f "$conf" ] || fail 78 "there is no $conf: install the package bilrost first"
    # A run that still holds the lock, such as that of the timer, is not interrupted.
    if [ -f "$transaction_dir/committing" ] && flock -w 10 "$etc/.setup.lock" test -f "$transaction_dir/committing"; then
        wrong "an earlier run of bilrost-setup was interrupted: run the command again; it first rolls back the incomplete changes"
    fi
    if test_conf; then good "configuration: valid"; else
        wrong "configuration: $conf_error"
        say "the remaining checks are skipped"
        exit 1
    fi
    conf_load
    host=$(conf_get clusterConfig.host) port=$(conf_get clusterConfig.port)
    resolved=$(getent ahosts "$(hostname)" 2>/dev/null | awk '{print $1; exit}')
    if [ -z "$resolved" ]; then hint "name: $(hostname) has no address in DNS or /etc/hosts"
    elif is_loopback "$resolved" && is_node; then hint "name: $(hostname) is $resolved here; the cluster uses $host, so that does no harm"
    else good "name: $(hostname) is $resolved"; fi
    if is_node; then
        list=$(members)
        check_service "$list"
        for at in $(conf_get clusterConfig.seedEndpoints | tr , ' '); do check_peer "$at" "$list"; done
        for rpc in $(rpc_endpoints); do
            split "$rpc"
            if answers "$at_host" "$at_port"; then good "port: $rpc (links, tcp) answers"; else wrong "port: $rpc (links, tcp) does not answer: open it between the nodes"; fi
        done
        check_links_in "$list"
        check_addresses "$list"
        check_survival "$list"
        check_may_stop
        check_certificate node "$(conf_get rpcConfig.sslConfig.certFile)"
    else
        hint "cluster: this host is not a node of a cluster: bilrost-setup init, or join LINE"
    fi
    check_certificate client "$etc/tls/server.pem"
    [ -f "$listeners_conf" ] || is_arbiter || hint "clients: bilrost-setup has opened no listener to the network: bilrost-setup expose opens listeners for remote clients"
    is_arbiter || check_anonymous_listeners
    check_firewall
    check_clock
    check_disk
    check_limits
    check_upgrade
    check_backup_keys
    check_backups
    check_end
}
