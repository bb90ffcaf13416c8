# shellcheck shell=bash
# expose: listeners for clients from the network.  Part of bilrost-setup.  SPDX-License-Identifier: Apache-2.0

copy_pair() { # CERT KEY: both are checked and copied to where the service may read them
    local a b
    [ -r "$1" ] || fail 78 "cannot read the certificate $1"
    [ -r "$2" ] || fail 78 "cannot read the key $2"
    a=$(openssl x509 -in "$1" -noout -pubkey 2>/dev/null) && [ -n "$a" ] || fail 78 "$1 is not a certificate in PEM format"
    b=$(openssl pkey -in "$2" -pubout 2>/dev/null </dev/null) && [ -n "$b" ] || fail 78 "$2 is not a key in PEM format without a passphrase"
    [ "$a" = "$b" ] || fail 78 "the key $2 does not match the certificate $1"
    openssl x509 -in "$1" -noout -checkend 0 >/dev/null || fail 78 "the certificate $1 has expired"
    stage "$etc/tls/server.pem" 0640 <"$1"
    stage "$etc/tls/server.key" 0640 <"$2"
}
make_pair() {
    local san='' n work=$stage_dir/work
    [ ${#names[@]} -gt 0 ] || mapfile -t names < <({ hostname -f 2>/dev/null || hostname; own_addresses; } | awk 'NF && !seen[$0]++')
    mapfile -t names < <({ printf '%s\n' "${names[@]}"; virtual_addresses; } | awk 'NF && !seen[$0]++')
    [ ${#names[@]} -gt 0 ] || fail 64 "--self-signed needs a --name that clients use for this host"
    for n in "${names[@]}"; do
        [[ $n =~ ^[A-Za-z0-9.:*-]+$ ]] || fail 64 "--name is \"$n\", which is neither a name nor an address"
        # Mbed TLS 2 and BearSSL look for the address that a device has dialled among the DNS names.
        san=$san,DNS:$n
        if is_numeric "$n"; then san=$san,IP:$n; fi
    done
    mkdir -p "$work"
    new_key | write "$work/key"
    # Clients find a trusted certificate by its subject: of several with the same subject, they accept only the first one.
    request_of "$work/key" "${names[0]}/OU=$(random_hex 8)" | write "$work/csr"
    ca_sign '' "$work/key" "$work/csr" "basicConstraints=critical,CA:FALSE"$'\n'"extendedKeyUsage=serverAuth"$'\n'"subjectAltName=${san#,}" -selfsign | write "$work/pem"
    [ -s "$work/pem" ] || fail 69 "openssl could not create a certificate"
    stage "$etc/tls/server.pem" 0640 <"$work/pem"
    stage "$etc/tls/server.key" 0640 <"$work/key"
}
stage_hook() { # certbot calls it after each renewal
    printf '%s\n' '#!/bin/sh' '# Written by bilrost-setup expose --acme: hands a renewed certificate to bilrostd.' \
        "case \"\$RENEWED_LINEAGE\" in */$acme) exec $self expose --acme $acme ;; esac" | stage "$acme_hook" 0755
}
is_called_by_hook() { [ -n "$acme" ] && [ -n "${RENEWED_LINEAGE:-}" ] && grep -qsF -- "*/$acme) exec " "$acme_hook"; }
# Up to 0.2.0, the hook stayed when the operator installed another certificate.
is_hook_outdated() {
    local issued
    [ "$etc/tls/server.pem" -nt "$acme_hook" ] || return 1
    for issued in "$root/etc/letsencrypt"/{live,archive}/"$acme"/fullchain*.pem; do
        ! cmp -s "$issued" "$etc/tls/server.pem" || return 1
    done
}
# Takes the address and the ports from the earlier run, unless options name them.
keep_earlier_options() {
    local name address port
    [ -n "${is_given[--bind]:-}" ] || [ ! -f "$console_conf" ] || bind=$(console_address)
    [ -f "$listeners_conf" ] || return 0
    [ -n "${is_given[--tls-port]:-}" ] || tls_port=0
    [ -n "${is_given[--wss-port]:-}" ] || wss_port=0
    while read -r name address port; do
        [ -n "${is_given[--bind]:-}" ] || bind=$address
        [ "$name" != mqtts ] || [ -n "${is_given[--tls-port]:-}" ] || tls_port=$port
        [ "$name" != wss ] || [ -n "${is_given[--wss-port]:-}" ] || wss_port=$port
    done < <(exposed_addresses)
}
console_address() { # as --bind takes it
    local at
    at=$(sed -nE 's/^ *host = "([^"]*)".*/\1/p' "$console_conf")
    case $at in
    '' | :: | 0.0.0.0) echo '*' ;;
    *:*) echo "[$at]" ;;
    *) echo "$at" ;;
    esac
}
exposed_addresses() { # of the listeners that expose has written, a line each: name, host, port
    sed -nE '/^ *#/d; s/.*name = "(mqtts|wss)";.* address = "([^"]*):([0-9]+)".*/\1 \2 \3/p' "$listeners_conf"
}
wanted_addresses() {
    [ "$tls_port" = 0 ] || echo "mqtts $bind $tls_port"
    [ "$wss_port" = 0 ] || echo "wss $bind $wss_port"
}
# The file stays as it is, with any edits, unless an option asks for other addresses.
needs_new_listeners() {
    [ -f "$listeners_conf" ] || return 0
    [ -n "${is_given[--bind]:-}${is_given[--tls-port]:-}${is_given[--wss-port]:-}" ] || return 1
    [ "$(exposed_addresses)" != "$(wanted_addresses)" ]
}
print_listeners() { # reads lines as those of exposed_addresses
    local name address port comma=''
    echo "# Listeners for clients from the network, written by bilrost-setup expose.  A file whose name sorts later may replace one by"
    echo "# its name, or take it away: listeners = ( { name = \"wss\"; enable = false; } );"
    printf 'listeners = ('
    while read -r name address port; do
        if [ "$name" = mqtts ]; then
            printf '%s\n  { name = "mqtts"; kind = "tls"; address = "%s:%s";' "$comma" "$address" "$port"
        else
            printf '%s\n  { name = "wss"; kind = "wss"; address = "%s:%s"; path = "/mqtt";' "$comma" "$address" "$port"
        fi
        printf ' auth = ["password"];\n    certFile = "%s"; keyFile = "%s"; }' "$etc/tls/server.pem" "$etc/tls/server.key"
        comma=,
    done
    printf '\n);\n'
}
without_layout() { sed '/^ *#/d' | tr -d ' \t\r\n'; }
stage_listeners() {
    if [ ! -f "$listeners_conf" ]; then
        [ "$tls_port" = 0 ] || need_port tcp "$bind" "$tls_port" --tls-port
        [ "$wss_port" = 0 ] || need_port tcp "$bind" "$wss_port" --wss-port
    elif [ "$(exposed_addresses | print_listeners | without_layout)" != "$(without_layout <"$listeners_conf")" ]; then
        # The operator may have demanded client certificates there.
        fail 78 "$listeners_conf has edits that would be lost: change its addresses by hand, or remove the file first"
    fi
    wanted_addresses | print_listeners | stage "$listeners_conf" 0640
}
stage_certificate() {
    local live=$root/etc/letsencrypt/live/$acme
    if [ -n "$acme" ]; then
        [[ $acme =~ ^[A-Za-z0-9.-]+$ ]] || fail 64 "--acme is \"$acme\", which is not a DNS name"
        [ -r "$live/fullchain.pem" ] || fail 78 "there is no /etc/letsencrypt/live/$acme: certbot certonly --standalone -d $acme creates it"
        copy_pair "$live/fullchain.pem" "$live/privkey.pem"
        stage_hook
    elif [ -n "$cert$key" ]; then
        [ -n "$cert" ] && [ -n "$key" ] || fail 64 "--cert and --key must be given together"
        copy_pair "$cert" "$key"
    elif [ -n "$self_signed" ] && [ -s "$etc/tls/server.pem" ] && [ ${#names[@]} -eq 0 ]; then
        say "Keeping the certificate $etc/tls/server.pem.  To create a new one, use --self-signed --name NAME"
    elif [ -n "$self_signed" ]; then
        make_pair
    fi
}
# certbot would replace the new certificate at its next renewal.
remove_hook_of_old_certificate() {
    local new
    new=$(staged "$etc/tls/server.pem")
    [ -z "$acme" ] && [ -n "$new" ] && [ -f "$acme_hook" ] && ! cmp -s "$new" "$etc/tls/server.pem" || return 0
    remove_with_backup "$acme_hook"
}
stage_console() { # the admin API, which serves the console
    local at=$bind
    [ ! -f "$console_conf" ] || [ -n "${is_given[--bind]:-}" ] || return 0
    [ "$at" != '*' ] || at=$([ -s /proc/net/if_inet6 ] && echo :: || echo 0.0.0.0)
    at=${at#[} at=${at%]}
    {
        echo "# The web console and the admin API for the network, written by bilrost-setup expose --console.  To close them again, remove"
        echo "# this file and restart bilrostd."
        printf 'apiServerConfig: {\n  host = "%s"; enableSSL = true; metricsWithoutToken = false; healthWithoutToken = true;\n' "$at"
        printf '  sslConfig: { certFile = "%s"; keyFile = "%s"; };\n};\n' "$etc/tls/server.pem" "$etc/tls/server.key"
    } | stage "$console_conf" 0640
    cmp -s "$(staged "$console_conf")" "$console_conf" || console=new
}
# A browser accepts only a name of the certificate, and one of ACME seldom has that of the host.
certified_name() {
    local own=${names[0]:-$(hostname -f 2>/dev/null || hostname)} other
    other=$(openssl x509 -in "$etc/tls/server.pem" -noout -ext subjectAltName 2>/dev/null | tr -s ', ' '\n' | sed -n '/\*/d; s/^DNS://p' | head -n 1)
    if [ ${#names[@]} -gt 0 ] || [ -z "$other" ] || openssl x509 -in "$etc/tls/server.pem" -noout -checkhost "$own" | grep -q 'does match'; then
        echo "$own"
    else
        echo "$other"
    fi
}
# The hook of certbot changes the certificate alone: an old one has the ports of its day, and the operator may have closed them.
renew_for_hook() {
    if is_hook_outdated; then
        say "Keeping $etc/tls/server.pem, which was installed after --acme $acme.  To use certbot again: bilrost-setup expose --acme $acme"
        return 0
    fi

    begin
    need_good_conf
    stage_certificate
    show_plan
    [ -z "$dry" ] || return 0
    commit
    service_reload
    finish
}
run_expose() {
    local kinds=0 n changes=$console${is_given[--bind]:-}${is_given[--tls-port]:-}${is_given[--wss-port]:-}
    need_tools
    for n in "$cert$key" "$acme" "$self_signed"; do [ -z "$n" ] || kinds=$((kinds + 1)); done
    if [ $kinds -eq 0 ] && [ -n "$close_local" ] && [ -z "$changes" ]; then close_local_only; return; fi
    if [ $kinds -ne 1 ] && ! { [ $kinds -eq 0 ] && [ -n "$changes" ] && [ -s "$etc/tls/server.pem" ]; }; then
        fail 64 "expose needs one of --cert FILE --key FILE, --acme NAME, --self-signed"
    fi

    if is_called_by_hook; then
        renew_for_hook
        return
    fi
    keep_earlier_options
    # --console alone opens no port for clients, also after leave has closed them.
    [ $kinds -eq 1 ] || [ -f "$listeners_conf" ] || [ -n "${is_given[--tls-port]:-}${is_given[--wss-port]:-}" ] || tls_port=0 wss_port=0
    [ "$tls_port" != 0 ] || [ "$wss_port" != 0 ] || [ -n "$console" ] || ! needs_new_listeners ||
        fail 64 "--tls-port and --wss-port are both 0: nothing would be opened"

    begin
    need_good_conf
    [ "$tls_port$wss_port" = 00 ] || need_server
    stage_certificate
    if [ ! -f "$listeners_conf" ] || [ ! -f "$users_conf" ] || [ -n "${is_given[--user]:-}${is_given[--password-file]:-}" ]; then
        stage_users
    fi
    stage_local_conf
    if needs_new_listeners && { [ $kinds -eq 1 ] || [ -f "$listeners_conf" ] || [ "$tls_port$wss_port" != 00 ]; }; then
        stage_listeners
    fi
    [ -z "$console" ] || stage_console
    show_plan
    remove_hook_of_old_certificate
    [ -z "$dry" ] || return 0
    commit
    if [ "$console" = new ] || [ "$close_local" = new ]; then service_restart; else service_reload; fi
    add_first_user
    finish
    say ""
    print_first_user
    [ "$tls_port" = 0 ] || say "Clients connect with TLS to port $tls_port."
    [ "$wss_port" = 0 ] || say "WebSocket clients connect with TLS to port $wss_port, path /mqtt."
    if [ -n "$console" ]; then
        say "Web console: https://$(certified_name):$(conf_get apiServerConfig.httpPort)/console/  Sign in with a token of"
        say "$(conf_get apiServerConfig.tokenFile), or as an operator: bilrostctl user add ann; bilrostctl user operator ann admin"
    fi
    if openssl verify -CAfile "$etc/tls/server.pem" -partial_chain "$etc/tls/server.pem" >/dev/null 2>&1 &&
        [ "$(openssl x509 -in "$etc/tls/server.pem" -noout -issuer | sed 's/^[^=]*=//')" = "$(openssl x509 -in "$etc/tls/server.pem" -noout -subject | sed 's/^[^=]*=//')" ]; then
        [ -z "$self_signed" ] || [ -z "$(virtual_addresses)" ] ||
            say "Clients of a virtual address reach all nodes, so use this certificate on all of them: copy $etc/tls/server.pem and
server.key to the other hosts, and run there: bilrost-setup expose --cert server.pem --key server.key"
        say "The certificate is self-signed: give $etc/tls/server.pem to the clients as the CA to trust.  Its SHA-256 fingerprint:"
        openssl x509 -in "$etc/tls/server.pem" -noout -fingerprint -sha256 | sed 's/.*=//'
    fi
}
