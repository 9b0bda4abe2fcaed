# shellcheck shell=bash
# The part of generate.sh that issues certificates.

# create_ca PREFIX COMMON_NAME
create_ca() {
    local key=private/$1ca-key.pem
    create "$key" new_key
    create "private/$1ca.pem" "${example:?}/sign.sh" "$key" "$2"
}

# issuer PREFIX: prints the certificate that belongs to the CA key. While a CA is being replaced, its file has two.
issuer() {
    local cas=private/$1ca.pem key=private/$1ca-key.pem count i
    openssl pkey -in "$key" -pubout >"${lock:?}/public-key" 2>/dev/null ||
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
    if [ -e "$cert" ]; then
        [ -e "$key" ] || fail "$directory/$key is missing: restore it, or delete $cert to get a new pair"
        return
    fi
    issuer "$2" >"$lock/issuer"
    create "$key" new_key
    create "$cert" "$example/sign.sh" "$key" "Ticketing node $1" "$lock/issuer" "private/$2ca-key.pem" basicConstraints=CA:FALSE \
        keyUsage=critical,digitalSignature authorityKeyIdentifier=keyid "extendedKeyUsage=$3" "subjectAltName=$4"
}

# create_certificates NODE HOST
create_certificates() {
    local name=DNS:$2
    if is_ip "$2"; then name=IP:$2; fi
    # The loopback names are for local admin commands and SSH tunnels.
    create_certificate "$1" "" serverAuth "$name,DNS:localhost,IP:127.0.0.1,IP:::1"
    create_certificate "$1" peer- serverAuth,clientAuth "$name"
}
