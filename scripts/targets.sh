# Continues scripts/prepare.sh with the compilers for a target.
# shellcheck shell=bash

# conda-forge has the standard libraries for Arm in this version.
readonly CONDA_RUST=1.94.0

host_target() {
    rustc -vV | sed -n 's/^host: //p'
}

# prepare_target TARGET: lets cargo compile for this target. If your Rust lacks it, micromamba installs another Rust in
# target/tools. Without micromamba, rustup adds the target to yours.
prepare_target() {
    prepare cc
    if has_library "$1"; then
        :
    elif have micromamba; then
        prepare_conda_rust "$1"
    elif have rustup; then
        rustup target add "$1"
    else
        echo "Rust lacks the target $1. Install it, rustup or micromamba, and run ${0##*/} again." >&2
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

prepare_conda_rust() {
    local prefix=${tools:?}/rust-$CONDA_RUST host
    host=$(host_target)
    if [[ ! -x $prefix/bin/cargo ]]; then
        # Its dependencies would replace the system's C compiler.
        micromamba create -y -q -p "$prefix" -c conda-forge --no-deps \
            rust{,-src,-std-{"$host",aarch64-unknown-linux-gnu,aarch64-apple-darwin}}=$CONDA_RUST >/dev/null
    fi
    PATH=$prefix/bin:$PATH
    export RUSTC_BOOTSTRAP=1
    # conda-forge has no standard library for musl and MinGW, so cargo compiles it.
    if ! has_library "$1"; then
        export CARGO_UNSTABLE_BUILD_STD=std,panic_abort RUSTFLAGS="${RUSTFLAGS:-} -C link-self-contained=no"
    fi
}

# zig compiles C for each target, and links against any version of glibc.
prepare_zig() {
    prepare_from_pypi cargo-zigbuild==0.24.1 cargo-zigbuild ziglang==0.17.1
    export CARGO_ZIGBUILD_PYTHON_PATH=$tools/cargo-zigbuild-0.24.1/bin/python
}

# prepare_addon TARGET: lets cargo link the addon for Node.js.
prepare_addon() {
    case $1 in
        # By default, these targets have no shared libraries.
        *-musl) export RUSTFLAGS="${RUSTFLAGS:-} -C target-feature=-crt-static" ;;
        # napi insists on linking this library, but the addon finds its functions in node.exe. So an empty one does.
        *-windows-gnu)
            export LIBNODE_PATH=$tools/libnode
            mkdir -p "$LIBNODE_PATH"
            echo '!<arch>' | tee "$LIBNODE_PATH/libnode.dll" >"$LIBNODE_PATH/libnode.a"
            ;;
    esac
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
