# shellcheck shell=bash
# `./test AREA`: the tests that the file `test-areas` assigns to one area.

area_checks() {
    local suite rest libraries='' targets=() simulated=() timed=()
    while read -r _ suite rest; do
        case $suite in
            headcount) libraries=--lib targets+=(--bin headcount) ;;
            headcount_*) libraries=--lib ;;
            headcount-simulations) targets+=(--bin "$suite") ;;
            swarm) targets+=(--test program) ;; # which needs the simulator's CLI
            *) targets+=(--test "$suite") ;;
        esac
        if is_simulated "$suite"; then simulated+=("$suite $rest"); else timed+=("$suite $rest"); fi
    done < <(grep "^$area " test-areas)
    targets+=(${libraries:+"$libraries"})
    step "build" build_suites 0 "${targets[@]}"
    grep -q '^FAILED.* build$' "$logs/summary" && return
    step "lints" check_lints

    start simulations_of_area "${simulated[@]}"
    run_lines "${timed[@]}"
    finish simulations_of_area
}

simulations_of_area() {
    run_lines "$@"
    if [ "$area" = released ] && needs "the released API" python3; then
        step "the released API" check_api
    fi
}

run_lines() {
    local line words
    for line; do
        read -ra words <<<"$line"
        case ${words[0]} in
            redis | differential) has redis-server || continue ;;
        esac
        step "${words[0]}" run_line "${words[@]}"
    done
}

# Runs a line of test-areas.
run_line() {
    local suite=$1 known tests module status=0
    shift
    if [ "$suite" = swarm ]; then
        nice -n 19 "$built/headcount-simulations" swarm "$@"
        return
    fi
    known=$(run_suite "$suite" --list | select_tests "$suite" | cut -d ' ' -f 1) || return
    for module; do
        if ! grep -qxF "$module" <<<"$known"; then
            echo "error: the suite $suite has no test in $module; correct the file test-areas"
            status=1
        fi
    done
    read -d '' -ra tests <<<"$(run_default_tests "$suite" --list | select_tests "$suite" | cut -d ' ' -f 2)"
    [ ${#tests[@]} -eq 0 ] || run_suite "$suite" --exact "${tests[@]}" || status=1
    return "$status"
}

# Reads a suite's list of tests, and prints the module and the name of each that belongs to the area.
select_tests() {
    awk -v area="$area" -v suite="$1" '
        NR == FNR { if ($2 == suite) for (i = 3; i <= NF; i++) owner[$i] = $1; next }
        sub(/: test$/, "") {
            module = $0
            while (module != "*" && !(module in owner)) if (!sub(/::[^:]*$/, "", module)) module = "*"
            if (owner[module] == area) print module, $0
        }' test-areas -
}
