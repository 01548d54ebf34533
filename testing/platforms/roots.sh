# Small root directories of other kinds of Linux, each with a Python in /python or a Node.js in /node. They stay in
# target/tools.
# shellcheck shell=bash

roots=${tools:?}/roots

# prepare_root MACHINE LIBC: sets `root`. LIBC is `musl`, or a version of glibc.
prepare_root() {
    make_root "$1-$2" add_python "$@"
}

# prepare_node_root MACHINE: the same with Node.js and glibc 2.17.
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
    if [[ $2 == musl ]]; then add_musl "$1"; else add_glibc "$1" "$2" python python=3.11; fi
}

add_node() {
    add_glibc "$1" 2.17 node nodejs=20
}

# add_glibc MACHINE VERSION FOLDER PACKAGE: installs it in this folder of the root, with a package of conda-forge.
add_glibc() {
    local platform=linux-${1#x86_}
    CONDA_OVERRIDE_GLIBC=2.17 micromamba create -y -q -p "$root/$3" --platform "$platform" --no-pyc \
        -c conda-forge "$4" "sysroot_$platform=$2" >/dev/null
    cp -al "$root/$3/$1-conda-linux-gnu/sysroot/lib64" "$root"
    ln -s lib64 "$root/lib"
    if [[ $2 == 2.17 ]]; then
        echo 'hosts: files' >"$root/etc/nsswitch.conf"
    else
        # The name services of Ubuntu and Fedora. They crash a program with a static glibc of another version.
        unpack "$1" "$root/debian" libnss-mdns libnss-myhostname libcap2
        find "$root/debian" -name '*.so.2' -exec cp -L {} "$root/lib64" \;
        echo 'hosts: mdns4_minimal [NOTFOUND=return] myhostname' >"$root/etc/nsswitch.conf"
    fi
}

# add_musl MACHINE: neither Debian nor conda-forge has a Python for musl, so this compiles one.
add_musl() {
    local source=${work:?}/python-$1 version
    version=$(/usr/bin/python3 -c 'import sysconfig; print(sysconfig.get_python_version())')
    have "$1-linux-gnu-gcc" || install "gcc-${1/_/-}-linux-gnu"
    prepare make
    unpack "$1" "$root" musl musl-dev
    mkdir "$source"
    (
        cd "$source" || exit
        debian source --download-only --tar-only "python$version" || compgen -G '*.orig.tar.*'
        tar -xf ./*.orig.tar.?z --strip-components 1
        sed "s|/usr/|$root/usr/|g" "$root/usr/lib/$1-linux-musl/musl-gcc.specs" >specs
        ln -sf "../../../lib/$1-linux-musl/libc.so" "$root/usr/lib/$1-linux-musl/libc.so"
        ./configure --build "$(uname -m)-linux-gnu" --host "$1-linux-musl" --with-build-python=/usr/bin/python3 \
            --disable-ipv6 --without-pkg-config CC="$1-linux-gnu-gcc -specs $PWD/specs" OPT='-O0 -DNDEBUG' \
            READELF="$1-linux-gnu-readelf" ac_cv_file__dev_ptmx=yes ac_cv_file__dev_ptc=no
        # The modules that the client and the probe import.
        grep -E '^#(_contextvars|_posixsubprocess|_socket|_struct|_opcode|array|binascii|fcntl|math|select) ' \
            Modules/Setup | cut -c 2- >Modules/Setup.local
        make Makefile
        make -j "$(cores)" python
        mkdir -p "$root"/python/{bin,lib} Lib/lib-dynload
        mv python "$root/python/bin"
        mv Lib "$root/python/lib/python$version"
    ) >"$root/python.log"
}

# unpack MACHINE FOLDER PACKAGE…: puts the files of Debian's packages there.
unpack() {
    local cpu=${1/x86_64/amd64} downloads package
    downloads=$(mktemp -d -p "$work")
    for package in "${@:3}"; do
        (cd "$downloads" && debian download "$package:${cpu/aarch64/arm64}")
        dpkg-deb -x "$downloads/$package"_*.deb "$2"
    done
}

# debian ARGUMENT…: apt-get with lists of its own, which have sources and both CPUs.
debian() {
    local state=$roots/apt
    local apt=(apt-get -qq -o Dir::Etc::SourceParts="$state" -o Dir::State::Lists="$state/lists" -o Dir::Cache="$state"
        -o 'APT::Architectures=amd64,arm64' -o APT::Sandbox::User=root)
    if [[ ! -e $work/updated ]]; then
        mkdir -p "$state/lists"
        sed 's/^Types: deb$/& deb-src/' /etc/apt/sources.list.d/debian.sources >"$state/debian.sources"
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
