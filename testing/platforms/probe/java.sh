#!/bin/sh
# Runs Probe.java with the jars of this folder. Maven downloads Gson.
#
#   sh java.sh FOLDER URL
set -eu
project=$(mktemp -d)
trap 'cd / && rm -rf "$project"' EXIT
mkdir "$project/jars" "$project/probe"
cp "$1"/everlock-*.jar "$project/jars"
cp "$(dirname "$0")/Probe.java" "$project/probe"
cd "$project"
mvn --batch-mode --quiet org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy \
    -Dartifact=com.google.code.gson:gson:2.15.0 -DoutputDirectory=jars
java --module-path jars --add-modules ALL-MODULE-PATH --enable-native-access=everlock probe/Probe.java "$2"
