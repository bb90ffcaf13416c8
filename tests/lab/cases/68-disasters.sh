#!/bin/bash
# one host grows to three; two servers with an arbiter; the larger of two rooms is lost; a stop of all; a total loss
# The commands come from the manual.  Devices know one address, one certificate and one password throughout.
vip=10.77.0.100
sent=0
status_has() { on "$1" 'bilrostctl status; true' | tee "$work/status" | grep -- "$2" || { cat "$work/status"; false; }; }
is_calm() { status_has "$1" "$2 of $2 nodes are ready" && status_has "$1" '^no alarms'; }
has_vip() { on "$1" "ip -o addr show dev eth0 to $vip | grep -q ."; }
join_line() { on "$1" 'bilrost-setup token' 2>/dev/null | grep '^bilrost-setup join'; }
device() { net timeout 20 "$1" -V 5 -h $vip -p 8883 --cafile "$LAB_SHARE/server.pem" -u plant -P secret -q 1 "${@:2}"; } # PROGRAM ARGUMENTS...
# Each number is repeated until it is acknowledged.
send() { # COUNT
    local last=$((sent + $1))
    while [ $sent -lt $last ]; do
        soon 90 device mosquitto_pub -t numbers -m $((sent + 1)) || return
        sent=$((sent + 1))
    done
}
hear() { device mosquitto_sub -i archive -c -x 86400 -t numbers -W 3 >>"$work/heard" 2>/dev/null; }
has_all() { # FROM
    hear
    comm -23 <(seq "$1" $sent | sort) <(sort -u "$work/heard") | not grep .
}
open_listeners() { on "$1" 'bilrost-setup expose --cert /lab/server.pem --key /lab/server.key'; }
# As a new host with the same name and address.
replace() { # HOST...
    local h
    for h; do
        "$HOSTS" kill "$h" && rm -rf --one-file-system "${LAB_DIR:?}/$h" || return
    done
    "$HOSTS" up 3 || return
    for h; do use_repo "$h" && apt "$h" install bilrost bilrost-connect keepalived age || return; done
}

say "one host grows to three"
check "three new hosts" replace h1 h2 h3
check "h1: init" on h1 'echo secret | bilrost-setup init --user plant --password-file -'
check "h1: expose" on h1 "bilrost-setup expose --self-signed --name $vip && cp /etc/bilrost/tls/server.* /lab"
check "h1: address" on h1 "bilrost-setup address $vip"
check "the lone node gets the address" soon 30 has_vip h1
: >"$work/heard"
check "the archive subscribes" soon 30 device mosquitto_sub -i archive -c -x 86400 -t numbers -E
check "it takes messages" send 20
check "h2 joins" on h2 "$(join_line h1)"
check "h2: expose" open_listeners h2
check "status says what a failure of two hosts costs" soon 30 status_has h2 'ranges have one voter'
check "they take messages" send 20
on h3 'systemctl set-property bilrostd MemoryMax=512M'
check "h3 joins as an arbiter" on h3 "$(book OPERATE 'Two hosts' 1 | sed "s|bilrost-setup join LINE|$(join_line h1)|")"
check "no alarms" soon 90 is_calm h1 3
check "status names the arbiter, which leads nothing" status_has h1 '^h3 .* arbiter  *0  *0/'
check "it has no port for clients, and no keepalived" on h3 '! ss -Hltn | grep -E ":[18]883 " && ! systemctl is-active bilrost-address'
check "h1 learns of its peers" on h1 'bilrost-setup sync'
check "it has the address again after the reload of keepalived" eval 'sleep 2; soon 30 has_vip h1'
for h in h1 h2 h3; do check "$h: check" on $h 'bilrost-setup sync; bilrost-setup check'; done
on h2 'rm /run/bilrost-joined' # h1 knows it by now

say "each of the three is lost in turn"
for lost in h1 h2 h3; do
    other=$([ $lost = h1 ] && echo h2 || echo h1)
    check "they take messages" send 10
    "$HOSTS" kill $lost
    check "without $lost, they take messages" send 10
    check "status names $lost" soon 30 status_has "$other" "node $lost "
    check "the arbiter leads nothing" on "$other" '! bilrostctl status | grep "^h3 .* arbiter  *0  *[1-9]"'
    "$HOSTS" start $lost
    check "$lost is back" soon 90 is_calm "$other" 3
done
check "all $sent messages have arrived" has_all 1

say "all hosts stop, and one stays off"
check "they take messages" send 10
for h in h1 h2 h3; do "$HOSTS" kill $h; done
for h in h2 h3; do "$HOSTS" start $h; done
check "a server and the arbiter take messages" send 10
check "status names the missing host" soon 60 status_has h2 'node h1 '
"$HOSTS" start h1
check "h1 is back" soon 90 is_calm h2 3
check "all $sent messages have arrived" has_all 1

say "the backup has all hosts"
check "a key" on h1 "cd /lab && rm -f backup.key && $(book BACKUP 'Backups for a total loss' 1)"
public=$(on h1 'age-keygen -y /lab/backup.key')
on h2 'umask 077; echo hidden >/etc/bilrost/credentials/word; echo hook >/etc/bilrost-connect/hook.url; echo workers=1 >>/etc/default/bilrostd'
for h in h1 h2 h3; do check "$h: backup" on $h "$(book BACKUP 'Backups for a total loss' 2 | sed "s/age1[.]*/$public/")"; done
on h1 'printf "#!/bin/sh\ncp \"\$1\" /lab/backup.tar.age\n" >/etc/bilrost/backup-hook; chmod 700 /etc/bilrost/backup-hook'
check "the timer notices the hook" on h1 'systemctl start bilrost-sync'
check "messages wait for the archive" send 20
check "the timed backup runs" on h1 'systemctl start bilrost-backup || { journalctl -u bilrost-backup -n 20; false; }'
check "the hook has copied it, and no plain copy is left" on h1 'test -s /lab/backup.tar.age && ! find /var/lib/bilrost-backups -name "*.zst" | grep .'
check "no alarms" soon 30 is_calm h1 3

say "all hosts are lost"
check "three new hosts" replace h1 h2 h3
: >"$work/heard"
rebuild=$(book BACKUP 'Rebuild a cluster' 1 | sed 's/bilrost-DATE.tar.age/backup.tar.age/')
check "h1: rebuild" on h1 "cd /lab && $rebuild >/lab/further"
for h in h2 h3; do check "$h: the command that h1 has printed" on $h "cd /lab && $(grep -- "--as $h" "$LAB_SHARE/further")"; done
waiting=$((sent - 19))
check "devices connect unchanged" send 20
check "the archive gets what was queued, and the new messages" has_all $waiting
check "no alarms" soon 90 is_calm h1 3
check "h3 is the arbiter again" on h3 'bilrostctl ready | grep arbiter'
check "h2 has its secrets" on h2 'grep hidden /etc/bilrost/credentials/word && grep workers=1 /etc/default/bilrostd &&
    test "$(stat -c %a /etc/bilrost/credentials) $(stat -c %G /etc/bilrost-connect/hook.url)" = "700 bilrost-connect"'
for h in h1 h2 h3; do check "$h: check" on $h 'bilrost-setup sync; bilrost-setup check'; done
on h2 'rm /run/bilrost-joined'

say "the room with h1 and h3 is lost, and switched on again"
check "they take messages" send 10
check "h2 has all of them" soon 30 status_has h2 'largest lag 0 entries'
for h in h1 h3; do "$HOSTS" kill $h; done
check "the alarm names the command" soon 90 status_has h2 'bilrostctl cluster recover'
check "h2: recover" soon 60 on h2 "$(book OPERATE 'A majority is lost for good' 1)"
check "the survivor takes messages at the virtual address" send 10
check "h2: sync" on h2 'bilrost-setup sync'
"$HOSTS" kill h2
"$HOSTS" start h2
check "it does so after a restart" send 10
for h in h1 h3; do "$HOSTS" start $h; done
check "h1 learns that it is forgotten" soon 90 status_has h1 'forgotten'
check "h2 names it" soon 60 status_has h2 'the forgotten node'
check "only h2 has the address" soon 30 eval 'has_vip h2 && ! has_vip h1'
check "it takes messages" send 10
check "all $sent messages have arrived" has_all $waiting

# The next cases expect the usual cluster.
[ ${#wanted[@]} -eq 1 ] || { check "three new hosts" replace h1 h2 h3 && . tests/lab/cases/30-cluster.sh; }
