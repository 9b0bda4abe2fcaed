# shellcheck shell=bash
# The part of generate.sh that issues certificates.

# sign KEY COMMON_NAME EXTENSIONS X509_FLAG...: prints a certificate. Spaces separate the extensions.
sign() {
    tr ' ' '\n' <<<"subjectKeyIdentifier=hash $3" >"${lock:?}/extensions" &&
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

# issuer PREFIX: prints the certificate that belongs to the CA key. While a CA is being replaced, its file has two.
issuer() {
    local cas=private/$1ca.pem key=private/$1ca-key.pem count i
    openssl pkey -in "$key" -pubout >"$lock/public-key" 2>/dev/null ||
        fail "${directory:?}/$key is not a private key: restore it from your backup"
    count=$(text "$cas" | grep -c '^-----BEGIN' || true)
    for ((i = 1; i <= count; i++)); do
        text "$cas" | awk -v wanted=$i '/^-----BEGIN/ { seen++ } seen == wanted' >"$lock/candidate"
        if openssl x509 -in "$lock/candidate" -pubkey -noout 2>/dev/null | cmp -s - "$lock/public-key"; then
            cat "$lock/candidate"
            return
        fi
    done
    fail "no certificate in $directory/$cas belongs to $key: add it, or see docs/operations/production.md#new-ca"
}

# create_certificate NODE PREFIX USAGES NAMES
create_certificate() {
    local key=$1/$2key.pem cert=$1/$2cert.pem
    local extensions="basicConstraints=CA:FALSE keyUsage=critical,digitalSignature authorityKeyIdentifier=keyid"
    if [ -e "$cert" ]; then
        [ -e "$key" ] || fail "$directory/$key is missing: restore it, or delete $cert to get a new pair"
        return
    fi
    issuer "$2" >"$lock/issuer"
    create "$key" new_key
    create "$cert" sign "$key" "Ticketing node $1" "$extensions extendedKeyUsage=$3 subjectAltName=$4" \
        -CA "$lock/issuer" -CAkey "private/$2ca-key.pem" -days 365
}

# create_certificates NODE HOST
create_certificates() {
    local name=DNS:$2
    if is_ip "$2"; then name=IP:$2; fi
    # The loopback names are for local admin commands and SSH tunnels.
    create_certificate "$1" "" serverAuth "$name,DNS:localhost,IP:127.0.0.1,IP:::1"
    create_certificate "$1" peer- serverAuth,clientAuth "$name"
}
