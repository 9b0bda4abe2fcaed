#!/usr/bin/env bash
# Compiles the Kotlin of the manual with the generated sources, by its commands, and runs it against a server.
#
# Needs Java and JNA, which it installs as root on Debian, and npm: JetBrains publishes the compiler there.
set -euo pipefail
built=$(realpath "${1:?usage: kotlin.sh FOLDER, with ticketing, ticketing-server and libticketing_uniffi.so}")
pages=$(realpath "$(dirname "$0")/../..")
# shellcheck source=tests/manual/sell.sh
. "$pages/tests/manual/sell.sh"

step "the compiler"
command -v java >/dev/null || need default-jre-headless
[ -e /usr/share/java/jna.jar ] || need libjna-java
version=2.4.20
tools=$pages/target/tools/kotlin-$version
# npm writes that file last.
[ -e "$tools/package-lock.json" ] || npm install --ignore-scripts --prefix "$tools" "kotlin-compiler@$version"
export KOTLIN_HOME=$tools/node_modules/kotlin-compiler
PATH=$KOTLIN_HOME/bin:$PATH

step "it compiles"
set_up
block docs/languages.md kotlin "our turn" | adapt >sell.kt
# After a wait it must not go on on the broker's thread, which has that name.
sed -i '/println/i check(java.io.File("/proc/thread-self/comm").readText().trim() != "ticketing")' sell.kt
follow docs/languages.md "kotlinc"

sells follow docs/languages.md "SellKt" "s/^java/timeout 120 &/"
