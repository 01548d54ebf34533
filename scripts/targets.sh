# Continues scripts/prepare.sh with the compilers for a target.
# shellcheck shell=bash

# The targets of a release. With `readonly`, bash 3.2 would expand the braces into several assignments.
# shellcheck disable=SC2034
TARGETS=({x86_64,aarch64}-{unknown-linux-{gnu,musl},apple-darwin} x86_64-pc-windows-gnu)

host_target() {
    rustc -vV | sed -n 's/^host: //p'
}

# prepare_target TARGET: lets cargo compile for this target. If your Rust lacks it, rustup adds it.
prepare_target() {
    prepare cc
    if has_library "$1"; then
        :
    elif have rustup; then
        rustup target add "$1"
    else
        echo "Rust lacks the target $1. Install it, or rustup, and run ${0##*/} again." >&2
        exit 1
    fi
    case $1 in
        *-linux-*) prepare_zig ;;
        *-windows-*) have x86_64-w64-mingw32-gcc || install gcc-mingw-w64-x86-64-win32 ;;
    esac
}

has_library() {
    [[ -d $(rustc --print target-libdir --target "$1") ]]
}

# zig compiles C for each target, and links against any version of glibc.
prepare_zig() {
    prepare_from_pypi cargo-zigbuild==0.25.1 cargo-zigbuild ziglang==0.17.1
    export CARGO_ZIGBUILD_PYTHON_PATH=${tools:?}/cargo-zigbuild-0.25.1/bin/python
}

# prepare_shared_library TARGET: by default, the targets with musl have no shared libraries.
prepare_shared_library() {
    if [[ $1 == *-musl ]]; then export RUSTFLAGS="${RUSTFLAGS:-} -C target-feature=-crt-static"; fi
}

# prepare_addon TARGET: lets cargo link the addon for Node.js.
prepare_addon() {
    prepare_shared_library "$1"
    # napi insists on linking this library, but the addon finds its functions in node.exe. So an empty one does.
    if [[ $1 == *-windows-gnu ]]; then
        export LIBNODE_PATH=$tools/libnode
        mkdir -p "$LIBNODE_PATH"
        echo '!<arch>' | tee "$LIBNODE_PATH/libnode.dll" >"$LIBNODE_PATH/libnode.a"
    fi
}

# addon_file FOLDER: prints the path of the addon that cargo has built there.
addon_file() {
    local file
    for file in "$1"/{libeverlock_node.{so,dylib},everlock_node.dll}; do
        if [[ -f $file ]]; then echo "$file" && return; fi
    done
    echo "$1 has no addon for Node.js" >&2
    return 1
}
