#!/bin/sh
# Installs the packages for Node.js in an empty project, and runs probe.mjs there.
#
#   sh node.sh FOLDER URL
set -eu
project=$(mktemp -d)
trap 'cd / && rm -rf "$project"' EXIT
cp "$1"/everlock-node-*.tgz "$(dirname "$0")/probe.mjs" "$project"
cd "$project"
echo '{}' >package.json
npm install --offline --no-audit --no-fund ./everlock-node-*.tgz
node probe.mjs "$2"
