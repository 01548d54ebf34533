# Small root directories of other kinds of Linux, each with a Python in /python or a Node.js in /node. They stay in
# target/tools.
# shellcheck shell=bash

roots=${tools:?}/roots

# prepare_root MACHINE LIBC: sets `root`. LIBC is a version of glibc.
prepare_root() {
    make_root "$1-$2" add_python "$@"
}

# prepare_node_root MACHINE: the same with Node.js and glibc 2.28, which is the oldest that Node.js runs on.
prepare_node_root() {
    make_root "$1-gnu-node" add_node "$1"
}

# make_root NAME FUNCTION MACHINE [LIBC]: the function fills the root, unless an earlier run has done that.
make_root() {
    root=$roots/$1
    if [[ $3 != "$(uname -m)" ]]; then have "qemu-$3-static" || install qemu-user-static; fi
    [[ ! -e $root/etc/hosts ]] || return 0
    rm -rf "$root"
    mkdir -p "$root"/{dev,etc,proc,opt}
    "${@:2}"
    echo '127.0.0.1 redis.localhost' >"$root/etc/hosts"
}

add_python() {
    add_glibc "$1" "$2" python python=3.15
}

add_node() {
    add_glibc "$1" 2.28 node nodejs=26
}

# add_glibc MACHINE VERSION FOLDER PACKAGE: installs it in this folder of the root, with a package of conda-forge.
add_glibc() {
    local platform=linux-${1#x86_}
    CONDA_OVERRIDE_GLIBC=$2 micromamba create -y -q -p "$root/$3" --platform "$platform" --no-pyc \
        -c conda-forge "$4" "sysroot_$platform=$2" >/dev/null
    cp -al "$root/$3/$1-conda-linux-gnu/sysroot/lib64" "$root"
    ln -s lib64 "$root/lib"
    if [[ $2 != 2.39 ]]; then
        echo 'hosts: files' >"$root/etc/nsswitch.conf"
    else
        # The name services of Ubuntu and Fedora. They crash a program with a static glibc of another version.
        unpack "$1" "$root/debian" libnss-mdns libnss-myhostname libcap2
        find "$root/debian" -name '*.so.2' -exec cp -L {} "$root/lib64" \;
        echo 'hosts: mdns4_minimal [NOTFOUND=return] myhostname' >"$root/etc/nsswitch.conf"
    fi
}

# unpack MACHINE FOLDER PACKAGE…: puts the files of Debian's packages there.
unpack() {
    local cpu=${1/x86_64/amd64} downloads package
    downloads=$(mktemp -d -p "${work:?}")
    for package in "${@:3}"; do
        (cd "$downloads" && debian download "$package:${cpu/aarch64/arm64}")
        dpkg-deb -x "$downloads/$package"_*.deb "$2"
    done
}

# debian ARGUMENT…: apt-get with lists of its own, which have both CPUs.
debian() {
    local state=$roots/apt
    local apt=(apt-get -qq -o Dir::Etc::SourceParts="$state" -o Dir::State::Lists="$state/lists" -o Dir::Cache="$state"
        -o 'APT::Architectures=amd64,arm64' -o APT::Sandbox::User=root)
    if [[ ! -e $work/updated ]]; then
        mkdir -p "$state/lists"
        cp /etc/apt/sources.list.d/debian.sources "$state"
        "${apt[@]}" update
        touch "$work/updated"
    fi
    "${apt[@]}" "$@"
}

# in_root MACHINE FOLDER COMMAND…: runs it in `root`, with the folder as /opt. Only these processes see the mounts
# and the emulator.
in_root() {
    # shellcheck disable=SC2016
    unshare --map-root-user --mount sh -ec '
        if [ "$1" != "$(uname -m)" ]; then
            mount -t binfmt_misc none /proc/sys/fs/binfmt_misc
            cat "/usr/lib/binfmt.d/qemu-$1.conf" >/proc/sys/fs/binfmt_misc/register
        fi
        mount --rbind /dev "$0/dev"
        mount --rbind /proc "$0/proc"
        mount --bind "$2" "$0/opt"
        shift 2
        exec env -i /usr/sbin/chroot "$0" "$@"' "$root" "$@"
}
