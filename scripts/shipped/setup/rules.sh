# shellcheck shell=bash
# Reads the active rules of firewalld and ufw.  Part of bilrost-setup.  SPDX-License-Identifier: Apache-2.0
#
# A false alarm would stop a rolling upgrade.  So a rule with a condition that is not understood here, such as a set of addresses,
# counts if it accepts, and does not count if it denies.

firewall_cmd=$root/usr/bin/firewall-cmd ufw=$root/usr/sbin/ufw
# In the order of evaluation: "accept|deny ZONE SOURCE PROTOCOL PORTS".  SOURCE and PROTOCOL may be "any"; PORTS is a list of
# numbers and ranges.  The zone "-" applies always.
firewall_rules=''
# "interface|source|default NAME ZONE"
zone_bindings=''

active_firewalls() {
    [ ! -x "$firewall_cmd" ] || ! "$firewall_cmd" --state >/dev/null 2>&1 || echo firewalld
    [ ! -x "$ufw" ] || [[ $("$ufw" status 2>/dev/null) != 'Status: active'* ]] || echo ufw
}
load_rules() { "load_$1"; }

load_ufw() { # from iptables, which has the profiles resolved, and the lines of before.rules
    local v
    firewall_rules=$(for v in '' 6; do
        { "$root/usr/sbin/ip${v}tables" -S "ufw$v-before-input"; "$root/usr/sbin/ip${v}tables" -S "ufw$v-user-input"
          "$root/usr/sbin/ip${v}tables" -S INPUT; } 2>/dev/null | awk -v all="$([ -z "$v" ] && echo 0.0.0.0/0 || echo ::/0)" '
            # Without IPv6 in ufw, its policy says nothing about IPv4 clients.
            $2 ~ /^ufw/ {is_used = 1}
            $0 == "-P INPUT ACCEPT" && is_used {print "accept -", all, "any 0-65535"}
            $1 != "-A" || $2 == "INPUT" || / -i lo / || /--ctstate/ && !/NEW/ {next}
            {from = all; protocol = "any"; ports = "0-65535"; is_plain = 1
             for (i = 3; i < NF && $i != "-j"; i += 2)
                 if ($i == "-s") from = $(i + 1)
                 else if ($i == "-p") protocol = $(i + 1) == 112 ? "vrrp" : $(i + 1)
                 else if ($i ~ /^--dports?$/) {ports = $(i + 1); gsub(/:/, "-", ports)}
                 else if ($i != "-m" && $i != "--comment") is_plain = 0}
            / -j (ACCEPT|ufw6?-user-limit-accept)$/ {print "accept -", from, protocol, ports}
            / -j (DROP|REJECT)/ && is_plain {print "deny -", from, protocol, ports}'
    done)
}

load_firewalld() {
    local default all
    default=$("$firewall_cmd" --get-default-zone)
    all=$({ "$firewall_cmd" --list-all-zones; "$firewall_cmd" --list-all-policies; } 2>/dev/null |
        awk -v program="$firewall_cmd" -v fallback="$default" '
        function rule(item, verdict, from,    part) { # item: 80/tcp, 80-90/tcp or a protocol
            if (split(item, part, "/") < 2) {part[2] = item == 112 ? "vrrp" : item; part[1] = "0-65535"}
            text[verdict] = text[verdict] verdict " " zone " " from " " part[2] " " part[1] "\n"
        }
        function service(name, verdict, from,    command, line, word, n, i) {
            if (!(name in items)) {
                items[name] = ""
                command = "\"" program "\" --info-service=" name
                while ((command | getline line) > 0)
                    if (sub(/^ *(ports|protocols):/, "", line)) items[name] = items[name] line
                    else if (sub(/^ *includes:/, "", line)) {gsub(/ +/, " @", line); items[name] = items[name] line}
                close(command)
            }
            n = split(items[name], word, " ")
            for (i = 1; i <= n; i++)
                if (word[i] ~ /^@./) service(substr(word[i], 2), verdict, from)
                else if (word[i] != "@") rule(word[i], verdict, from)
        }
        function value(key) {return match($0, " " key "=\"[^\"]*") ? substr($0, RSTART + length(key) + 3, RLENGTH - length(key) - 3) : ""}
        /^[^ \t]/ {zone = $1; is_used = /active/ || zone == fallback; is_policy = 0; next}
        !is_used {next}
        $1 == "target:" {target = $2}
        $1 == "egress-zones:" {is_policy = 1; zone = "-"; is_used = / HOST/}
        $1 == "services:" && target == "ACCEPT" {rule("any", "accept", "any")}
        {for (f = 2; f <= NF; f++)
             if ($1 == "interfaces:" || $1 == "sources:") print substr($1, 1, length($1) - 2), $f, zone
             else if ($1 == "ports:" || $1 == "protocols:") rule($f, "accept", "any")
             else if ($1 == "services:") service($f, "accept", "any")}
        $1 == "rule" && !/ (icmp-type|icmp-block|forward-port|masquerade)/ {
            from = value("source address")
            if (/ accept( |$)/) verdict = "accept"
            else if (/ (drop|reject)( |$)/ && !is_policy && !/NOT|priority=|ipset=|mac=|destination|source-port|limit/ && (from || !/family=/)) verdict = "deny"
            else next
            if (from == "") from = "any"
            if (value("service name")) service(value("service name"), verdict, from)
            else if (value("port port")) rule(value("port port") "/" value("protocol"), verdict, from)
            else rule(value("protocol value") ? value("protocol value") : "any", verdict, from)
            if (verdict == "accept" && (is_policy || /priority="-/)) is_reordered = 1
        }
        END {printf "%s%s", is_reordered ? "" : text["deny"], text["accept"]}')
    firewall_rules=$(grep -E '^(accept|deny) ' <<<"$all")
    zone_bindings=$(grep -E '^(interface|source) ' <<<"$all"; echo "default - $default")
}

# shellcheck disable=SC2016
awk_contains='
    function bits(address,    half, part, n, i, text, width, number, digit) {
        if (split(address, half, "::") == 2) {
            text = bits(half[1] ":"); number = bits(half[2] ":")
            while (length(text number) < 128) text = text "0"
            return text number
        }
        width = address ~ /:/ ? 16 : 8
        n = split(tolower(address), part, /[.:]/)
        for (i = 1; i <= n; i++) {
            if (part[i] == "") continue
            number = width == 8 ? part[i] : 0
            for (digit = 1; width == 16 && digit <= length(part[i]); digit++)
                number = number * 16 + index("123456789abcdef", substr(part[i], digit, 1))
            for (digit = width - 1; digit >= 0; digit--) text = text int(number / 2 ^ digit) % 2
        }
        return text
    }
    function contains(network, address,    part, size) {
        sub(/\/.*/, "", address)
        size = split(network, part, "/") < 2 ? 128 : part[2] ~ /\./ ? index(bits(part[2]) "0", "0") - 1 : part[2]
        return (network ~ /:/) == (address ~ /:/) && substr(bits(part[1]), 1, size) == substr(bits(address), 1, size)
    }'
# A zone that is bound to the source comes before that of the interface.  The source "any" has only the zones of the
# interfaces; "some" also has all zones with sources.
firewalld_zones() { # SOURCE INTERFACES
    awk -v from="$1" -v interfaces="${2//$'\n'/ }" "$awk_contains"'
        $1 == "interface" {zone_of[$2] = $3}
        $1 == "default" {fallback = $3}
        $1 != "source" || from == "any" {next}
        from == "some" || $2 ~ /^ipset:/ {print $3; next}
        !bound && contains($2, from) {bound = $3}
        END {if (bound) {print bound; exit}
             n = split(interfaces, name, " ")
             for (i = 1; i <= n || i == 1; i++) print name[i] in zone_of ? zone_of[name[i]] : fallback}' <<<"$zone_bindings" | sort -u
}
accepts() { # PORT SOURCE ZONES: whether one of the zones lets SOURCE reach the port; "any": whether it lets some host reach it
    awk -v port="$1" -v from="$2" -v zones=" - ${3//$'\n'/ } " "$awk_contains"'
        function has_port(list,    range, end, i) {
            for (i = split(list, range, ","); i > 0; i--)
                if (wanted[1] <= end[split(range[i], end, "-")] + 0 && wanted[1] >= end[1] + 0) return 1
        }
        BEGIN {if (split(port, wanted, "/") < 2) wanted[2] = port; wanted[1] += 0}
        !index(zones, " " $2 " ") || $2 in denied || $4 != "any" && $4 != wanted[2] || !has_port($5) {next}
        from != "any" && $3 != "any" && !contains($3, from) {next}
        $1 == "accept" {is_open = 1; exit}
        from != "any" || $3 == "any" || $3 ~ /\/0$/ {denied[$2]}
        END {exit !is_open}' <<<"$firewall_rules"
}
