# shellcheck shell=bash
# Writes the files that make a host a node, and those with its users.  Part of bilrost-setup.  SPDX-License-Identifier: Apache-2.0

stage_cluster_conf() { # ENV SEEDS(comma separated, empty: none) DOMAIN
    local seeds=''
    [ -z "$2" ] || seeds="\"${2//,/\", \"}\""
    stage "$cluster_conf" 0640 <<END
# Cluster settings of this node, written by bilrost-setup, which keeps seedEndpoints up to date.  To override them,
# use a file whose name sorts later, such as 90-own.conf: bilrost-setup does not change that file.
clusterConfig: { enable = true; env = "$1"; host = "$host"; port = $port;
  seedEndpoints = [$seeds];
  clusterDomainName = "$3";
  keyFile = "$etc/cluster/gossip.keys"; };
rpcConfig: { host = "$host"; port = $rpc_port; enableSSL = true;
  sslConfig: { certFile = "$etc/cluster/node.pem"; keyFile = "$etc/cluster/node.key"; trustCertsFile = "$etc/cluster/ca.pem"; }; };
END
}
stage_arbiter_conf() {
    stage "$arbiter_conf" 0640 <<END
# Written by bilrost-setup join --arbiter.  To make this node a server, remove this file, and restart bilrostd.
clusterConfig: { arbiter = true; };
END
}
first_password='' passwords_path='' must_add_user=''
read_password() {
    if [ -n "$password_file" ]; then
        [ "$password_file" != - ] || password_file=/dev/stdin
        IFS= read -r first_password <"$password_file" || [ -n "$first_password" ] || fail 64 "cannot read a password from $password_file"
    else
        first_password=$(random_hex 8)
    fi
}
make_password_file() {
    local fresh error
    passwords_path=${passwords_path:-$etc/passwords}
    fresh=$(mktemp -d) || fail 73 "cannot write to ${TMPDIR:-/tmp}"
    error=$(printf '%s\n' "$first_password" | "$bilrostctl" passwd "$fresh/p" "$user" 2>&1) || { rm -rf "$fresh"; fail 73 "cannot create a password file: $error"; }
    stage "$passwords_path" 0640 <"$fresh/p"
    rm -rf "$fresh"
}
# A first user, and a credential for the admin API, where the configuration has none.  The user is stored in the cluster,
# or in a password file if this run does not start the service.
stage_users() {
    local tokens
    passwords_path=$(conf_get auth.password_file) tokens=$(conf_get apiServerConfig.tokenFile)
    if [ ! -s "$passwords_path" ] && [ -z "$is_rebuild" ]; then
        read_password
        if has_service; then
            must_add_user=1
            [ -z "$dry" ] || say "  adds      the user $user, unless the cluster has users"
        else
            make_password_file
        fi
    fi
    if [ -z "$tokens" ]; then
        tokens=$etc/api-tokens
        [ -s "$tokens" ] || printf '# ROLE TOKEN or ROLE:NAME TOKEN: who may use the admin API over TCP.  Roles: metrics, read, operate, admin.\nadmin %s\n' "$(random_hex 24)" | stage "$tokens" 0640
    fi
    stage_users_conf "$passwords_path" "$tokens"
}
stage_users_conf() { # PASSWORDS(empty: none) TOKENS
    [ ! -f "$users_conf" ] || return 0
    {
        echo "# Authentication settings, written by bilrost-setup.  bilrostctl user add NAME adds MQTT users of the whole cluster."
        [ -z "$1" ] || echo "auth: { password_file = \"$1\"; };"
        echo "apiServerConfig: { tokenFile = \"$2\"; };"
    } | stage "$users_conf" 0640
}
# Call it once the node is ready.  A later failure in this run removes the user again.
add_first_user() {
    local error
    [ -n "$must_add_user" ] || return 0
    wait_joined
    error=$(ctl --json user 2>&1) || fail 75 "cannot read the users of the cluster: ${error#bilrostctl: }"
    if [[ $error == *'"name"'* ]]; then
        first_password=''
        return
    fi
    echo "$user" | write "$stage_dir/user"
    error=$(printf '%s\n' "$first_password" | ctl user add "$user" 2>&1) || fail 75 "cannot add the user $user: ${error#bilrostctl: }"
}
remove_added_user() {
    local name
    read -r name 2>/dev/null <"$stage_dir/user" || return 0
    conf_load
    ctl user remove "$name" >/dev/null 2>&1 || ! ctl user show "$name" >/dev/null 2>&1 ||
        say "the user $name could not be removed during the rollback: bilrostctl user remove $name"
}
