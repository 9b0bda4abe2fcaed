#!/usr/bin/env bash
# Compiles Python 3.15 for musl, from the sources in Debian unstable. It runs when OUTPUT is copied to /opt/python.
#
#   tests/release/musl/python.sh OUTPUT
#
# Requires root, mmdebstrap, musl-tools and make. Python is compiled without optimization, and without the modules
# that need another library.
set -euo pipefail
output=$(realpath -m "${1:?specify the output directory}")
work=$(mktemp -d)
trap 'rm -rf --one-file-system "$work"' EXIT
cd "$work"
mkdir -p python/{bin,lib}

# shellcheck disable=SC2016 # mmdebstrap sets these variables.
mmdebstrap --variant=extract --include=musl \
    --setup-hook='sed -i "p; s/^deb /deb-src /" "$1/etc/apt/sources.list"' \
    --extract-hook='APT_CONFIG=$MMDEBSTRAP_APT_CONFIG apt-get source -qq --download-only python3.15' unstable debian

tar -xf python3.15_*.orig.tar.xz
cd Python-*/
# musl-gcc reports the multiarch name of glibc, which configure rejects.
sed -i 's/--print-multiarch/--no-such-option/' configure
./configure --quiet --prefix=/opt/python --disable-test-modules --with-pkg-config=no --without-mimalloc \
    CC=musl-gcc OPT="-O0 -DNDEBUG -w" py_cv_module__decimal=n/a py_cv_module_{pyexpat,_elementtree}=n/a
make --silent --jobs "$(nproc)"
cp python ../python/bin/python3
cp -r Lib ../python/lib/python3.15
cp -rL "$(cat pybuilddir.txt)" ../python/lib/python3.15/lib-dynload

mkdir -p "${output%/*}"
mv ../python "$output"
