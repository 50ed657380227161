# shellcheck shell=bash
# `./test --long stress`: repeats the suites that run in real time, on a busy machine. The summary counts the failures.

long_stress() {
    local rounds=${STRESS_ROUNDS:-5} busy=${STRESS_PROCESSES:-$((4 * $(getconf _NPROCESSORS_ONLN)))}
    local is_partial=1 suite filter='' has_npm='' round
    if [[ ! $rounds =~ ^[1-9][0-9]{0,2}$ || ! $busy =~ ^(0|[1-9][0-9]{0,3})$ ]]; then
        add_to_summary "FAILED         stress: set STRESS_ROUNDS to 1 to 999, and STRESS_PROCESSES to 0 to 9999"
        return
    fi
    for suite in ${STRESS_SUITES:-rust npm}; do
        case $suite in
            npm) needs "the npm package under stress" node npm && has_npm=1 ;;
            rust) filter+=" + (not ($simulated))" ;;
            *) filter+=" + binary($suite)" ;;
        esac
    done
    [ -z "$filter" ] || step "build the tests" build_tests 0 "${all_suites[@]}"
    has_failed "build the tests" && return

    start_busy_processes "$busy"
    for ((round = 1; round <= rounds; round++)); do
        add_to_summary "round $round of $rounds, beside $busy busy processes"
        if [ -n "$filter" ]; then
            real_time_tests default "${filter# + }"
            solo_tests default "${filter# + }"
        fi
        if [ -n "$has_npm" ]; then
            npm_tests test
            npm_tests test:solo
        fi
    done
    rm "$scratch/busy"
}

# They end when their file is removed, when this script is killed, or after a week.
start_busy_processes() {
    local process spin
    touch "$scratch/busy"
    for ((process = 0; process < $1; process++)); do
        while [ -e "$scratch/busy" ] && kill -0 $$ && ((SECONDS < 7 * 86400)); do
            for ((spin = 0; spin < 10000; spin++)); do :; done
        done >/dev/null 2>&1 &
    done
}
