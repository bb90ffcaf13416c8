# shellcheck shell=bash
# rebuild: makes a new host the successor of one in a backup.  Part of bilrost-setup.  SPDX-License-Identifier: Apache-2.0
#
# The host gets the files of its predecessor, and then founds or joins a new cluster, with a new CA and new gossip keys.  So old hosts
# that return cannot join it.  The first host restores the data before it opens a listener: a device that came earlier would find no
# session, and the restore would replace what it was acknowledged.

unpacked='' old_files='' rebuild_dir=''
saved() { sed -n "s/^$1=//p" "$unpacked/manifest"; }
old_host() { sed -n "s/^$1=//p" "$old_files/host"; }

decrypt() { # FILE
    age -d -i "$key" "$1" 2>"$stage_dir/error" ||
        fail 77 "cannot decrypt ${1##*/}: $(head -n 1 "$stage_dir/error" | sed 's/^age: error: //'); nothing was changed"
}
# A host that joins gets its data from the cluster.
unpack_backup() { # FILE WORK IS_FIRST
    local wanted=(manifest hosts)
    unpacked=$1
    if [ ! -d "$1" ]; then
        unpacked=$2
        [ -z "$3" ] || [ -n "$data" ] || wanted+=(data.zst)
        head -c 100 "$1" | grep -qa -e '^age-encryption.org/' -e 'BEGIN AGE ENCRYPTED' ||
            fail 65 "$1 is not an encrypted backup; a file of bilrostctl backup has only the data: bilrostctl restore takes it"
        decrypt "$1" | tar -C "$2" -x --no-same-owner "${wanted[@]}" 2>"$2/error"
        case ${PIPESTATUS[*]} in
        '0 0') ;;
        77*) exit 77 ;;
        *) fail 73 "cannot unpack $1 in $2 (TMPDIR chooses another place): $(head -n 1 "$2/error")" ;;
        esac
    fi
    [ "$(saved format 2>/dev/null)" = 1 ] || fail 65 "$1 is no backup, or one of a newer version"
}
# The files may have been unpacked already, and edited.
unpack_host() { # WORK IS_FIRST
    local all
    all=$(saved host)
    [ -n "$all" ] || fail 65 "the backup has the files of no host: bilrostctl restore takes its data.zst"
    [ -n "$as" ] || as=$(grep -xF -- "$(hostname)" <<<"$all")
    [ -n "$as" ] || [ -z "$2" ] || as=$(saved maker)
    [ -n "$as" ] && grep -qxF -- "$as" <<<"$all" || fail 64 "--as must name the host that this one replaces: ${all//$'\n'/, }"

    old_files=$unpacked/hosts/$as
    [ ! -d "$old_files" ] || return 0
    old_files=$1/predecessor
    mkdir "$old_files"
    decrypt "$unpacked/hosts/$as.tgz.age" >"$1/host.tgz"
    tar -C "$old_files" -xzf "$1/host.tgz" || fail 65 "the files of $as are damaged"
}

# A listener that was bound to the address of the old host gets that of the new one.
adapt_conf() { # standard input
    local old old_root
    old=$(old_host address) old_root=$(old_host root)
    sed -E -e "s/^([^#]*\\b(address|host) *[=:] *\"\\[?)${old//./\\.}(\\]?(:[0-9]+)?\")/\\1$host\\3/" -e "${old_root:+s|$old_root/|$root/|g}"
}
stage_old_files() {
    local file path
    while IFS= read -r -d '' file; do
        path=$root/${file#"$old_files/files/"}
        case $path in
        "$etc"/*.conf) adapt_conf <"$file" | stage "$path" 0640 ;;
        *) stage "$path" 0600 <"$file" ;;
        esac
        chmod --reference="$file" "$(staged "$path")"
        [ $EUID != 0 ] || chown --reference="$file" "$(staged "$path")"
    done < <(find "$old_files/files" -type f -print0 | sort -z)
}
# A rehearsal leaves its files.  One that the cluster has deleted since, such as an open listener, must not return.
remove_files_of_rehearsal() {
    local list=$etc/.rebuilt path stale=()
    [ ! -f "$list" ] || while read -r path; do
        [ ! -f "$root/$path" ] || [ -f "$old_files/files/$path" ] || stale+=("$root/$path")
    done <"$list"
    [ ${#stale[@]} -eq 0 ] || remove_with_backup "${stale[@]}"
    find "$old_files/files" -type f -printf '%P\n' | sed -nE '\,^etc/(default/|systemd/system/)?bilrost,p' | stage "$list" 0600
}
# commit would let only root enter new directories outside of /etc/bilrost, and the service enter credentials.
create_directories() {
    local path
    while read -r _ path; do
        [[ $path == "$etc"/* ]] || (umask 022 && mkdir -p "${path%/*}")
    done <"$stage_dir/plan"
}

# Prints the configuration without its listeners and ports.
closed_conf() { # SOCKET
    "$bilrostd" --config "$conf" -D apiServerConfig.enable=true -D apiServerConfig.host= -D apiServerConfig.enableSSL=false \
        -D "apiServerConfig.unixSocket=$1/api.sock" --dump-config 2>/dev/null | sed '/^listeners = /,/^);/d'
    printf 'listeners = ( { kind = "unix"; address = "%s/mqtt.sock"; auth = ["anonymous"]; } );\n' "$1"
}
# Runs a broker that no client reaches, and restores the data into it.
restore_unseen() ( # FILE
    local place pid='' as_service=() one end=$((SECONDS + 60))
    place=$(mktemp -d) || fail 73 "cannot write to ${TMPDIR:-/tmp}"
    trap '[ -z "$pid" ] || { kill "$pid" 2>/dev/null; wait "$pid"; }; rm -rf "$place"' EXIT
    trap 'exit 130' INT TERM HUP
    for one in "$etc"/credentials/*; do
        [ ! -f "$one" ] || cp "$one" "$place/keys_${one##*/}"
    done
    export CREDENTIALS_DIRECTORY=$place
    closed_conf "$place" >"$place/bilrostd.conf"
    if can_set_group && [ -z "$root" ]; then
        chown -R bilrost:bilrost "$place"
        as_service=(setpriv --reuid bilrost --regid bilrost --clear-groups)
    fi

    "${as_service[@]}" "$bilrostd" --config "$place/bilrostd.conf" >"$place/log" 2>&1 9>&- &
    pid=$!
    until "$bilrostctl" -H "unix:$place/api.sock" ready >/dev/null 2>&1; do
        kill -0 "$pid" 2>/dev/null && [ "$SECONDS" -lt "$end" ] || fail 69 "bilrostd does not start for the restore: $(tail -n 1 "$place/log")"
        sleep 0.1
    done
    "$bilrostctl" -H "unix:$place/api.sock" --yes restore "$1" >&2 || fail 65 "the data could not be restored"
)

# The service stays off until it is a node: alone, it would accept the clients of the cluster.
install_predecessor() { # IS_FIRST
    stage_old_files
    remove_files_of_rehearsal
    show_plan
    [ -z "$dry" ] || return 0
    if has_service; then
        ! systemctl is-enabled --quiet bilrostd.service || disabled_units+=(bilrostd.service)
        systemctl disable --quiet --now bilrostd.service
    fi
    create_directories
    commit
    [ ! -d "$etc/credentials" ] || chmod 0700 "$etc/credentials"
    ! has_service || systemctl daemon-reload
    conf_load
    if [ -n "$1" ]; then
        back_up_data_dir
        is_uuid "$(node_id)" || fail 78 "the data directory $(conf_get data_dir) cannot be created"
        restore_unseen "${data:-$unpacked/data.zst}" || exit
    fi
    finish
}
become_node() { # LINE
    words=("$1")
    if [ -n "$1" ]; then (run_join); else (run_init >"$unpacked_line"); fi && return
    local code=$?
    ! has_service || systemctl disable --quiet --now bilrostd.service
    fail $code "this host has the files of $as, but is no node, and bilrostd is stopped: correct the cause, then run the command again"
}
restore_addresses() {
    local wanted option=() said
    wanted=$(old_host addresses)
    [ -n "$wanted" ] || return 0
    IFS=, read -ra option <<<"$wanted"
    [ -z "$(old_host router_id)" ] || option+=(--router-id "$(old_host router_id)")
    if said=$("$self" address "${option[@]}" ${root:+--root "$root"} ${no_start:+--no-start} 2>&1); then
        say "This host keeps the virtual addresses ${wanted//,/, }."
    else
        say "Missing: the virtual addresses (${said##*bilrost-setup: })."
        say "Point the DNS name of the devices to the new hosts, or correct that and run: bilrost-setup address ${option[*]}"
    fi
}
print_further_hosts() { # FILE LINE
    local other called=bilrost-setup
    [ "${self%/*}" != "$(readlink -f "$1")" ] || called=$0 # the installed one may lack this command
    for other in $(saved host | grep -vxF -- "$as"); do
        say "On the host that replaces $other, run:"
        printf '%q rebuild %q %s --key %q --as %s\n' "$called" "$1" "$2" "$key" "$other"
    done
    say "Until they have joined, the data are only on this host."
    say "When this cluster replaces the old one for good, run: systemctl enable --now bilrost-backup.timer"
}

run_rebuild() {
    local file=${words[0]:-} line=${words[1]:-} is_first=1 work unpacked_line
    [ ${#words[@]} -eq 1 ] || [ ${#words[@]} -eq 2 ] && [ -n "$key" ] ||
        fail 64 "rebuild needs a backup, and --key with the file of its secret key; on further hosts also the line that the first one has printed"
    [ -r "$file" ] && [ -r "$key" ] && [ -r "${data:-$file}" ] || fail 64 "cannot read one of $file, $key${data:+, $data}"
    if [ -n "$line" ]; then
        is_first='' words=("$line")
        parse_join_line
        need_valid_line
    fi
    need_tools
    need_age
    begin
    ! is_node || fail 78 "this host is a node of a cluster, whose data a rebuild would replace: bilrost-setup leave or reset --force first"

    work=$(mktemp -d -p "${TMPDIR:-/var/tmp}") || fail 73 "cannot write to ${TMPDIR:-/var/tmp}"
    scratch_dir=$work unpacked_line=$work/line
    unpack_backup "$file" "$work" "$is_first"
    unpack_host "$work" "$is_first"
    [ "$(old_host arbiter)" != true ] || arbiter=1
    [ -z "$arbiter" ] || [ -z "$is_first" ] || fail 64 "$as was an arbiter: begin with the host of a server, and name that with --as"
    [ -n "${is_given[--port]:-}" ] || port=$(old_host port)
    [ -n "${is_given[--rpc-port]:-}" ] || rpc_port=$(old_host rpc_port)
    [ -z "$is_first" ] || env=${env:-$(saved env)} uses=$(saved host | wc -l)
    find_host ${first_host:+"$(address_of "$first_host")"}

    say "This host replaces $as, at $host."
    install_predecessor "$is_first"
    [ -z "$dry" ] || return 0
    release_lock
    scratch_dir='' rebuild_dir=$work is_rebuild=1
    trap 'rm -rf "$rebuild_dir"' EXIT # it runs when the local variables are gone
    become_node "$line"

    conf_load
    seal_host_files
    ! has_service || systemctl try-restart bilrost-connect.service 2>/dev/null
    [ -z "$is_first" ] || restore_addresses
    [ -z "$is_first" ] || print_further_hosts "$file" "$(cut -d ' ' -f 3 "$unpacked_line")"
}
