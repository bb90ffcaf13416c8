# shellcheck shell=bash
# Finds this host's address and free ports.  Part of bilrost-setup.  SPDX-License-Identifier: Apache-2.0

is_numeric() { [[ $1 =~ ^[0-9]+\.[0-9]+\.[0-9]+\.[0-9]+$ || $1 == *:* ]]; }
is_loopback() { [[ $1 == 127.* || $1 == ::1 || $1 == localhost ]]; }
endpoint() { if [[ $1 == *:* ]]; then echo "[$1]:$2"; else echo "$1:$2"; fi; }
own_addresses() { ip -o addr show 2>/dev/null | awk '{sub(/\/.*/, "", $4); if ($4 !~ /^(127\.|::1|fe80)/) print $4}'; }

split() { at_host=${1%:*} at_port=${1##*:}; at_host=${at_host#[}; at_host=${at_host%]}; }
# /etc/hosts often also has a loopback address for the host name: other addresses are preferred.
address_of() { getent ahosts "$1" | awk '$2 == "STREAM" {if (!first) first = $1; if ($1 !~ /^(127\.|::1$)/) {found = $1; exit}} END {print found ? found : first}'; }

host_address=''    # the address of $host, which may be a name
find_host() { # sets the address of this node: --host, or the source address of the route to $1
    local given=$host all
    if [ -z "$host" ]; then
        host=$(ip route get "${1:-192.0.2.1}" 2>/dev/null | sed -n 's/.* src \([^ ]*\).*/\1/p' | head -n 1)
        [ -n "$host" ] || host=$(own_addresses | head -n 1)
        [ -n "$host" ] || fail 69 "this host has no network address yet: bring the network up, or give one with --host ADDRESS"
    fi
    host_address=$host
    if ! is_numeric "$host"; then
        [[ $host =~ ^[A-Za-z0-9._-]+$ ]] || fail 64 "\"$host\" is neither an address nor a host name"
        host_address=$(address_of "$host")
        [ -n "$host_address" ] || fail 69 "the name $given has no address: correct DNS or /etc/hosts, or give an address with --host"
    fi
    if is_loopback "$host_address" && [ -z "$loopback" ]; then
        fail 69 "${given:-this host} is $host_address, which other hosts cannot reach: give the address in the cluster's network with --host${given:+ (or correct $given in /etc/hosts)}"
    fi
    all=$(own_addresses)
    if ! is_loopback "$host_address" && [ -n "$all" ] && ! grep -qxF -- "$host_address" <<<"$all"; then
        fail 69 "$host_address is not an address of this host, which has $(tr '\n' ' ' <<<"$all")- choose one of them with --host"
    fi
}

port_taken() { # tcp|udp ADDRESS PORT
    local at which=--listening
    [ "$1" = tcp ] || which=--all
    while read -r _ _ _ at _; do
        at=${at%:*} at=${at%\%*}
        case $at in '*' | 0.0.0.0 | '[::]' | "$2" | "[::ffff:$2]") return 0 ;; esac
        [[ $2 != *:* && $2 != '*' && $2 != 0.0.0.0 ]] || return 0
    done < <(ss -Hn "--$1" $which "sport = :$3")
    return 1
}
need_cluster_ports() {
    need_port udp "$host_address" "$port" --port
    need_port tcp "$host_address" "$port" --port
    need_port tcp "$host_address" "$rpc_port" --rpc-port
}
need_port() { # tcp|udp ADDRESS PORT OPTION
    port_taken "$1" "$2" "$3" || return 0
    local who
    who=$(ss -Hlnp --"$1" 2>/dev/null | awk -v p=":$3" 'substr($4, length($4) - length(p) + 1) == p' | sed -n 's/.*users:(("\([^"]*\)".*/\1/p' | head -n 1)
    fail 69 "port $3 ($1) is in use${who:+ by $who}: stop that program, or choose another port with $4"
}
