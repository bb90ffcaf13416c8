# shellcheck shell=bash
# address: virtual IP addresses that stay on healthy nodes.  Part of bilrost-setup.  SPDX-License-Identifier: Apache-2.0
#
# Each host runs a separate keepalived for them (bilrost-address.service). Its file is derived from the addresses and the seeds,
# so all hosts agree on it without communication.

addresses_conf=$etc/conf.d/55-addresses.conf
keepalived_conf=$etc/keepalived.conf
hook=/usr/libexec/keepalived/bilrost

virtual_addresses() { conf_get clusterConfig.virtualAddresses | tr , '\n' | awk NF; }
is_v6() { [[ $1 == *:* ]]; }
# The interface whose network contains the address. The route to the address itself would be lo while this host has it.
interface_of() { # ADDRESS
    local version=-4
    if is_loopback "$1"; then echo lo; return; fi
    ! is_v6 "$1" || version=-6
    ip $version -o route show match "$1" 2>/dev/null | awk '$1 != "default" && !/ via / {
        n = split($1, a, "/") > 1 ? a[2] : 128
        if (n > best) {best = n; for (i = 2; i < NF; i++) if ($i == "dev") found = $(i + 1)}} END {if (found) print found}'
}
# Numbers that identify the addresses in VRRP: the last part of each address, or the next free number.
router_ids() { # ADDRESS...
    local a n used=' ' next=$router_id
    for a in "$@"; do
        if [ -n "$router_id" ]; then n=$next next=$((next + 1))
        elif is_v6 "$a"; then n=$((16#0${a##*:} % 256))
        else n=${a##*.}; fi
        while [ "$n" -lt 1 ] || [ "$n" -gt 255 ] || [[ $used == *" $n "* ]]; do n=$((n % 255 + 1)); done
        used="$used$n "
        echo "$n"
    done
}
# One instance for each address.  Each address has a home node, assigned round-robin in the order of the seeds.
# With several addresses, each returns to its home half a minute after that node is ready again; else it stays where it is.
# Priorities differ so much that two nodes never take over at the same moment.
# When two holders meet again, vrrp_higher_prio_send_advert makes the one that stays announce the address to the neighbours.
make_keepalived() { # SEEDS(comma separated)
    local at_host at_port peers=() addresses=() ids=() own at i=0 place=0 steps preempt
    split "$(numeric "$(endpoint "$(conf_get clusterConfig.host)" 0)")"
    own=$at_host
    for at in ${1//,/ }; do
        split "$(numeric "$at")"
        [ "$at_host" != "$own" ] || place=${#peers[@]}
        peers+=("${at_host:-$own}")
    done
    [ ${#peers[@]} -gt 0 ] || peers=("$own") # the last node of a cluster has no seeds
    mapfile -t addresses < <(virtual_addresses)
    mapfile -t ids < <(router_ids "${addresses[@]}")
    cat <<END
# Written by bilrost-setup address for bilrost-address.service; bilrost-setup sync keeps the peers up to date.
# router-id $router_id
global_defs {
  enable_script_security
  script_user root
  vrrp_version 3
  vrrp_check_unicast_src
  vrrp_higher_prio_send_advert true
  vrrp_garp_master_delay 1
  vrrp_garp_master_repeat 3
  max_auto_priority -1
}
END
    for at in "${addresses[@]}"; do
        steps=$(((place - i % ${#peers[@]} + ${#peers[@]}) % ${#peers[@]}))
        preempt=nopreempt
        [ $steps -ne 0 ] || [ ${#addresses[@]} -eq 1 ] || preempt='preempt_delay 30'
        cat <<END
vrrp_script ready_${ids[i]} {
  script "$hook ready $at"
  user bilrost
  interval 1
  timeout 6
  fall 1
  rise 2
  init_fail
}
vrrp_instance address_${ids[i]} {
  state BACKUP
  interface $(interface_of "$own")
  virtual_router_id ${ids[i]}
  priority $((250 - steps * 200 / ${#peers[@]}))
  advert_int 0.4
  $preempt$(unicast "$own" "${peers[@]}")$(track "$(interface_of "$at")" "$(interface_of "$own")")
  track_script {
    ready_${ids[i]}
  }
$(held_addresses "$at" "$own" "${ids[i]}")
  notify_backup "$hook lost $at $(interface_of "$at")" root
  notify_fault "$hook lost $at $(interface_of "$at")" root
}
END
        i=$((i + 1))
    done
}
# keepalived refuses unicast without a peer, so a node that is alone announces itself by multicast.
unicast() { # OWN PEER...
    local others
    others=$(printf '%s\n' "${@:2}" | grep -vxF -- "$1" | sort -u | sed 's/^/    /')
    [ -z "$others" ] || printf '\n  unicast_src_ip %s\n  unicast_peer {\n%s\n  }' "$1" "$others"
}
# A VRRP instance needs an address of the IP version that its own messages use.  If the virtual address has the other version,
# the instance also gets an unused address on the loopback interface.
held_addresses() { # ADDRESS OWN ID
    local name=virtual_ipaddress none=''
    case $1,$2 in
    *:*,*:*) ;;
    *:*,*) none="169.254.112.$3/32 dev lo scope host" ;;
    *,*:*) none="fe80::112:$3/128 dev lo" ;;
    esac
    if [ -n "$none" ]; then
        printf '  %s {\n    %s\n  }\n' $name "$none"
        name=virtual_ipaddress_excluded
    fi
    printf '  %s {\n    %s/%s dev %s\n  }\n' $name "$1" "$(is_v6 "$1" && echo 128 || echo 32)" "$(interface_of "$1")"
}
track() { # INTERFACE OWN: an instance tracks its own interface by default
    [ "$1" = "$2" ] || printf '\n  track_interface {\n    %s\n  }' "$1"
}
stage_addresses() { # ADDRESS...
    local list
    list=$(printf ', "%s"' "$@")
    stage "$addresses_conf" 0640 <<END
# Virtual addresses of the cluster, written by bilrost-setup address.
clusterConfig: { virtualAddresses = [${list#, }]; };
END
}
keepalived_seeds() {
    local seeds
    seeds=$(conf_get clusterConfig.seedEndpoints)
    echo "${seeds:-$(endpoint "$(conf_get clusterConfig.host)" "$(conf_get clusterConfig.port)")}"
}
has_stale_keepalived() { # SEEDS
    [ -f "$keepalived_conf" ] && [ -n "$(virtual_addresses)" ] || return 1
    router_id=$(sed -n 's/^# router-id //p' "$keepalived_conf")
    ! make_keepalived "$1" | cmp -s - "$keepalived_conf"
}
addresses_restart() { # restarts keepalived with the current file
    has_service && [ -f "$keepalived_conf" ] || return 0
    # keepalived exits a moment later if it cannot use the file
    systemctl reload-or-restart bilrost-address.service && sleep 1 && systemctl is-active --quiet bilrost-address.service ||
        fail 69 "keepalived is not running: see journalctl -u bilrost-address"
}

# ---- the command ---------------------------------------------------------------------------------------------------------------
neighbours() { # ADDRESS...: the hardware addresses that answer for them
    local a
    for a in "$@"; do ip neigh flush to "$a" 2>/dev/null; done # the kernel remembers a holder that has gone
    for a in "$@"; do timeout 1 bash -c 'echo >"/dev/udp/$1/9"' _ "$a" 2>/dev/null; done
    sleep 0.3
    for a in "$@"; do ip neigh show to "$a" 2>/dev/null | sed -n 's/.* lladdr \([^ ]*\).*/\1/p'; done
}
need_free_address() { # ADDRESS LIST: fails if a machine already uses the address
    local interface mac nodes
    is_numeric "$1" || fail 64 "\"$1\" is not an IP address"
    ! awk '{print $2}' <<<"$2" | grep -qxF -- "$1" || fail 78 "$1 is the address of a node: a virtual address must not belong to any host"
    interface=$(interface_of "$1")
    [ -n "$interface" ] || fail 78 "$1 is not in any network of this host, which has $(own_addresses | tr '\n' ' ')- choose a free address in one of these networks"
    [ -z "$(ip -o addr show to "$1" 2>/dev/null)" ] || return 0
    mac=$(neighbours "$1")
    # another node of the cluster may have it already
    mapfile -t nodes < <(awk '{print $2}' <<<"$2")
    [ -z "$mac" ] || [ -n "$(neighbours "${nodes[@]}" | grep -xF -- "$mac")" ] || fail 78 "another machine uses $1 already ($mac on $interface): choose a free address"
}
need_free_ids() { # ADDRESS...: an operator's keepalived would take our messages for its own
    local id taken
    taken=$(grep -rhoE '^[[:space:]]*virtual_router_id[[:space:]]+[0-9]+' "$root/etc/keepalived" 2>/dev/null | awk '{print $2}')
    for id in $(router_ids "$@"); do
        ! grep -qxF -- "$id" <<<"$taken" ||
            fail 78 "virtual_router_id $id is used in /etc/keepalived already: add --router-id with another number, the same on all hosts"
    done
}
remove_addresses() {
    if [ ! -f "$addresses_conf" ] && [ ! -f "$keepalived_conf" ]; then
        say "This host keeps no virtual addresses: nothing was changed."
        return 0
    fi
    if [ -z "$dry" ] && has_service; then systemctl disable --quiet --now bilrost-address.service; fi
    remove_with_backup "$addresses_conf" "$keepalived_conf"
    [ -z "$dry" ] || return 0
    ! has_service || systemctl reload bilrostd.service || fail 69 "bilrostd refused the change: see journalctl -u bilrostd"
    finish
    say "This host no longer keeps virtual addresses.  The other hosts keep them until you run this command there."
}
run_address() {
    local a list
    [ ${#words[@]} -gt 0 ] || [ -n "$remove" ] || fail 64 "address needs one or more free IP addresses for clients, or --remove"
    [ ${#words[@]} -eq 0 ] || [ -z "$remove" ] || fail 64 "address --remove removes all virtual addresses: leave out ${words[*]}"
    [[ $router_id =~ ^([1-9][0-9]?|1[0-9][0-9]|2[0-4][0-9]|25[0-5]|)$ ]] || fail 64 "--router-id is \"$router_id\", but must be 1 to 255"
    need_tools
    begin
    need_good_conf
    if [ -n "$remove" ]; then remove_addresses; return; fi
    is_node || fail 78 "this host is not a node of a cluster: bilrost-setup init, or join LINE"
    need_server
    [ -z "$(printf '%s\n' "${words[@]}" | sort | uniq -d)" ] || fail 64 "an address is given twice"
    command -v keepalived >/dev/null || fail 69 "the program keepalived is missing: $(install_line keepalived)"
    list=$(members)
    for a in "${words[@]}"; do need_free_address "$a" "$list"; done
    need_free_ids "${words[@]}"
    stage_addresses "${words[@]}"
    conf_value[clusterConfig.virtualAddresses]=$(IFS=,; echo "${words[*]}")
    make_keepalived "$(keepalived_seeds)" | stage "$keepalived_conf" 0640
    show_plan
    [ -z "$dry" ] || return 0
    commit
    if has_service; then
        systemctl reload bilrostd.service || fail 69 "bilrostd refused the change: see journalctl -u bilrostd"
        systemctl enable --quiet bilrost-address.service
        addresses_restart
    fi
    finish
    say "This host now helps to keep ${words[*]} on healthy nodes.  Run the same command on every other host of the cluster."
    say "Firewalls between the hosts must allow VRRP (IP protocol 112) in both directions."
    print_client_hints
}
# Checks whether clients can connect to the virtual addresses.
lacks_listener() { [ -z "$("$bilrostd" --config "$conf" --dump-config 2>/dev/null | grep -E '^ *address = "(\*|0\.0\.0\.0|\[::\]):')" ]; }
address_missing_from_certificate() { # prints a virtual address that the certificate for clients lacks
    local a
    [ -f "$etc/tls/server.pem" ] || return 0
    for a in $(virtual_addresses); do
        openssl x509 -in "$etc/tls/server.pem" -noout -checkip "$a" 2>/dev/null | grep -q 'does match' || { echo "$a"; return; }
    done
}
shared_certificate_hint() { # after a failover, clients must trust the certificate of the next node too
    echo "get one certificate for all hosts (bilrost-setup expose --self-signed --name NAME on one host only), copy server.pem and" \
        "server.key from its $etc/tls to the other hosts, and run there: bilrost-setup expose --cert server.pem --key server.key"
}
print_client_hints() {
    local a
    ! lacks_listener || say "No listener accepts clients there yet: bilrost-setup expose opens listeners, or give your own listener the address \"*:PORT\".
Until then, this host takes no virtual address."
    a=$(address_missing_from_certificate)
    [ -z "$a" ] || say "The certificate for clients does not include $a: $(shared_certificate_hint)."
}

# ---- check ---------------------------------------------------------------------------------------------------------------------
known_addresses() { api cluster | sed 's/.*"virtualAddresses"://' | grep -o '{"address":"[^}]*"nodes":[^}]*}'; }
ids_of() { sed -n "s/.*\"$1\":\[\([^]]*\)\].*/\1/p" | tr -d '"' | tr , '\n' | awk NF; }
check_addresses() { # LIST
    local line a holders missing own
    own=$(virtual_addresses)
    if [ -n "$own" ] && has_service && ! systemctl is-active --quiet bilrost-address.service; then
        wrong "virtual address: keepalived is not running: systemctl status bilrost-address"
    fi
    while read -r line; do
        a=$(sed 's/{"address":"\([^"]*\)".*/\1/' <<<"$line")
        holders=$(ids_of holders <<<"$line")
        case $(grep -c . <<<"$holders") in
        0) wrong "virtual address: no node has $a: does bilrost-address.service run on the hosts, and what does bilrostctl ready say there?" ;;
        1) good "virtual address: $a is on $(awk -v u="$holders" '$1 == u {print $2 ($6 ? " (" $6 ")" : "")}' <<<"$1")" ;;
        *) # a node that was just killed still counts as a holder, so status asks the nodes themselves
            if alarm_sentences address_held_twice ' both have the virtual address ' | grep -qwF -- "$a"; then
                wrong "virtual address: $a is on several nodes: let IP protocol 112 (VRRP) pass between the hosts"
            else
                hint "virtual address: $a is moving to another node"
            fi
            ;;
        esac
        missing=$(awk '$4 == "alive" && $5 == "-" {print $1, $2}' <<<"$1" | grep -vF -- "$(ids_of nodes <<<"$line"; arbiter_ids)" | cut -d' ' -f2 | tr '\n' ' ')
        [ -z "$missing" ] || wrong "virtual address: $a is not configured on ${missing% }: run bilrost-setup address with the same addresses on each host"
    done < <(known_addresses)
    [ -n "$own" ] || return 0
    ! lacks_listener || wrong "virtual address: no listener accepts clients there: bilrost-setup expose, or give your own listener the address \"*:PORT\""
    a=$(address_missing_from_certificate)
    [ -z "$a" ] || hint "virtual address: the certificate for clients does not include $a: $(shared_certificate_hint)"
}
