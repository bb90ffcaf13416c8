# shellcheck shell=bash
# --close-local: replaces the listener that each account of this host can use.  Part of bilrost-setup.
# SPDX-License-Identifier: Apache-2.0

anonymous_listeners() { listeners | awk '$1 != "unix" && $3 ~ /anonymous/'; }

# The socket has the methods and the tenant of the port, so the logins of connectors stay valid.  Its group can use the admin API anyway.
stage_local_conf() {
    local kind at methods tenant api_socket
    [ -n "$close_local" ] && [ ! -f "$local_conf" ] || return 0
    read -r kind at methods tenant _ < <(anonymous_listeners | awk '$5 == "local"')
    if [ -z "$kind" ] || ! is_local_listener "$kind" "$at"; then
        say "  note      no listener \"local\" without passwords is on loopback, so none is closed; bilrost-setup check names others"
        return 0
    fi
    api_socket=$(conf_get apiServerConfig.unixSocket)
    [ -n "$api_socket" ] || fail 78 "--close-local needs apiServerConfig.unixSocket: connectors look for the broker beside it"
    ! grep -qs "^[^#]*--broker.*:${at##*:}\b" "$root/etc/default/bilrost-connect" ||
        fail 78 "the connectors would stop: remove --broker from /etc/default/bilrost-connect and restart bilrost-connect first"
    {
        echo "# Closes $at, written by bilrost-setup --close-local.  Root, the group of the service and bilrost-connect use the"
        echo "# socket.  To open the port again, remove this file, reload bilrostd and restart bilrost-connect."
        echo 'listeners = ('
        echo '  { name = "local"; enable = false; },'
        printf '  { name = "connect"; kind = "unix"; address = "%s/connect.sock"; tenant = "%s"; auth = ["%s"]; }\n' \
            "${api_socket%/*}" "$tenant" "${methods//,/\", \"}"
        echo ');'
    } | stage "$local_conf" 0640
    close_local=new
}

# After a reload, the clients of the closed port would stay connected.
close_local_only() {
    begin
    need_good_conf
    [ ! -f "$local_conf" ] || say "The listener \"local\" is closed already: nothing was changed."
    stage_local_conf
    show_plan
    [ -z "$dry" ] && [ "$close_local" = new ] || return 0
    commit
    service_restart
    finish
    wait_joined
    say "The listener \"local\" is closed on this host."
}

check_anonymous_listeners() {
    local kind at name who remedy
    anonymous_listeners | while read -r kind at _ _ name; do
        who='everybody who reaches it' remedy='remove "anonymous" from its auth'
        if is_local_listener "$kind" "$at"; then
            who='each account of this host'
            [ "$name" != local ] || remedy='bilrost-setup expose --close-local closes it'
        fi
        printf 'warn  clients: the listener %s is anonymous, so %s can use all topics that no rule denies: %s\n' "$at" "$who" "$remedy"
    done
}
