# shellcheck shell=bash
# The simulated tests with other random draws. All other steps use offset 0, so they give the same result every time.

search_seconds=180
# It differs between commits, and repeats for each.
commit_number=$((16#$(git rev-parse --short=8 HEAD 2>/dev/null || echo 1)))
# The modules of the targets `simulated` and `worlds` that test presence, pub/sub and membership.
centre=(healing:: membership:: messaging:: persistence:: timers::)

# A finding is reported with its command. It is rarely caused by the last change, so it does not fail the run.
search() {
    local -x HEADCOUNT_SIMULATION_OFFSET=$commit_number
    local is_search=1 others
    # The simulator's own tests expect their planted bugs in certain seeds.
    read -ra others <<<"$(printf -- '--skip %s ' "${centre[@]}" exploration:: simulator::)"
    start search_centre
    step "search: new plans in the core world" \
        nice -n 19 "$built/headcount-simulations" swarm --from "$commit_number" --seeds 4 --nodes 5 --minutes 2
    step "search: the other simulated tests" run_for_a_while "${others[@]}"
    finish search_centre
}

search_centre() {
    step "search: the centre" run_for_a_while "${centre[@]}"
}

# Runs the simulated tests that the arguments select, until the time is up. Each commit begins with another one.
run_for_a_while() {
    local end=$((SECONDS + search_seconds)) list first
    list=$(mktemp "$scratch/search.XXXXXX")
    list_simulated_tests "$@" >"$list" && first=$((commit_number % $(wc -l <"$list"))) || return
    awk -v first="$first" '(NR == FNR) == (FNR > first)' "$list" "$list" | run_each "$list.failed" &
    while ((SECONDS < end)) && kill -0 $! 2>/dev/null; do sleep 1; done
    [ ! -e "$list.failed" ]
}

# Prints the name and the executable of each test, unless it is ignored for another reason than being slow.
list_simulated_tests() {
    local program excluded
    test_programs | grep -E '/(simulated|worlds)-[0-9a-f]+$' | while read -r program; do
        excluded=$(list_tests "$program" --ignored | grep -vxF "$(list_slow_tests <<<"$program")")
        list_tests "$program" "$@" | grep -vxF "$excluded" | awk -v program="$program" '{ print $0, program }'
    done
    return 0
}

# Prints a test's output when it has ended, so that the one that is stopped leaves none.
run_each() {
    local name program output
    while read -r name program; do
        output=$(nice -n 19 "$program" --include-ignored --exact "$name" 2>&1) || touch "$1"
        printf '     Running tests (%s)\n%s\n' "$program" "$output"
    done
}

# Before a release, a finding is a failure.
long_offsets() {
    local offset
    step "no open failure loses data" fails grep -x 'loses_data = true' "$open_failures"
    for ((offset = 1000; offset <= 1000 * ${OFFSETS:-20}; offset += 1000)); do
        HEADCOUNT_SIMULATION_OFFSET=$offset step "the centre's simulated tests, with offset $offset" \
            cargo test "${optimised_flags[@]}" --no-fail-fast --test simulated --test worlds -- --include-ignored "${centre[@]}"
    done
}
