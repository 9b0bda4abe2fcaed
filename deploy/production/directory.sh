# shellcheck shell=bash
# Reads a generated directory, for generate.sh and check.sh. It must be the working directory, and `directory` its path.

# The members of a cluster of three are the first three.
names=(a b c d e)
# The addresses of the members, in the order of their names.
hosts=()
import_steps=docs/operations/production.md#importing-deployed-files
# The exit code of check-node.sh if a node's files differ from the directory.
# shellcheck disable=SC2034 # check.sh and check-node.sh use it.
files_differ=3

fail() {
    echo "error: $*" >&2
    exit 1
}

is_utf16() {
    local start=
    IFS= read -r -n 2 start <"$1"
    [[ $start == $'\xff\xfe' || $start == $'\xfe\xff' ]]
}

# Prints a file as UTF-8, without a byte order mark or carriage returns.
text() {
    local clean=$'s/\r//g; 1s/^\xef\xbb\xbf//'
    if is_utf16 "$1"; then iconv -f UTF-16 -t UTF-8 "$1" | sed "$clean"; else sed "$clean" "$1"; fi
}

secrets_in() { text "$1" | sed -E 's/^[[:space:]]+//; s/[[:space:]]+$//; /^#.*[[:space:]]/d; /^#.{0,14}$/d; /^$/d'; }

checksum() {
    local output
    output=$(openssl dgst -sha256) && echo "${output##* }"
}

new_key() { openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256 -pkeyopt ec_param_enc:named_curve; }

# Whether a file of this name is the same on all nodes. No other file leaves private/, so a copy of a CA key stays there.
is_shared() { [[ $1 == tenants.toml || $1 == *[.-]secret || $1 == ca.pem || $1 == *-ca.pem ]]; }

is_ip() { [[ $1 == *:* || $1 =~ ^[0-9.]+$ ]]; }

is_valid_host() {
    local octet='(25[0-5]|2[0-4][0-9]|1[0-9][0-9]|[1-9]?[0-9])' label='[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?'
    if [[ $1 =~ ^[0.:]*$ ]]; then
        return 1
    elif [[ $1 == *:* ]]; then
        # OpenSSL has a parser for IPv6 addresses.
        [[ $1 =~ ^[0-9a-f:]+$ ]] &&
            new_key | openssl req -new -key /dev/stdin -subj /CN=check -addext "subjectAltName=IP:$1" &>/dev/null
    elif [[ $1 =~ (^|\.)[0-9]+$ ]]; then
        [[ $1 =~ ^($octet\.){3}$octet$ ]]
    else
        [[ $1 =~ ^($label\.)*$label$ && ${#1} -le 253 ]]
    fi
}

# Prints a host in the form that a port can follow.
bracketed() { if [[ $1 == *:* ]]; then echo "[$1]"; else echo "$1"; fi; }

# check_hosts HOST...
check_hosts() {
    local host seen=
    for host; do
        is_valid_host "$host" || fail "invalid host \"$host\": use a node's DNS name or IP address, without a port or brackets"
        [[ "$seen " != *" $host "* ]] || fail "host $host is listed twice: each node needs its own"
        seen+=" $host"
    done
}

# read_hosts ARRAY FILE
read_hosts() {
    local words
    read -ra words <<<"$(text "$2" | tr '\n[:upper:]' ' [:lower:]')"
    [[ ${#words[@]} == [35] ]] || fail "${directory:?}/$2 must have three hosts, or five"
    check_hosts "${words[@]}"
    read -ra "$1" <<<"${words[*]}"
}

# settings_part PARTS FILE: prints the lines of a settings file `before` its member list, of that `list`, or `after` it.
settings_part() {
    text "$2" | awk -v wanted="$1" -v q="'" '
        BEGIN { part = "before" }
        part == "before" && $0 ~ "^[ \t]*[\"" q "]?cluster[\"" q "]?[ \t]*=" { part = "list" }
        index(wanted, part)
        part == "list" { quotes += gsub("\"\"\"|" q q q, ""); if (quotes != 1) part = "after" }'
}

# members_in FILE: prints each NAME=PEER_ADDRESS@CLIENT_ADDRESS of a settings file on its own line.
members_in() {
    settings_part list "$1" | sed 's/#.*//; s/\\[nrt]/ /g' |
        { grep -oE '[[:alnum:]._-]+=[][[:alnum:].:_-]+@[][[:alnum:].:_-]+' || true; }
}

# The argument of `resize --cluster`.
member_list() { members_in "$1" | paste -sd , -; }

# Prints the settings other than the member list in a normal form. A `# per node` comment is the only one that remains.
settings_in() {
    settings_part "before after" "$1" |
        sed -E -e '/^[[:space:]]*(#|$)/d' -e '/# per node/!s/[[:space:]]+#.*//' \
            -e 's/^[[:space:]]+//; s/[[:space:]]+$//; s/[[:space:]]*=[[:space:]]*/ = /' -e "s/'/\"/g" | sort
}

# Prints the settings in which two files differ, unless each node has its own value.
differing_settings() {
    { settings_in "$1" && settings_in "$2"; } | awk '
        { count[$0]++ }
        /# per node/ || /^(listen|peer-listen|admin) =/ { is_own[$1] = 1 }
        END {
            for (line in count) if (count[line] == 1 && split(line, words) && !is_own[words[1]]) differs[words[1]] = 1
            for (name in differs) printf " %s", name
        }'
}

# list_problems NODE: compares a node's member list with `hosts`.
list_problems() {
    local file=$1/cluster.toml i member members=() others=
    while read -r member; do
        for i in "${!hosts[@]}"; do
            if [[ $member == "${names[i]}="* ]]; then members[i]=$member && continue 2; fi
        done
        others+=${others:+ }${member%%=*}
    done < <(members_in "$file")
    for i in "${!hosts[@]}"; do
        [[ ${members[i]:-} == *[=@]"$(bracketed "${hosts[i]}")":* ]] ||
            echo "$file does not list node ${names[i]} at ${hosts[i]}: correct the file, or pass the current hosts"
    done
    [ -z "$others" ] || echo "$file lists members that get no files ($others):" \
        "if you added them by hand, import the files of all five nodes. See $import_steps"
}

# Prints a line for each file that does not suit the others.
inconsistencies() {
    local node prefix settings
    for node in "${names[@]:0:${#hosts[@]}}"; do
        list_problems "$node"
        settings=$(differing_settings a/cluster.toml "$node/cluster.toml")
        [ -z "$settings" ] || echo "a/cluster.toml and $node/cluster.toml differ in$settings:" \
            "make them equal, or end the line with \"# per node\""
        for prefix in "" peer-; do
            openssl verify -partial_chain -CAfile "private/${prefix}ca.pem" -untrusted "$node/${prefix}cert.pem" \
                "$node/${prefix}cert.pem" &>/dev/null ||
                echo "$node/${prefix}cert.pem is invalid, expired, or not from a CA in private/${prefix}ca.pem:" \
                    "delete it to renew it, or restore that CA"
        done
    done
}
