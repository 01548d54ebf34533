# Functions for the other scripts. On Debian, they install missing packages as root or with sudo. Tools that
# Debian lacks are installed in target/tools.
#
# The scripts that the README names also run on macOS, with bash 3.2 and BSD's tools.
# shellcheck shell=bash

policy=/usr/sbin/policy-rc.d
policy_is_ours=
tools=$PWD/target/tools
PATH=$tools/bin:$PATH
# Short runs of Java need less CPU without its optimising compiler.
quick_java="-XX:TieredStopAtLevel=1 -XX:+UseSerialGC"

# prepare TOOL…: installs missing tools, or prints their names and exits.
prepare() {
    local tool packages=()
    find_cargo
    for tool in "$@"; do
        usable "$tool" && continue
        case $tool in
            cc) packages+=(gcc libc6-dev) ;;
            javac) prepare_java ;;
            mvn) prepare_maven ;;
            luacheck) packages+=(lua-check) ;;
            node) packages+=(nodejs) ;;
            promtool) packages+=(prometheus) ;;
            systemd-analyze) packages+=(systemd) ;;
            *) packages+=("$tool") ;;
        esac
    done
    if ((${#packages[@]})); then install "${packages[@]}"; fi
}

# prepare_optional TOOL…: installs missing tools where that is possible. The checks that need them are skipped
# otherwise.
prepare_optional() {
    if may_install; then prepare "$@"; fi
}

# prepare_from_conda PACKAGE PROGRAM…: installs programs from conda-forge. Fails without micromamba.
prepare_from_conda() {
    # A program's path must not contain `=`, which `env` takes for a variable.
    local package=$1 prefix=$tools/${1/=/-} program
    shift
    have micromamba && micromamba create -y -q -p "$prefix" -c conda-forge "$package" >/dev/null || return
    # The environment has other programs, which must not replace those of the system.
    mkdir -p "$tools/bin"
    for program in "$@"; do ln -sf "$prefix/bin/$program" "$tools/bin/$program"; done
    hash -r
}

# prepare_from_pypi PACKAGE==VERSION [PROGRAM [PACKAGE…]]: installs a program. By default, it has the package's name.
prepare_from_pypi() {
    local program=${2:-${1%==*}} venv=$tools/${1/==/-}
    if [[ ! -x $venv/bin/$program ]]; then
        python3 -c 'import ensurepip' 2>/dev/null || install python3-venv
        python3 -m venv --clear "$venv"
        "$venv/bin/pip" install --quiet --disable-pip-version-check "$1" "${@:3}"
    fi
    mkdir -p "$tools/bin"
    ln -sf "$venv/bin/$program" "$tools/bin/$program"
    hash -r
}

# prepare_from_crates CRATE@VERSION: builds a program without optimisation, which is quicker.
prepare_from_crates() {
    echo "==> installing $1"
    CARGO_PROFILE_DEV_DEBUG=false cargo install --quiet --locked --debug --root "$tools" "$1"
}

# Installs cargo-nextest, unless its version is new enough for .config/nextest.toml.
prepare_nextest() {
    # Most tests wait for servers, so more tests than cores run at once. With too many, their requests time out.
    export NEXTEST_TEST_THREADS=${NEXTEST_TEST_THREADS:-$(($(cores) * 2))}
    cargo nextest show-config version >/dev/null 2>&1 ||
        prepare_from_conda cargo-nextest cargo-nextest ||
        prepare_from_crates cargo-nextest@0.9.155
}

# Installs node and npm where that is possible. The node of Debian is too old.
prepare_node() {
    have_node || prepare_from_conda nodejs=26 node npm npx || true
}

# With Go 1.21 or later, the go command itself gets the version that go.mod names. That of Debian 12 is older.
prepare_go() {
    have_go || prepare_from_conda go-nocgo go gofmt || true
    if ! have_go; then
        echo "Go is missing or too old. Install Go 1.27, or micromamba, and run ${0##*/} again." >&2
        exit 1
    fi
}

have_go() {
    have go && [[ $(go env GOVERSION) =~ ^go1\.([0-9]+) ]] && ((BASH_REMATCH[1] >= 21))
}

# Installs Java 25. That of Debian 12 is too old.
prepare_java() {
    if ! prepare_from_conda openjdk=25 java javac jar; then
        echo "Java 25 is missing. Install it, or micromamba, and run ${0##*/} again." >&2
        return 1
    fi
}

# Lets an older Maven, such as that of Debian 12, install Maven 3.10.
prepare_maven() {
    local version=3.10.3
    have mvn || install maven
    mkdir -p "$tools/bin"
    (cd "$tools" && mvn --batch-mode --quiet org.apache.maven.plugins:maven-dependency-plugin:3.11.0:unpack \
        -Dartifact="org.apache.maven:apache-maven:$version:tar.gz:bin" -DoutputDirectory="$tools" -Dproject.basedir="$tools") || return
    ln -sf "$tools/apache-maven-$version/bin/mvn" "$tools/bin/mvn"
    hash -r
}

# maven ARGUMENT…: runs Maven on the Java client.
maven() {
    MAVEN_OPTS="${MAVEN_OPTS:-} $quick_java" mvn --batch-mode --no-transfer-progress --file sdk/java "$@"
}

# prepare_program [--bench]: builds the program for the tests of a client, unless EVERLOCK names one. The
# native library for Java lies beside it.
prepare_program() {
    local profile=debug
    prepare redis-server cc
    [[ -z ${EVERLOCK:-} ]] || return 0
    if [[ $1 == --bench ]]; then
        profile=release
        cargo build --quiet --release --package everlock-proxy --package everlock-java
    else
        # With the features of the tests, so that no dependency is compiled again.
        cargo build --quiet --workspace --all-features --lib --bins --examples
    fi
    EVERLOCK=$(realpath "${CARGO_TARGET_DIR:-target}/$profile/everlock")
    export EVERLOCK
}

# Whether npm and at least node 26 are installed.
have_node() {
    have node && have npm && node -e 'process.exit(parseInt(process.versions.node) >= 26 ? 0 : 1)'
}

usable() {
    case $1 in
        # A compiler can't link without the development files of the C library.
        cc) have cc && echo 'int main(void) { return 0; }' | cc -x c -o /dev/null - 2>/dev/null ;;
        javac) have javac && [[ $(javac --version) =~ ^javac\ ([0-9]+) ]] && ((BASH_REMATCH[1] >= 25)) ;;
        mvn) have mvn && [[ $(mvn --version 2>/dev/null) =~ Maven\ (3\.[1-9][0-9]|[4-9]) ]] ;;
        postgresql) have psql && { have initdb || compgen -G '/usr/lib/postgresql/*/bin/initdb' >/dev/null; } ;;
        python3-venv) python3 -c 'import ensurepip' 2>/dev/null ;;
        *) have "$1" ;;
    esac
}

find_cargo() {
    local component
    if ! have cargo && [[ -x ${CARGO_HOME:-$HOME/.cargo}/bin/cargo ]]; then
        PATH=${CARGO_HOME:-$HOME/.cargo}/bin:$PATH
    fi
    if ! have cargo; then
        echo "Rust is missing. Install it with" >&2
        echo "    curl --proto '=https' --tlsv1.2 -sSf https://sh.rustup.rs | sh" >&2
        echo "and run ${0##*/} again." >&2
        exit 1
    fi
    for component in fmt clippy; do
        cargo "$component" --version >/dev/null 2>&1 && continue
        if ! { have rustup && rustup component add "${component/fmt/rustfmt}"; }; then
            echo "cargo $component is missing; install it with your Rust toolchain" >&2
            exit 1
        fi
    done
}

# install PACKAGE…: uses apt-get, as root or with sudo.
install() {
    local as_root=()
    if ((EUID != 0)); then
        as_root=(sudo)
    fi
    if ! may_install; then
        echo "missing: $*" >&2
        echo "Install them (on Debian: apt-get install $*) and run ${0##*/} again." >&2
        if [[ $(uname -s) == Darwin ]]; then
            echo "On macOS, 'xcode-select --install' has the compiler, and 'brew install redis pkgconf' the rest." >&2
        fi
        exit 1
    fi
    echo "==> installing $*"
    # Prevents that Debian starts its Redis service on port 6379. The tests start their own servers.
    if [[ ! -e $policy ]]; then
        printf '#!/bin/sh\nexit 101\n' | "${as_root[@]}" tee "$policy" >/dev/null
        policy_is_ours=yes
        "${as_root[@]}" chmod 755 "$policy"
    fi
    "${as_root[@]}" apt-get update -q
    "${as_root[@]}" env DEBIAN_FRONTEND=noninteractive \
        apt-get install -q -y --no-install-recommends "$@"
    remove_policy
}

# If sudo needs a password, it needs a terminal.
may_install() {
    have apt-get || return
    ((EUID == 0)) || { have sudo && { sudo -n true 2>/dev/null || [[ -t 0 ]]; }; }
}

remove_policy() {
    if [[ -n $policy_is_ours ]]; then
        if ((EUID == 0)); then rm -f "$policy"; else sudo rm -f "$policy"; fi
        policy_is_ours=
    fi
}

# macOS has no `nproc`.
cores() {
    nproc 2>/dev/null || getconf _NPROCESSORS_ONLN
}

have() {
    command -v "$1" >/dev/null 2>&1
}
