//! `headcount demo`: its output, that its checks can fail, and that no node outlives it.
//!
//! The nodes inherit the demo's stderr, so reading that to its end also waits until all have exited.

use std::io::{BufRead as _, BufReader, Read as _};
use std::process::{Child, ChildStdout, Stdio};
use std::thread;

use rustix::process::{Pid, Signal, kill_process};

use crate::process::program;
use crate::wait::blocking_poll;

/// A demo that has started two nodes, and pauses long enough for a test to interfere.
struct RunningDemo {
    child: Child,
    stdout: BufReader<ChildStdout>,
    /// The address and the process of node `b`.
    address: String,
    node: Pid,
}

impl RunningDemo {
    fn start() -> Self {
        let mut child = program()
            .args(["demo", "--nodes", "2", "--seconds", "48"])
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let mut stdout = BufReader::new(child.stdout.take().unwrap());
        let mut lines = stdout.by_ref().lines().map(Result::unwrap);
        let line = lines.find(|line| line.contains("b joins via a")).unwrap();
        let words: Vec<&str> = line.split_whitespace().collect();
        Self {
            child,
            stdout,
            address: words[4].to_owned(),
            node: Pid::from_raw(words[6].parse().unwrap()).unwrap(),
        }
    }

    /// Waits until the demo and its nodes have ended. Returns the exit code and stderr.
    fn end(mut self) -> (Option<i32>, String) {
        let stderr = self.child.stderr.take().unwrap();
        let reader = thread::spawn(|| std::io::read_to_string(stderr).unwrap());
        assert!(blocking_poll(|| reader.is_finished()), "a process remains");
        let stdout = std::io::read_to_string(&mut self.stdout).unwrap();
        assert!(!stdout.contains("all checks passed"), "{stdout}");
        (self.child.wait().unwrap().code(), reader.join().unwrap())
    }
}

impl Drop for RunningDemo {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[test]
fn the_demo_shows_both_sides_of_a_partition_their_merge_and_a_crash() {
    let output = program()
        .args(["demo", "--nodes", "3", "--seconds", "4"])
        // Its nodes would refuse to start with this.
        .env("HEADCOUNT_BACKEND", "nonsense")
        .output()
        .unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{stdout}\n{stderr}");
    let mut lines = stdout
        .lines()
        .map(|line| line.split_whitespace().collect::<Vec<_>>().join(" "));
    for expected in [
        "a, b, c alice bob carol castle forest 10",
        "a, b alice bob yuki castle desert 15",
        "c carol zoe castle forest island 17",
        "a, b, c alice bob carol yuki zoe castle desert island 22",
        "a, b alice bob yuki castle desert island 22",
        "all checks passed",
    ] {
        assert!(
            lines.any(|line| line == expected),
            "{expected:?} is missing or out of order in\n{stdout}"
        );
    }
    let is_plain = |line: &str| line.len() <= 100 && !line.contains(char::is_control);
    assert!(stdout.lines().all(is_plain), "{stdout}");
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

#[test]
fn the_demo_fails_if_a_node_shows_a_player_who_never_connected() {
    let demo = RunningDemo::start();
    let asked = program()
        .args([
            "ask",
            "--cluster",
            "demo",
            &demo.address,
            "TRACK lobby eve {}",
        ])
        .output()
        .unwrap();
    assert!(asked.status.success(), "{asked:?}");
    let (code, stderr) = demo.end();
    assert_eq!(code, Some(1), "{stderr}");
    assert!(
        stderr.contains("error: a check failed") && stderr.contains("\"eve\""),
        "{stderr}"
    );
}

#[test]
fn the_demo_fails_if_a_node_exits_unexpectedly() {
    let demo = RunningDemo::start();
    kill_process(demo.node, Signal::KILL).unwrap();
    let (code, stderr) = demo.end();
    assert_eq!(code, Some(1), "{stderr}");
    assert!(stderr.contains("error: node b exited"), "{stderr}");
}

#[test]
fn no_node_outlives_an_interrupted_or_killed_demo() {
    for (signal, expected) in [(Signal::INT, Some(130)), (Signal::KILL, None)] {
        let demo = RunningDemo::start();
        kill_process(Pid::from_child(&demo.child), signal).unwrap();
        let (code, stderr) = demo.end();
        assert_eq!(code, expected, "{stderr}");
    }
}
