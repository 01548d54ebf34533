# Packs a compiled program or addon for scripts/release. maturin can't pack the program, since it packs only what it
# compiles itself.
# shellcheck shell=bash

readonly SUMMARY="The program everlock: distributed locks on Redis, as a command and an HTTP proxy."

# pack_program FILE: writes its packages to `$stage/out`.
pack_program() {
    local binary=$1 runnable version platform cpu tags
    identify
    find_runnable
    version=$("$runnable" --version)
    version=${version#everlock }
    pack_archive
    if [[ $platform == *-linux ]]; then
        pack_wheel
        if can_pack "the program for npm" npm; then pack_npm; fi
    fi
}

# Sets `platform`, `cpu` and `tags` to what the file really needs.
identify() {
    local kind machine glibc
    kind=$(LC_ALL=C file -bL "$binary")
    case $kind in
        *x86[-_]64*) machine=x86_64 cpu=x64 ;;
        *aarch64* | *arm64*) machine=aarch64 cpu=arm64 ;;
        *) fail "$binary is no program for x86-64 or 64-bit Arm, but: $kind" ;;
    esac
    case $kind in
        Mach-O*) platform=${machine/aarch64/arm64}-darwin ;;
        ELF*static*GNU/Linux*)
            fail "$binary has a static glibc, which crashes on host names. Remove +crt-static, or use --musl"
            ;;
        ELF*static*) platform=$machine-musl-linux tags=({manylinux_2_17,musllinux_1_1}_"$machine") ;;
        ELF*ld-linux*)
            glibc=$(LC_ALL=C grep -aoE 'GLIBC_2\.[0-9]+' "$binary" | cut -d . -f 2 | sort -n | tail -n 1)
            platform=$machine-linux tags=("manylinux_2_${glibc}_$machine")
            # pip before 20.3 knows only this older name.
            if ((glibc <= 17)); then tags=({manylinux_2_17,manylinux2014}_"$machine"); fi
            ;;
        *) fail "$binary is neither static nor for glibc or macOS, but: $kind" ;;
    esac
}

# Sets `runnable` to a program that can write the completions and manual pages on this machine.
find_runnable() {
    for runnable in "$binary" "${EVERLOCK:-}"; do
        if "$runnable" --version >/dev/null 2>&1; then return; fi
    done
    prepare cc
    cargo build --locked --profile quick --package everlock-proxy
    runnable=${CARGO_TARGET_DIR:-target}/quick/everlock
}

# copy PROGRAMS LICENCES: copies the program and the licences to these folders.
copy() {
    mkdir -p "$1" "$2"
    cp "$binary" "$1/everlock"
    chmod 755 "$1/everlock"
    cp LICENSE-APACHE LICENSE-MIT "$2"
    cp proxy/src/admin/console/uplot/LICENSE "$2/LICENSE-uPlot"
}

pack_archive() {
    local name=everlock-$version-$platform owner=(--owner=0 --group=0) shell
    local dir=${stage:?}/$name
    copy "$dir" "$dir"
    mkdir -p "$dir/completions" "$dir/man/man1"
    for shell in bash zsh fish; do
        "$runnable" completions "$shell" >"$dir/completions/everlock.$shell"
    done
    "$runnable" man --dir "$dir/man/man1"
    cp -R deploy docs CHANGELOG.md README.md SECURITY.md "$dir"
    # GNU's and BSD's tar have few options in common, so the files themselves get their time and order.
    find "$dir" -exec env TZ=UTC touch -t "$(commit_time format-local:%Y%m%d%H%M.%S 198001010000)" {} +
    if [[ $(tar --version) == bsdtar* ]]; then owner=(--uid 0 --gid 0); fi
    (cd "$stage" && find "$name" | LC_ALL=C sort |
        COPYFILE_DISABLE=1 tar -cf - --format=ustar "${owner[@]}" --numeric-owner --no-recursion -T -) |
        gzip -n >"$stage/out/$name.tar.gz"
}

# pip puts the files of `scripts` on the PATH as they are, so no Python runs between the user and the program.
pack_wheel() {
    local name=$stage/wheel/everlock_cli-$version
    copy "$name.data/scripts" "$name.dist-info/licenses"
    cat >"$name.dist-info/METADATA" <<END
Metadata-Version: 2.4
Name: everlock-cli
Version: $version
Summary: $SUMMARY
License-Expression: MIT OR Apache-2.0
License-File: LICENSE-APACHE
License-File: LICENSE-MIT
License-File: LICENSE-uPlot
END
    {
        printf 'Wheel-Version: 1.0\nGenerator: everlock\nRoot-Is-Purelib: false\n'
        printf 'Tag: py3-none-%s\n' "${tags[@]}"
    } >"$name.dist-info/WHEEL"
    wheel pack --dest-dir "$stage/out" "$stage/wheel" >/dev/null
}

# npm links the program itself, so signals and exit codes pass through no wrapper.
pack_npm() {
    local dir=$stage/npm libc='"libc": ["glibc"],'
    if [[ $platform == *musl* ]]; then libc=; fi
    copy "$dir/bin" "$dir"
    cat >"$dir/package.json" <<END
{
  "name": "@everlock/cli",
  "version": "$version",
  "description": "$SUMMARY",
  "license": "(MIT OR Apache-2.0)",
  "bin": { "everlock": "bin/everlock" },
  "os": ["linux"],
  $libc
  "cpu": ["$cpu"]
}
END
    npm_pack "$dir" "$dir"
    mv "$dir"/*.tgz "$stage/out/everlock-cli-$version-$platform.tgz"
}

# pack_addon FILE: the package that brings the addon of @everlock/node to the systems of `target`.
pack_addon() {
    node sdk/node/scripts/stage.mjs "$stage/addon" "${target:?}" "$1"
    npm_pack "$stage/addon" "$stage/out"
}

pack_node() {
    node sdk/node/scripts/build.mjs
    node sdk/node/scripts/stage.mjs "$stage/node" "${origin:?}"
    npm_pack "$stage/node" "$stage/out"
}
