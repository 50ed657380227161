# shellcheck shell=bash
# Building, linting and running the Rust tests. A suite is a test target, or a crate with unit tests.

# Every build selects the whole workspace. With fewer packages, dependencies would get other features and be compiled
# again. Only the long part `bevy` compiles Bevy.
package_flags=(--workspace --exclude headcount-bevy --all-features --locked)
workspace_flags=(--profile full "${package_flags[@]}")
optimised_flags=(--profile long "${package_flags[@]}")
# `--tests` would omit the targets with `test = false`, even if they are named. `structure.rs` checks the examples.
all_suites=(--lib --bin 'headcount*' --test '*' --example game --example lobby)

read -d '' -ra solo_names <<<"$(grep -v '^#' checks/solo-tests)"
solo="(none()$(printf ' + test(%s)' "${solo_names[@]}"))"
nextest_config=.config/nextest.toml
# Whether only some suites or areas are selected.
is_partial=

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
    { with_huge_pages nice -n "$niceness" cargo "$command" --color never "${workspace_flags[@]}" "$@" 2>&1 >&3 |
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
        cargo nextest list --cargo-profile full "${package_flags[@]}" "${@:2}" --cargo-quiet \
            --list-type binaries-only --message-format json >"$scratch/binaries.json"
}

# Prints the executables that `build_tests` has listed.
test_programs() {
    grep -o '"binary-path":"[^"]*"' "$scratch/binaries.json" | cut -d '"' -f 4
}

# Prints the names of an executable's tests. Further arguments select them.
list_tests() {
    "$@" --list | sed -n 's/: test$//p'
}

# Reads executables, and prints their tests with `#[ignore = "slow"]`. No runner can select by that reason, and an
# executable prints it only when it skips the test.
list_slow_tests() {
    local program ignored
    # The executable of a procedural macro needs cargo's library path.
    grep -v /macro_harness- | while read -r program; do
        read -d '' -ra ignored <<<"$(list_tests "$program" --ignored)"
        [ ${#ignored[@]} -eq 0 ] || "$program" --exact "${ignored[@]}"
    done | sed -n 's/^test \([^ ]*\) .*ignored, slow$/\1/p'
}

# Runs nextest with this niceness. With a list of executables it does not wait for cargo's lock, which a build may hold.
run_tests() {
    nice -n "$1" cargo nextest run --config-file "$nextest_config" --binaries-metadata "$scratch/binaries.json" "${@:2}"
}

# A step with the tests of a profile in .config/nextest.toml that match a filterset. A partial run omits it if there
# are none.
profile_step() {
    local name=$1 niceness=$2 selection=(--profile "$3" --filterset "$4") listed
    if [ -n "$is_partial" ]; then
        listed=$(cargo nextest list --binaries-metadata "$scratch/binaries.json" "${selection[@]}") && [ -z "$listed" ] && return
    fi
    step "$name" run_tests "$niceness" "${selection[@]}" "${@:5}"
}

# These suites need no real time. They use the processor while the others wait for timers and processes.
core='binary_id(headcount-presence)'
simulated="$core + binary_id(headcount-simulations) + binary(/^(simulated|worlds|tutorial_simulation)$/)"

simulated_tests() {
    # `./test` has run the same cases.
    [ "$1" = rest ] || PROPTEST_CASES=$core_cases profile_step "tests of the presence core" 19 "$1" "$core"
    profile_step "tests in virtual time" 19 "$1" "($simulated) - $core"
}

# These two take a profile, and optionally a filterset.
real_time_tests() {
    profile_step "tests in real time" 0 "$1" "(${2:-not ($simulated)}) - $solo"
}

solo_tests() {
    profile_step "tests with short timers, one at a time" 0 "$1" "(${2:-not ($simulated)}) & $solo" --test-threads 1
}
