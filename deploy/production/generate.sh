#!/usr/bin/env bash
# Creates the secrets, certificates and settings of a three-node cluster. See docs/operations/production.md.
set -euo pipefail
umask 077
export LC_ALL=C
unset CDPATH

usage="Usage: $0 DIRECTORY HOST_A HOST_B HOST_C

Creates the secrets, certificates and settings of a three-node cluster in DIRECTORY.
Each HOST is the DNS name or IP address at which clients, peers and Prometheus reach a node.

Existing files are never changed. To renew a certificate, delete it and repeat the command."

fail() {
    echo "error: $*" >&2
    exit 1
}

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

# create FILE COMMAND...: unless FILE exists, saves the command's output there, completely or not at all.
create() {
    local file=$1 errors
    shift
    if [ -e "$file" ] || [ -L "$file" ]; then return; fi
    errors=$("$@" 2>&1 >.lock/output) || fail "cannot create $PWD/$file: $errors"
    mv .lock/output "$file"
    created=$((created + 1))
}

new_key() { openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256 -pkeyopt ec_param_enc:named_curve; }

# sign KEY COMMON_NAME EXTENSIONS X509_FLAG...: prints a certificate. Spaces separate the extensions.
sign() {
    tr ' ' '\n' <<<"subjectKeyIdentifier=hash $3" >.lock/extensions &&
        openssl req -new -key "$1" -subj "/CN=$2" |
        openssl x509 -req -sha256 -set_serial "0x$(openssl rand -hex 16)" -extfile .lock/extensions "${@:4}"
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
    [ -e "$key" ] || [ ! -e "$cert" ] || fail "$PWD/$key is missing: restore it, or delete $cert to get a new pair"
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
    # A listen address must be an IP address, and that of a name can change.
    local name=DNS:$2 listen=0.0.0.0 file
    if is_ip "$2"; then name=IP:$2 listen=$(bracketed "$2"); fi
    mkdir -p "$1"
    # The loopback names are for local admin commands and SSH tunnels.
    create_certificate "$1" "" serverAuth "$name,DNS:localhost,IP:127.0.0.1,IP:::1"
    create_certificate "$1" peer- serverAuth,clientAuth "$name"
    for file in ca.pem peer-ca.pem "${secrets[@]}"; do create "$1/$file" cat "private/$file"; done
    create "$1/cluster.toml" render cluster.toml "$listen"
    create "$1/tenants.toml" cat "$example/tenants.toml"
}

if [[ ${1:-} == -h || ${1:-} == --help ]]; then
    echo "$usage"
    exit
fi
[[ $# == 4 && $1 == [!-]* ]] || fail "expected a directory and three hosts"$'\n\n'"$usage"
command -v openssl >/dev/null || fail "openssl is not installed (Debian: apt install openssl)"
example=$(cd "$(dirname "$0")" && pwd)
rules=$example/../monitoring/alerts.yml
[ -e "$rules" ] || fail "$rules is missing: run this script from a complete clone"

hosts=()
for host in "${@:2}"; do
    host=$(tr '[:upper:]' '[:lower:]' <<<"$host")
    is_valid_host "$host" || fail "invalid host \"$host\": use a node's DNS name or IP address, without a port or brackets"
    [[ " ${hosts[*]:-} " != *" $host "* ]] || fail "host $host is listed twice: each node needs its own"
    hosts+=("$host")
done

mkdir -p "$1"
cd "$1"
if [ -e cluster-hosts ]; then
    [ "$(cat cluster-hosts)" = "${hosts[*]}" ] ||
        fail "$PWD belongs to the hosts $(cat cluster-hosts): repeat those, or use a new directory for a new cluster"
elif [ -n "$(ls -A)" ]; then
    fail "$PWD is not empty: use a new directory"
fi
chmod 700 .
# Two concurrent runs could give the nodes different secrets.
mkdir .lock || fail "cannot lock $PWD: if no other run is in progress, delete $PWD/.lock"
trap 'rm -r .lock' EXIT

secrets=(peer-secret admin-secret shop-web.secret)
created=0
create cluster-hosts echo "${hosts[*]}"
create .gitignore echo '*'

if [ -e initialized ]; then
    # A new CA or secret would not match the files that are already deployed.
    for file in {,peer-}ca{,-key}.pem "${secrets[@]}"; do
        [ -e "private/$file" ] || fail "$PWD/private/$file is missing: restore it from your backup"
    done
fi
mkdir -p private client prometheus
create_ca "" "Ticketing CA"
create_ca peer- "Ticketing peer CA"
for file in "${secrets[@]}"; do create "private/$file" openssl rand -hex 32; done
create initialized date -u

create_node a "${hosts[0]}"
create_node b "${hosts[1]}"
create_node c "${hosts[2]}"

create client/ca.pem cat private/ca.pem
create client/shop-web.secret cat private/shop-web.secret

create prometheus/prometheus.yml render prometheus.yml
create prometheus/ticketing-alerts.yml cat "$rules"
create prometheus/ticketing-ca.pem cat private/ca.pem
create prometheus/ticketing-admin-secret cat private/admin-secret

cat <<END
Created $created files in $PWD:
  a/           for ${hosts[0]}
  b/           for ${hosts[1]}
  c/           for ${hosts[2]}
  client/      for applications
  prometheus/  for Prometheus
  private/     has the CA keys: back it up, and keep it off the nodes
END
