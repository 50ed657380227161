# shellcheck shell=bash
# The report of each failed test: its name, its message and the command that repeats it.

failure_parser=$PWD/checks/failures.awk
open_failures=$PWD/simulations/open-failures.toml

# Prints five lines: the step's name, its log, and the commands that repeat it, a Rust test and a file of Node.js tests.
describe_step() {
    local name=$1 log=$2 settings='' command variable
    shift 2
    # These select the cases. The last two keep cargo from compiling everything again.
    for variable in $(compgen -e | grep -E '^(PROPTEST_|HEADCOUNT_|CARGO_INCREMENTAL$|RUSTC_WORKSPACE_WRAPPER$)'); do
        settings+=$(printf '%s=%q ' "$variable" "${!variable}")
    done
    command=$(printf '%q ' "$@")
    printf '%s\n' "$name" "$log"
    if declare -F "$1" >/dev/null; then echo "$invocation"; else echo "$settings$command"; fi
    # The flags that select a build end with `--locked`.
    [[ $command == *'cargo test '*--locked* ]] || command="cargo test ${workspace_flags[*]}"
    echo "$settings${command%%--locked*}--locked"
    [ -z "${node_tests_dir:-}" ] || printf 'cd %q && node --test' "${node_tests_dir#"$PWD/"}"
    echo
}

# Prints a line for each failure, given a step's description and its log.
list_failures() {
    LC_ALL=C awk -f "$failure_parser" "$1" "$2"
}

# Filters the lines of `list_failures`. Those with the test and the message of an open failure go to this file instead.
without_open_failures() {
    awk -F '\t' -v known="$1" 'FILENAME == ARGV[1] {
            split($0, quoted, "\"")
            if (/^test = /) tests[++count] = quoted[2]
            if (/^message = /) messages[count] = quoted[2]
            next
        }
        {
            test = $1
            sub(/^[^ ]* /, "", test)
            for (i = 1; i <= count; i++) {
                if (test == tests[i] && index($2, messages[i])) {
                    print >>known
                    next
                }
            }
            print
        }' "$open_failures" -
}

# Formats the lines of `list_failures` under a heading. A test that has failed repeatedly is shown once, with its count.
print_failures() {
    awk -F '\t' -v heading="$1" '!count[$1]++ { first[++tests] = $0 }
        END {
            for (i = 1; i <= tests; i++) {
                $0 = first[i]
                printf "\n%s%s: %s\n", heading, (count[$1] > 1 ? " " count[$1] " times" : ""), $1
                printf "  %s\n  log:    %s\n  repeat: %s\n", $2, $3, $4
            }
        }'
}
