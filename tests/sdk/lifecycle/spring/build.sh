#!/bin/sh
# Builds the subjects, with the worker of the Java subjects. The classes are copied, because other builds replace them.
set -eu
out="$TARGET/lifecycle/spring"
starter=../../../../bindings/java/spring-boot-starter
mvn --batch-mode --quiet -f ../../../../bindings/java -Dticketing.prebuilt="$TARGET/debug" -DskipTests \
    -Pspring --projects spring-boot-starter --also-make package \
    dependency:build-classpath -DincludeScope=runtime -Dmdep.outputFile=target/classpath
rm -rf "$out"
mkdir -p "$out/lib"
tr : '\n' <"$starter/target/classpath" | while read -r jar || [ -n "$jar" ]; do cp "$jar" "$out/lib"; done
cp -R "$starter/target/classes" "$out/classes"
javac -J-XX:TieredStopAtLevel=1 -proc:none -Xlint:all,-classfile -Werror -cp "$out/classes:$out/lib/*" \
    -d "$out/classes" SpringSubject.java ../jvm/Host.java ../jvm/Worker.java
