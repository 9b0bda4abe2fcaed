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
SIGN_DIRECTORY=$(mktemp -d)
export SIGN_DIRECTORY
trap 'rm -rf "$SIGN_DIRECTORY"' EXIT
touch "$SIGN_DIRECTORY/database"
openssl rand -hex 16 >"$SIGN_DIRECTORY/serial"
cat >"$SIGN_DIRECTORY/config" <<END
[issuer]
database = \$ENV::SIGN_DIRECTORY/database
serial = \$ENV::SIGN_DIRECTORY/serial
new_certs_dir = \$ENV::SIGN_DIRECTORY
default_md = sha256
policy = policy
x509_extensions = extensions

[policy]
commonName = supplied

[extensions]
subjectKeyIdentifier = hash
$(printf '%s\n' "${extensions[@]}")
END

openssl req -new -key "$1" -subj "/CN=$2" -out "$SIGN_DIRECTORY/request"
# The command also writes a report when it succeeds.
if ! openssl ca -batch -notext -config "$SIGN_DIRECTORY/config" -name issuer -in "$SIGN_DIRECTORY/request" \
    -startdate "$start" "${flags[@]}" 2>"$SIGN_DIRECTORY/report"; then
    cat "$SIGN_DIRECTORY/report" >&2
    exit 1
fi
