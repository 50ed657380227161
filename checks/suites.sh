# shellcheck shell=bash
# Building, linting and running the Rust tests. A suite is a test target, or a crate with unit tests.

# Every build selects the whole workspace. With fewer packages, dependencies would get other features and be compiled
# again. Only the long part `bevy` compiles Bevy.
workspace_flags=(--workspace --exclude headcount-bevy --all-features --locked)
optimised_flags=(--profile long "${workspace_flags[@]}")

read -d '' -ra slow_tests <<<"$(grep -v '^#' checks/slow-tests)"
read -d '' -ra skip_slow <<<"$(printf -- '--skip %s\n' "${slow_tests[@]}")"
read -d '' -ra solo_names <<<"$(grep -v '^#' checks/solo-tests)"
read -d '' -ra skip_solo <<<"$(printf -- '--skip %s\n' "${solo_names[@]}")"
solo="(none()$(printf ' + test(%s)' "${solo_names[@]}"))"
nextest_config=.config/nextest.toml

# `cargo install` resolves a manifest without its dev-dependencies, which no other command does. It looks for the
# program afterwards, so asking for an unknown one stops it before it compiles anything.
check_installable() {
    local package output
    for package in runtime simulations; do
        output=$(cargo install --locked --path "$package" --all-features --root "$scratch/install" --bin unknown 2>&1)
        if [[ $output != *'no bin target named `unknown`'* ]]; then
            printf '%s\nerror: `cargo install` fails for %s/Cargo.toml\n' "$output" "$package"
            return 1
        fi
    done
}

# Huge pages save the compiler three quarters of its page faults.
with_huge_pages() {
    [ ! -d /sys/kernel/mm/transparent_hugepage ] || local -x MALLOC_CONF=thp:always,metadata_thp:always
    "$@"
}

# Runs a cargo command on the workspace, and keeps its warnings for `check_lints`.
build() {
    local niceness=$1 command=$2
    shift 2
    { with_huge_pages nice -n "$niceness" cargo "$command" --profile test --color never "${workspace_flags[@]}" "$@" 2>&1 >&3 |
        tee -a "$scratch/builds" >&2; } 3>&1
}

# Clippy runs as part of each build; see `rustc-wrapper`. Cargo repeats the warnings of crates that are up to date.
check_lints() {
    if grep -E '^warning: .* generated [0-9]+ warning' "$scratch/builds"; then
        echo "error: correct these warnings, which the build steps have printed"
        return 1
    fi
}

# The builds have all features, which hides code that is unused in `cargo run` and `cargo install`.
check_default_features() {
    local -x DEFAULT_FEATURES LINT_DIR=$scratch/lints RUSTDOC=$PWD/checks/lint-default-features
    DEFAULT_FEATURES=$(cargo tree --locked -p headcount --edges normal --prefix none --format '{p} ,{f},' | grep '^headcount') || return
    nice -n 19 cargo test "${workspace_flags[@]}" --no-fail-fast --doc
}

# Builds tests with this niceness, and lists their executables for `run_tests`.
build_tests() {
    build "$1" test "${@:2}" --no-run &&
        cargo nextest list "${workspace_flags[@]}" "${@:2}" --cargo-quiet \
            --list-type binaries-only --message-format json >"$scratch/binaries.json"
}

# Runs nextest with this niceness. With a list of executables it does not wait for cargo's lock, which a build may hold.
run_tests() {
    nice -n "$1" cargo nextest run --config-file "$nextest_config" --binaries-metadata "$scratch/binaries.json" "${@:2}"
}

# Runs the tests of a profile in .config/nextest.toml that match a filterset, except the slow ones.
run_profile() {
    run_tests "$1" --profile "$2" --filterset "$3" --no-tests pass "${@:4}" -- "${skip_slow[@]}"
}

# These suites need no real time. They use the processor while the others wait for timers and processes.
core='binary_id(headcount-presence)'
simulated="$core + binary_id(headcount-simulations) + binary(worlds) + binary(tutorial_simulation)"

simulated_tests() {
    PROPTEST_CASES=$core_cases step "tests of the presence core" run_profile 19 "$1" "$core"
    step "tests in virtual time" run_profile 19 "$1" "($simulated) - $core"
}

# These two take a profile, and optionally a filterset.
real_time_tests() {
    step "tests in real time" run_profile 0 "$1" "(${2:-not ($simulated)}) - $solo"
}

solo_tests() {
    step "tests with short timers, one at a time" run_profile 0 "$1" "(${2:-not ($simulated)}) & $solo" --test-threads 1
}

# Compares the crates with runtime/tests/released/api. Further crates, and --freeze, are passed to the check.
check_api() {
    local -x API_JSON_DIR=$scratch/api RUSTDOC=$PWD/runtime/tests/api/rustdoc-json
    nice -n 19 cargo test "${workspace_flags[@]}" --doc || return
    if [ "${1:-}" = headcount_bevy ]; then
        cargo test --profile dev --locked -p headcount-bevy --doc || return
    fi
    python3 -B runtime/tests/api/check.py "$API_JSON_DIR" headcount headcount_simulations "$@"
}
