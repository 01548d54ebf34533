# The checks of scripts/test that need more than one command.
# shellcheck shell=bash

tests() {
    logged cargo nextest run "$@"
}

# tests_except FILTERSET OPTION…: runs all tests but these. That includes those that are ignored since they need
# another program, if it is installed. `check_kubernetes` runs the one that needs an API server.
tests_except() {
    local absent="$1 or test(lease::api_server::)"
    shift
    usable postgresql || { skip postgresql; absent+=' or test(routes::fencing::)'; }
    usable promtool || { skip promtool; absent+=' or test(promtool)'; }
    unshare --map-root-user --mount true 2>/dev/null || absent+=' or test(a_read_only_file_system)'
    tests --all-features --run-ignored all --filterset "not ($absent)" "$@"
}

check_lints() {
    local lint=(cargo clippy --workspace --all-features)
    # `--all-targets` leaves out tests with `test = false`.
    "${lint[@]}" --all-targets -- -D warnings &&
        "${lint[@]}" --test simulation --test deployment --test rules -- -D warnings
}

# The library has no warnings without features, or with any single one, and its documentation has no broken link.
check_features() {
    local feature
    for feature in "" cluster internal kubernetes metrics sentinel test-util tls tls-no-provider tracing; do
        cargo clippy --quiet -p everlock --no-default-features --features "$feature" -- -D warnings || return
    done
    for feature in "" cluster,kubernetes,metrics,sentinel,tls,tracing; do
        RUSTDOCFLAGS="-D warnings" cargo doc --quiet --no-deps -p everlock --no-default-features --features "$feature" ||
            return
    done
}

check_scripts() {
    local file scripts=()
    for file in scripts/* .ci/* testing/*/* testing/{releases/*,scenarios/drivers}/* sdk/*/scripts/*; do
        [[ -f $file ]] || continue
        if head -n 1 "$file" | grep -q '^#!.*sh' || [[ $file == *.sh ]]; then
            scripts+=("$file")
        fi
    done
    if have shellcheck; then
        shellcheck -x "${scripts[@]}"
    else
        skip shellcheck
        for file in "${scripts[@]}"; do bash -n "$file" || return; done
    fi
}

# A unit test assembles the scripts, so this comes after the build of the tests.
check_lua() {
    if have luacheck; then
        scripts/lint-lua "$@"
    else
        skip luacheck
    fi
}

check_deployment() {
    local outcome=0 compose=(docker-compose)
    if have docker && docker compose version >/dev/null 2>&1; then compose=(docker compose); fi
    if have "${compose[0]}"; then
        "${compose[@]}" config --quiet || outcome=1
        ADDRESS=127.0.0.1 PASSWORD=secret "${compose[@]}" --file deploy/extra-servers/compose.yaml config --quiet ||
            outcome=1
    else
        skip docker-compose
    fi
    if have hadolint; then
        hadolint Dockerfile || outcome=1
    else
        skip hadolint
    fi
    if have haproxy; then
        # The host names of docker-compose.yml can't be resolved here.
        EVERLOCK_PROXY_1=127.0.0.1:8081 EVERLOCK_PROXY_2=127.0.0.1:8082 \
            haproxy -c -q -f deploy/haproxy.cfg || outcome=1
    else
        skip haproxy
    fi
    check_unit deploy/systemd/everlock.service || outcome=1
    check_unit deploy/extra-servers/everlock-redis.service || outcome=1
    if have promtool; then
        (cd deploy/prometheus && promtool check config prometheus.yml && promtool check rules alerts.yml &&
            promtool test rules alerts.test.yml) ||
            outcome=1
    else
        skip promtool
    fi
    return $outcome
}

# check_unit FILE: checks the syntax and the permissions of a systemd unit.
check_unit() {
    local unit=$1 copy outcome=0
    if ! have systemd-analyze; then
        skip systemd-analyze
        return
    fi
    copy=$(mktemp -d)
    # The installed program and its manual page may be missing here.
    sed -e 's|^ExecStart=[^ ]*|ExecStart=/bin/true|' -e '/^Documentation=/d' \
        "$unit" >"$copy/everlock.service"
    systemd-analyze verify --man=no "$copy/everlock.service" || outcome=1
    # The exposure level is between 0 and 100, and lower is better.
    systemd-analyze security --offline=true --threshold=20 --no-pager "$copy/everlock.service" \
        >"$copy/report" || outcome=1
    tail -n 1 "$copy/report"
    rm -rf "$copy"
    return $outcome
}

check_workflows() {
    if have actionlint; then
        actionlint .github/workflows/*.yml
    else
        skip actionlint
    fi
}

# check_dependencies CHECK…
check_dependencies() {
    if have cargo-deny; then
        cargo deny check --allow duplicate --hide-inclusion-graph "$@"
    else
        skip cargo-deny
    fi
}

check_advisories() {
    if cargo deny fetch db >/dev/null 2>&1; then
        check_dependencies advisories
    else
        skip "the advisory database"
    fi
}

check_sdk() {
    if ! have_node; then
        skip "node 26 with npm"
        return
    fi
    cp -R sdk/typescript/dist "${work:?}/dist"
    node_tests sdk/typescript && npm --prefix sdk/typescript run --silent check || return
    diff -rq "$work/dist" sdk/typescript/dist && return
    echo "sdk/typescript/dist was out of date. The tests have built it again: commit it." >&2
    return 1
}

check_addon() {
    if ! have_node; then
        skip "node 26 with npm"
        return
    fi
    logged timeout 600 sdk/node/scripts/check
}

# Tests the console in a browser.
check_console() {
    if ! { have_node && have chromium; }; then
        skip "node 20.16, npm or chromium"
        return
    fi
    node_tests proxy/tests/console
}

# node_tests FOLDER: the tests use the proxy that an earlier step has built.
node_tests() {
    [[ -x ${CARGO_TARGET_DIR:-target}/debug/everlock ]] || cargo build -p everlock-proxy || return
    # npm writes this file last when it installs.
    [[ $1/node_modules/.package-lock.json -nt $1/package-lock.json ]] ||
        (cd "$1" && logged npm ci --no-audit --no-fund) || return
    (cd "$1" && logged timeout 600 npm test)
}

check_manual() {
    if have haproxy && have prometheus; then
        testing/docs/commands
    else
        skip "haproxy or prometheus"
    fi
}

check_extra_servers() {
    if have docker-compose || docker compose version >/dev/null 2>&1; then
        testing/docs/extra-servers "$EVERLOCK"
    else
        skip docker-compose
    fi
}

# Only the tests that depend most on the server's version.
check_servers() {
    if have micromamba; then
        COMPATIBILITY_TESTS="node::conformance_redis acquire::other_clients members::append_only setups::node_acl sentinel::a_deletion \
            cluster_mode_is_refused redis_cluster::each_kind_of_lock full_server::" \
            testing/platforms/servers
    else
        skip micromamba
    fi
}

check_kubernetes() {
    if have kube-apiserver || have micromamba; then
        testing/platforms/kubernetes
    else
        skip kube-apiserver
    fi
}

# Checks the library from its packed archive, with only its own features of dependencies. `cargo package` would
# also generate the code of all dependencies again.
check_packages() {
    local target
    target=$(realpath "${CARGO_TARGET_DIR:-target}")/packed
    rm -f "$target"/package/everlock-*.crate
    cargo package --quiet --allow-dirty --no-verify -p everlock --target-dir "$target" &&
        tar -xzmf "$target"/package/everlock-*.crate -C "${work:?}" &&
        cargo check --quiet --manifest-path "$work"/everlock-*/Cargo.toml --target-dir "$target"
}

# The summary repeats what this system has made the script skip.
check_jars() {
    local outcome=0
    testing/docs/jars | tee "${work:?}/jars" || outcome=1
    grep '^skipped: ' "$work/jars" >>"$work/skipped" || true
    return $outcome
}

# Runs alone. On a busy machine, clients send more requests for each lock.
check_instructions() {
    if have valgrind; then
        cargo bench -p everlock --features test-util --bench instructions
    else
        skip valgrind
    fi
}

# Each test must end its servers.
check_leftovers() {
    local proc title outcome=0
    if [[ ! -d /proc/self ]]; then
        # Only `ps` shows the processes of macOS. The brackets keep awk from finding itself.
        for proc in $(ps -A -ww -o pid= -o args= | awk "/[r]edis-server.*everlock-test-$TESTKIT_RUN/ { print \$1 }"); do
            echo "still running, killed now: $proc"
            kill -KILL "$proc" || true
            outcome=1
        done
        return $outcome
    fi
    for proc in /proc/[0-9]*; do
        title=$(tr '\0' ' ' 2>/dev/null <"$proc/cmdline") || continue
        if [[ $title == *redis-server*everlock-test-$TESTKIT_RUN* ]]; then
            echo "still running, killed now: ${proc#/proc/} $title"
            kill -KILL "${proc#/proc/}" || true
            outcome=1
        fi
    done
    return $outcome
}
