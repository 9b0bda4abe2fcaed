#!/usr/bin/env bash
# Issues one certificate, for generate.sh and for the new CAs of docs/operations/production.md.
set -euo pipefail

usage="Usage: $0 KEY COMMON_NAME [CA_CERTIFICATE CA_KEY EXTENSION...]

Prints a certificate for KEY that the given CA has signed, and that lasts one year.
Without a CA, it prints the self-signed certificate of a new CA, which lasts ten years."

if [ $# = 2 ]; then
    flags=(-selfsign -keyfile "$1" -days 3650)
    extensions=("basicConstraints=critical,CA:TRUE" "keyUsage=critical,keyCertSign,cRLSign")
elif [ $# -gt 4 ]; then
    flags=(-cert "$3" -keyfile "$4" -days 365)
    extensions=("${@:5}")
else
    echo "$usage" >&2
    exit 1
fi

# A machine whose clock is behind this one would reject a certificate that starts now, so it starts an hour earlier.
# The time zone UTC+1 is an hour behind UTC, and works with every `date`.
start=$(TZ=UTC+1 date +%Y%m%d%H%M%SZ)

# Before OpenSSL 3.4, only `openssl ca` can set the start. That command needs a configuration and a database.
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
touch "$scratch/database"
openssl rand -hex 16 >"$scratch/serial"
cat >"$scratch/config" <<END
[issuer]
database = "$scratch/database"
serial = "$scratch/serial"
new_certs_dir = "$scratch"
default_md = sha256
policy = policy
x509_extensions = extensions

[policy]
commonName = supplied

[extensions]
subjectKeyIdentifier = hash
$(printf '%s\n' "${extensions[@]}")
END

openssl req -new -key "$1" -subj "/CN=$2" -out "$scratch/request"
# The command also writes a report when it succeeds.
if ! openssl ca -batch -notext -config "$scratch/config" -name issuer -in "$scratch/request" \
    -startdate "$start" "${flags[@]}" 2>"$scratch/report"; then
    cat "$scratch/report" >&2
    exit 1
fi
