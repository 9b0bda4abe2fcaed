#!/usr/bin/env bash
# Creates and updates the secrets, certificates and settings of a cluster. See docs/operations/production.md.
#
# The script works in a staging directory of symbolic links to the current files, and replaces a link to change a file.
# Only `commit` writes to the real files, so an error before it changes nothing.
set -euo pipefail
shopt -s nullglob
umask 077
export LC_ALL=C
unset CDPATH

usage="Usage: $0 DIRECTORY [HOST_A HOST_B HOST_C [HOST_D HOST_E]]

Creates or updates the secrets, certificates and settings of a cluster of three or five nodes in DIRECTORY.
Each HOST is the DNS name or IP address at which clients, peers and Prometheus reach a node.
After the first run, list the hosts only to change an address or the number of nodes.

To change tenants or secrets, edit them in DIRECTORY/private. To renew a certificate, delete it.
Then run this script again. It saves every file that it replaces in DIRECTORY/replaced."

example=$(cd "$(dirname "$0")" && pwd)
# shellcheck source=deploy/production/directory.sh
. "$example/directory.sh"
# shellcheck source=deploy/production/certificates.sh
. "$example/certificates.sh"
# shellcheck source=deploy/production/members.sh
. "$example/members.sh"

warn() { echo "warning: $*" >&2; }

# write FILE COMMAND...: stages the command's output as FILE. The command may read FILE.
write() {
    local errors
    errors=$("${@:2}" 2>&1 >"$lock/output") || fail "cannot create $directory/$1: $errors"
    mv "$lock/output" "$1"
}

# create FILE COMMAND...: like `write`, unless FILE exists.
create() { [ -e "$1" ] || [ -L "$1" ] || write "$@"; }

# create_node NODE HOST
create_node() {
    create_certificates "$1" "$2"
    create "$1/cluster.toml" render cluster.toml "$(listen_ip "$2")"
    write "$1/member-list" member_list "$1/cluster.toml"
}

# During a rotation, the nodes accept two secrets. Clients and Prometheus need only the new one.
newest_secret() { secrets_in "$1" | tail -n 1; }

copy_checksum() { openssl dgst -sha256 -binary | openssl base64; }

matches_checksum() { [ -e ".checksums/$1" ] && copy_checksum <"$1" | cmp -s - ".checksums/$1"; }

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
    write ".checksums/$1" copy_checksum <"$1"
}

refresh_unless_edited() { refresh "$@" || true; }

refresh_or_report() { refresh "$@" || conflicts+=$'\n'"  $1 (from $3)"; }

# The documented procedures edit these files with shell commands, which would corrupt UTF-16.
convert_sources_to_utf8() {
    local file converted=
    for file in private/{*[.-]secret,tenants.toml,{,peer-}ca.pem} [a-e]/cluster.toml; do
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
        [[ -d $path && " ${nodes[*]} prometheus " == *" ${path##*/} "* ]] ||
            fail "cannot import $path: expected ${nodes[*]} or prometheus. For a cluster of five, pass five hosts"
        [ -n "$(ls "$path")" ] || fail "$path is empty: copy that machine's files again, or delete it if the machine is lost"
    done
    for path in "$directory"/import/*/*; do
        [ -f "$path" ] || fail "cannot import $path: move its files into ${path%/*}, and correct their paths in the settings"
        file=${path#"$directory/import/"} name=${path##*/}
        if [[ $file == [a-e]/* ]] && is_shared "$name"; then
            for other in "$directory"/import/[a-e]; do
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
    for file in [a-e]/*; do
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

secret_files_in() { text "$1" | sed -nE "s/^[^#]*secret_file[^=]*=[[:space:]]*[\"']([^\"']*).*/\\1/p"; }

# keeps_none FUNCTION NAME: whether private/NAME has none of the lines that FUNCTION finds in its previous version.
keeps_none() {
    # A source that is not a link is new or imported, so it takes nothing away from the nodes.
    [ -L "private/$2" ] && [ -e "a/$2" ] && "$1" "a/$2" | grep . >/dev/null &&
        ! "$1" "a/$2" | grep -Fxf <("$1" "private/$2") >/dev/null
}

# Prints a line for each source that was overwritten, which `>` instead of `>>` does by mistake.
overwritten_sources() {
    local file name previous=/dev/null
    for file in "$directory"/replaced/*/a/peer-secret; do previous=$file; done
    for file in private/*[.-]secret; do
        name=${file#*/}
        keeps_none secrets_in "$name" || continue
        if [ "$name" != peer-secret ]; then
            echo "$file keeps none of its secrets, so the nodes will reject every client that still uses one." \
                "This is expected after a leak. For a rotation, put the previous secret from $backup/a/$name on the first line," \
                "and run this script again"
        # Restoring the previous peer secret is the remedy, so that causes no further warning.
        elif ! cmp -s "$previous" "$file"; then
            echo "$file has none of its previous secrets, so a running cluster cannot switch to it." \
                "Unless you are creating a new cluster, restore $file from $backup/a/$name," \
                "run this script again, and see docs/operations/production.md#leaked-peer-secret"
        fi
    done
    if keeps_none secret_files_in tenants.toml; then
        echo "private/tenants.toml keeps none of its credentials, so the nodes will reject every client that still uses one." \
            "Unless you intend that, add them from $backup/a/tenants.toml, and run this script again"
    fi
}

stage() {
    local name file files=(.gitignore initialized import-needed)
    for name in private "${nodes[@]}" client prometheus; do
        mkdir -p "$lock"/stage/{.,.checksums}/"$name"
        files+=({.,.checksums}/"$name"/*)
    done
    for file in "${files[@]}"; do
        if [ -e "$file" ] || [ -L "$file" ]; then ln -s "$directory/${file#./}" "$lock/stage/$file"; fi
    done
    cd "$lock/stage"
}

# The checksums and hosts come last, so that the same command can complete a commit that has failed.
commit() {
    local node file created=0 updated=0
    trap '' HUP INT TERM
    for node in "${names[@]:${#hosts[@]}:${#old_hosts[@]}-3}"; do
        [ -e "$directory/$node" ] || continue
        mkdir -p "$backup"
        rm -rf "$directory/.checksums/$node"
        mv "$directory/$node" "$backup"
        echo "Removed node $node. Its files are in $backup."
    done
    for file in .gitignore import-needed {private,[a-e],client,prometheus}/* .checksums/*/* initialized cluster-hosts .generated-hosts; do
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
        [[ $file != */* || -d $directory/${file%/*} ]] || mkdir -p "$directory/${file%/*}"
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
[[ $# == [146] && $1 == [!-]* ]] || fail "expected a directory and three hosts, or five"$'\n\n'"$usage"
command -v openssl >/dev/null || fail "openssl is not installed (Debian: apt install openssl)"
rules=$example/../monitoring/alerts.yml
[ -e "$rules" ] || fail "$rules is missing: run this script from a complete clone"

if [ $# != 1 ]; then
    for host in "${@:2}"; do hosts+=("$(tr '[:upper:]' '[:lower:]' <<<"$host")"); done
    check_hosts "${hosts[@]}"
elif [ ! -e "$1/cluster-hosts" ]; then
    fail "$1 has no cluster: check the path, or add three hosts to create one"
fi

mkdir -p "$1"
cd "$1"
directory=$PWD lock=$PWD/.lock backup=$PWD/replaced/$(date -u +%Y%m%dT%H%M%SZ)-$$
# A first run that was killed leaves only its lock, which has its own error below.
[[ -e cluster-hosts || $(ls -A) =~ ^(\.lock)?$ ]] || fail "$directory is not empty: use a new directory"
chmod 700 .
# Two concurrent runs could give the nodes different secrets.
mkdir "$lock" || fail "cannot lock $directory: if no other run is in progress, delete $lock"
trap 'rm -rf "$lock"' EXIT

[ $# != 1 ] || read_hosts hosts cluster-hosts
nodes=("${names[@]:0:${#hosts[@]}}")
# The operator may have edited cluster-hosts, so .generated-hosts has the addresses in the current files. 0.6.0 lacks it.
if [ -e .generated-hosts ]; then
    read_hosts old_hosts .generated-hosts
elif [ -e cluster-hosts ]; then
    read_hosts old_hosts cluster-hosts
    old_hosts=("${old_hosts[@]:0:3}")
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
    for file in [a-e]/*; do
        if is_shared "${file#*/}"; then create "private/${file#*/}" cat "$file"; fi
    done
    create import-needed echo "See $import_steps"
    read_old_hosts [a-e]/cluster.toml
fi
check_sources
advice="Make each edit that you need in the source instead. Then delete the copies, and repeat the command."
if [ -d "$directory/import" ]; then
    import_files
    read_old_hosts "$directory"/import/[a-e]/cluster.toml
    [[ $# != 1 || ${hosts[*]} == "${old_hosts[*]}" ]] ||
        fail "the imported nodes are at ${old_hosts[*]}, but cluster-hosts has ${hosts[*]}: pass the hosts that you want"
elif [ -e import-needed ]; then
    warn "this directory is from 0.6.0, and lacks any change that you made on the nodes. Import their files before you" \
        "copy these: see $import_steps. If you made no such change, delete $directory/import-needed"
    advice="Import the nodes' files first, and then repeat your edit: see $import_steps"
fi
check_secrets
overwritten=$(overwritten_sources)

conflicts=
for_each_copy refresh_or_report
[ -z "$conflicts" ] || fail "these copies in $directory may have edits, so nothing was changed:$conflicts
$advice"
convert_sources_to_utf8
refresh prometheus/ticketing-alerts.yml cat "$rules" ||
    warn "kept prometheus/ticketing-alerts.yml, which differs from this release's rules: delete it to get those"

update_members
for i in "${!hosts[@]}"; do create_node "${nodes[i]}" "${hosts[i]}"; done
create prometheus/prometheus.yml render prometheus.yml
inconsistencies | sed 's/^/warning: /' >&2

commit
for i in "${!hosts[@]}"; do
    moved=
    [ "${hosts[i]}" = "${old_hosts[i]:-${hosts[i]}}" ] || moved=", which replaces ${old_hosts[i]}"
    echo "  ${nodes[i]}/           for ${hosts[i]}$moved"
done
cat <<END
  client/      for applications
  prometheus/  for Prometheus
  private/     has the CA keys, the secrets and the tenants file: back it up, and keep it off the nodes
END
[ -z "$overwritten" ] || warn "${overwritten//$'\n'/$'\n'warning: }"
