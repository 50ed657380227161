# shellcheck shell=bash
# `./test`: `cargo test` and the README's examples, which share one unoptimised build with the demo.

# A filterset of the tests that `./test --rest` need not repeat.
passed_tests=$target/tmp/passed-tests

basic_checks() {
    rm -f "$passed_tests"
    step "the tests and the README's examples share the demo's build" check_shared_build
    step "build" with_huge_pages build_basic
    has_failed build && return
    step "cargo test" cargo test --locked --no-fail-fast
    readme_examples
    has_failed '.*' || list_passed_tests >"$passed_tests"
}

build_basic() {
    cargo test --locked --no-run && cargo build --locked --features simulations --examples
}

# The list comes from the logs, because the features and `redis-server` decide which tests run. It omits the unit tests,
# which `--full` runs with more random cases.
list_passed_tests() {
    awk '/^ +Running / {
            suite = $NF
            gsub(/.*\/|-[0-9a-f]+\)$/, "", suite)
            is_listed = $2 != "unittests"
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
    local tests demo examples
    tests=$(list_features) &&
        demo=$(list_features --edges normal,build) &&
        examples=$(list_features -p headcount-quickstart --features simulations) || return
    if printf '%s\n' "$demo" "$examples" | grep -vxF "$tests" || grep -vxF "$examples" <<<"$demo"; then
        echo "error: the demo, the examples and the tests enable different features of these; see examples/quickstart/Cargo.toml"
        return 1
    fi
}

list_features() {
    cargo tree --locked --prefix none --format '{p} {f}' "$@" | sed -E '/^(headcount-quickstart|$)/d; s/ \(\*\)$//' | sort -u
}

not_in_basic_checks() {
    has redis-server || echo "The cases that need redis-server were ignored, because it is not installed."
    echo "./test --full adds formatting, lints and doctests, the Redis backend and the Redis port, the CLI, hosted matches,"
    echo "random simulations, the npm package, the other examples, and the frozen programs and stored data."
}
