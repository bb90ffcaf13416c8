# shellcheck shell=bash
# Reads the configuration, and queries and restarts the service.  Part of bilrost-setup.  SPDX-License-Identifier: Apache-2.0

conf_error='' conf_code=''
declare -A conf_value
test_conf() {
    conf_error=$("$bilrostd" --config "$conf" --test-config 2>&1 >/dev/null) && return
    conf_code=$? # 69: an address cannot be used
    conf_error=$(grep -v -m 1 '^bilrostd: warning: ' <<<"$conf_error")
    # This is checked last. An expired node certificate must not block join, which renews it, nor leave.
    [[ $conf_error != *'no link would work'* ]] || [ "$command" = check ] || return 0
    return 1
}
# All effective values by their full names; lists as a,b,c.
conf_load() {
    local name value
    conf_value=()
    "$bilrostd" --config "$conf" --dump-config 2>/dev/null | awk '
        /^ *#/ {next}
        /^listeners = / {exit}
        /^ *[A-Za-z_]+: *\{/ {n = $1; sub(/:.*/, "", n); at[++depth] = n; next}
        /^ *\};/ {depth--; next}
        / = / {path = ""; for (i = 1; i <= depth; i++) path = path at[i] "."
               v = $0; sub(/^[^=]*= /, "", v); sub(/;$/, "", v)
               if (v ~ /^\[/) {gsub(/ /, "", v); sub(/^\[/, "", v); sub(/\]$/, "", v)} # an IPv6 address keeps its brackets
               gsub(/"/, "", v); print path $1 "\t" v}' |
        while IFS=$'\t' read -r name value; do conf_value[$name]=$value; done
}
conf_get() { printf '%s\n' "${conf_value[$1]:-}"; }
public_sockets() { systemctl show -p Listen --value bilrostd.socket 2>/dev/null | grep -vE '^(/|127\.|\[::1\]|$)'; }
# The enabled listeners, a line each: kind, address, methods (a,b), tenant, name.
listeners() {
    "$bilrostd" --config "$conf" --dump-config 2>/dev/null | awk -F '"' '
        /^listeners = / {on = 1}
        /^\);/ {on = 0}
        on && /^ *name = / {name = $2}
        on && /^ *enable = / {is_enabled = /true/}
        on && /^ *kind = / {kind = $2}
        on && /^ *address = / {at = $2}
        on && /^ *tenant = / {tenant = $2}
        on && /^ *auth = / && is_enabled {gsub(/^ *auth = |[][" ;]/, ""); print kind, at, $0, tenant, name}'
}
is_local_listener() { # KIND ADDRESS
    if [ "$1" = systemd ]; then [ -z "$(public_sockets)" ]; else [[ $2 =~ ^(127\.|\[::1\]:|localhost:) ]]; fi
}
# The listeners that other hosts can reach, a line each: kind, address, name.
public_listeners() {
    local kind at name
    listeners | while read -r kind at _ _ name; do
        [ "$kind" = unix ] || is_local_listener "$kind" "$at" || echo "$kind $at $name"
    done
}
need_tools() {
    local t
    [ -x "$bilrostd" ] && [ -x "$bilrostctl" ] || fail 78 "bilrostd or bilrostctl is missing: install the package bilrost"
    for t in openssl flock timeout ip ss; do
        command -v $t >/dev/null || fail 69 "the program $t is missing: install it (packages openssl, util-linux, coreutils, iproute2)"
    done
}
install_line() { if command -v dnf >/dev/null; then echo "dnf install $1"; else echo "apt install $1"; fi; } # PACKAGE
need_good_conf() {
    [ -f "$conf" ] || fail 78 "there is no $conf: install the package bilrost first"
    test_conf || fail 78 "the existing configuration has an error, correct it first: $conf_error"
    conf_load
}
is_node() { [ -f "$cluster_conf" ]; }
is_arbiter() { [ "$(conf_get clusterConfig.arbiter)" = true ]; }
need_server() { ! is_arbiter || fail 78 "this node is an arbiter, and takes no clients: run this command on the servers"; }

api() {
    local socket
    socket=$(conf_get apiServerConfig.unixSocket)
    "$bilrostctl" --json -H "unix:$socket" "$@" 2>/dev/null
}
# The last log line of the service. If the service is not running, this line gives the reason.
last_log_line() {
    local said=''
    ! has_service || said=$(journalctl -u bilrostd.service -t bilrostd -n 2 -o cat 2>/dev/null | grep -vx stopped | tail -n 1)
    echo "${said:-see systemctl status bilrostd}"
}
service_restart() {
    if ! has_service; then
        say "Start bilrostd now: the changes apply when it starts."
        return
    fi
    systemctl reset-failed bilrostd.service 2>/dev/null
    systemctl enable --quiet bilrostd.service 2>/dev/null
    systemctl restart bilrostd.service 2>/dev/null || fail 69 "bilrostd does not start: $(last_log_line)"
    ! systemctl cat bilrost-sync.timer >/dev/null 2>&1 || systemctl enable --quiet --now bilrost-sync.timer
}
# Applies changed listeners and certificates without disconnecting clients; starts a stopped broker.
service_reload() {
    local end=$((SECONDS + 15)) p
    has_service && systemctl is-active --quiet bilrostd.service || { service_restart; return; }
    systemctl reload bilrostd.service || fail 69 "bilrostd refused the change: see journalctl -u bilrostd"
    for p in "$tls_port" "$wss_port"; do
        until [ "$p" = 0 ] || port_taken tcp "$bind" "$p"; do
            if ! ctl ready >/dev/null 2>&1; then # it is drained, or has started without a quorum
                say "This node takes no clients now.  Its ports open when it is ready: see bilrostctl status."
                return 0
            fi
            [ "$SECONDS" -lt "$end" ] || fail 69 "bilrostd does not listen on $p: $(journalctl -u bilrostd.service -n 20 -o cat 2>/dev/null | grep -v systemd | tail -n 1)"
            sleep 0.1
        done
    done
}
ctl() { "$bilrostctl" -H "unix:$(conf_get apiServerConfig.unixSocket)" "$@"; }
members() { # a line each: uuid, address, port, state, "removed", "revoked" or "-", and name (none from an older node)
    api cluster | grep -o '{"id":"[^}]*}' | awk '
        function value(name) {return match($0, "\"" name "\":\"?[^\",}]*") ? substr($0, RSTART + length(name) + 3, RLENGTH - length(name) - 3) : ""}
        {mark = /"removed":true/ ? "removed" : /"revoked":true/ ? "revoked" : "-"
         address = value("address"); sub(/^"/, "", address); state = value("state"); sub(/^"/, "", state)
         name = value("name"); sub(/^"/, "", name)
         id = value("id"); sub(/^"/, "", id); print id, address, value("port"), state, mark, name}'
}
arbiter_ids() { api cluster | grep -o '{"id":"[^}]*"arbiter":true' | cut -d '"' -f 4; }
own_id() { api cluster | sed -n 's/.*"local":"\([0-9a-f-]*\)".*/\1/p'; }
alarm_sentences() { # IDENTIFIER PHRASE: a line for each such alarm; an older node has no identifiers, so the phrase finds its alarms
    api status | grep -o -e "{\"id\":\"$1\",\"level\":\"[a-z]*\",\"what\":\"[^\"]*" -e "{\"level\":\"[a-z]*\",\"what\":\"[^\"]*$2[^\"]*" |
        sed 's/.*"what":"//'
}
clock_skew_alarms() { alarm_sentences clock_differs ': its clock is '; }
rpc_endpoints() { # of all nodes that are alive
    api cluster | grep -o '"state":"alive"[^}]*"rpc":"[^"]*"' | sed 's/.*"rpc":"\(.*\)"/\1/'
}
wait_joined() { # waits until this node is ready; the other nodes may have to accept a new CA first
    local end=$((SECONDS + 150)) why=''
    has_service || return 0
    while [ "$SECONDS" -lt "$end" ]; do
        why=$(ctl ready 2>&1) && return 0
        # An operator who has drained the node for this change ends the drain afterwards.
        grep -qv 'out of service:' <<<"$why" || return 0
        sleep 0.5
    done
    fail 75 "the node is running but not ready after 150 s: ${why#bilrostctl: }; see bilrost-setup check"
}
