# shellcheck shell=bash
# `./test --quick` and `./test AREA`, which share one incremental build.

quick_checks() {
    local is_partial=1
    step "lints" cargo clippy "${workspace_flags[@]}" --all-targets -- -D warnings
    step "lints of the suites with test = false" cargo clippy "${workspace_flags[@]}" --test '*' -- -D warnings
    step "build" build_tests 0 --lib --test conformance --test structure --test manual
    has_failed build && return
    real_time_tests default
    solo_tests default
    simulated_tests default
}

area_checks() {
    local is_partial=1 targets
    read -d '' -ra targets <<<"$(area_setting targets)"
    step "build" build_tests 0 "${targets[@]}"
    has_failed build && return
    step "lints" check_lints
    start simulations_of_area
    real_time_tests "area-$area"
    solo_tests "area-$area"
    finish simulations_of_area
}

simulations_of_area() {
    local swarm
    simulated_tests "area-$area"
    read -ra swarm <<<"$(area_setting swarm)"
    [ ${#swarm[@]} -eq 0 ] || step "swarm" nice -n 19 "$built/headcount-simulations" swarm "${swarm[@]}"
}

# Prints a setting that nextest does not have, from a comment in the area's profile.
area_setting() {
    sed -n "/^\[profile\.area-$area]/,/^\$/s/^# $1: //p" .config/nextest.toml
}
