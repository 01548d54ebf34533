# Runs the steps of scripts/test, one after the other or side by side, and adds up their results.
# shellcheck shell=bash

work=$(mktemp -d)
# The output of the test runners, for the count at the end.
log=$work/tests
# The process groups of the steps in the background, and their number so far.
background=()
begun=0
# Whether a missing tool fails its step.
needs_all_tools=${CI:-}
touch "$log" "$work"/{failed,skipped,times}
trap clean_up EXIT

# step NAME COMMAND…: runs the command and notes its outcome and duration.
step() {
    local name=$1 started=$SECONDS outcome=ok
    shift
    echo "==> $name"
    if ! "$@"; then
        outcome=FAILED
        echo "failed: $name" >>"$work/failed"
    fi
    echo "<== $name: $outcome ($((SECONDS - started)) s)" | tee -a "$work/times"
    echo
}

# in_background NICENESS COMMAND…: runs steps beside the others. With a niceness of 19, they only use the CPU while the
# others wait for servers. `join_background` prints their output.
in_background() {
    local niceness=$1 output=$work/background-$begun
    shift
    # With a process group of their own, `clean_up` can end all of their processes.
    set -m
    (
        renice -n "$niceness" -p "$BASHPID" >/dev/null || true
        log=$output-tests "$@"
    ) </dev/null >"$output" 2>&1 &
    background[begun++]=$!
    set +m
}

# await_latest COUNT: waits until the steps that were last put in the background have ended.
await_latest() {
    local i
    for ((i = begun - $1; i < begun; i++)); do
        while kill -0 "${background[i]}" 2>/dev/null; do sleep 1; done
    done
}

# Waits for the steps in the background, and prints their output.
join_background() {
    local i output
    for i in "${!background[@]}"; do
        wait "${background[i]}" || echo "failed: steps in the background" >>"$work/failed"
        unset 'background[i]'
        output=$work/background-$i
        cat "$output"
        if [[ -f $output-tests ]]; then cat "$output-tests" >>"$log"; fi
    done
}

# logged COMMAND…: runs a test runner, and keeps its output for the count at the end.
logged() {
    "$@" 2>&1 | tee -a "$log"
}

# skip TOOL: reports a check that can't run. It fails if all tools are needed.
skip() {
    if [[ -n $needs_all_tools ]]; then
        echo "failed: $1 is missing. Install it, or micromamba, and run scripts/test again" | tee -a "$work/failed"
        return 1
    fi
    echo "skipped: $1 is not installed" | tee -a "$work/skipped"
}

# Adds up the summaries of the test runners.
finish() {
    local passed failed skipped
    read -r passed failed skipped < <(sed $'s/\x1b\\[[0-9;]*m//g' "$log" | awk '
        function before(word) { return match($0, "[0-9]+ " word) ? substr($0, RSTART, RLENGTH) + 0 : 0 }
        # cargo-nextest. A test that ran and did not pass has failed or timed out. Those that it calls skipped
        # belong to other parts.
        /^ *Summary \[/ {
            passed += before("passed")
            failed += before("tests? run") - before("passed")
        }
        # The examples in the documentation.
        /^test result: / { passed += before("passed"); failed += before("failed"); skipped += before("ignored") }
        # pytest, Go and Maven.
        /^[0-9]+ (passed|failed).* in [0-9.]+s/ { passed += before("passed"); failed += before("failed") }
        /^ *--- PASS: / { passed++ }
        /^ *--- FAIL: / { failed++ }
        /^.[A-Z]+. Tests run: .*Skipped: [0-9]+$/ { passed += $4 - $6 - $8 - $10; failed += $6 + $8 }
        # node.
        NF == 3 && $3 ~ /^[0-9]+$/ { of_node[$2] += $3 }
        END { print passed + of_node["pass"], failed + of_node["fail"], skipped + of_node["skipped"] }')
    # A step may fail without a count, such as the build.
    if [[ -s $work/failed ]] && ((failed == 0)); then failed=1; fi
    cat "$work/times"
    if [[ -s $work/failed ]]; then
        # A long log may be cut, so its end repeats the causes.
        grep -E -m 10 -A 3 'panicked at|^FAILURE|^chaos: FAILED|^✖|--- FAIL|^FAILED ' "$log" | cut -c 1-300 || true
        cat "$work/failed"
    fi
    cat "$work/skipped"
    echo "$((skipped + $(wc -l <"$work/skipped"))) skipped, $SECONDS s in all"
    echo "$passed passed, $failed failed"
    [[ ! -s $work/failed ]]
}

clean_up() {
    local group
    for group in ${background[@]+"${background[@]}"}; do kill -- "-$group" 2>/dev/null || true; done
    rm -rf "$work"
    remove_policy
}
