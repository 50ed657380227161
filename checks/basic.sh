# shellcheck shell=bash
# `./test`: one unoptimised build of the workspace's default members, with nothing but cargo.

basic_flags=(--profile dev --features simulations --locked)
basic_suites=(--test conformance --test nodes --test requests --test rooms)

basic_checks() {
    step "the README's examples share the demo's build" check_shared_build
    step "build" build_basic
    has_failed build && return
    start basic_unit_tests
    step "tests on real nodes" cargo test "${basic_flags[@]}" "${basic_suites[@]}" --no-fail-fast -- "${skip_slow[@]}"
    readme_examples
    finish basic_unit_tests
}

build_basic() {
    cargo test "${basic_flags[@]}" --lib "${basic_suites[@]}" --no-run &&
        cargo build "${basic_flags[@]}" --bins --examples
}

basic_unit_tests() {
    PROPTEST_CASES=$core_cases step "unit tests" \
        nice -n 19 cargo test "${basic_flags[@]}" --lib --no-fail-fast -- "${skip_slow[@]}"
}

readme_examples() {
    step "demo" "$built/headcount" demo --seconds 12
    step "example: hello" "$built/examples/hello"
    step "example: seats" env HEADCOUNT_SIMULATION_SEEDS=1..3 "$built/examples/seats"
    step "example: seats, with a bug that must be found" fails "$built/examples/seats" --with-a-bug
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
