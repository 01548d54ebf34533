#!/bin/sh
# Records the types and the examples of a release in test/releases, for test/releases.test.ts.
#
# Usage, in sdk/typescript: scripts/record-release.sh COMMIT
set -eu

release=$1
into=test/releases/$release
source=build/release
rm -rf "$into" "$source"
mkdir -p "$into" "$source"
git archive "$release" . | tar -x -C "$source"

npx tsc -p "$source" --outDir "$into" --emitDeclarationOnly --removeComments --stripInternal --declarationMap false
# Only the declarations that the entry point refers to are public.
public=$(npx tsc --listFilesOnly --module nodenext "$into/index.d.ts")
find "$into" -name '*.d.ts' | while read -r file; do
    case $public in
        *"$file"*) sed -i.bak '/#private;/d' "$file" && rm "$file.bak" ;;
        *) rm "$file" ;;
    esac
done
awk '/^```ts$/ { inside = 1 } inside { print } /^```$/ { inside = 0 }' "$source/README.md" >"$into/examples.txt"
rm -r "$source"
