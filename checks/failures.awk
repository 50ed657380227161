# Finds the failed tests in the output of cargo, nextest and Node.js. It reads the lines of `describe_step`, and then
# the step's log. For each test it prints the name, message, log and command, separated by tabs. If it finds no test,
# it reports the step.

BEGIN {
    MAX_MESSAGE_BYTES = 400
    getline step
    getline log_file
    getline repeat_step
    getline repeat_rust
    getline repeat_node
}

{
    gsub(/\033\[[0-9;]*m/, "")
    gsub(/\t/, " ")
}

NF { last_line = $0 }
/^(error|[A-Za-z]*Error)/ && !first_error { first_error = $0 }

# nextest: `FAIL [ 0.1s] (1/2) package::suite test`. It indents the test's output, so the rules for cargo skip that.
/^ *(FAIL|FAIL \+ LEAK|TIMEOUT|ABORT|SIG[A-Z]+) \[/ && !is_summary {
    suite = $(NF - 1)
    selector = suite
    if (!sub(/.*::/, "", selector)) selector = "--lib"
    else if (sub(/\//, " ", selector)) selector = "--" selector
    else selector = "--test " selector
    add_rust_test($NF, $1)
}

/^ +Summary \[/ {
    is_summary = 1
    test = ""
}

# cargo: `Running tests/suite.rs (target/debug/build/package/0123/out/suite-0123)`
/^ +Running .*\)$/ {
    suite = $NF
    gsub(/.*\/|-[0-9a-f]+\)$/, "", suite)
    selector = $2 == "unittests" ? "--lib" : "--test " suite
}
/^ +Doc-tests / {
    suite = $2
    selector = "--doc"
}
/^test .* has been running for over/ { add_rust_test(between("^test ", " has been running.*"), "it did not finish") }
/^test .* \.\.\. ok$/ { delete status[suite " " between("^test ", "( - should panic)? \\.\\.\\. ok$")] }
/^test .* \.\.\. FAILED$/ { add_rust_test(between("^test ", "( - [a-z ]+)? \\.\\.\\. FAILED$"), "the log has no message") }
/process didn't exit successfully: .*\(signal/ { add_test(suite, $0, repeat_rust " " selector) }
/^---- .* stdout ----$/ { add_rust_test(between("^---- ", " stdout ----$"), "see the log") }

# Node.js' reporter `spec`: `✖ test (1ms)`. Unless it is ended early, it lists them again, after `test at file:1:2`.
/^✖ failing tests:/ { split("", status) }
/^test at / { file = between("^test at ", ":[0-9]+:[0-9]+$") }
/^ *✖ .*ms\)$/ {
    # A helper that declares a test does not run it.
    can_run_file = repeat_node && file ~ /\.(test|solo)\.mjs$/
    title = (file ? file ": " : "") between("^ *✖ ", " [(][0-9.]+ms[)]$")
    add_test(title, "see the log", can_run_file ? "(" repeat_node " " file ")" : repeat_step)
    is_in_message = 1
    next
}

/panicked at |^ *(Error|error(\[.*\])?): |did not panic/ && test && !message[test] { is_in_message = 1 }
(!NF && !file) || /^ *(note: run with|stack backtrace:|at )/ { is_in_message = 0 }
is_in_message && length(message[test]) < MAX_MESSAGE_BYTES {
    sub(/thread .* panicked at /, "")
    $1 = $1
    message[test] = message[test] (message[test] ? " " : "") $0
}

END {
    for (i = 1; i <= tests; i++) {
        test = names[i]
        if (test in status) report(test, message[test] ? message[test] : status[test], commands[test])
    }
    if (!reported) report(step, first_error ? first_error : last_line ? last_line : "it printed nothing", repeat_step)
}

function between(prefix, suffix,    text) {
    text = $0
    sub(prefix, "", text)
    sub(suffix, "", text)
    return text
}

function add_rust_test(name, outcome,    filter) {
    # Rustdoc splits a filter at spaces, so a doctest is selected by its file.
    filter = selector == "--doc" ? substr(name, 1, index(name, " ") - 1) : "--include-ignored --exact " name
    add_test(suite " " name, outcome, repeat_rust " " selector " -- " filter)
}

function add_test(name, outcome, command) {
    test = name
    if (!(test in commands)) names[++tests] = test
    commands[test] = command
    status[test] = outcome
    is_in_message = 0
}

function report(name, text, command) {
    # The cut must not leave a part of a character.
    if (length(text) > MAX_MESSAGE_BYTES) {
        text = substr(text, 1, MAX_MESSAGE_BYTES)
        sub(/[^ -~]*$/, "...", text)
    }
    printf "%s\t%s\t%s\t%s\n", name, text, log_file, command
    reported = 1
}
