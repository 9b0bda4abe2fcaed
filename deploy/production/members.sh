# shellcheck shell=bash
# The part of generate.sh that writes the members' addresses into the settings and the Prometheus targets.
#
# It edits existing files instead of rendering them again, to keep the operator's edits.
# shellcheck disable=SC2154 # generate.sh sets the variables.

targets=prometheus/prometheus.yml
listen_settings='^ *(listen|peer-listen|admin) *='

# A listen address must be an IP address, and that of a name can change.
listen_ip() { if is_ip "$1"; then bracketed "$1"; else echo 0.0.0.0; fi; }

# Prints an extended regular expression that matches the argument.
escaped() { sed -e 's/[.[]/\\&/g' -e 's/]/[]]/' <<<"$1"; }

# render TEMPLATE [LISTEN_IP]
render() {
    local i host members='' addresses=''
    for i in "${!hosts[@]}"; do
        host=$(bracketed "${hosts[i]}")
        members+=${members:+,\\\\\\$'\n'    }"${nodes[i]}=$host:5235@$host:5225"
        addresses+=${addresses:+, }\"$host:9225\"
    done
    sed -e "s/{{members}}/$members/" -e "s/{{targets}}/$addresses/" -e "s/{{listen}}/${2:-}/" "$example/$1"
}

# read_old_hosts [FILE...]: takes the previous addresses from the member list in the first of these settings files.
read_old_hosts() {
    local i host
    [ $# != 0 ] || return 0
    for i in "${!old_hosts[@]}"; do
        host=$(members_in "$1" | tr -d '[]' | sed -nE "s/^${names[i]}=([a-z0-9.:-]+):[0-9]+@.*/\\1/p")
        old_hosts[i]=${host:-${old_hosts[i]}}
    done
}

# replace_address FILE LINES OLD NEW: replaces a host that a port follows, in the lines that match a pattern.
replace_address() { text "$1" | sed -E "/$2/s/(^|[^[:alnum:]._-])$(escaped "$3")(:[0-9])/\\1$4\\2/g"; }

# move_node NODE OLD_HOST NEW_HOST
move_node() {
    local file
    [[ " ${old_hosts[*]} " != *" $3 "* ]] ||
        fail "$directory belongs to the hosts ${old_hosts[*]}: node $1 cannot take the address of another node"
    for file in [a-e]/cluster.toml $targets; do
        [ -e "$file" ] || continue
        if [ "$file" = "$1/cluster.toml" ]; then
            write "$file" replace_address "$file" "$listen_settings" "$(listen_ip "$2")" "$(listen_ip "$3")"
        fi
        write "$file" replace_address "$file" . "$(bracketed "$2")" "$(bracketed "$3")"
    done
    # The old machine still has the old keys.
    rm -f "$1"/{,peer-}{cert,key}.pem
}

# Prints a settings file with exactly the members in `nodes`. A new member has the ports of the one before it.
with_current_members() {
    local i host member previous=a=a:5235@a:5225 peer members='' current
    current=$(members_in "$1")
    for i in "${!hosts[@]}"; do
        host=$(bracketed "${hosts[i]}") peer=${previous%@*}
        member=$(sed -n "/^${nodes[i]}=/p" <<<"$current")
        previous=${member:-${nodes[i]}=$host:${peer##*:}@$host:${previous##*:}}
        members+=${members:+,\\$'\n'}"    $previous"
    done
    settings_part before "$1"
    printf 'cluster = """\\\n%s"""\n' "$members"
    settings_part after "$1"
}

# listening_on FILE HOST: prints a settings file with the listen addresses of another host.
listening_on() { text "$1" | sed -E "/$listen_settings/s/([\"'])[^\"']*(:[0-9]+[\"'])/\\1$(listen_ip "$2")\\2/"; }

# target HOST: prints a pattern for the host's admin address in a YAML list.
target() { echo "[\"']?$(escaped "$(bracketed "$1")"):9225[\"']?"; }

has_target() { text $targets | sed 's/#.*//' | grep -E "[[, ]$(target "$1")" >/dev/null; }

# add_target HOST NEIGHBOUR. Like remove_target, it edits both styles of list: an item on each line, and brackets.
add_target() {
    local item new
    item="^( *- +)$(target "$2") *(#.*)?\$" new=\"$(bracketed "$1"):9225\"
    text $targets | sed -E -e "/$item/{" -e p -e "s/$item/\\1$new/" -e b -e '}' \
        -e "/^([^#]*[[,] *| +)$(target "$2") *([],]|\$)/s/[[, ]$(target "$2")/&, $new/"
}

# remove_target HOST
remove_target() {
    text $targets | sed -E -e "/^ *- +$(target "$1") *(#.*)?\$/d" -e "s/, *$(target "$1")//" -e "s/([[ ])$(target "$1"), */\\1/"
}

resize_targets() {
    local host previous=${hosts[2]}
    for host in "${hosts[@]:3}"; do
        has_target "$host" || write $targets add_target "$host" "$previous"
        has_target "$host" || warn "cannot edit $targets: add the admin address of $host to its targets"
        previous=$host
    done
    for host in "${old_hosts[@]:3}"; do
        write $targets remove_target "$host"
        ! has_target "$host" || warn "cannot edit $targets: remove $host from its targets"
    done
}

# Adds or removes d and e.
resize() {
    local file i
    # Otherwise a command that omits two hosts by mistake, or names the wrong three, would succeed.
    [ "${hosts[*]:0:3}" = "${old_hosts[*]:0:3}" ] ||
        fail "$directory belongs to the hosts ${old_hosts[*]}: list all of them to change an address," \
            "or keep the first three to change the number of nodes"
    for file in [a-e]/cluster.toml; do write "$file" with_current_members "$file"; done
    for ((i = 3; i < ${#hosts[@]}; i++)); do
        [ ! -e a/cluster.toml ] || create "${nodes[i]}/cluster.toml" listening_on a/cluster.toml "${hosts[i]}"
    done
    [ ! -e $targets ] || resize_targets
}

# Changes the files from `old_hosts` to `hosts`.
update_members() {
    local i
    if [ ${#hosts[@]} != ${#old_hosts[@]} ]; then
        resize
    else
        for i in "${!hosts[@]}"; do
            [ "${hosts[i]}" = "${old_hosts[i]}" ] || move_node "${nodes[i]}" "${old_hosts[i]}" "${hosts[i]}"
        done
    fi
}
