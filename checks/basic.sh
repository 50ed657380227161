# shellcheck shell=bash
# `./test`: one unoptimised build of the workspace's default members, with nothing but cargo.

basic_flags=(--profile dev --features simulations --locked)
basic_suites=(--test conformance --test nodes --test requests --test rooms)
# A filterset of the tests that `./test --rest` need not repeat.
passed_tests=$target/tmp/passed-tests

basic_checks() {
    rm -f "$passed_tests"
    step "the README's examples share the demo's build" check_shared_build
    step "build" with_huge_pages build_basic
    has_failed build && return
    start basic_unit_tests
    basic_node_tests "tests on real nodes" "${skip_solo[@]}"
    readme_examples
    finish basic_unit_tests
    basic_node_tests "tests with short timers, one at a time" --test-threads 1 "${solo_names[@]}"
    has_failed '.*' || list_passed_tests >"$passed_tests"
}

basic_node_tests() {
    step "$1" cargo test "${basic_flags[@]}" "${basic_suites[@]}" --no-fail-fast -- "${skip_slow[@]}" "${@:2}"
}

build_basic() {
    cargo test "${basic_flags[@]}" --lib "${basic_suites[@]}" --no-run &&
        cargo build "${basic_flags[@]}" --bins --examples
}

# They keep the normal priority, because with the lowest they would starve on a busy machine.
basic_unit_tests() {
    PROPTEST_CASES=$core_cases step "unit tests" \
        cargo test "${basic_flags[@]}" --lib --no-fail-fast -- "${skip_slow[@]}"
}

# The list comes from the logs, because the features and `redis-server` decide which tests run. It omits the unit tests
# outside the presence core, which `--full` runs with more random cases.
list_passed_tests() {
    awk '/^ +Running / {
            suite = $NF
            gsub(/.*\/|-[0-9a-f]+\)$/, "", suite)
            is_listed = $2 != "unittests" || suite == "headcount_presence"
        }
        is_listed && /^test .* ok$/ { names[suite] = names[suite] "|" $2 }
        END {
            print "none()"
            for (suite in names) print "+ binary(=" suite ") & test(/^(" substr(names[suite], 2) ")$/)"
        }' "$logs"/*.log
}

readme_examples() {
    step "demo" "$built/headcount" demo --seconds 12
    step "example: hello" "$built/examples/hello"
    step "scripts" run_scripts
    step "example: seats" env HEADCOUNT_SIMULATION_SEEDS=1..3 "$built/examples/seats"
    step "example: seats, with a bug that must be found" fails "$built/examples/seats" --with-a-bug
}

run_scripts() {
    local script
    for script in examples/scripts/*.txt; do
        "$built/examples/simulate" "$script" || return
    done
}

# Cargo compiles a crate again, and all that depend on it, if another command enables other features of it.
check_shared_build() {
    local demo examples
    demo=$(list_features --edges normal,build) &&
        examples=$(list_features -p headcount-quickstart --features simulations) &&
        diff <(echo "$demo") <(echo "$examples")
}

list_features() {
    cargo tree --locked --prefix none --format '{p} {f}' "$@" |
        sed -E '/^(headcount-quickstart|headcount-simulations|$)/d; s/ \(\*\)$//' | sort -u
}

not_in_basic_checks() {
    has redis-server || echo "The cases that need redis-server were ignored, because it is not installed."
    echo "./test --full adds formatting, lints and doctests, the Redis backend and the Redis port, the CLI, hosted matches,"
    echo "random simulations, the npm package, the other examples, and the programs and data of earlier releases."
}
