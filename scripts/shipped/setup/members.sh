# shellcheck shell=bash
# sync, move and forget: the members of the cluster and their addresses.  Part of bilrost-setup.
# SPDX-License-Identifier: Apache-2.0

# ---- sync: the seeds and the CAs of the cluster ---------------------------------------------------------------------------
# A seed given as a name stays a name. A seed that does not resolve at the moment is kept.
numeric() { # ENDPOINT
    local at_host at_port found
    split "$1"
    if is_numeric "$at_host"; then echo "$1"; return; fi
    found=$(address_of "$at_host")
    [ -z "$found" ] || endpoint "$found" "$at_port"
}
# Whether this node has been ready for a minute. Then it knows all members, also those that are down.
knows_all_members() {
    [ "$(api cluster | grep -o "{\"id\":\"$(own_id)\"[^}]*}" | sed 's/.*"sinceSeconds":\([0-9]*\).*/\1/')" -ge 60 ] 2>/dev/null &&
        api ready >/dev/null
}
seeds_of() { # LIST SEEDS: the seeds that are members now, in the same order, because the first one creates the stores
    local seeds='' at is_complete='' uuid address at_port state mark known
    ! knows_all_members || is_complete=1
    for at in ${2//,/ }; do
        known=$(numeric "$at")
        state=$(awk -v at="$known" '{a = $2 ~ /:/ ? "[" $2 "]:" $3 : $2 ":" $3}
            a == at {s = $5 == "removed" ? "removed" : $4; if (s != "removed" && s != "left") exit} END {print s}' <<<"$1")
        case $state in
        removed) continue ;;
        left) [ -z "$prune" ] || continue ;;
        '') [ -z "$is_complete" ] || [ "$known" != "$at" ] || continue ;; # its node has another address now
        esac
        seeds=$seeds${seeds:+,}$at
    done
    while read -r uuid address at_port state mark _; do
        at=$(endpoint "$address" "$at_port")
        [ "$state" != left ] && [ "$mark" != removed ] || continue
        for known in ${seeds//,/ }; do [ "$(numeric "$known")" != "$at" ] || continue 2; done
        seeds=$seeds${seeds:+,}$at
    done < <(sort -k2 <<<"$1")
    echo "$seeds"
}
run_sync() {
    local seeds now list work is_stale='' code=0
    need_tools
    is_node || return 0
    conf_load
    seal_host_files || code=$?
    now=$(conf_get clusterConfig.seedEndpoints)
    list=$(members)
    [ -n "$list" ] || fail 69 "bilrostd does not answer on $(conf_get apiServerConfig.unixSocket): systemctl status bilrostd"
    host=$(conf_get clusterConfig.host) port=$(conf_get clusterConfig.port) rpc_port=$(conf_get rpcConfig.port)
    work=$(mktemp -d) || fail 73 "cannot write to ${TMPDIR:-/tmp}"
    collect_offered_cas "$list" "$work"
    seeds=$now
    [ "$(wc -l <<<"$list")" -le 1 ] || seeds=$(seeds_of "$list" "$now")
    ! has_stale_keepalived "$seeds" || is_stale=1
    if [ "$seeds" = "$now" ] && [ ! -s "$work/new" ] && [ -z "$is_stale" ]; then rm -rf "$work"; return $code; fi
    begin
    need_good_conf
    [ "$seeds" = "$now" ] || stage_cluster_conf "$(conf_get clusterConfig.env)" "$seeds" "$(conf_get clusterConfig.clusterDomainName)"
    [ ! -s "$work/new" ] || cat "$etc/cluster/ca.pem" "$work/new" | stage "$etc/cluster/ca.pem" 0640
    [ -z "$is_stale" ] || make_keepalived "$seeds" | stage "$keepalived_conf" 0640
    rm -rf "$work"
    show_plan
    [ -z "$dry" ] || return 0
    commit
    [ -z "$(staged "$etc/cluster/ca.pem")" ] || ! has_service || systemctl reload bilrostd.service ||
        fail 69 "bilrostd does not accept the certificate of another CA: see journalctl -u bilrostd"
    [ -z "$is_stale" ] || addresses_restart
    finish
}

# ---- move: changes the address of this node --------------------------------------------------------------------------------
run_move() {
    local old new seeds='' at was=${words[0]:-}
    [ ${#words[@]} -eq 1 ] || fail 64 "move needs the new address or name of this host, and nothing else"
    need_tools
    begin
    is_node || fail 78 "this host is not a node of a cluster: bilrost-setup init, or join LINE"
    # the old address may not exist any more, and then the configuration cannot be used unchanged
    test_conf || [ "$conf_code" = 69 ] || fail 78 "the existing configuration has an error, correct it first: $conf_error"
    conf_load
    port=$(conf_get clusterConfig.port) rpc_port=$(conf_get rpcConfig.port)
    old=$(endpoint "$(conf_get clusterConfig.host)" "$port")
    host=$was
    find_host
    new=$(endpoint "$host" "$port")
    [ "$new" != "$old" ] || { say "This node has the address $host already: nothing was changed."; return 0; }
    for at in $(conf_get clusterConfig.seedEndpoints | tr , ' '); do
        [ "$at" != "$old" ] || at=$new
        seeds=$seeds${seeds:+,}$at
    done
    stage_cluster_conf "$(conf_get clusterConfig.env)" "$seeds" "$(conf_get clusterConfig.clusterDomainName)"
    conf_value[clusterConfig.host]=$host
    ! has_stale_keepalived "${seeds:-$new}" || make_keepalived "${seeds:-$new}" | stage "$keepalived_conf" 0640
    if [ -f "$etc/ca/ca.key" ]; then
        enrol_port=$(sed -n 's/^enrol=.*:\([0-9]*\)$/\1/p' "$etc/ca/self")
        domain=$(sed -n 's/^domain=//p' "$etc/ca/self")
        mkdir -p "$stage_dir/work"
        stage_enrol "$etc/ca/ca.pem" "$etc/ca/ca.key"
    fi
    show_plan
    [ -z "$dry" ] || return 0
    commit
    conf_load
    [ "$(conf_get clusterConfig.host)" = "$host" ] ||
        fail 78 "another file of the configuration sets clusterConfig.host to $(conf_get clusterConfig.host): correct it there"
    service_restart
    wait_joined
    addresses_restart
    finish
    if has_service && systemctl is-active --quiet bilrost-enrol.service; then enrol_start; fi
    say "This node is reachable at $host now.  The other nodes know the address, and write it into their seeds within two minutes."
    [ ! -f "$etc/ca/ca.key" ] || say "Join lines with the old address are no longer valid: bilrost-setup token prints another one."
    ! is_old_in_certificate "${old%:*}" || say "The certificate for clients names ${old%:*}: run bilrost-setup expose again."
}
is_old_in_certificate() { openssl x509 -in "$etc/tls/server.pem" -noout -ext subjectAltName 2>/dev/null | grep -qwF -- "$1"; }

# ---- forget: excludes a lost node ----------------------------------------------------------------------------------------
# Invalidates the secrets of the node: links refuse its certificate, and its gossip key is removed. Repeating it is harmless.
keyring() { # ORDER ARGUMENT [INPUT]: repeats the keyring command until all nodes have applied it
    local end=$((SECONDS + 30)) why=''
    while [ "$SECONDS" -lt "$end" ]; do
        why=$(ctl cluster "keyring-$1" "$2" 2>&1 <<<"${3:-}") && return
        sleep 0.5
    done
    fail 75 "the gossip keys could not be changed (${why#bilrostctl: }): run the command again"
}
keyring_list() { api cluster keyring | grep -o '"key":"[0-9a-f]*"' | cut -d'"' -f4; }
state_of() { members | awk -v u="$1" '$1 == u {print $4}'; }
# Makes the cluster forget a node, so that its replicas are replaced at once. An isolated node counts as alive for some more seconds.
forget_member() { # UUID
    local end=$((SECONDS + 60)) why=''
    # After a restart of all nodes it is no member any more, but may still have replicas.
    [ -n "$(state_of "$1")" ] || ctl cluster forget "$1" >/dev/null 2>&1 || true
    while [ -n "$(state_of "$1")" ]; do
        why=$(ctl cluster forget "$1" 2>&1) && return
        [ "$SECONDS" -lt "$end" ] || fail 75 "$1 could not be forgotten (${why#bilrostctl: }): run the command again"
        sleep 0.5
    done
}
run_forget() {
    local node=${words[0]:-} list uuid='' at='' state seen other away='' address at_port before key print mark name
    [ ${#words[@]} -eq 1 ] || fail 64 "forget needs one node: its name, its UUID, its address, or address:port (bilrostctl cluster lists them)"
    need_tools
    begin
    need_ca
    need_good_conf
    list=$(members)
    [ -n "$list" ] || fail 69 "bilrostd does not answer on $(conf_get apiServerConfig.unixSocket): systemctl status bilrostd"
    while read -r other address at_port seen mark name; do
        if [ "$node" = "$other" ] || [ "$node" = "${other:0:8}" ] || [ "$node" = "${name:-$other}" ] || [ "$node" = "$address" ] ||
            [ "$node" = "$(endpoint "$address" "$at_port")" ]; then
            [ -z "$uuid" ] || fail 64 "$node matches more than one node: name it by its UUID (bilrostctl cluster lists them)"
            uuid=$other at=$(endpoint "$address" "$at_port") state=$seen
        elif [ "$seen" = dead ] || [ "$seen" = suspect ]; then
            away=${name:-$other}
        fi
    done <<<"$list"
    [ -n "$uuid" ] || ! is_uuid "$node" || { uuid=$node state=left at=''; }
    [ -n "$uuid" ] || fail 64 "there is no node $node: bilrostctl cluster lists them"
    [ "$uuid" != "$(own_id)" ] || fail 78 "$node is this host itself: bilrost-setup leave"
    if [ -z "$force" ]; then
        [ "$state" != alive ] && [ "$state" != suspect ] || fail 78 "$node is $state: bilrost-setup leave on that host first; or, if it is compromised, --force"
        [ -z "$away" ] || fail 78 "$away does not answer, and would not get the new keys: bring it back first, or forget it first with --force"
    fi
    say "  revokes   the certificate of $uuid${at:+ ($at)}, on all nodes"
    say "  replaces  the gossip key, on all nodes"
    [ -z "$dry" ] || return 0
    ctl cluster revoke "$uuid" >&2 || fail 69 "bilrostd refused the revocation: see journalctl -u bilrostd"
    [ "$state" = alive ] || forget_member "$uuid"
    before=$(keyring_list)
    key=$(random_hex 32)
    keyring add - "$key"
    print=$(grep -vxF -- "$before" <(keyring_list))
    keyring use "$print"
    for other in $before; do keyring remove "$other"; done
    # hosts that join from now on get the new key
    echo "$key" | stage "$(conf_get clusterConfig.keyFile)" 0640
    commit
    finish
    [ "$state" != alive ] || forget_member "$uuid"
    [ -z "$at" ] || forget_seed "$at"
    say "$uuid is no longer a member.  On other nodes clusterConfig.keyFile is outdated, which does no harm: they keep the new key in"
    say "data_dir.  That host can only return as a new node: run bilrost-setup leave there, then join."
}
forget_seed() { # ENDPOINT
    local now seeds='' at
    now=$(conf_get clusterConfig.seedEndpoints)
    for at in ${now//,/ }; do [ "$at" = "$1" ] || seeds=$seeds${seeds:+,}$at; done
    [ "$seeds" != "$now" ] || return 0
    host=$(conf_get clusterConfig.host) port=$(conf_get clusterConfig.port) rpc_port=$(conf_get rpcConfig.port)
    : >"$stage_dir/plan"
    rm -f "$stage_dir"/new/* "$stage_dir"/old/*
    stage_cluster_conf "$(conf_get clusterConfig.env)" "$seeds" "$(conf_get clusterConfig.clusterDomainName)"
    show_plan
    commit
    finish
}
