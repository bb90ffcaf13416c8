# shellcheck shell=bash
# zone: the zone of this node, and what the cluster survives.  Part of bilrost-setup.  SPDX-License-Identifier: Apache-2.0

stage_zone_conf() {
    stage "$zone_conf" 0640 <<END
# The zone of this node, written by bilrost-setup.  bilrost-setup zone NAME changes it.
clusterConfig: { zone = "$zone"; };
END
}
need_zone_in_effect() {
    conf_load
    [ "$(conf_get clusterConfig.zone)" = "$zone" ] ||
        fail 78 "another file of the configuration sets clusterConfig.zone to \"$(conf_get clusterConfig.zone)\": correct it there"
}
need_valid_zone() {
    [[ $zone =~ ^[A-Za-z0-9][A-Za-z0-9._/-]{0,62}$ ]] ||
        fail 64 "the name of a zone must have 1 to 63 letters, digits and . _ - /, first a letter or digit"
}
run_zone() {
    [ $((${#words[@]} + ${#remove} + ${#has_zone})) -eq 1 ] || fail 64 "zone needs either the name of the zone of this host, or --remove"
    [ ${#words[@]} -eq 0 ] || { zone=${words[0]} && need_valid_zone; }
    need_tools
    begin
    is_node || fail 78 "this host is not a node of a cluster: bilrost-setup init --zone NAME, or join LINE --zone NAME"
    need_good_conf
    stage_zone_conf
    show_plan
    [ -z "$dry" ] || return 0
    commit
    need_zone_in_effect
    if [ -n "$was_running" ]; then
        systemctl reload bilrostd.service || fail 69 "bilrostd refused the change: see journalctl -u bilrostd"
    else
        say "The change applies when bilrostd starts or reloads."
    fi
    finish
    say "This node is in ${zone:+zone }${zone:-no zone}.  The cluster moves voters by itself: bilrostctl status says what it survives."
}

# Only notes: a cluster that survives less is not broken, and upgrades wait for a check without problems.
check_survival() { # LIST
    local survives nodes wanted text
    survives=$(api status | grep -o '"survives":{[^]]*]') || return 0
    nodes=$(awk '$4 == "alive" && $5 == "-"' <<<"$1" | wc -l)
    wanted=$(json_value wantedNodeFailures "$survives") text=$(json_value nodeText "$survives")
    if [ "$(json_value nodeFailures "$survives")" -lt "$wanted" ]; then hint "failures: $text"; else good "failures: $text"; fi
    if [ "$wanted" -lt 2 ] && [ "$nodes" -ge 5 ]; then
        hint "failures: $nodes nodes can survive two at once, with five copies of the data: bilrostctl cluster survive 2"
    fi
    [[ $survives != *'"zones":[]' ]] || return 0
    text=$(json_value zoneText "$survives")
    if [ "$(json_value zoneFailure "$survives")" = true ]; then good "zones: $text"; else hint "zones: $text"; fi
    [[ $survives != *'"zone":""'* ]] || hint "zones: some nodes have no zone, and count as one zone together: run bilrost-setup zone NAME on their hosts"
}
json_value() { sed -En "s/.*\"$1\":(\"([^\"]*)\"|([^,}]*)).*/\2\3/p" <<<"$2"; } # KEY JSON
