# shellcheck shell=bash
# Certificates, keys and identifiers.  Part of bilrost-setup.  SPDX-License-Identifier: Apache-2.0

random_hex() { openssl rand -hex "$1"; }
fingerprint() { openssl x509 -in "$1" -noout -fingerprint -sha256 2>/dev/null | sed 's/.*=//; s/://g' | tr A-F a-f; }
split_pem() { # KIND DIR: each block of standard input into a file
    awk -v kind="$1" -v dir="$2" '$0 == "-----BEGIN " kind "-----" {file = dir "/" ++n ".pem"} file {print >file}
        $0 == "-----END " kind "-----" {close(file); file = ""}'
}
fingerprints() { # FILE: of all certificates in it
    local dir one
    dir=$(mktemp -d) || return
    split_pem CERTIFICATE "$dir" <"$1"
    for one in "$dir"/*; do fingerprint "$one"; done
    rm -rf "$dir"
}
new_key() { openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256 2>/dev/null; }
stamp() { date -u -d "@$1" +%Y%m%d%H%M%SZ; }

# ca_sign CA_PEM CA_KEY REQUEST EXTENSIONS [-selfsign]: a certificate for ten years.  It is valid from yesterday, so that it
# can be used with clocks that are a little behind.
ca_sign() {
    local dir now
    dir=$(mktemp -d) || return 1
    now=$(date +%s)
    : >"$dir/index"
    local policy=commonName=supplied
    [ "${5:-}" != -selfsign ] || policy=organizationalUnitName=optional$'\n'$policy
    printf '%s\n' '[ca]' 'default_ca=c' '[c]' "database=$dir/index" "new_certs_dir=$dir" 'rand_serial=yes' 'default_md=sha256' \
        'policy=p' 'unique_subject=no' 'email_in_dn=no' '[p]' "$policy" '[x]' "$4" >"$dir/conf"
    local own=(-cert "$1")
    [ "${5:-}" != -selfsign ] || own=(-selfsign)
    openssl ca -batch -notext -config "$dir/conf" -extensions x "${own[@]}" -keyfile "$2" -in "$3" \
        -startdate "$(stamp $((now - 86400)))" -enddate "$(stamp $((now + 315360000)))" 2>"$dir/error"
    local r=$?
    [ $r -eq 0 ] || sed -n '/rror/p' "$dir/error" | head -n 3 >&2
    rm -rf "$dir"
    return $r
}
request_of() { openssl req -new -key "$1" -subj "/CN=$2" -config <(printf '[req]\ndistinguished_name=d\n[d]\n') 2>/dev/null; }
node_extensions() { # UUID
    printf 'basicConstraints=critical,CA:FALSE\nkeyUsage=critical,digitalSignature\nextendedKeyUsage=serverAuth,clientAuth\n'
    printf 'subjectAltName=URI:node:%s,DNS:%s\n' "$1" "$1"
}
make_ca() { # DIR NAME: ca.key and ca.pem
    local extensions
    extensions="basicConstraints=critical,CA:TRUE,pathlen:0"$'\n'"keyUsage=critical,keyCertSign,cRLSign"$'\n'"subjectKeyIdentifier=hash"
    new_key | write "$1/ca.key"
    request_of "$1/ca.key" "$2" | write "$1/ca.csr"
    ca_sign '' "$1/ca.key" "$1/ca.csr" "$extensions" -selfsign | write "$1/ca.pem"
    [ -s "$1/ca.pem" ] || fail 69 "openssl could not create a CA"
    stage "$etc/ca/ca.key" 0600 <"$1/ca.key"
    stage "$etc/ca/ca.pem" 0600 <"$1/ca.pem"
}
stage_enrol() { # CA_PEM CA_KEY: the certificate that the CA host presents to hosts that join
    local work=$stage_dir/work name=IP:$host
    is_numeric "$host" || name=DNS:$host
    new_key | write "$work/enrol.key"
    request_of "$work/enrol.key" "bilrost-enrol" | write "$work/enrol.csr"
    ca_sign "$1" "$2" "$work/enrol.csr" "extendedKeyUsage=serverAuth"$'\n'"subjectAltName=$name" | write "$work/enrol.pem"
    [ -s "$work/enrol.pem" ] || fail 69 "openssl could not create a certificate"
    stage "$etc/ca/enrol.key" 0600 <"$work/enrol.key"
    cat "$work/enrol.pem" "$1" | stage "$etc/ca/enrol.pem" 0600
    printf 'enrol=%s\nself=%s\ndomain=%s\n' "$(endpoint "$host" "$enrol_port")" "$(endpoint "$host" "$port")" "$domain" | stage "$etc/ca/self" 0600
}
# The CAs that nodes offer. Each certificate must be signed by a live node that was not revoked.
collect_offered_cas() { # LIST DIR: writes unknown CAs to DIR/new, and the nodes that have a CA to DIR/signers
    local one uuid known
    mkdir -p "$2/cms"
    : >"$2/new"
    : >"$2/signers"
    ctl cluster ca 2>/dev/null | split_pem CMS "$2/cms"
    known=$(fingerprints "$etc/cluster/ca.pem")
    for one in "$2"/cms/*.pem; do
        [ -f "$one" ] && openssl cms -verify -binary -inform PEM -in "$one" -CAfile "$etc/cluster/ca.pem" -purpose any -no_check_time \
            -signer "$one.signer" -out "$one.ca" 2>/dev/null || continue
        uuid=$(openssl x509 -in "$one.signer" -noout -subject -nameopt RFC2253 | sed 's/^subject=CN=//')
        awk -v uuid="$uuid" '$1 == uuid && $4 == "alive" && $5 == "-" {found = 1} END {exit !found}' <<<"$1" || continue
        echo "$uuid" >>"$2/signers"
        grep -qxF -- "$(fingerprint "$one.ca")" <<<"$known" || openssl x509 -in "$one.ca" >>"$2/new"
    done
}
has_other_ca() { # LIST: does another node have a CA?
    collect_offered_cas "$1" "$stage_dir/ca"
    grep -qvxF -- "$(own_id)" "$stage_dir/ca/signers"
}
is_uuid() { [[ $1 =~ ^[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}$ ]]; }

node_id() { # this node's identifier; creates the data directory if it is missing
    local dir as=()
    if [ -n "$dry" ] && [ ! -f "$(conf_get data_dir)/FORMAT" ]; then
        echo 00000000-0000-4000-8000-000000000000
        return
    fi
    dir=$(conf_get data_dir)
    [ -n "$dir" ] || fail 78 "data_dir is empty in the configuration: a cluster node must store its data; set data_dir"
    [ -f "$dir/FORMAT" ] || echo "$dir" | write "$stage_dir/made"
    if [ ! -d "$dir" ]; then
        mkdir -p "$dir" && chmod 0750 "$dir" || fail 73 "cannot create $dir"
    fi
    if can_set_group && [ -z "$root" ]; then
        [ -f "$dir/FORMAT" ] || chown bilrost:bilrost "$dir"
        as=(setpriv --reuid bilrost --regid bilrost --clear-groups)
    fi
    "${as[@]}" "$bilrostd" --config "$conf" --node-id
}
