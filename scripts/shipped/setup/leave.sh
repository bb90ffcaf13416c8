# shellcheck shell=bash
# leave, reset and clean: removes a host from the cluster.  Part of bilrost-setup.  SPDX-License-Identifier: Apache-2.0

# remove_with_backup PATH...: removes the files at the commit; a copy is kept in $etc/removed-TIME.
remove_with_backup() {
    local path n=0 keep
    keep=$etc/removed-$(date +%Y%m%d-%H%M%S)
    for path in "$@"; do
        [ -e "$path" ] || continue
        say "  removes   $path (kept in $keep)"
        [ -z "$dry" ] || continue
        is_committed=1
        write "$stage_dir/committing" </dev/null
        printf '%s\t%s\n' "$path" "$keep/${path#"$etc"/}" >>"$stage_dir/moved" || fail 73 "no space left in $etc"
        mkdir -p "$keep/${path#"$etc"/}" && rmdir "$keep/${path#"$etc"/}" && mv "$path" "$keep/${path#"$etc"/}" ||
            fail 73 "cannot move $path to $keep: is there space, and is it writable?"
        n=$((n + 1))
    done
    [ $n -gt 0 ] || [ -n "$dry" ] || say "  nothing to remove"
}

# Stops the units that work for the cluster.  The backup timer would replace the backups of the cluster with empty ones.
# A failure of this run enables the units again.
stop_cluster_units() {
    local unit
    for unit in bilrost-address.service bilrost-sync.timer bilrost-backup.timer; do
        if systemctl is-enabled --quiet $unit 2>/dev/null; then
            disabled_units+=("$unit")
            say "  disables  $unit"
        fi
        [ -n "$dry" ] || systemctl disable --quiet --now $unit 2>/dev/null
    done
    [ -n "$dry" ] || systemctl stop bilrost-backup.service bilrost-enrol.service 2>/dev/null
}
# A former node must not accept the clients of the cluster: it knows no bans, and would acknowledge messages that the cluster
# never sees.  bilrost-setup does not edit the files of the operator, so a broker with public listeners in them stays stopped.
start_alone() {
    local open
    open=$(public_listeners)
    if [ -z "$open" ]; then
        ! has_service || systemctl start bilrostd.service || fail 69 "bilrostd does not start as a single broker: see journalctl -u bilrostd"
        say "It runs as a single broker for programs on this host only, with no data."
        return
    fi
    if has_service; then
        ! grep -q '^systemd ' <<<"$open" || systemctl disable --quiet --now bilrostd.socket
        systemctl disable --quiet --now bilrostd.service
    fi
    say "bilrostd must stay stopped, because your own files open these listeners to the network:"
    sed 's/^/  /' <<<"$open" >&2
    say "To use this host as a single broker, remove them and run: systemctl enable --now bilrostd"
    ! grep -q '^systemd ' <<<"$open" || say "Before this host joins a cluster again, run: systemctl enable --now bilrostd.socket"
}

# ---- leave ---------------------------------------------------------------------------------------------------------------------
# The ID of this node while it is being drained. The drain can be cancelled until the run ends.
draining_node=''
cancel_drain() { # called when the run fails or is interrupted
    local end=$((SECONDS + 30)) node=$draining_node
    [ -n "$node" ] || return 0
    draining_node=''
    until ctl undrain "$node" >/dev/null 2>&1; do
        if [ "$SECONDS" -ge "$end" ]; then
            say "This node is still out of service: bilrostctl undrain $node puts it back."
            return
        fi
        sleep 0.5
    done
    say "This node is back in service."
}
replicas_left() { # prints the number of replicas on this node, or nothing when it does not answer
    api drain list | tr '{' '\n' | sed -n "/\"node\":\"$draining_node\"/,\$p" | sed -n 's/.*"leaders":\([0-9]*\),"replicas":\([0-9]*\).*/\2/p' | head -n 1
}
# The other nodes get all replicas of this one first, so that every range keeps its majority when the next host leaves.
drain_node() { # NUMBER of other nodes in service
    local left last='' since=$SECONDS why option=()
    [ "$1" -ge 3 ] || option=(fewer-replicas)
    say "  drains    this node: $1 other nodes take over its data and clients"
    [ -z "$dry" ] || return 0
    draining_node=$(own_id)
    why=$(ctl drain remove "$draining_node" "${option[@]}" 2>&1) || { draining_node=''; fail 78 "this node cannot leave: ${why#bilrostctl: }"; }
    while :; do
        left=$(replicas_left)
        [ "$left" != 0 ] || return 0
        if [ "$left" != "$last" ]; then
            [ -z "$left" ] || say "            $left replicas are left"
            last=$left since=$SECONDS
        fi
        [ $((SECONDS - since)) -lt "${BILROST_LEAVE_SECONDS:-300}" ] ||
            fail 75 "the other nodes did not take over the last ${left:+$left }replicas: bilrostctl status shows why; or leave with --force"
        sleep 0.5
    done
}
leave_cluster() { # hands over the replicas of this node, or says why that is not possible
    local list others own
    list=$(members)
    own=$(own_id)
    if [ -z "$list" ]; then
        [ -z "$force" ] && has_service || return 0
        fail 69 "bilrostd does not answer, so the other nodes cannot take over its data: systemctl start bilrostd; or leave with --force"
    fi
    others=$(awk -v own="$own" '$1 != own && $4 != "left" && $5 != "removed"' <<<"$list" | wc -l)
    [ "$others" -gt 0 ] || return 0 # it is the only node
    if [ -z "$force" ] && [ -f "$etc/ca/ca.key" ] && ! has_other_ca "$list"; then
        fail 78 "the CA of the cluster is on this host: run bilrost-setup take-ca on another node first, then run this command again"
    fi
    others=$(awk -v own="$own" '$1 != own && $4 == "alive" && $5 != "removed"' <<<"$list" | wc -l)
    if [ "$others" -lt 3 ] && [ -z "$fewer_replicas$force" ]; then
        fail 78 "only $others other node$([ "$others" = 1 ] || echo s) would remain, and each range would have one voter: the next failure could stop it or lose data; add a node first, or confirm with --fewer-replicas"
    fi
    if [ -n "$force" ] && ! api ready >/dev/null; then
        say "  leaves    without handing over its data, because not all ranges have a leader"
        return 0
    fi
    [ "$others" -eq 0 ] || drain_node "$others"
    [ -n "$dry" ] || has_service || { draining_node=''; fail 75 "this node is drained: stop bilrostd, then run the command again"; }
}
run_leave() {
    need_tools
    begin
    is_node || { say "This host is not a node of a cluster: nothing was changed."; return 0; }
    need_good_conf
    leave_cluster
    if has_service; then
        stop_cluster_units
        [ -n "$dry" ] || systemctl stop bilrostd.service || fail 69 "bilrostd does not stop: systemctl status bilrostd"
    fi
    remove_with_backup "$cluster_conf" "$zone_conf" "$arbiter_conf" "$backup_keys" "$(conf_get host_files)" "$addresses_conf" "$keepalived_conf" "$listeners_conf" "$console_conf" "$acme_hook" "$etc/cluster" "$etc/ca"
    back_up_data_dir
    finish
    rm -f "$stage_dir/aside"
    [ -z "$dry" ] || return 0
    draining_node=''
    say "This host has left the cluster.  The other nodes remove it from their seeds within two minutes."
    start_alone
    say "If this host made the backups, enable bilrost-backup.timer on another node.  bilrost-setup clean deletes the old data and files."
}

# ---- reset ---------------------------------------------------------------------------------------------------------------------
run_reset() {
    local dir was_node=''
    need_tools
    begin
    conf_load
    if is_node && [ -z "$force" ]; then
        [ -z "$(members | awk '$4 != "left"' | sed 1d)" ] || fail 78 "this host is a node of a cluster: bilrost-setup leave first, or --force"
    fi
    dir=$(conf_get data_dir)
    ! is_node || was_node=1
    if has_service; then
        stop_cluster_units
        [ -n "$dry" ] || systemctl stop bilrostd.service 2>/dev/null
    fi
    remove_with_backup "$cluster_conf" "$zone_conf" "$arbiter_conf" "$backup_keys" "$(conf_get host_files)" "$addresses_conf" "$keepalived_conf" "$users_conf" "$listeners_conf" "$console_conf" "$local_conf" "$etc/cluster" "$etc/ca" "$etc/tls" "$acme_hook"
    [ -n "$dry" ] || test_conf || fail 78 "the remaining configuration would be invalid: $conf_error"
    finish
    if [ -n "$delete_data" ] && [ -n "$dir" ] && [ -f "$dir/FORMAT" ]; then
        say "  removes   everything in $dir, permanently"
        [ -n "$dry" ] || rm -rf "${dir:?}"/*
    elif [ -n "$dir" ] && [ -f "$dir/FORMAT" ]; then
        back_up_data_dir
        finish
        rm -f "$stage_dir/aside"
    fi
    (remove_firewall_rules) # a stopped firewall does not keep the broker from starting
    [ -z "$dry" ] || return 0
    say "This host is as it was after installation, except for users, tokens and your own settings in $conf and conf.d."
    if [ -n "$was_node" ]; then start_alone; elif has_service; then systemctl start bilrostd.service; fi
}

# ---- clean ---------------------------------------------------------------------------------------------------------------------
# Leftovers of init, join, leave and reset: old data beside data_dir, or in it when it is a disk of its own, and files in
# removed-TIME.
list_backups() {
    local dir
    dir=$(conf_get data_dir)
    [ -z "$dir" ] || find "${dir%/*}" -maxdepth 1 -type d -regex ".*/${dir##*/}\.before-[0-9]+-[0-9]+" 2>/dev/null
    [ -z "$dir" ] || find "$dir" -maxdepth 1 -type d -regex '.*/before-[0-9]+-[0-9]+' 2>/dev/null
    find "$etc" -maxdepth 1 -type d -regex '.*/removed-[0-9]+-[0-9]+' 2>/dev/null
}
run_clean() {
    local path n=0
    need_tools
    begin
    conf_load
    while read -r path; do
        say "  deletes   $path ($(du -sh "$path" 2>/dev/null | cut -f1))"
        n=$((n + 1))
        [ -n "$dry" ] || rm -rf "${path:?}" || fail 73 "cannot delete $path"
    done < <(list_backups)
    [ $n -gt 0 ] || say "There are no old data or files: nothing to delete."
}
