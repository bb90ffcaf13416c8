# shellcheck shell=bash
# init, token, serve and sign: the host with the CA.  Part of bilrost-setup.  SPDX-License-Identifier: Apache-2.0

enrol_start() {
    has_service || { say "To let hosts join, run on this host: bilrost-setup serve${root:+ --root $root}"; return; }

    # The copy in an unpacked backup may be in /root or /tmp, which the service does not see.
    local server=$self
    [ -z "$is_rebuild" ] || server=$(command -v bilrost-setup) || server=$self
    systemctl stop bilrost-enrol.service 2>/dev/null
    systemd-run --quiet --collect --unit=bilrost-enrol.service --description="Lets hosts join the Bilrost cluster" \
        -p ProtectSystem=strict -p ReadWritePaths="$etc" -p ProtectHome=yes -p PrivateTmp=yes -p NoNewPrivileges=yes \
        -p "CapabilityBoundingSet=CAP_CHOWN CAP_DAC_OVERRIDE CAP_FOWNER" -p MemoryMax=256M -p TasksMax=64 "$server" serve ||
        fail 69 "cannot start the service that lets hosts join; see journalctl -u bilrost-enrol"
}
print_join_line() { # the join line of a new token
    local id secret until
    id=$(random_hex 4) secret=$(random_hex 16) until=$(($(date +%s) + valid))
    mkdir -p "$etc/ca/tokens" 2>/dev/null
    printf 'secret %s\nexpires %s\nuses %s\n' "$secret" "$until" "$uses" | write "$etc/ca/tokens/.$id"
    mv "$etc/ca/tokens/.$id" "$etc/ca/tokens/$id" || fail 73 "cannot write $etc/ca/tokens"
    enrol_start
    [ -n "$is_rebuild" ] || say "Run this on each additional host (at most $uses, until $(date -u -d "@$until" '+%F %R UTC')), with the package installed:"
    say ""
    printf 'bilrost-setup join %s/%s-%s/%s/%s\n' "$(sed -n 's/^enrol=//p' "$etc/ca/self")" "$id" "$secret" "$(fingerprint "$etc/ca/ca.pem")" "$until"
    say ""
}

run_init() {
    local work uuid
    need_tools
    begin
    need_good_conf
    if is_node; then
        local now_env
        now_env=$(conf_get clusterConfig.env)
        [ -z "$env" ] || [ "$env" = "$now_env" ] || fail 78 "this host is a node of the cluster \"$now_env\" already, not of \"$env\": bilrost-setup leave first"
        [ -z "$zone" ] || [ "$zone" = "$(conf_get clusterConfig.zone)" ] ||
            fail 78 "this host is a node already, and is in zone \"$(conf_get clusterConfig.zone)\": bilrost-setup zone $zone changes that"
        [ -z "$close_local" ] || [ -f "$local_conf" ] || fail 78 "this host is a node already: run bilrost-setup expose --close-local on each host"
        say "This host is a node of the cluster \"$now_env\" already: nothing was changed.  Another join line: bilrost-setup token"
        return 0
    fi
    [ "$(conf_get clusterConfig.enable)" != true ] || fail 78 "clusterConfig is already in the configuration, written by hand: bilrost-setup does not manage it; remove it or continue by hand"
    env=${env:-Prod}
    find_host
    need_cluster_ports
    need_port tcp "$host_address" "$enrol_port" --enrol-port
    work=$stage_dir/work
    mkdir "$work"
    uuid=$(node_id) && is_uuid "$uuid" || fail 78 "the data directory $(conf_get data_dir) has no usable identifier"
    make_ca "$work" "Bilrost cluster $env"
    new_key | write "$work/node.key"
    request_of "$work/node.key" "$uuid" | write "$work/node.csr"
    ca_sign "$work/ca.pem" "$work/ca.key" "$work/node.csr" "$(node_extensions "$uuid")" | write "$work/node.pem"
    [ -s "$work/node.pem" ] || fail 69 "openssl could not create the certificates"
    stage_enrol "$work/ca.pem" "$work/ca.key"
    stage "$etc/cluster/ca.pem" 0640 <"$work/ca.pem"
    stage "$etc/cluster/node.pem" 0640 <"$work/node.pem"
    stage "$etc/cluster/node.key" 0640 <"$work/node.key"
    random_hex 32 | stage "$etc/cluster/gossip.keys" 0640
    stage_users
    stage_local_conf
    stage_cluster_conf "$env" '' ''
    [ -z "$zone" ] || stage_zone_conf
    show_plan
    [ -z "$dry" ] || return 0
    commit
    [ -z "$zone" ] || need_zone_in_effect
    service_restart
    wait_joined
    add_first_user
    finish
    say ""
    say "This host is the first node of the cluster \"$env\" at $host: gossip $port (udp, tcp), links $rpc_port (tcp)."
    print_first_user
    print_join_line
    say "Between the hosts these ports have to be open: $port udp and tcp, $rpc_port tcp; to this host also $enrol_port tcp while hosts"
    say "join.  Next: $([ -n "$is_rebuild" ] || echo 'bilrost-setup expose, ')bilrost-setup check."
}
print_first_user() {
    [ -n "$first_password" ] || return 0
    if [ -n "$password_file" ]; then
        say "MQTT user: $user."
    else
        say "MQTT user: $user, password: $first_password (shown only once; to change it: bilrostctl $([ -z "$must_add_user" ] && echo "passwd $passwords_path" || echo "user passwd") $user)"
    fi
}

need_ca() {
    is_node || fail 78 "this host is not a node of a cluster: bilrost-setup init, or join LINE"
    [ -f "$etc/ca/ca.key" ] || fail 78 "the key of the cluster's CA is not on this host: run this on the host where bilrost-setup init was run; if that host is lost, run bilrost-setup take-ca here first"
}
run_token() {
    need_tools
    begin
    need_ca
    [ -n "$dry" ] || print_join_line
}
# A separate CA instead of a copy of the first one: no key leaves its host, and the first host may be lost.  The other nodes
# accept the new one in their next sync, because a node of the cluster has signed its certificate. Certificates of the former
# CA expire with it, so this node gets a certificate from the new CA once the other nodes know that CA.
renew_node_certificate() {
    local work=$stage_dir/work uuid
    uuid=$(own_id)
    if openssl verify -CAfile "$etc/ca/ca.pem" "$etc/cluster/node.pem" >/dev/null 2>&1 || [ -z "$(find "$etc/ca/offer.pem" -mmin +2)" ]; then
        say "This host has a CA of the cluster already: nothing was changed."
        return
    fi
    new_key | write "$work/node.key"
    request_of "$work/node.key" "$uuid" | write "$work/node.csr"
    ca_sign "$etc/ca/ca.pem" "$etc/ca/ca.key" "$work/node.csr" "$(node_extensions "$uuid")" | stage "$etc/cluster/node.pem" 0640
    stage "$etc/cluster/node.key" 0640 <"$work/node.key"
    show_plan
    [ -z "$dry" ] || return 0
    commit
    ! has_service || systemctl reload bilrostd.service || fail 69 "bilrostd refused the change: see journalctl -u bilrostd"
    finish
    say "This node has a certificate from the new CA now."
}
run_take_ca() {
    local work apart
    need_tools
    begin
    is_node || fail 78 "this host is not a node of a cluster: bilrost-setup init, or join LINE"
    need_good_conf
    [ -n "$(own_id)" ] || fail 69 "bilrostd does not answer on $(conf_get apiServerConfig.unixSocket): systemctl status bilrostd"
    work=$stage_dir/work
    mkdir "$work"
    if [ -f "$etc/ca/ca.key" ] && [ ! -f "$etc/ca/offer.pem" ]; then
        say "This host has the first CA of the cluster already: nothing was changed."
        return 0
    fi
    if [ -f "$etc/ca/ca.key" ]; then
        [ -n "$dry" ] || offer_ca
        renew_node_certificate
        return 0
    fi
    # certificates with a wrong date would be refused
    apart=$(clock_skew_alarms | head -n 1)
    [ -z "$apart" ] || fail 78 "$apart: run timedatectl set-ntp true on both hosts, then run the command again"
    host=$(conf_get clusterConfig.host) port=$(conf_get clusterConfig.port) domain=$(conf_get clusterConfig.clusterDomainName)
    # its name must differ from that of the first CA, which stays valid
    make_ca "$work" "Bilrost cluster $(conf_get clusterConfig.env) $(random_hex 4)"
    stage_enrol "$work/ca.pem" "$work/ca.key"
    cat "$etc/cluster/ca.pem" "$work/ca.pem" | stage "$etc/cluster/ca.pem" 0640
    openssl cms -sign -binary -nodetach -nosmimecap -outform PEM -signer "$(conf_get rpcConfig.sslConfig.certFile)" \
        -inkey "$(conf_get rpcConfig.sslConfig.keyFile)" -in "$work/ca.pem" 2>/dev/null | stage "$etc/ca/offer.pem" 0600
    show_plan
    [ -z "$dry" ] || return 0
    commit
    ! has_service || systemctl reload bilrostd.service || fail 69 "bilrostd refused the change: see journalctl -u bilrostd"
    offer_ca
    finish
    say "This host has a CA of the cluster: bilrost-setup token prints join lines here, and bilrost-setup forget NODE excludes"
    say "lost nodes.  The other nodes accept the new CA within two minutes."
}
offer_ca() {
    local why old
    why=$(ctl cluster ca-add - <"$etc/ca/offer.pem" 2>&1) ||
        fail 75 "the new CA could not be offered to the other nodes (${why#bilrostctl: }): correct that, then run the command again"
    old=$(api cluster | grep -o '"state":"alive"[^}]*"release":"[^"]*"' | sed 's/.*"release":"//; s/"//' | sort -u)
    [ "$(wc -l <<<"$old")" -le 1 ] || say "The nodes have different versions (${old//$'\n'/, }): nodes without support for take-ca accept the new CA after their upgrade."
}
run_serve() {
    need_tools
    need_ca
    local program=("$self" sign)
    [ -z "$root" ] || program+=(--root "$root")
    split "$(sed -n 's/^enrol=//p' "$etc/ca/self")"
    is_numeric "$at_host" || at_host=$(address_of "$at_host")
    exec "$bilrostctl" -- enrol "$(endpoint "$at_host" "$at_port")" "$etc/ca/enrol.pem" "$etc/ca/enrol.key" \
        "$etc/ca/tokens" "${program[@]}"
}

reject_join() { printf '%s\n' "$*"; exit 1; }
field() { sed -n "/^-----/q; s/^$1=//p" "$stage_dir/request" | head -n 1; }
put_file() { # NAME PATH
    [ -s "$2" ] || return 0
    printf -- '--- %s\n' "$1"
    sed 's/^/|/' "$2"
}
seeds_with() { # the current seeds plus ENDPOINT
    local seeds
    seeds=$(conf_get clusterConfig.seedEndpoints)
    [ -n "$seeds" ] || seeds=$(sed -n 's/^self=//p' "$etc/ca/self")
    case ,$seeds, in *,"$1",*) echo "$seeds" ;; *) echo "$seeds,$1" ;; esac
}
run_sign() {
    local id=${words[0]:-} uuid at their_env their_time skew used seeds domain_now now token=$etc/ca/tokens/${words[0]:-}
    fail() { shift; reject_join "on the first host: $*"; }
    exec 9>"$etc/.setup.lock"
    flock -w 20 9 || reject_join "the first host is busy with another bilrost-setup: try again"
    [ ! -f "$transaction_dir/committing" ] || reject_join "bilrost-setup was interrupted on the first host: run bilrost-setup check there"
    rm -rf "$transaction_dir"
    mkdir -p "$transaction_dir/new" "$transaction_dir/old" && : >"$transaction_dir/plan" || reject_join "the first host cannot write $etc"
    stage_dir=$transaction_dir
    trap 'clean_up_on_exit' EXIT
    head -c 65536 >"$stage_dir/request"
    conf_load
    [ -s "$token" ] || reject_join "the token was withdrawn"
    uuid=$(field uuid) at=$(field at) their_env=$(field env) their_time=$(field time)
    is_uuid "$uuid" && [[ $at =~ ^[][0-9a-zA-Z._:-]+:[0-9]+$ ]] && [[ $their_time =~ ^[0-9]{1,12}$ ]] || reject_join "the request cannot be understood: the versions of bilrost on both hosts are too far apart"
    now=$(date +%s)
    skew=$((their_time - now))
    if [ "${skew#-}" -gt 10 ]; then
        reject_join "your clock is ${skew#-} s $([ $skew -gt 0 ] && echo ahead of || echo behind) that of the first host: set it (timedatectl set-ntp true), then run the command again"
    fi
    env=$(conf_get clusterConfig.env)
    [ -z "$their_env" ] || [ "$their_env" = "$env" ] || reject_join "this is the cluster \"$env\", not \"$their_env\": omit --env, or use a join line of the other cluster"
    [ "$at" != "$(sed -n 's/^self=//p' "$etc/ca/self")" ] || reject_join "$at is the first host itself: give this host's own address with --host"
    [ -z "$(field arbiter)" ] || ! api format | grep -q '"dataFormat":[0-6]\b' ||
        reject_join "an arbiter needs data format 7: upgrade all nodes, and run bilrostctl format release"
    uses=$(sed -n 's/^uses //p' "$token")
    used=$(sed -n 's/^used //p' "$token")
    if ! grep -qxF -- "$at" <<<"$used"; then
        [ "$(grep -c . <<<"$used")" -lt "$uses" ] || reject_join "this join line has reached its limit of hosts ($uses): bilrost-setup token on the first host prints another"
        expires=$(sed -n 's/^expires //p' "$token")
        # after its last use, the token stays valid for ten minutes, for a host that did not get its answer
        if [ "$(grep -c . <<<"$used")" -eq $((uses - 1)) ] && [ "$expires" -gt $((now + 600)) ]; then expires=$((now + 600)); fi
        { sed "s/^expires .*/expires $expires/" "$token"; echo "used $at"; } >"$etc/ca/tokens/.$id" && mv "$etc/ca/tokens/.$id" "$token" || reject_join "the first host cannot write $etc/ca"
    fi
    sed -n '/^-----BEGIN/,/^-----END/p' "$stage_dir/request" >"$stage_dir/csr"
    openssl req -in "$stage_dir/csr" -noout -verify >/dev/null 2>&1 || reject_join "the certificate request is damaged"
    openssl req -in "$stage_dir/csr" -noout -pubkey >"$stage_dir/pub" 2>/dev/null
    # the CA sets the name in the certificate; the private key stays on the joining host
    ca_sign "$etc/ca/ca.pem" "$etc/ca/ca.key" "$stage_dir/csr" "$(node_extensions "$uuid")" >"$stage_dir/pem" 2>/dev/null && [ -s "$stage_dir/pem" ] || reject_join "the first host could not sign: is its disk full?"
    seeds=$(seeds_with "$at")
    domain_now=$(sed -n 's/^domain=//p' "$etc/ca/self")
    if [ "$seeds" != "$(conf_get clusterConfig.seedEndpoints)" ]; then
        host=$(conf_get clusterConfig.host) port=$(conf_get clusterConfig.port) rpc_port=$(conf_get rpcConfig.port)
        stage_cluster_conf "$env" "$seeds" "$domain_now"
        commit >&2
        finish
    fi
    printf 'bilrost-enrol 1\nenv=%s\nseeds=%s\ndomain=%s\nname=%s\n' "$env" "$seeds" "$domain_now" "$(hostname)"
    printf 'addresses=%s\nrouter_id=%s\n' "$(conf_get clusterConfig.virtualAddresses)" "$(sed -n 's/^# router-id //p' "$keepalived_conf" 2>/dev/null)"
    public_listeners | sed 's/^/listener=/'
    echo knows_arbiter=1
    [ ! -f "$console_conf" ] || echo console=1
    [ ! -f "$local_conf" ] || echo close_local=1
    [ ! -f "$acme_hook" ] || sed -n 's/.* --acme \([A-Za-z0-9.-]*\) .*/acme=\1/p' "$acme_hook"
    put_file node.pem "$stage_dir/pem"
    put_file ca.pem "$etc/cluster/ca.pem"
    put_file gossip.keys "$(conf_get clusterConfig.keyFile)"
    put_file passwords "$(conf_get auth.password_file)"
    put_file api-tokens "$(conf_get apiServerConfig.tokenFile)"
    put_file backup-keys "$backup_keys"
    echo '--- end'
}
