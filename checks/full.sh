# shellcheck shell=bash
# `./test --full`, `./test --slow` and `./test --rest`.

convergence_cases=96
# Each commit runs one share of simulations/regressions.toml.
regression_shares=6
convergence="$core & test(/converge|::oracle::/)"
# These take as long as all other slow tests together. The long part `slow` runs them all.
slowest='test(regression_seeds_pass::) + test(ten_thousand_restarts) + test(command_pairs::concurrent_pairs)'

# Tests in real time mostly wait, so two groups of them run at once. Builds and simulations have the lowest priority,
# and use the processor time that remains. The argument is a profile of nextest.
full_checks() {
    local profile=$1
    build_programs
    start client_checks
    start example_checks
    step "build the tests" build_tests 19 "${all_suites[@]}"
    start static_checks
    start simulated_checks
    finish example_checks
    real_time_suites
    finish client_checks
    solo_tests "$profile"
    ! has node npm || npm_tests test:solo
    finish static_checks
    finish simulated_checks
}

remaining_checks() {
    if [ ! -s "$passed_tests" ]; then
        add_to_summary "FAILED         ./test must pass before ./test --rest; run that, or ./test --full"
        return
    fi
    # The filterset is too long for an argument.
    nextest_config=$scratch/nextest.toml
    cp .config/nextest.toml "$nextest_config"
    printf '[profile.rest]\ndefault-filter = """not (%s)"""\n' "$(cat "$passed_tests")" >>"$nextest_config"
    full_checks rest
}

slow_checks() {
    step "build the tests" build_tests 0 "${all_suites[@]}"
    slow_simulated_tests 0
    search
}

slow_simulated_tests() {
    local slow share=$((commit_number % regression_shares))
    read -d '' -ra slow <<<"$(test_programs | list_slow_tests)"
    PROPTEST_CASES=$convergence_cases step "convergence properties, $convergence_cases cases each" \
        run_tests "$1" --run-ignored all --filterset "$convergence"
    PROPTEST_CASES=$core_cases step "the slow tests in virtual time" \
        run_tests "$1" --run-ignored only --filterset "($simulated) - ($slowest) - ($convergence)" -- --exact "${slow[@]:-none}"
    step "regression seeds, share $share of $regression_shares" \
        run_tests "$1" --run-ignored only --filterset "test(regression_seeds_pass::share_$share)"
}

build_programs() {
    start install_missing_tools
    step "build the programs" build 0 build --bins --lib --examples
    finish install_missing_tools
}

# All npm packages are pinned, and are installed below cargo's target directory.
build_npm_package() {
    step "npm package" runtime/node/build --test
}

npm_tests() {
    local node_tests_dir=$target/npm/package
    step "npm package: $1" npm --prefix "$node_tests_dir" run "$1"
}

client_checks() {
    if needs "the npm package, Colyseus and Socket.IO" node npm; then
        build_npm_package
        npm_tests test
        step "npm package: types and lints" npm --prefix "$target/npm/package" run check
    fi
    # They come last, because they wait for cargo's lock.
    step "doctests" cargo test "${workspace_flags[@]}" --no-fail-fast --doc
}

example_checks() {
    step "simulations: protocol mutants still apply" "$built/examples/mutate" .
    step "failed runs leave evidence" checks/self-test
    [ "$profile" = rest ] || readme_examples
    step "example: game loop" "$built/examples/game_loop"
    step "example: trade" env HEADCOUNT_SIMULATION_SEEDS=1..3 "$built/examples/trade"
    if needs "the example of Socket.IO" node npm; then
        step "example: chat, with the real Socket.IO client" examples/chat/play
    fi
    if needs "the example of a lobby" node npm redis-server; then
        step "example: lobby, alone, as a cluster and on Redis" examples/lobby/play
    fi
    if needs "the example of dedicated servers" python3-pip; then
        step "example: dedicated servers, in Python" examples/dedicated-servers/play
        step "example: dedicated servers, lints and types" examples/dedicated-servers/lint
        step "Python tests: lints" "$target/tmp/python-tools/bin/ruff" check --no-cache runtime/tests/platforms
    fi
    if needs "the Redis protocol, with real clients" node npm redis-cli python3-pip; then
        step "the Redis protocol, with real clients" runtime/tests/resp/clients/play --without-frameworks
    fi
}

real_time_suites() {
    local interop
    real_time_tests "$profile"
    if needs "interoperation with @colyseus/redis-presence" node npm redis-server; then
        # Colyseus' own presence and ours on one Redis.
        interop=$target/tmp/interop
        mkdir -p "$interop" && cp runtime/tests/redis/interop/* "$interop"/
        # Not `npm ci`: it wants an optional dependency's builds for every platform to be in the lock file.
        step "install @colyseus/redis-presence" \
            npm install --prefix "$interop" --omit=optional --ignore-scripts --no-audit --no-fund --prefer-offline
        step "interoperation with @colyseus/redis-presence" \
            run_tests 0 --run-ignored only --filterset 'binary(redis) & test(interop)'
    fi
    if has_namespaces; then
        step "firewalls, in network namespaces" \
            run_tests 0 --run-ignored only --filterset 'binary(cluster_process) & test(firewall::)'
        # The long part `deploy` runs the other deploys.
        step "a rolling deploy, and the Docker and Kubernetes recipes, in network namespaces" run_tests 0 --run-ignored only \
            --filterset 'binary(cluster_process) & test(/a_rolling_deploy.*dns_name|recipes::(compose|docker|kubernetes)::/)'
    else
        add_to_summary "SKIPPED        firewalls and deploys: they need Linux with user namespaces, iproute2 and nftables"
    fi
}

static_checks() {
    step "build the benchmarks" build 19 build --bench '*'
    step "lints" check_lints
    step "lints with the default features" check_default_features
}

# A failing seed prints its replay command. The steps that use several cores come last, when the other groups have ended.
simulated_checks() {
    local simulator=(nice -n 19 "$built/headcount-simulations")
    step "simulations: determinism of the full world" "${simulator[@]}" meta --world full --scenario wide-storm
    simulated_tests "$profile"
    [ "$profile" != rest ] || slow_simulated_tests 19
    step "simulations: 2 seeds in the full world" "${simulator[@]}" swarm --world full --seeds 2 --nodes 5 --minutes 1
    step "simulations: 20 seeds in the core world" "${simulator[@]}" swarm --seeds 20 --nodes 5 --minutes 2
    [ "$profile" != rest ] || search
}
