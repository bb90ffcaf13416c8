# shellcheck shell=bash
# backup, save-backup and copy-backup: encrypted backups with the files of all hosts.  Part of bilrost-setup.
# SPDX-License-Identifier: Apache-2.0
#
# Root on each host packs the files of that host, and encrypts them for the keys that root has chosen there.  The node hands the
# result to whichever host makes the timed backup.  So no secret leaves its host unencrypted, and the admin API cannot redirect one.
#
# A backup is a tar archive inside age:
#   data.zst              the file of bilrostctl backup
#   manifest              lines KEY=VALUE, and a line "host=NAME" for each host
#   hosts/NAME.tgz.age    the files of a host below files/, and its address and ports in "host"
#   bilrost-setup, setup/ this program, for a release that cannot rebuild a cluster

backup_keys=$etc/backup-keys
backup_hook=$etc/backup-hook
sealed_bytes_max=$((12 << 20)) # the node has the same limit
backup_pattern='bilrost-????-??-??T??-??-??Z'

need_age() { command -v age >/dev/null || fail 69 "the program age is missing: $(install_line age)"; }
digest() { sha256sum | cut -c 1-64; }
keys_digest() { sort -u "$backup_keys" | digest; }

# ---- the files of this host ----------------------------------------------------------------------------------------------------
# Such as a certificate in /etc/ssl, or a plugin.  A new host gets the files below /usr from its packages.
list_named_files() {
    local path settings
    settings=$("$bilrostd" --config "$conf" --dump-config 2>/dev/null | grep -v '^ *#')
    # "=" may be a part of a path, or end that of a plugin.
    { grep -oE '["=:]/[^":]+' <<<"$settings"; grep -oE '["=:]/[^":=]+' <<<"$settings"; } | cut -c 2- |
        while read -r path; do
            case ${path#"$root"} in
            /usr/local/*) ;;
            /usr/* | /run/* | /dev/* | /proc/*) continue ;;
            esac
            [[ $path == "$root"/* ]] && [ -f "$path" ] && printf '%s\n' "$path"
        done
}
# The identity of the node and the CA of the cluster stay behind, as a new cluster needs its own.
list_host_files() {
    local path sealed
    sealed=$(conf_get host_files)
    {
        find -L "$etc" "$root/etc/bilrost-connect" "$root"/etc/default/{bilrostd,bilrost-connect} \
            "$root"/etc/systemd/system/bilrost*.d -type f 2>/dev/null
        list_named_files
    } | sort -u | while read -r path; do
        case $path in
        "$etc"/cluster/* | "$etc"/ca/* | "$etc"/removed-* | "$etc"/.* | "$etc/firewall") ;;
        "$cluster_conf" | "$keepalived_conf" | "$addresses_conf" | "$arbiter_conf" | "$sealed"*) ;;
        *) printf '%s\n' "${path#"$root"/}" ;;
        esac
    done
}
# The same files give the same bytes.  The key of the node makes the digest of these bytes useless for guessing a password.
pack_host_files() { # WORK
    {
        printf 'address=%s\nport=%s\nrpc_port=%s\n' "$(conf_get clusterConfig.host)" "$(conf_get clusterConfig.port)" "$(conf_get rpcConfig.port)"
        printf 'root=%s\narbiter=%s\n' "$root" "$(conf_get clusterConfig.arbiter)"
        printf 'addresses=%s\nrouter_id=%s\n' "$(conf_get clusterConfig.virtualAddresses)" "$(sed -n 's/^# router-id //p' "$keepalived_conf" 2>/dev/null)"
        printf 'salt=%s\n' "$(digest <"$(conf_get rpcConfig.sslConfig.keyFile)")"
    } >"$1/host"
    list_host_files >"$1/list"
    tar -C "$1" -cf "$1/files.tar" --mtime=@0 host &&
        tar -C "$root/" -rf "$1/files.tar" --mtime=@0 --dereference --hard-dereference --transform 's,^,files/,' --verbatim-files-from -T "$1/list"
}
# Encrypts the files again if they have changed.  The first line of the result tells the keys and the content apart.
seal_host_files() (
    local sealed work head
    sealed=$(conf_get host_files)
    [ -s "$backup_keys" ] && [ -n "$sealed" ] && [ -z "$dry" ] || return 0

    # A backup must miss the files of this host rather than have outdated ones.
    work=$(mktemp -d) || fail 73 "cannot write to ${TMPDIR:-/tmp}"
    trap '[ $? = 0 ] || rm -f "$sealed"; rm -rf "$work" "$sealed.$$"' EXIT
    pack_host_files "$work" || fail 73 "cannot pack the files of this host for backups"
    head="bilrost-host-files $(keys_digest) $(digest <"$work/files.tar")"
    [ "$(head -n 1 "$sealed" 2>/dev/null)" != "$head" ] || return 0

    need_age
    { echo "$head" && gzip <"$work/files.tar" | age --armor -R "$backup_keys"; } >"$sealed.$$" || fail 73 "cannot encrypt the files of this host into $sealed"
    [ "$(stat -c %s "$sealed.$$")" -le $sealed_bytes_max ] ||
        fail 73 "the files of this host take more than 9 MiB when compressed: move what bilrostd does not need out of $etc"
    chmod 0640 "$sealed.$$"
    ! can_set_group || chgrp bilrost "$sealed.$$"
    mv "$sealed.$$" "$sealed"
)

# ---- backup: chooses the keys --------------------------------------------------------------------------------------------------
remove_backup_keys() {
    remove_with_backup "$backup_keys"
    [ -z "$dry" ] || return 0
    rm -f "$(conf_get host_files)"
    finish
    say "The timed backups of this host are no longer encrypted, and no backup has the files of this host."
}
run_backup() {
    local one
    [ $((${#words[@]} > 0)) -ne ${#remove} ] || fail 64 "backup needs either one or more public keys of age, or --remove"
    need_tools
    begin
    need_good_conf
    if [ -n "$remove" ]; then remove_backup_keys; return; fi

    is_node || fail 78 "this host is not a node of a cluster: bilrost-setup init, or join LINE"
    need_age
    for one in "${words[@]}"; do
        [[ $one != AGE-SECRET-KEY-* ]] || fail 64 "that is a secret key, which must not be on this host: give its public key, which age-keygen -y prints"
        [[ $one != *$'\n'* ]] && age -r "$one" </dev/null >/dev/null 2>&1 || fail 64 "an argument is no public key of age: such a key begins with age1"
    done
    printf '%s\n' "${words[@]}" | stage "$backup_keys" 0640
    show_plan
    [ -z "$dry" ] || return 0
    commit
    seal_host_files || exit
    finish
    say "Timed backups now have the configuration and secrets of this host, and those that it makes are encrypted."
    say "Run the same command on every other host; hosts that join later follow.  Keep the secret key outside the cluster."
    ! has_service || systemctl is-enabled --quiet bilrost-backup.timer || say "On one or more hosts: systemctl enable --now bilrost-backup.timer"
}
check_backup_keys() {
    [ -s "$backup_keys" ] || return 0
    if ! command -v age >/dev/null; then
        wrong "backup: the program age is missing: $(install_line age)"
    elif [ ! -s "$(conf_get host_files)" ]; then
        wrong "backup: no backup has the files of this host: bilrost-setup sync prints the reason"
    else
        good "backup: the files of this host are encrypted for the timed backup"
    fi
}

# ---- save-backup: bilrost-backup.service runs it as the user of the broker -----------------------------------------------------
# Its sandbox may lack what the configuration names.
find_api_socket() {
    conf_load
    : "${conf_value[apiServerConfig.unixSocket]:=/run/bilrost/api.sock}"
}
# Prints the names of the hosts that the backup lacks.  For a host that is down, its last files count.
collect_host_files() { # DIR WORK
    local cache=$1/.hosts uuid state mark name why
    mkdir -p "$cache" "$2/hosts"
    members >"$2/members"
    [ -s "$2/members" ] || echo "all hosts"
    while read -r uuid _ _ state mark name; do
        [ "$mark" = - ] || continue
        name=${name//\//-} # hosts of the same name are told apart as NAME/ID
        [[ $name =~ ^[A-Za-z0-9][A-Za-z0-9._-]*$ && ! -e $2/hosts/$name.tgz.age ]] || name=$uuid
        if why=$(ctl cluster files "$uuid" 2>&1 >"$cache/new"); then
            mv "$cache/new" "$cache/$uuid"
        elif [ "$state" = alive ]; then
            say "$name: ${why#bilrostctl: }"
            rm -f "$cache/$uuid"
        fi

        if [ "$(head -n 1 "$cache/$uuid" 2>/dev/null | cut -d ' ' -f 2)" = "$(keys_digest)" ]; then
            tail -n +2 "$cache/$uuid" >"$2/hosts/$name.tgz.age"
            echo "host=$name" >>"$2/manifest"
            [ "$uuid" != "$(own_id)" ] || echo "maker=$name" >>"$2/manifest"
        else
            [ ! -f "$cache/$uuid" ] || say "$name: its files are encrypted for other keys than those in $backup_keys"
            echo "$name"
        fi
    done <"$2/members"
}
# The encrypted copy must not take the reserve of a node's disk, which is at most a twentieth of a large one.
need_room_for_copy() { # DIR FILE
    local size free reserve
    read -r size free < <(df -B1 --output=size,avail "$1" | tail -n 1)
    reserve=$((size / 20 > 384 << 20 ? size / 20 : 384 << 20))
    reserve=$((reserve < 4 << 30 ? reserve : 4 << 30))
    [ "$(stat -c %d "$1")" = "$(stat -c %d "$(conf_get data_dir)" 2>/dev/null)" ] || reserve=0
    [ $((free - reserve)) -gt "$(stat -c %s "$2")" ] ||
        fail 73 "no backup was saved, because $1 lacks the room to encrypt it: free space, or keep fewer backups"
}
write_archive() { # WORK FILE
    cp "$self" "$1/bilrost-setup" && cp -r "$parts" "$1/setup" &&
        tar -C "$1" -c manifest hosts bilrost-setup setup data.zst | age -R "$backup_keys" >"$1/archive" &&
        sync "$1/archive" && mv "$1/archive" "$2" && sync "${2%/*}"
}
list_saved() { find "$1" -maxdepth 1 -type f \( -name "$backup_pattern.tar.age" -o -name "$backup_pattern.zst" \) | sort; } # DIR: oldest first
run_save_backup() {
    local dir=${words[0]:-} keep=${words[1]:-} every=${words[2]:-} file missing
    [ ${#words[@]} -eq 3 ] && [ -d "$dir" ] && [[ $keep =~ ^[1-9][0-9]*$ ]] ||
        fail 64 "save-backup needs a directory, the number of backups to keep, and the time until the next one"
    find_api_socket
    if [ ! -s "$backup_keys" ]; then
        ctl --every "$every" backup "$dir" "$keep"
        return
    fi

    exec 9<"$dir"
    flock -n 9 || fail 75 "another backup writes to $dir"
    stage_dir=$dir/.work
    trap '[ $? = 0 ] || ctl alarms backup-failed >/dev/null; rm -rf "$stage_dir"' EXIT
    trap 'exit 130' INT TERM HUP
    need_age
    rm -rf "$stage_dir"
    mkdir "$stage_dir" || fail 73 "cannot write to $dir"

    file=$dir/bilrost-$(date -u +%Y-%m-%dT%H-%M-%SZ).tar.age
    ctl --every "$every" backup "$stage_dir/data.zst" || exit
    printf 'format=1\nenv=%s\n' "$(api cluster | sed -n 's/^{"env":"\([^"]*\)".*/\1/p')" | write "$stage_dir/manifest"
    missing=$(collect_host_files "$dir" "$stage_dir")
    need_room_for_copy "$dir" "$stage_dir/data.zst"
    write_archive "$stage_dir" "$file" || fail 73 "cannot write $file: no backup was saved"
    echo "encrypted it as $file, with the files of $(grep -c '^host=' "$stage_dir/manifest") hosts"

    # The data are worth keeping and copying, but the last complete backup must stay.
    if [ -n "$missing" ]; then
        say "The backup lacks the files of ${missing//$'\n'/, }, so no older one is deleted."
        ctl alarms backup-failed >/dev/null
        return 0
    fi
    list_saved "$dir" | awk -v new="${file##*/}" '!index($0, new)' | head -n "-$((keep - 1))" | xargs -r -d '\n' rm -f --
}

# ---- copy-backup: the same service runs it as root, with the network -----------------------------------------------------------
run_copy_backup() {
    local dir=${words[0]:-} file
    [ ${#words[@]} -eq 1 ] && [ -d "$dir" ] || fail 64 "copy-backup needs the directory of the backups"
    [ -e "$backup_hook" ] || return 0
    file=$(list_saved "$dir" | xargs -r -d '\n' ls -t -- | head -n 1)
    [ -n "$file" ] && "$backup_hook" "$file" && return 0

    find_api_socket
    ctl alarms backup-failed >/dev/null
    fail 73 "$backup_hook has failed, or is not executable: ${file:-no backup} is only on this host"
}
