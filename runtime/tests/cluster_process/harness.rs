//! The harness that the tests and the benchmarks share.

use std::net::TcpStream;
use std::process::{Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};

use crate::process::Plan;
use crate::wait::blocking_poll;

/// Makes the test the process that is killed. It names the file for its node's id and address.
const REPORT_ENV: &str = "KILLED_TEST_REPORT";

#[test]
fn even_a_paused_node_ends_when_the_process_that_started_it_is_killed() {
    if let Some(report) = std::env::var_os(REPORT_ENV) {
        let node = Plan::new("a").start();
        node.pause();
        std::fs::write(report, format!("{} {}", node.id(), node.address())).unwrap();
        kill_process(rustix::process::getpid(), Signal::KILL).unwrap();
    }
    let report = tempfile::NamedTempFile::new().unwrap();
    Command::new(std::env::current_exe().unwrap())
        .arg("even_a_paused_node_ends")
        .env(REPORT_ENV, report.path())
        .stdout(Stdio::null())
        .status()
        .unwrap();
    let report = std::fs::read_to_string(report).unwrap();
    let (id, address) = report.split_once(' ').unwrap();
    let is_refused = |error: std::io::Error| error.kind() == std::io::ErrorKind::ConnectionRefused;
    let address = address.parse().unwrap();
    let timeout = std::time::Duration::from_secs(1);
    if !blocking_poll(|| TcpStream::connect_timeout(&address, timeout).is_err_and(is_refused)) {
        kill_process(Pid::from_raw(id.parse().unwrap()).unwrap(), Signal::KILL).unwrap();
        panic!("the node has outlived the process that started it");
    }
}
