# Continues scripts/prepare.sh for the checks of packages and other systems.
# shellcheck shell=bash

work=$(mktemp -d)
servers=()
trap clean_up EXIT

# These checks concern linking and system calls. Optimisation would triple their time.
skip_optimisation() {
    export CARGO_PROFILE_RELEASE_OPT_LEVEL=0 CARGO_PROFILE_RELEASE_LTO=off
}

free_port() {
    python3 -c 'import socket; print(socket.create_server(("127.0.0.1", 0)).getsockname()[1])'
}

# Sets `port` to that of a new server.
start_redis() {
    have redis-server || install redis-server
    port=$(free_port)
    redis-server --bind 127.0.0.1 --port "$port" --save '' --dir "$work" >"$work/redis.log" &
    servers+=($!)
    eventually redis-cli -p "$port" ping
}

# eventually COMMAND…: repeats it for up to 20 s, until it succeeds.
eventually() {
    local tries
    for ((tries = 0; tries < 100; tries++)); do
        "$@" >/dev/null 2>&1 && return
        sleep 0.2
    done
    "$@"
}

# install_wheels TAG FOLDER WHEEL…: installs them for another system. pip refuses a wheel whose tags don't fit it.
install_wheels() {
    python3 -m pip install --quiet --disable-pip-version-check --root-user-action ignore --no-index --no-compile \
        --only-binary :all: --platform "$1" --target "$2" "${@:3}"
}

# install_addon OS MACHINE FOLDER PACKAGES [OPTION…]: installs @everlock/node and its probe for another system. npm
# leaves out an optional package whose manifest does not fit that system.
install_addon() {
    local cpu=${2/x86_64/x64}
    mkdir "$3"
    cp testing/platforms/probe/probe.mjs "$3"
    npm install --prefix "$3" --offline --no-audit --no-fund --save-optional --os "$1" --cpu "${cpu/aarch64/arm64}" \
        "${@:5}" "$4"/everlock-node-*.tgz
}

clean_up() {
    if ((${#servers[@]})); then kill "${servers[@]}" || true; fi
    wait
    rm -rf "$work"
    remove_policy
}
