# shellcheck shell=bash
# Steps, their logs and timeouts, and the summary.

logs=$target/test-logs/$(date +%Y%m%d-%H%M%S)-$$
scratch=$(mktemp -d)
mkdir -p "$logs"
touch "$logs/summary" "$logs/failures" "$logs/findings" "$logs/known"
trap 'rm -rf "$scratch"' EXIT
trap interrupt HUP INT TERM

# Seconds after which a step counts as hung. Outside CI, other programs may have most of the processor time.
if [ "$mode" = --long ]; then
    step_timeout=43200
elif [ "${CI:-}" = true ]; then
    step_timeout=1800
else
    step_timeout=7200
fi
# Seconds in which a test runner can report its unfinished tests, between SIGTERM and SIGKILL.
stop_timeout=3

add_to_summary() {
    printf '%s\n' "$1" >>"$logs/summary"
}

# Runs a step, shows its output, and records its result.
step() {
    local name=$1 start=$SECONDS outcome=ok log state
    shift
    log=$(new_log "$name")
    state=$(mktemp -d "$scratch/step.XXXXXX")
    describe_step "$name" "$log" "$@" >"$state/description"
    printf '\n== %s: %s\n' "$name" "$(echo "$*" | sed -E 's/(.{200}).+/\1.../')"
    if ! run_in_process_group "$state" "$log" "$@" || has_run_no_test "$log"; then
        if list_failures "$state/description" "$log" | without_open_failures "$logs/known" >"$state/failures" &&
            [ ! -s "$state/failures" ]; then
            outcome=KNOWN
        elif [ -n "${is_search:-}" ]; then
            outcome=FOUND
            cat "$state/failures" >>"$logs/findings"
        else
            outcome=FAILED
            # Standard error is never held back, so even a run that is killed has shown this.
            tee -a "$logs/failures" <"$state/failures" | print_failures FAILED >&2
        fi
    fi
    add_to_summary "$(printf '%-8s %4ss  %4ss CPU  %s' "$outcome" "$((SECONDS - start))" "$(($(grep -F ' + ' "$state/cpu")))" "$name")"
    rm -r "$state"
}

# A test runner succeeds if its filter matches nothing, as after a test was renamed or marked as slow.
has_run_no_test() {
    [ "$(count_tests "$1")" = "0 passed, 0 failed" ] && echo "error: this step ran no test" | tee -a "$1"
}

# Prints the totals of cargo, nextest and Node.js in these logs, if any of them has run.
count_tests() {
    awk '/^test result:/ || /^ +Summary \[/ {
            has_run = 1
            for (i = 2; i <= NF; i++) {
                if ($i ~ /^passed/) passed += $(i - 1)
                if ($i ~ /^(failed|timed)/) failed += $(i - 1)
            }
        }
        /^(# |ℹ )pass / { has_run = 1; passed += $3 }
        /^(# |ℹ )(fail|cancelled) / { failed += $3 }
        END { if (has_run) printf "%d passed, %d failed\n", passed, failed }' "$@"
}

new_log() {
    local stem suffix='' count=1
    stem=$logs/$(printf '%.60s' "$1" | tr -cs '[:alnum:]' -)
    while [ -e "$stem$suffix.log" ]; do suffix=-$((++count)); done
    echo "$stem$suffix.log"
}

# Runs a command in a process group that is killed when it exits. A server left behind by a failed test would
# otherwise keep the output open, and this script would wait forever. Bash handles signals during `wait`, but not
# during a pipeline.
run_in_process_group() {
    local state=$1 log=$2 copier group watchdog status TIMEFORMAT='%0U + %0S'
    shift 2
    mkfifo "$state/output"
    (trap '' HUP INT TERM && exec tee "$log" <"$state/output") &
    copier=$!
    set -m
    # The trap makes this shell wait while the command handles SIGTERM, and then fail.
    { trap 'exit 143' TERM && time { ("$@") 2>&1; }; } </dev/null >"$state/output" 2>"$state/cpu" &
    group=$!
    { sleep "$step_timeout" && echo "error: timed out after $step_timeout s" && stop_groups "-$group"; } >"$state/output" 2>&1 &
    watchdog=$!
    disown "$watchdog"
    set +m
    echo "-$group -$watchdog" >"$state/groups"
    wait "$group"
    status=$?
    kill -KILL -- "-$group" "-$watchdog" 2>/dev/null
    wait "$copier"
    return "$status"
}

stop_groups() {
    kill -TERM -- "$@"
    sleep "$stop_timeout"
    kill -KILL -- "$@"
} 2>/dev/null

# Ends the run on a signal, and reports all that is known so far.
interrupt() {
    local file name log
    trap '' HUP INT TERM
    # shellcheck disable=SC2046 # each word is an id
    stop_groups $(cat "$scratch"/*.pid "$scratch"/step.*/groups 2>/dev/null)
    cat "$scratch"/*.output 2>/dev/null
    for file in "$scratch"/step.*/description; do
        [ -e "$file" ] || continue
        { read -r name && read -r log; } <"$file"
        echo "error: the run was ended during this step" >>"$log"
        list_failures "$file" "$log" >>"$logs/failures"
        add_to_summary "ENDED                      $name"
    done
    summary
    exit 130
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
    "$@" >"$scratch/$1.output" &
    echo $! >"$scratch/$1.pid"
}

finish() {
    printf '\n== waiting for %s\n' "$1"
    wait "$(cat "$scratch/$1.pid")" || add_to_summary "FAILED         $1 was interrupted"
    cat "$scratch/$1.output"
    rm "$scratch/$1.pid" "$scratch/$1.output"
}

# Prints the steps' results, a remark if one is given, the totals and the failures.
summary() {
    printf '\n== summary (%ss); the logs are in %s\n' "$SECONDS" "${logs#"$PWD/"}"
    cat "$logs/summary"
    [ $# -eq 0 ] || printf '\n%s\n\n' "$1"
    count_tests "$logs"/*.log
    print_failures KNOWN <"$logs/known"
    print_failures FOUND <"$logs/findings"
    print_failures FAILED <"$logs/failures"
    if [ "${CI:-}" = true ] && grep -q '^SKIPPED' "$logs/summary"; then
        echo "error: CI must skip no step; install what the summary names"
        return 1
    fi
    ! grep -q '^FAILED' "$logs/summary"
}
