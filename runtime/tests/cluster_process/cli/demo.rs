//! `headcount demo` without a terminal.
//!
//! The demo exits with 0 only if all of its own checks pass. These tests verify that it reports
//! this, and that it does not depend on its output being read.

use std::process::Stdio;

use crate::process::program;

#[test]
fn the_demo_prints_plain_lines_and_passes_its_checks() {
    let output = program()
        .args(["demo", "--nodes", "3", "--seconds", "4"])
        .stdin(Stdio::null())
        .output()
        .unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{stdout}\n{stderr}");
    for part in [
        "c is killed, with",
        "have disappeared from every other node",
        "c has rejoined",
        "all checks passed",
    ] {
        assert!(stdout.contains(part), "{part:?} is missing in\n{stdout}");
    }
    assert!(
        !stdout.contains('\u{1b}'),
        "no control sequences without a terminal:\n{stdout}"
    );
    assert_eq!(stderr, "");
}

#[test]
fn the_demo_finishes_when_standard_output_is_closed() {
    let mut command = program();
    command
        .args(["demo", "--nodes", "2", "--seconds", "4"])
        .stdin(Stdio::null())
        .stdout(Stdio::piped());
    let mut child = command.spawn().unwrap();
    drop(child.stdout.take());
    assert!(child.wait().unwrap().success());
}
