# shellcheck shell=bash
# Steps, their timeouts and the summary.

logs=$(mktemp -d)
: >"$logs/summary"
# Each running step records the id of its process group in $logs.
trap 'kill -- $(jobs -p) $(cat "$logs"/group.* 2>/dev/null) 2>/dev/null; rm -rf "$logs"' EXIT
trap 'exit 130' INT TERM

# Seconds after which a step counts as hung.
step_timeout=1800
if [ "$mode" = --long ]; then
    step_timeout=43200
fi

add_to_summary() {
    printf '%s\n' "$1" >>"$logs/summary"
}

# Runs a command in a process group that is killed when it exits. A server left behind by a failed test would
# otherwise keep the output open, and this script would wait forever.
run_in_process_group() (
    set -m
    "$@" </dev/null &
    group=$!
    { sleep "$step_timeout" && echo "error: timed out after $step_timeout s" && kill -KILL -- "-$group"; } &
    watchdog=$!
    disown "$watchdog"
    set +m
    echo "-$group" >"$logs/group.$group"
    trap 'kill -KILL -- "-$group" "-$watchdog" 2>/dev/null; rm -f "$logs/group.$group"' EXIT
    trap 'exit 130' INT TERM
    wait "$group"
)

# Runs a step, shows its output, and records its result.
step() {
    local name=$1 start=$SECONDS outcome=ok log TIMEFORMAT='%0U + %0S'
    shift
    log=$(mktemp "$logs/step.XXXXXX")
    printf '\n== %s: %s\n' "$name" "$*"
    { time run_in_process_group "$@" 2>&1 | tee "$log"; } 2>"$log.cpu"
    case $? in
        0) ;;
        130) exit 130 ;; # Ctrl-C
        *) outcome=FAILED ;;
    esac
    add_to_summary "$(printf '%-8s %4ss  %4ss CPU  %s' "$outcome" "$((SECONDS - start))" "$(($(tail -n 1 "$log.cpu")))" "$name")"
}

has_failed() {
    grep -q "^FAILED.*  $1\$" "$logs/summary"
}

# Succeeds when a command fails.
fails() {
    ! "$@"
}

# Starts a function that runs steps beside the others. Its output is held back until `finish`.
start() {
    "$@" >"$logs/$1.output" &
    echo $! >"$logs/$1.pid"
}

finish() {
    printf '\n== waiting for %s\n' "$1"
    wait "$(cat "$logs/$1.pid")" || add_to_summary "FAILED         $1 was interrupted"
    cat "$logs/$1.output"
}

# Prints the steps' results, a remark if one is given, and the totals of cargo, nextest and Node.js.
summary() {
    printf '\n== summary (%ss)\n' "$SECONDS"
    cat "$logs/summary"
    [ $# -eq 0 ] || printf '\n%s\n\n' "$1"
    awk '/^test result:/ || /^ +Summary \[/ {
            for (i = 2; i <= NF; i++) {
                if ($i ~ /^passed/) passed += $(i - 1)
                if ($i ~ /^(failed|timed)/) failed += $(i - 1)
            }
        }
        /^(# |ℹ )pass / { passed += $3 }
        /^(# |ℹ )(fail|cancelled) / { failed += $3 }
        END { printf "%d passed, %d failed\n", passed, failed }' "$logs"/step.*
    if [ "${CI:-}" = true ] && grep -q '^SKIPPED' "$logs/summary"; then
        echo "error: CI must skip no step; install what the summary names"
        return 1
    fi
    ! grep -q '^FAILED' "$logs/summary"
}
