# shellcheck shell=bash
# Changes files in one transaction: all are written to temporary files, then renamed.
# Part of bilrost-setup.
# SPDX-License-Identifier: Apache-2.0

stage_dir='' scratch_dir='' is_committed='' keep_new_data='' was_running='' disabled_units=()
has_group=''
can_set_group() {
    [ -n "$has_group" ] || if getent group bilrost >/dev/null 2>&1; then has_group=yes; else has_group=no; fi
    [ $has_group = yes ] && [ $EUID = 0 ]
}

write() { # PATH: writes standard input to PATH, or fails with the reason
    local error
    error=$(exec cat 2>&1 >"$1") && return
    case $error in
    *'No space'* | *'quota'*) fail 73 "no space left for $1: free some on $(df -P "${1%/*}" | awk 'NR == 2 {print $6}'), then run the command again" ;;
    *'Read-only'*) fail 73 "${1%/*} is read-only: mount it read-write, then run the command again" ;;
    esac
    fail 73 "cannot write $1: ${error##*: }"
}

# Restores the files of an earlier run that was interrupted, for example by a power failure.
recover() {
    [ -d "$transaction_dir" ] || return 0
    if [ -f "$transaction_dir/committing" ]; then
        say "an earlier run was interrupted: rolling back its changes"
        stage_dir=$transaction_dir
        roll_back
    fi
    stage_dir=$transaction_dir
    remove_new_data_dir
    rm -rf "$transaction_dir"
}

begin() {
    local error
    [ -d "$etc" ] || fail 78 "there is no $etc: install the package bilrost first"
    [ -n "$root" ] || [ "$(id -u)" = 0 ] || fail 77 "only root may change $etc: sudo bilrost-setup $command"
    if [ -n "$dry" ]; then
        stage_dir=$(mktemp -d) || fail 73 "cannot write to ${TMPDIR:-/tmp}"
        trap 'rm -rf "$stage_dir" "$scratch_dir"' EXIT
        mkdir "$stage_dir/new" "$stage_dir/old" && : >"$stage_dir/plan"
        return
    fi
    error=$({ exec 9>"$etc/.setup.lock"; } 2>&1) || case $error in
        *Read-only*) fail 73 "$etc is read-only: mount it read-write, then run the command again" ;;
        *) fail 73 "cannot write $etc: ${error##*: }" ;;
    esac
    exec 9>"$etc/.setup.lock"
    # the timer may be running bilrost-setup sync, which takes a moment
    flock -w 10 9 || fail 75 "another bilrost-setup is running on this host: wait for it, then run the command again"
    recover
    error=$({ mkdir -p "$transaction_dir/new" "$transaction_dir/old" && : >"$transaction_dir/plan"; } 2>&1) || fail 73 "no space left in $etc, or it cannot be written (${error##*: })"
    stage_dir=$transaction_dir
    ! has_service || ! systemctl is-active --quiet bilrostd.service || was_running=1
    trap 'clean_up_on_exit' EXIT
    trap 'exit 130' INT TERM HUP
}

clean_up_on_exit() {
    local code=$?
    if [ "$code" -ne 0 ] && [ -n "$is_committed" ]; then
        roll_back
        say "all file changes were rolled back"
        [ -z "$was_running" ] || systemctl restart bilrostd.service 2>/dev/null
    fi
    [ "$code" -eq 0 ] || [ ${#disabled_units[@]} -eq 0 ] || systemctl enable --quiet --now "${disabled_units[@]}"
    [ "$code" -eq 0 ] || cancel_drain
    [ "$code" -eq 0 ] || remove_new_data_dir
    rm -rf "$stage_dir" "$scratch_dir"
    exit "$code"
}

# stage PATH MODE: standard input becomes PATH with this mode (0640: the service can read it).
stage() {
    local plan lines number
    mapfile -t plan <"$stage_dir/plan"
    number=$((${#plan[@]} + 1))
    write "$stage_dir/new/$number"
    chmod "$2" "$stage_dir/new/$number"
    if [ "$2" = 0640 ] && can_set_group; then chgrp bilrost "$stage_dir/new/$number"; fi
    printf -v lines '%s\n' "${plan[@]}" "$2 $1"
    write "$stage_dir/plan.new" <<<"${lines%$'\n'}"
    mv "$stage_dir/plan.new" "$stage_dir/plan"
}
staged() { # PATH: prints the path of its staged content
    local n=0 mode path found=''
    while read -r mode path; do
        n=$((n + 1))
        [ "$path" != "$1" ] || found=$n
    done <"$stage_dir/plan"
    [ -z "$found" ] || echo "$stage_dir/new/$found"
}

show_plan() {
    local n=0 mode path
    while read -r mode path; do
        n=$((n + 1))
        if [ -e "$path" ] && cmp -s "$path" "$stage_dir/new/$n"; then
            say "  keeps     $path"
        elif [ -e "$path" ]; then
            say "  replaces  $path (mode $mode)"
            case $path in *.conf) diff -u "$path" "$stage_dir/new/$n" | tail -n +3 | sed 's/^/      /' >&2 ;; esac
        else
            say "  creates   $path (mode $mode)"
            case $path in *.conf) sed 's/^/      /' "$stage_dir/new/$n" >&2 ;; esac
        fi
    done <"$stage_dir/plan"
}

commit() {
    local n=0 mode path error
    sync "$stage_dir"/new/* "$stage_dir" 2>/dev/null
    while read -r mode path; do
        n=$((n + 1))
        [ -d "${path%/*}" ] || mkdir -p "${path%/*}" 2>/dev/null || fail 73 "cannot create ${path%/*}"
        case ${path%/*} in "$etc/ca" | "$etc/ca/tokens") ;; *) grant_service_access "${path%/*}" ;; esac
        [ ! -e "$path" ] || cp -a "$path" "$stage_dir/old/$n" || fail 73 "no space left to keep the old $path"
    done <"$stage_dir/plan"
    write "$stage_dir/committing" </dev/null
    sync "$stage_dir"/old/* "$stage_dir" 2>/dev/null
    is_committed=1
    n=0
    while read -r mode path; do
        n=$((n + 1))
        error=$(mv -f "$stage_dir/new/$n" "$path" 2>&1) || fail 73 "cannot write $path: ${error##*: }"
    done <"$stage_dir/plan"
    sync "$etc" "$etc/conf.d" 2>/dev/null
    test_conf || fail 78 "these changes would make the configuration invalid: $conf_error"
}
# Lets the service read a directory: owned by root, with the group of the service, like /etc/bilrost.
grant_service_access() {
    [ "$1" != "$etc" ] && [[ $1 == "$etc"/* ]] || return 0
    chmod 0750 "$1"
    ! can_set_group || chgrp bilrost "$1"
}

# Removes the data directory if this run created it and it has no data yet.
remove_new_data_dir() {
    local dir
    read -r dir 2>/dev/null <"$stage_dir/made" || return 0
    [ -e "$dir/log" ] || { rm -f "$dir"/{LOCK,NODE,FORMAT} && rmdir "$dir"; } 2>/dev/null
}

contents_of() { # DIR EXCLUDED ACTION...: applies ACTION to the entries of DIR, except EXCLUDED and lost+found
    find "$1" -mindepth 1 -maxdepth 1 ! -path "$2" ! -name lost+found "${@:3}"
}
roll_back() {
    remove_added_user
    remove_new_data_dir
    local n=0 mode path from to
    while read -r mode path; do
        n=$((n + 1))
        if [ -e "$stage_dir/old/$n" ]; then mv -f "$stage_dir/old/$n" "$path"; else rm -f "$path"; fi
    done <"$stage_dir/plan"
    if [ -f "$stage_dir/moved" ]; then
        while IFS=$'\t' read -r from to; do
            if [ -e "$to" ] && [ ! -e "$from" ]; then mv "$to" "$from"; fi
        done <"$stage_dir/moved"
        find "$etc"/removed-* -depth -type d -empty -delete 2>/dev/null
    fi
    if [ -z "$keep_new_data" ] && read -r from to < <(cat "$stage_dir/aside" 2>/dev/null) && [ -d "$to" ]; then
        if [ "${to%/*}" = "$from" ]; then
            contents_of "$from" "$to" -exec rm -rf {} +
            contents_of "$to" '' -exec mv -t "$from" {} + && rmdir "$to"
        else
            rm -rf "$from" && mv "$to" "$from"
        fi
    fi
}

finish() {
    is_committed='' disabled_units=()
    rm -f "$stage_dir/committing"
}
