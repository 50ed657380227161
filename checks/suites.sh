# shellcheck shell=bash
# Building, linting and running the Rust tests. A suite is a test target, or a crate with unit tests.

# Every build selects the whole workspace. With fewer packages, dependencies would get other features and be compiled
# again. Only the long part `bevy` compiles Bevy.
workspace_flags=(--workspace --exclude headcount-bevy --all-features --locked)
optimised_flags=(--profile long "${workspace_flags[@]}")

read -d '' -ra slow_tests <<<"$(grep -v '^#' checks/slow-tests)"

# The tests that start redis-server, besides the suites `redis` and `differential`.
redis_tests=(
    redis::
    import::
    redis_storage::
    a_round_trip_through_redis
    an_export_or_import_during_an_outage
    a_node_over_a_redis_has_the_replies
    an_import_takes_its_flags
    an_import_copies_fractional_scores
    the_backup_of_the_release_is_exported
)

# Flags that skip those tests, if redis-server is missing.
skip_redis=()
check_for_redis() {
    needs "the tests that start Redis" redis-server || skip_redis=("${redis_tests[@]/#/--skip=}")
}

# `cargo install` resolves a manifest without its dev-dependencies, which no other command does. It looks for the
# program afterwards, so asking for an unknown one stops it before it compiles anything.
check_installable() {
    local package output
    for package in runtime simulations; do
        output=$(cargo install --locked --path "$package" --all-features --root "$logs/install" --bin unknown 2>&1)
        if [[ $output != *'no bin target named `unknown`'* ]]; then
            printf '%s\nerror: `cargo install` fails for %s/Cargo.toml\n' "$output" "$package"
            return 1
        fi
    done
}

# Runs a cargo command on the workspace, and keeps its warnings for `check_lints`.
build() {
    local niceness=$1 command=$2
    shift 2
    # Huge pages save the compiler three quarters of its page faults.
    [ ! -d /sys/kernel/mm/transparent_hugepage ] || local -x MALLOC_CONF=thp:always,metadata_thp:always
    { nice -n "$niceness" cargo "$command" --profile test --color never "${workspace_flags[@]}" "$@" 2>&1 >&3 |
        tee -a "$logs/builds" >&2; } 3>&1
}

# Clippy runs as part of each build; see `rustc-wrapper`. Cargo repeats the warnings of crates that are up to date.
check_lints() {
    if grep -E '^warning: .* generated [0-9]+ warning' "$logs/builds"; then
        echo "error: correct these warnings, which the build steps have printed"
        return 1
    fi
}

# The builds have all features, which hides code that is unused in `cargo run` and `cargo install`.
check_default_features() {
    local -x DEFAULT_FEATURES LINT_DIR=$logs/lints RUSTDOC=$PWD/checks/lint-default-features
    DEFAULT_FEATURES=$(cargo tree --locked -p headcount --edges normal --prefix none --format '{p} ,{f},' | grep '^headcount') || return
    nice -n 19 cargo test "${workspace_flags[@]}" --no-fail-fast --doc
}

# Builds tests with this niceness, and records the suite, the executable and the package's directory of each.
build_suites() {
    local package='"manifest_path":"([^"]*)/Cargo.toml"' suite='"target":\{[^}]*"name":"([^"]*)"'
    local is_test='"profile":\{[^}]*"test":true' executable='"executable":"([^"]*)"' tab=$'\t'
    build "$1" test "${@:2}" --no-run --message-format json-render-diagnostics |
        sed -nE "s#.*$package.*$suite.*$is_test.*$executable.*#\\2$tab\\3$tab\\1#p" | sort >"$logs/suites" || return
    if [ ! -s "$logs/suites" ]; then
        echo "error: found no test in cargo's messages; adapt build_suites to their format"
        return 1
    fi
}

# The suites that have been built, and can run here.
list_suites() {
    cut -f 1 "$logs/suites" | sort -u | if has redis-server; then cat; else grep -vxE 'redis|differential'; fi
}

# These suites need no real time. They use the processor while the others wait for timers and processes.
is_simulated() {
    case $1 in
        headcount_presence | headcount_simulations | tutorial_simulation | worlds | swarm) ;;
        *) return 1 ;;
    esac
}

# Runs a suite with these arguments. It needs no cargo, whose lock a build may hold meanwhile.
run_suite() {
    local suite=$1 name executable directory niceness=0 status=
    shift
    ! is_simulated "$suite" || niceness=19
    [ "$suite" != headcount_presence ] || local -x PROPTEST_CASES=$core_cases
    # The library `headcount` and the CLI have the same name.
    while IFS=$'\t' read -r name executable directory; do
        [ "$name" = "$suite" ] || continue
        status=${status:-0}
        (
            cd "$directory" || exit
            CARGO_PKG_NAME=$(awk -F '"' '/^name = / { print $2; exit }' Cargo.toml) CARGO_MANIFEST_DIR=$directory \
                nice -n "$niceness" "$executable" "$@" </dev/null
        ) || status=1
    done <"$logs/suites"
    [ -n "$status" ] || echo "error: the suite $suite has not been built" >&2
    return "${status:-1}"
}

run_default_tests() {
    run_suite "$@" "${slow_tests[@]/#/--skip=}" "${skip_redis[@]}"
}

# Compares the crates with runtime/tests/released/api. Further crates, and --freeze, are passed to the check.
check_api() {
    local -x API_JSON_DIR=$logs/api RUSTDOC=$PWD/runtime/tests/api/rustdoc-json
    nice -n 19 cargo test "${workspace_flags[@]}" --doc || return
    if [ "${1:-}" = headcount_bevy ]; then
        cargo test --profile dev --locked -p headcount-bevy --doc || return
    fi
    python3 -B runtime/tests/api/check.py "$API_JSON_DIR" headcount headcount_simulations "$@"
}
