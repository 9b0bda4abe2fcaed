#!/usr/bin/env bash
# Creates and updates the secrets, certificates and settings of a three-node cluster. See docs/operations/production.md.
#
# The script works in a staging directory of symbolic links to the current files, and replaces a link to change a file.
# Only `commit` writes to the real files, so an error before it changes nothing.
set -euo pipefail
shopt -s nullglob
umask 077
export LC_ALL=C
unset CDPATH

usage="Usage: $0 DIRECTORY [HOST_A HOST_B HOST_C]

Creates or updates the secrets, certificates and settings of a three-node cluster in DIRECTORY.
Each HOST is the DNS name or IP address at which clients, peers and Prometheus reach a node.
After the first run, list the hosts only to change an address.

To change tenants or secrets, edit them in DIRECTORY/private. To renew a certificate, delete it.
Then run this script again. It saves every file that it replaces in DIRECTORY/replaced."

nodes=(a b c)
import_steps=docs/operations/production.md#importing-deployed-files

fail() {
    echo "error: $*" >&2
    exit 1
}

warn() { echo "warning: $*" >&2; }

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

# A listen address must be an IP address, and that of a name can change.
listen_ip() { if is_ip "$1"; then bracketed "$1"; else echo 0.0.0.0; fi; }

# check_hosts HOST...
check_hosts() {
    local host seen=
    for host; do
        is_valid_host "$host" || fail "invalid host \"$host\": use a node's DNS name or IP address, without a port or brackets"
        [[ "$seen " != *" $host "* ]] || fail "host $host is listed twice: each node needs its own"
        seen+=" $host"
    done
}

# write FILE COMMAND...: stages the command's output as FILE. The command may read FILE.
write() {
    local errors
    errors=$("${@:2}" 2>&1 >"$lock/output") || fail "cannot create $directory/$1: $errors"
    mv "$lock/output" "$1"
}

# create FILE COMMAND...: like `write`, unless FILE exists.
create() { [ -e "$1" ] || [ -L "$1" ] || write "$@"; }

new_key() { openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256 -pkeyopt ec_param_enc:named_curve; }

# sign KEY COMMON_NAME EXTENSIONS X509_FLAG...: prints a certificate. Spaces separate the extensions.
sign() {
    tr ' ' '\n' <<<"subjectKeyIdentifier=hash $3" >"$lock/extensions" &&
        openssl req -new -key "$1" -subj "/CN=$2" |
        openssl x509 -req -sha256 -set_serial "0x$(openssl rand -hex 16)" -extfile "$lock/extensions" "${@:4}"
}

# create_ca PREFIX COMMON_NAME
create_ca() {
    local key=private/$1ca-key.pem
    create "$key" new_key
    create "private/$1ca.pem" sign "$key" "$2" \
        "basicConstraints=critical,CA:TRUE keyUsage=critical,keyCertSign,cRLSign" -signkey "$key" -days 3650
}

# create_certificate NODE PREFIX USAGES NAMES
create_certificate() {
    local key=$1/$2key.pem cert=$1/$2cert.pem
    local extensions="basicConstraints=CA:FALSE keyUsage=critical,digitalSignature authorityKeyIdentifier=keyid"
    [ -e "$key" ] || [ ! -e "$cert" ] || fail "$directory/$key is missing: restore it, or delete $cert to get a new pair"
    create "$key" new_key
    create "$cert" sign "$key" "Ticketing node $1" "$extensions extendedKeyUsage=$3 subjectAltName=$4" \
        -CA "private/$2ca.pem" -CAkey "private/$2ca-key.pem" -days 365
}

# render TEMPLATE [LISTEN_IP]
render() {
    sed -e "s/{{a}}/$(bracketed "${hosts[0]}")/g" -e "s/{{b}}/$(bracketed "${hosts[1]}")/g" \
        -e "s/{{c}}/$(bracketed "${hosts[2]}")/g" -e "s/{{listen}}/${2:-}/g" "$example/$1"
}

# create_node NODE HOST
create_node() {
    local name=DNS:$2
    if is_ip "$2"; then name=IP:$2; fi
    # The loopback names are for local admin commands and SSH tunnels.
    create_certificate "$1" "" serverAuth "$name,DNS:localhost,IP:127.0.0.1,IP:::1"
    create_certificate "$1" peer- serverAuth,clientAuth "$name"
    create "$1/cluster.toml" render cluster.toml "$(listen_ip "$2")"
}

is_utf16() { [[ $(od -An -tx1 -N2 "$1" | tr -d ' ') =~ ^(fffe|feff)$ ]]; }

# Prints a file as UTF-8, without a byte order mark or carriage returns.
text() {
    if is_utf16 "$1"; then iconv -f UTF-16 -t UTF-8 "$1"; else cat "$1"; fi | tr -d '\r' | sed $'1s/^\xef\xbb\xbf//'
}

# read_hosts ARRAY FILE
read_hosts() {
    local words
    read -ra words <<<"$(text "$2" | tr '\n[:upper:]' ' [:lower:]')"
    [ ${#words[@]} = 3 ] || fail "$directory/$2 must have three hosts"
    check_hosts "${words[@]}"
    read -ra "$1" <<<"${words[*]}"
}

# read_old_hosts [FILE...]: takes the previous addresses from the member list in the first of these settings files.
read_old_hosts() {
    local i settings pattern
    [ $# != 0 ] || return 0
    settings=$(text "$1" | sed 's/#.*//' | tr -d '[]')
    for i in 0 1 2; do
        pattern="[^[:alnum:]]${nodes[i]}=([a-z0-9.:-]+):[0-9]+@"
        if [[ $settings =~ $pattern ]]; then old_hosts[i]=${BASH_REMATCH[1]}; fi
    done
}

# replace_address FILE LINES OLD NEW: replaces a host that a port follows, in the lines that match a pattern.
replace_address() {
    local old
    old=$(sed -e 's/[.[]/\\&/g' -e 's/]/[]]/' <<<"$3")
    text "$1" | sed -E "/$2/s/(^|[^[:alnum:]._-])$old(:[0-9])/\\1$4\\2/g"
}

# move_node NODE OLD_HOST NEW_HOST: edits the settings instead of rendering them again, to keep the operator's edits.
move_node() {
    local file
    [[ " ${old_hosts[*]} " != *" $3 "* ]] ||
        fail "$directory belongs to the hosts ${old_hosts[*]}: node $1 cannot take the address of another node"
    for file in [abc]/cluster.toml prometheus/prometheus.yml; do
        [ -e "$file" ] || continue
        if [ "$file" = "$1/cluster.toml" ]; then
            write "$file" replace_address "$file" '^ *(listen|peer-listen|admin) *=' "$(listen_ip "$2")" "$(listen_ip "$3")"
        fi
        write "$file" replace_address "$file" . "$(bracketed "$2")" "$(bracketed "$3")"
    done
    # The old machine still has the old keys.
    rm -f "$1"/{,peer-}{cert,key}.pem
}

# Whether a file of this name is the same on all nodes. No other file leaves private/, so a copy of a CA key stays there.
is_shared() { [[ $1 == tenants.toml || $1 == *[.-]secret || $1 == ca.pem || $1 == *-ca.pem ]]; }

secrets_in() { text "$1" | sed -E 's/^[[:space:]]+//; s/[[:space:]]+$//; /^#.*[[:space:]]/d; /^#.{0,14}$/d; /^$/d'; }

# During a rotation, the nodes accept two secrets. Clients and Prometheus need only the new one.
newest_secret() { secrets_in "$1" | tail -n 1; }

checksum() { openssl dgst -sha256 -binary | openssl base64; }

matches_checksum() { [ -e ".checksums/$1" ] && checksum <"$1" | cmp -s - ".checksums/$1"; }

# for_each_copy FUNCTION: calls FUNCTION COPY COMMAND SOURCE for every file that is derived from one in private/.
for_each_copy() {
    local source node
    for source in private/*; do
        is_shared "${source#*/}" || continue
        for node in "${nodes[@]}"; do "$1" "$node/${source#*/}" cat "$source"; done
        if [[ $source == *.secret ]]; then "$1" "client/${source#*/}" newest_secret "$source"; fi
    done
    "$1" client/ca.pem cat private/ca.pem
    "$1" prometheus/ticketing-ca.pem cat private/ca.pem
    "$1" prometheus/ticketing-admin-secret newest_secret private/admin-secret
}

# refresh COPY COMMAND SOURCE: updates a copy, or returns 1 if its checksum shows that the operator has edited it.
refresh() {
    if [ -e "$1" ] && ! "$2" "$3" | cmp -s - "$1" && ! matches_checksum "$1"; then return 1; fi
    write "$@"
    write ".checksums/$1" checksum <"$1"
}

refresh_unless_edited() { refresh "$@" || true; }

refresh_or_report() { refresh "$@" || conflicts+=$'\n'"  $1 (from $3)"; }

# The documented procedures append to these files from a shell, which would corrupt UTF-16.
convert_sources_to_utf8() {
    local file converted=
    for file in private/{*[.-]secret,tenants.toml}; do
        is_utf16 "$file" || continue
        write "$file" text "$file"
        converted=yes
    done
    [ -z "$converted" ] || for_each_copy refresh
}

# Adopts the files that the operator has copied back from the machines.
import_files() {
    local path file name other
    # A directory of 0.6.0 has no checksums. Record those of its unedited copies before their sources change.
    for_each_copy refresh_unless_edited
    for path in "$directory"/import/*; do
        [[ -d $path && ${path##*/} =~ ^([abc]|prometheus)$ ]] || fail "cannot import $path: expected a, b, c or prometheus"
        [ -n "$(ls "$path")" ] || fail "$path is empty: copy that machine's files again, or delete it if the machine is lost"
    done
    for path in "$directory"/import/*/*; do
        [ -f "$path" ] || fail "cannot import $path: move its files into ${path%/*}, and correct their paths in the settings"
        file=${path#"$directory/import/"} name=${path##*/}
        if [[ $file == [abc]/* ]] && is_shared "$name"; then
            for other in "$directory"/import/[abc]; do
                cmp -s "$path" "$other/$name" ||
                    fail "the nodes disagree: $path differs from $other/$name. Copy the correct file over the other"
            done
            write "private/$name" cat "$path"
        fi
        write "$file" cat "$path"
    done
}

# A new CA or secret would not match the files that are already deployed, so a missing one is never created again.
check_sources() {
    local file
    for file in private/{{,peer-}ca{,-key}.pem,{peer,admin}-secret,tenants.toml}; do
        [ -e "$file" ] || fail "$directory/$file is missing: restore it from your backup"
    done
    for file in [abc]/*; do
        ! is_shared "${file#*/}" || [ -e "private/${file#*/}" ] ||
            fail "$directory/private/${file#*/} is missing: restore it from $file, or delete its copies too"
    done
}

check_secrets() {
    local file
    for file in private/*[.-]secret; do
        secrets_in "$file" | awk 'length < 16 { short = 1 } END { exit short || NR < 1 || NR > 2 }' ||
            fail "$directory/$file must have one secret of at least 16 bytes, or two lines during a rotation"
    done
}

stage() {
    local file
    mkdir -p "$lock"/stage/{private,{.,.checksums}/{a,b,c,client,prometheus}}
    for file in {private,{.,.checksums}/{a,b,c,client,prometheus}}/* .gitignore initialized import-needed; do
        if [ -e "$file" ] || [ -L "$file" ]; then ln -s "$directory/$file" "$lock/stage/$file"; fi
    done
    cd "$lock/stage"
}

# The checksums and hosts come last, so that the same command can complete a commit that has failed.
commit() {
    local file created=0 updated=0 backup
    backup=$directory/replaced/$(date -u +%Y%m%dT%H%M%SZ)-$$
    trap '' HUP INT TERM
    for file in .gitignore import-needed {private,a,b,c,client,prometheus}/* .checksums/*/* initialized cluster-hosts .generated-hosts; do
        if [ -L "$file" ] || [ ! -e "$file" ] || cmp -s "$file" "$directory/$file"; then continue; fi
        if [[ $file == .checksums/* ]]; then
            :
        elif [ -e "$directory/$file" ]; then
            mkdir -p "$(dirname "$backup/$file")"
            cp "$directory/$file" "$backup/$file"
            updated=$((updated + 1))
        else
            created=$((created + 1))
        fi
        mkdir -p "$(dirname "$directory/$file")"
        mv "$file" "$directory/$file"
    done
    if [ -d "$directory/import" ]; then
        mkdir -p "$backup"
        mv "$directory/import" "$backup"
        rm -f "$directory/import-needed"
    fi
    if [ $updated != 0 ]; then echo "Updated $updated files. Their previous versions are in $backup."; fi
    echo "Created $created files in $directory:"
}

if [[ ${1:-} == -h || ${1:-} == --help ]]; then
    echo "$usage"
    exit
fi
[[ ($# == 1 || $# == 4) && $1 == [!-]* ]] || fail "expected a directory and three hosts"$'\n\n'"$usage"
command -v openssl >/dev/null || fail "openssl is not installed (Debian: apt install openssl)"
example=$(cd "$(dirname "$0")" && pwd)
rules=$example/../monitoring/alerts.yml
[ -e "$rules" ] || fail "$rules is missing: run this script from a complete clone"

hosts=()
if [ $# = 4 ]; then
    for host in "${@:2}"; do hosts+=("$(tr '[:upper:]' '[:lower:]' <<<"$host")"); done
    check_hosts "${hosts[@]}"
elif [ ! -e "$1/cluster-hosts" ]; then
    fail "$1 has no cluster: check the path, or add three hosts to create one"
fi

mkdir -p "$1"
cd "$1"
directory=$PWD lock=$PWD/.lock
# A first run that was killed leaves only its lock, which has its own error below.
[[ -e cluster-hosts || $(ls -A) =~ ^(\.lock)?$ ]] || fail "$directory is not empty: use a new directory"
chmod 700 .
# Two concurrent runs could give the nodes different secrets.
mkdir "$lock" || fail "cannot lock $directory: if no other run is in progress, delete $lock"
trap 'rm -rf "$lock"' EXIT

[ $# = 4 ] || read_hosts hosts cluster-hosts
# The operator may have edited cluster-hosts, so .generated-hosts has the addresses in the current files. 0.6.0 lacks it.
if [ -e .generated-hosts ]; then
    read_hosts old_hosts .generated-hosts
elif [ -e cluster-hosts ]; then
    read_hosts old_hosts cluster-hosts
else
    old_hosts=("${hosts[@]}")
fi

stage
for file in cluster-hosts .generated-hosts; do write $file echo "${hosts[*]}"; done
create .gitignore echo '*'

if [ ! -e initialized ]; then
    create_ca "" "Ticketing CA"
    create_ca peer- "Ticketing peer CA"
    for file in peer-secret admin-secret shop-web.secret; do create "private/$file" openssl rand -hex 32; done
    create private/tenants.toml cat "$example/tenants.toml"
    create initialized date -u
elif [ ! -e "$directory/.checksums" ]; then
    # In 0.6.0, only the nodes had the tenants file and the secrets of further tenants.
    for file in [abc]/*; do
        if is_shared "${file#*/}"; then create "private/${file#*/}" cat "$file"; fi
    done
    create import-needed echo "See $import_steps"
    read_old_hosts [abc]/cluster.toml
fi
check_sources
advice="Make each edit that you need in the source instead. Then delete the copies, and repeat the command."
if [ -d "$directory/import" ]; then
    import_files
    read_old_hosts "$directory"/import/[abc]/cluster.toml
    [[ $# == 4 || ${hosts[*]} == "${old_hosts[*]}" ]] ||
        fail "the imported nodes are at ${old_hosts[*]}, but cluster-hosts has ${hosts[*]}: pass the three hosts that you want"
elif [ -e import-needed ]; then
    warn "this directory is from 0.6.0, and lacks any change that you made on the nodes. Import their files before you" \
        "copy these: see $import_steps. If you made no such change, delete $directory/import-needed"
    advice="Import the nodes' files first, and then repeat your edit: see $import_steps"
fi
check_secrets

conflicts=
for_each_copy refresh_or_report
[ -z "$conflicts" ] || fail "these copies in $directory may have edits, so nothing was changed:$conflicts
$advice"
convert_sources_to_utf8
refresh prometheus/ticketing-alerts.yml cat "$rules" ||
    warn "kept prometheus/ticketing-alerts.yml, which differs from this release's rules: delete it to get those"

for i in 0 1 2; do
    [ "${hosts[i]}" = "${old_hosts[i]}" ] || move_node "${nodes[i]}" "${old_hosts[i]}" "${hosts[i]}"
done
for i in 0 1 2; do create_node "${nodes[i]}" "${hosts[i]}"; done
create prometheus/prometheus.yml render prometheus.yml

for file in [abc]/cluster.toml; do
    for i in 0 1 2; do
        [[ $(text "$file") == *"${nodes[i]}=$(bracketed "${hosts[i]}"):"* ]] ||
            warn "$file does not list node ${nodes[i]} at ${hosts[i]}: correct the file, or pass the current hosts"
    done
done

commit
for i in 0 1 2; do
    moved=
    [ "${hosts[i]}" = "${old_hosts[i]}" ] || moved=", which replaces ${old_hosts[i]}"
    echo "  ${nodes[i]}/           for ${hosts[i]}$moved"
done
cat <<END
  client/      for applications
  prometheus/  for Prometheus
  private/     has the CA keys, the secrets and the tenants file: back it up, and keep it off the nodes
END
