#!/bin/sh
# Builds the subjects of one language, `java` or `kotlin`. Classes are in a jar, which stays readable once it is open.
set -eu
out="$TARGET/lifecycle/$1"
mkdir -p "$out"
cc -shared -fPIC -Wall -Wextra -Werror -o "$out/libdaemon.so" daemon.c
if [ "$1" = java ]; then
    sdk=$(cat ../../application/java/target/classpath)
    javac -J-XX:TieredStopAtLevel=1 -Xlint:all,-classfile -Werror -cp "$sdk" -d "$out/classes" ./*.java
    jar --create --file "$out/subjects.jar" -C "$out/classes" .
else
    mvn --batch-mode --quiet -f ../../../../bindings/java -Dticketing.prebuilt="$TARGET/debug" -DskipTests \
        -Plifecycle --projects :lifecycle-jvm --also-make package
    sdk=$(cat target/classpath)
    cp target/lifecycle-jvm-*.jar "$out/subjects.jar"
fi
# An argument file of the `java` command.
printf '%s\n' --enable-native-access=ALL-UNNAMED -XX:TieredStopAtLevel=1 -XX:+UseSerialGC "\"-Djava.library.path=$out\"" -cp "\"$out/subjects.jar:$sdk\"" \
    >"$out/options"
