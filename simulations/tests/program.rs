//! The simulator's CLI, run as a process: flags, output and exit codes.

#![allow(clippy::disallowed_methods)] // it waits for real processes, in real time
#![allow(clippy::unwrap_used)] // All of this is test code.

use std::fs;
use std::io;
use std::process::{Command, Output, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

fn run_cli(line: &str) -> Output {
    let args = line.split(' ').filter(|word| !word.is_empty());
    Command::new(env!("CARGO_BIN_EXE_headcount-simulations"))
        .args(args)
        .output()
        .unwrap()
}

fn assert_deterministic(line: &str, times: usize) {
    let output = run_cli(line);
    let stdout = String::from_utf8(output.stdout).unwrap();
    assert!(
        output.status.success(),
        "{stdout}{}",
        String::from_utf8_lossy(&output.stderr)
    );
    assert_eq!(
        stdout
            .lines()
            .filter(|line| line.ends_with(" twice"))
            .count(),
        times,
        "{stdout}"
    );
}

#[test]
#[ignore = "slow"]
fn every_scenario_is_deterministic_in_the_core_world() {
    assert_deterministic(
        "meta --world core",
        headcount_simulations::scenarios::ALL.len(),
    );
}

#[test]
#[ignore = "slow"]
fn a_storm_is_deterministic_in_the_full_world() {
    assert_deterministic("meta --world full --scenario storm+knobs --seeds 2", 2);
}

#[test]
fn the_catch_up_benchmark_prints_a_row_for_each_case() {
    let output = run_cli("catch-up --mbit 2 --share 5");
    let stdout = String::from_utf8(output.stdout).unwrap();
    let rows: Vec<&str> = stdout.lines().skip(1).collect();
    assert!(
        matches!(rows[..], [row] if row.trim_start().starts_with("2 ") && !row.contains('>')),
        "{stdout}"
    );
}

#[test]
fn invalid_usage_is_reported_with_the_remedy() {
    let no_plan = concat!(env!("CARGO_MANIFEST_DIR"), "/Cargo.toml");
    for (line, expected) in [
        (
            "run --scenario split-brian",
            "did you mean \"split-brain\"?",
        ),
        ("swarm --scenario zzz", "The scenarios are storm, "),
        (
            "run --scenario meta",
            "there is no scenario \"meta\"; it is a subcommand: ",
        ),
        ("run --seed minus", "invalid value 'minus' for '--seed"),
        (
            "run --report /nowhere/at/all.html",
            "/nowhere/at/all.html cannot be written",
        ),
        (
            &format!("replay {no_plan}"),
            "Cargo.toml is not valid JSON: expected value at line 1 column 2",
        ),
        (
            &format!("replay {no_plan}"),
            "`run --plan FILE.json` and `shrink` write plans",
        ),
        (&format!("replay {no_plan} --seed 9"), "cannot be used with"),
        (
            &format!("shrink {no_plan} --nodes 3"),
            "cannot be used with",
        ),
        (
            "replay /nowhere/plan.json",
            "/nowhere/plan.json cannot be read",
        ),
        (
            "replay 7",
            "7 cannot be read: No such file or directory (os error 2); this argument is a plan \
             file, so pass a seed as `--seed 7`",
        ),
        (
            "swarm --from 18446744073709551615 --seeds 2",
            "lower --from or --seeds",
        ),
        (
            "swarm --seeds 0",
            "'0' for '--seeds <SEEDS>': expected an integer, 1 or more",
        ),
        (
            "shrink --seed 1 --minutes 1 --output /nowhere/x.json",
            "violates no guarantee",
        ),
        (
            "run --world full --nodes 50",
            "the full world supports at most 20 nodes",
        ),
    ] {
        let output = run_cli(line);
        let stderr = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(2), "{line}: {stderr}");
        assert!(stderr.contains(expected), "{line}: {stderr}");
    }
}

/// These plans are invalid, so none may be run and then reported as a violation.
#[test]
fn an_invalid_plan_is_rejected_with_the_reason() {
    let written = concat!(env!("CARGO_TARGET_TMPDIR"), "/sound.json");
    let changed = concat!(env!("CARGO_TARGET_TMPDIR"), "/unsound.json");
    assert!(
        run_cli(&format!(
            "run --seed 1 --nodes 3 --minutes 1 --plan {written}"
        ))
        .status
        .success()
    );
    let plan: Value = serde_json::from_str(&fs::read_to_string(written).unwrap()).unwrap();
    // An editor may add a byte-order mark.
    fs::write(written, format!("\u{feff}{plan}")).unwrap();
    assert!(run_cli(&format!("replay {written}")).status.success());
    for (field, value, expected) in [
        (
            "/nodes",
            json!(0),
            "a plan of 0 nodes tests nothing; its `nodes` must be 1 or more",
        ),
        ("/nodes", json!(1), "there is no node "),
        (
            "/nodes",
            json!("three"),
            "is not a valid plan: invalid type",
        ),
        (
            "/scenario",
            json!("strom"),
            "there is no scenario \"strom\"; did you mean \"storm\"?",
        ),
        ("/settings/gossip_ms", json!(0), "its `gossip_ms` is 0"),
        (
            "/settings/max_memory_bytes",
            json!(0),
            "its node settings are invalid",
        ),
        (
            "/settings/latency_ms",
            json!([10, 1]),
            "the minimum must not exceed the maximum",
        ),
        ("/steps/0/at_ms", json!(59_999), "step 2 of "),
    ] {
        let mut plan = plan.clone();
        *plan.pointer_mut(field).unwrap() = value;
        fs::write(changed, plan.to_string()).unwrap();
        for line in [format!("replay {changed}"), format!("shrink {changed}")] {
            let output = run_cli(&line);
            let stderr = String::from_utf8(output.stderr).unwrap();
            assert_eq!(output.status.code(), Some(2), "{line}: {stderr}");
            assert!(
                stderr.contains("unsound.json is not a valid plan: ") && stderr.contains(expected),
                "{field}: {stderr}"
            );
        }
    }
}

#[test]
fn a_closed_stdout_ends_the_process_quietly() {
    for line in [
        "list",
        "replay --minutes 1 --nodes 3 --answers",
        "swarm --seeds 1 --minutes 1 --nodes 3 --jobs 1",
    ] {
        let (reader, writer) = io::pipe().unwrap();
        drop(reader);
        let mut command = Command::new(env!("CARGO_BIN_EXE_headcount-simulations"));
        let output = command
            .args(line.split(' '))
            .stdout(writer)
            .output()
            .unwrap();
        let stderr = String::from_utf8(output.stderr).unwrap();
        assert_eq!(
            (output.status.code(), stderr.as_str()),
            (Some(141), ""),
            "{line}"
        );
    }
}

#[test]
fn an_unchecked_guarantee_is_not_reported_as_held() {
    let output = run_cli("run --scenario storm --seed 1 --minutes 1");
    let stdout = String::from_utf8(output.stdout).unwrap();
    assert!(stdout.contains("not exercised"), "{stdout}");
    assert!(!stdout.contains(" 0 checks"), "{stdout}");
}

/// A short swarm says in one line that it is short, instead of listing what never occurred.
#[test]
fn a_short_swarm_says_that_it_is_short_and_describes_each_guarantee() {
    for (line, expected) in [
        (
            "swarm --seeds 2 --nodes 3",
            "2 seeds are too few to cover all kinds of faults and guarantees: ",
        ),
        (
            "swarm --seeds 1 --scenario flood",
            "one scenario does not cover all kinds of faults and guarantees: ",
        ),
    ] {
        let output = run_cli(&format!("{line} --minutes 1 --jobs 1"));
        let stdout = String::from_utf8(output.stdout).unwrap();
        assert!(output.status.success(), "{stdout}");
        assert!(
            stdout.lines().last().unwrap().starts_with(expected) && !stdout.contains("\nnever "),
            "{stdout}"
        );
        let run = String::from_utf8(run_cli("run --nodes 3 --minutes 1").stdout).unwrap();
        let description = run.lines().next().unwrap().rsplit("  ").next().unwrap();
        assert!(
            stdout
                .lines()
                .any(|line| line.contains("  G1 ") && line.ends_with(description)),
            "{description}: {stdout}"
        );
    }
}

/// After Ctrl-C the exit code differs from that of a usage error, and the output says where to
/// resume.
#[test]
fn an_interrupted_swarm_prints_the_seed_to_resume_from() {
    let mut command = Command::new(env!("CARGO_BIN_EXE_headcount-simulations"));
    command.args([
        "swarm",
        "--from",
        "100",
        "--seeds",
        "1000000",
        "--nodes",
        "3",
        "--minutes",
        "1",
        "--jobs",
        "1",
    ]);
    let child = command
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let begun = Instant::now();
    while !has_sigint_handler(child.id()) {
        assert!(
            begun.elapsed() < Duration::from_secs(40),
            "it never listens for Ctrl-C"
        );
        thread::sleep(Duration::from_millis(10));
    }
    let pid = child.id().to_string();
    assert!(
        Command::new("kill")
            .args(["-INT", &pid])
            .status()
            .unwrap()
            .success()
    );
    let output = child.wait_with_output().unwrap();
    let stdout = String::from_utf8(output.stdout).unwrap();
    assert_eq!(
        output.status.code(),
        Some(130),
        "{stdout}{}",
        String::from_utf8_lossy(&output.stderr)
    );
    let expected = stdout.lines().last().unwrap();
    let checked: u64 = expected
        .strip_prefix("interrupted: ")
        .unwrap()
        .split(' ')
        .next()
        .unwrap()
        .parse()
        .unwrap();
    let (from, rest) = (100 + checked, 1_000_000 - checked);
    assert!(
        expected.contains(&format!("continue with --from {from}: ")),
        "{expected}"
    );
    assert!(
        expected.ends_with(&format!(
            "swarm --from {from} --seeds {rest} --minutes 1 --world core --nodes 3 --jobs 1"
        )),
        "{expected}"
    );
}

/// Whether a process has installed a SIGINT handler.
fn has_sigint_handler(pid: u32) -> bool {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let caught = status
        .lines()
        .find_map(|line| line.strip_prefix("SigCgt:"))
        .unwrap();
    u64::from_str_radix(caught.trim(), 16).unwrap() & (1 << (2 - 1)) != 0
}
