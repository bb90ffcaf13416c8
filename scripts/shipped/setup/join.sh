# shellcheck shell=bash
# join: adds this host to a cluster.  Part of bilrost-setup.  SPDX-License-Identifier: Apache-2.0

first='' first_host='' token='' pin='' expires=''
parse_join_line() {
    local line=${words[0]:-}
    [ "${#words[@]}" -eq 1 ] && IFS=/ read -r first token pin expires <<<"$line" &&
        [[ $first =~ ^[][0-9a-zA-Z.:-]+:[0-9]+$ && $token =~ ^[0-9a-f]{8}-[0-9a-f]{32}$ && $pin =~ ^[0-9a-f]{64}$ && $expires =~ ^[0-9]+$ ]] ||
        fail 64 "join needs the whole line that bilrost-setup init or token printed, and nothing else"
    first_host=${first%:*}
    first_host=${first_host#[}
    first_host=${first_host%]}
}
need_valid_line() {
    [ "$(date +%s)" -lt "$expires" ] ||
        fail 77 "this join line expired at $(date -u -d "@$expires" '+%F %R UTC'), and by this host's clock it is $(date -u '+%F %R'): bilrost-setup token on $first_host prints another"
}
# The CA certificate that the first host sends. Only the one that the join line names is accepted.
fetch_ca() { # FILE
    local work=$stage_dir/chain n
    mkdir -p "$work"
    timeout 15 openssl s_client -connect "$first" -showcerts </dev/null >"$work/all" 2>"$work/error"
    grep -q 'BEGIN CERTIFICATE' "$work/all" ||
        fail 69 "no answer from $first: is the line still valid (bilrost-setup token on $first_host prints another), and is tcp port ${first##*:} open between the hosts?"
    split_pem CERTIFICATE "$work" <"$work/all"
    for n in "$work"/*.pem; do
        [ "$(fingerprint "$n")" != "$pin" ] || { openssl x509 -in "$n" | write "$1"; return; }
    done
    fail 77 "$first does not present the certificate that the join line names: the line belongs to another cluster, or the connection is intercepted; nothing was sent"
}
enrol() { # CA REQUEST: the answer into $stage_dir/answer
    local verify=(-verify_ip "$first_host") status
    is_numeric "$first_host" || verify=(-verify_hostname "$first_host")
    # the first host compares the clocks, so that a wrong clock is not reported as an invalid certificate
    { printf 'POST /enrol HTTP/1.1\r\nHost: enrol\r\nAuthorization: Bearer %s\r\nContent-Type: text/plain\r\n' "$token"
      printf 'Content-Length: %d\r\nConnection: close\r\n\r\n' "$(wc -c <"$2")"
      cat "$2"; } | timeout 120 openssl s_client -quiet -connect "$first" -CAfile "$1" -verify_return_error -no_check_time \
        "${verify[@]}" >"$stage_dir/raw" 2>"$stage_dir/error"
    tr -d '\r' <"$stage_dir/raw" | sed '1,/^$/d' | write "$stage_dir/answer"
    status=$(sed -n '1s/^HTTP\/1.[01] \([0-9]*\).*/\1/p' "$stage_dir/raw")
    case $status in
    200) ;;
    401) fail 77 "$first_host rejected the request: $(head -n 1 "$stage_dir/answer"); bilrost-setup token there prints another line" ;;
    409) fail 78 "$first_host rejected the request: $(head -n 1 "$stage_dir/answer")" ;;
    *) fail 69 "$first sent an incomplete answer${status:+ (status $status)}: try again, then see journalctl -u bilrost-enrol there" ;;
    esac
    [ "$(head -n 1 "$stage_dir/answer")" = 'bilrost-enrol 1' ] && [ "$(tail -n 1 "$stage_dir/answer")" = '--- end' ] ||
        fail 69 "the answer from $first was truncated: run the command again"
}
answer() { sed -n "/^---/q; s/^$1=//p" "$stage_dir/answer"; }
has_answer() { grep -qxF -- "--- $1" "$stage_dir/answer"; }
answer_file() { awk -v want="--- $1" '/^--- / {on = $0 == want; next} on {print substr($0, 2)}' "$stage_dir/answer"; }

# Data from before the join are kept in another directory, because they do not belong to the cluster.
back_up_data_dir() {
    local dir to
    dir=$(conf_get data_dir)
    [ -f "$dir/FORMAT" ] || return 0
    to=$dir.before-$(date +%Y%m%d-%H%M%S)
    [ "$(stat -c %d "$dir")" = "$(stat -c %d "${dir%/*}")" ] || to=$dir/${to##*.} # a separate disk cannot be renamed
    say "The earlier data of this host (sessions, retained messages) is moved to $to"
    [ -z "$dry" ] || return 0
    ! has_service || systemctl stop bilrostd.service
    echo "$dir $to" | write "$stage_dir/aside"
    is_committed=1
    write "$stage_dir/committing" </dev/null
    if [ "${to%/*}" = "$dir" ]; then
        mkdir "$to" && contents_of "$dir" "$to" -exec mv -t "$to" {} +
    else
        mv "$dir" "$to"
    fi 2>/dev/null || fail 73 "cannot move $dir to $to: is there space, and is it writable?"
    conf_load
}
# Whether the files that join has written are good for another year, belong to the CA of the line, and are accepted.
is_joined_well() {
    local own=$etc/cluster/node.pem one list
    is_node && [ -f "$(conf_get data_dir)/FORMAT" ] && [ "$(fingerprint "$etc/ca/ca.pem")" != "$pin" ] || return 1
    [ -z "$env" ] || [ "$env" = "$(conf_get clusterConfig.env)" ] || return 1
    "$bilrostd" --config "$conf" --test-config >/dev/null 2>&1 && openssl x509 -in "$own" -noout -checkend 31536000 >/dev/null || return 1

    # A node that has missed a change of the gossip keys stays alone.
    list=$(members)
    [ -z "$list" ] || [ "$(awk '$4 == "alive"' <<<"$list" | wc -l)" -gt 1 ] || return 1

    mkdir "$stage_dir/cas" && split_pem CERTIFICATE "$stage_dir/cas" <"$etc/cluster/ca.pem"
    for one in "$stage_dir"/cas/*.pem; do
        [ "$(fingerprint "$one")" != "$pin" ] || ! openssl verify -no-CApath -no-CAstore -CAfile "$one" "$own" >/dev/null 2>&1 || return 0
    done
    return 1
}
release_lock() { # before another bilrost-setup runs, which has its own transaction
    rm -rf "$stage_dir"
    trap - EXIT
    exec 9>&-
}
apply_options_of_node() {
    local place=(${root:+--root "$root"} ${no_start:+--no-start} ${dry:+--dry-run})
    say "This host is a node of the cluster \"$(conf_get clusterConfig.env)\" already, and keeps its key and certificate.  --force renews them."
    release_lock
    [ -z "$zone" ] || "$self" zone "$zone" "${place[@]}" || return
    [ -z "$close_local" ] || "$self" expose --close-local "${place[@]}"
}
run_join() {
    local uuid was_node='' seeds
    parse_join_line
    need_tools
    begin
    need_good_conf
    [ -z "$arbiter" ] || ! is_node || is_arbiter || fail 78 "this host is a server of a cluster: bilrost-setup leave first, then join --arbiter"
    if [ -z "$force" ] && is_joined_well; then
        apply_options_of_node
        return
    fi
    need_valid_line
    fetch_ca "$stage_dir/ca.pem"
    if is_node; then
        was_node=1
        fingerprints "$(conf_get rpcConfig.sslConfig.trustCertsFile)" | grep -qxF "$pin" ||
            fail 78 "this host is a node of another cluster, \"$(conf_get clusterConfig.env)\": bilrost-setup leave first"
        [ "$(fingerprint "$etc/ca/ca.pem")" != "$pin" ] || fail 78 "this is the host that printed the line: run join on the other hosts"
        host=$(conf_get clusterConfig.host) port=$(conf_get clusterConfig.port) rpc_port=$(conf_get rpcConfig.port)
    else
        [ "$(conf_get clusterConfig.enable)" != true ] || fail 78 "clusterConfig is already in the configuration, written by hand: remove it first"
        find_host "$(address_of "$first_host")"
        need_cluster_ports
    fi
    if [ -n "$dry" ]; then
        say "Would ask $first to add $host as a node, and would then create or replace these files:"
        printf '  %s\n' "$cluster_conf" ${zone:+"$zone_conf"} ${arbiter:+"$arbiter_conf"} "$users_conf" "$etc"/cluster/{ca.pem,node.pem,node.key,gossip.keys} "$etc/api-tokens" >&2
        return 0
    fi
    [ -n "$was_node" ] || back_up_data_dir
    uuid=$(node_id) && is_uuid "$uuid" || fail 78 "the data directory $(conf_get data_dir) has no usable identifier"
    new_key | write "$stage_dir/node.key"
    printf 'uuid=%s\nat=%s\nenv=%s\ntime=%s\narbiter=%s\n' "$uuid" "$(endpoint "$host" "$port")" "$env" "$(date +%s)" "$arbiter" | write "$stage_dir/ask"
    request_of "$stage_dir/node.key" "$uuid" >>"$stage_dir/ask" || fail 69 "openssl could not create a certificate request"
    enrol "$stage_dir/ca.pem" "$stage_dir/ask"
    [ -z "$arbiter" ] || [ -n "$(answer knows_arbiter)" ] || fail 78 "$first_host runs a version without arbiters: upgrade all nodes first"
    answer_file ca.pem | stage "$etc/cluster/ca.pem" 0640 # all CAs of the cluster, and the one that the join line names
    answer_file node.pem | stage "$etc/cluster/node.pem" 0640
    stage "$etc/cluster/node.key" 0640 <"$stage_dir/node.key"
    answer_file gossip.keys | stage "$etc/cluster/gossip.keys" 0640
    openssl verify -CAfile "$stage_dir/ca.pem" "$(staged "$etc/cluster/node.pem")" >/dev/null 2>&1 || fail 69 "the certificate from $first is not valid: run the command again"
    stage_shared_users
    [ -n "$close_local$was_node" ] || close_local=$(answer close_local)
    stage_local_conf
    env=$(answer env) seeds=$(answer seeds)
    stage_cluster_conf "$env" "$seeds" "$(answer domain)"
    [ -z "$zone" ] || stage_zone_conf
    [ -z "$arbiter" ] || stage_arbiter_conf
    [ -f "$backup_keys" ] || ! has_answer backup-keys || answer_file backup-keys | stage "$backup_keys" 0640
    show_plan
    commit
    [ -z "$zone" ] || need_zone_in_effect
    follow_firewall
    service_restart
    wait_joined
    keep_new_data=1
    finish
    say ""
    say "This host is a node of the cluster \"$env\" at $host; all nodes: ${seeds//,/, }."
    conf_load
    seal_host_files || say "Missing: backups lack the files of this host until you correct that."
    if is_arbiter; then
        say "It is an arbiter: it votes and stores, and takes no clients.  Next: bilrost-setup check."
        return
    fi
    [ -n "$(answer listener)$(public_listeners)" ] || say "Next: bilrost-setup expose, bilrost-setup check."
    print_missing_listeners
    take_over_addresses
}
# Compares the listeners with those of the first host.  They are not copied, because no private key leaves its host.
print_missing_listeners() {
    local own kind at name missing='' tls=0 wss=0 command='bilrost-setup expose' has_others='' acme_name
    own=$(public_listeners)
    while read -r kind at name; do
        ! awk -v kind="$kind" -v port="${at##*:}" '{sub(/.*:/, "", $2)} $1 == kind && $2 == port {found = 1} END {exit !found}' <<<"$own" || continue
        missing+=$'\n'"  $kind $at $name"
        case $name in mqtts) tls=${at##*:} ;; wss) wss=${at##*:} ;; *) has_others=1 ;; esac
    done < <(answer listener)
    [ -n "$missing" ] || return 0
    say "Missing: $first_host has these listeners for clients, and this host does not:$missing"
    [ -z "$has_others" ] || say "Copy the listeners that you wrote yourself from $etc/conf.d of $first_host, then run: systemctl reload bilrostd"
    [ "$tls$wss" != 00 ] || return 0
    acme_name=$(answer acme)
    if [ -n "$acme_name" ]; then
        say "Get a certificate for $acme_name with certbot, then run:"
        command+=" --acme $acme_name"
    else
        say "Clients must trust the certificate of this host.  Copy server.pem and server.key from $etc/tls of $first_host if they name"
        say "the address that clients use, or get another certificate from the same CA.  Then run:"
        command+=" --cert server.pem --key server.key"
    fi
    [ "$tls" = 8883 ] || command+=" --tls-port $tls"
    [ "$wss" = 8443 ] || command+=" --wss-port $wss"
    [ -z "$(answer console)" ] || command+=" --console"
    say "  $command"
}
# Runs bilrost-setup address with the addresses of the first host.  The join is complete, also if that command fails.
take_over_addresses() {
    local wanted id said option=() place=()
    wanted=$(answer addresses) id=$(answer router_id)
    [ -n "$wanted" ] && [ "$wanted" != "$(conf_get clusterConfig.virtualAddresses)" ] || return 0
    IFS=, read -ra option <<<"$wanted"
    [ -z "$id" ] || option+=(--router-id "$id")
    [ -z "$root" ] || place=(--root "$root")
    [ -z "$no_start" ] || place+=(--no-start)
    release_lock
    [ -n "$root" ] || touch /run/bilrost-joined # for keepalived-hook
    if said=$("$self" address "${option[@]}" "${place[@]}" 2>&1); then
        say "This host helps to keep the virtual addresses ${wanted//,/, }, as long as it has a listener for them.  It begins in 90 s."
    else
        say "Missing: the virtual addresses of the cluster (${said##*bilrost-setup: }).  Correct that, then run:"
        say "  bilrost-setup address ${option[*]}"
    fi
}
# Users and tokens are the same on all nodes, so a new node gets those of the cluster. A copy of its previous files is kept.
stage_shared_file() { # NAME PATH
    local own=$2
    if [ -s "$own" ]; then
        ! cmp -s "$own" <(answer_file "$1") || return 0
        if [ -n "$was_node" ]; then
            say "  note      $own differs from that of $first_host"
            return
        fi
        stage "$etc/removed-$(date +%Y%m%d-%H%M%S)/$1" 0640 <"$own"
        say "  note      $own is replaced by the cluster's file; a copy of the old file is kept"
    fi
    answer_file "$1" | stage "$own" 0640
}
stage_shared_users() {
    local passwords tokens
    passwords=$(conf_get auth.password_file) tokens=$(conf_get apiServerConfig.tokenFile)
    [ -n "$passwords" ] || ! has_answer passwords || passwords=$etc/passwords
    [ -z "$passwords" ] || stage_shared_file passwords "$passwords"
    stage_shared_file api-tokens "${tokens:-$etc/api-tokens}"
    stage_users_conf "$passwords" "${tokens:-$etc/api-tokens}"
}
