//! Invalid settings and arguments, and the standard streams.
//!
//! An invalid setting exits with 1 and one line that locates it; invalid usage exits with 2.
//! Closed input, unread output and garbage from the network do not stop a node.

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::net::{TcpStream, UdpSocket};
use std::process::{Output, Stdio};

use rustix::process::Signal;
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};

use crate::process::{Node, Plan, free_address, program};
use crate::wait::blocking_poll;

/// Runs the CLI until it exits.
fn run(args: &[&str], environment: &[(&str, &str)]) -> Output {
    let mut command = program();
    command
        .args(args)
        .envs(environment.iter().copied())
        .stdin(Stdio::null())
        .output()
        .unwrap()
}

fn stderr(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[test]
fn an_invalid_setting_is_reported_with_its_source_and_exits_with_1() {
    type Variable = (&'static str, &'static str);
    let table: [(&[&str], &[Variable], &str); 5] = [
        (
            &["node", "--listen", "nonsense"],
            &[],
            "error: --listen: setting `listen` is \"nonsense\", but must be an IP",
        ),
        (
            &["node", "--advertise", "0.0.0.0:1"],
            &[],
            "error: --advertise: setting `advertise` is 0.0.0.0:1, but must be",
        ),
        (
            &["node", "--join-timeout", "10"],
            &[],
            "error: --join-timeout: setting `join_timeout` is \"10\", but must be",
        ),
        (
            &["node"],
            &[("HEADCOUNT_SEED", "a:1")],
            "error: environment: there is no variable `HEADCOUNT_SEED`; did you mean",
        ),
        (
            &["node"],
            &[("HEADCOUNT_SEEDS", "a")],
            "error: HEADCOUNT_SEEDS: setting `seeds` is \"a\", but must be host:port",
        ),
    ];
    for (args, environment, expected) in table {
        let output = run(args, environment);
        assert_eq!(output.status.code(), Some(1), "{args:?}");
        assert!(stderr(&output).starts_with(expected), "{}", stderr(&output));
        assert_eq!(stderr(&output).lines().count(), 1);
        assert!(output.stdout.is_empty());
    }
}

#[test]
fn an_unknown_key_is_reported_with_file_line_and_a_suggestion() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("node.toml");
    std::fs::write(&file, "name = \"a\"\n\nrequire-join = true\n").unwrap();
    let path = file.to_str().unwrap();
    let output = run(&["node", "--config", path], &[]);
    assert_eq!(output.status.code(), Some(1));
    let expected = format!(
        "error: {path}, line 3: there is no setting `require-join`; did you mean `require_join`?\n"
    );
    assert_eq!(stderr(&output), expected);
}

#[test]
fn wrong_usage_exits_with_2() {
    for args in [
        &["nod"][..],
        &[],
        &["node", "--nmae", "a"],
        &["demo", "--nodes", "1"],
        &["node", "--log", "loud"],
    ] {
        assert_eq!(run(args, &[]).status.code(), Some(2), "{args:?}");
    }
}

#[test]
fn flags_override_the_environment_which_overrides_the_file() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("node.toml");
    std::fs::write(
        &file,
        "name = \"file\"\ncluster = \"file\"\nlisten = \"127.0.0.1:0\"\n",
    )
    .unwrap();
    let mut command = program();
    command
        .args(["node", "--name", "flag", "--config"])
        .arg(&file);
    command
        .env("HEADCOUNT_NAME", "environment")
        .env("HEADCOUNT_CLUSTER", "environment");
    let mut node = Node::spawn(Plan::new("flag"), command);
    let ready = node.ready();
    assert!(ready.starts_with("ready flag 127.0.0.1:"), "{ready}");
    assert!(ready.contains(" cluster=environment "), "{ready}");
}

#[test]
fn the_default_node_name_is_host_and_port() {
    let address = free_address();
    let port = address.rsplit(':').next().unwrap().to_owned();
    let mut command = program();
    command.args(["node", "--listen", &address]);
    let mut node = Node::spawn(Plan::new("nameless"), command);
    let ready = node.ready();
    let name = ready.split(' ').nth(1).unwrap();
    assert!(
        name.ends_with(&format!(":{port}")) && name.len() > port.len() + 1,
        "{ready}"
    );
}

#[test]
fn closing_standard_input_ends_the_console_but_not_the_node() {
    let a = Plan::new("a");
    let mut first = a.start();
    let mut second = Plan::new("b").seeds([&a]).start();
    first.send("SUBSCRIBE chat\nSADD lobby alice");
    first.close_stdin();
    second.eventually_shows("SMEMBERS lobby", &["\"alice\""]);
    first.logs("the node keeps running");
    assert!(first.still_running());
    second.ask("PUBLISH chat hello");
    while first.message() != "message chat \"hello\"" {}
    first.signal(Signal::TERM);
    assert!(first.exit().success());
}

#[test]
fn without_a_console_standard_input_is_not_read() {
    let mut node = Plan::new("a").flags(&["--no-console"]).start();
    node.send("QUIT\n");
    node.close_stdin();
    let plan = Plan::new("b").seeds([&node.plan]);
    let mut other = plan.start();
    other.ask("SADD lobby alice");
    assert!(node.still_running());
    node.signal(Signal::TERM);
    assert!(node.exit().success());
}

#[test]
fn a_closed_standard_output_does_not_end_the_node() {
    let a = Plan::new("a");
    let mut command = a.command();
    command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null());
    let mut child = command.spawn().unwrap();
    let mut stdin = child.stdin.take().unwrap();
    drop(child.stdout.take());
    stdin
        .write_all(b"SADD lobby alice\nSMEMBERS lobby\nSADD lobby bob\n")
        .unwrap();
    let mut b = Plan::new("b").seeds([&a]).start();
    b.eventually_shows("SMEMBERS lobby", &["\"alice\"", "\"bob\""]);
    assert!(child.try_wait().unwrap().is_none());
    child.kill().unwrap();
    child.wait().unwrap();
}

#[test]
fn ctrl_d_on_a_terminal_leaves_also_while_a_command_waits() {
    for typed in ["", "BLPOP nothing 0\n", "PING\nBLPOP nothing 0\n"] {
        let terminal = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY).unwrap();
        grantpt(&terminal).unwrap();
        unlockpt(&terminal).unwrap();
        let name = ptsname(&terminal, Vec::new()).unwrap();
        let keyboard = File::options()
            .read(true)
            .write(true)
            .open(name.to_str().unwrap())
            .unwrap();
        let mut command = program();
        command.args(["node", "--name", "a", "--listen", &free_address()]);
        let mut child = command
            .stdin(keyboard)
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let mut terminal = File::from(terminal);
        terminal
            .write_all(format!("{typed}\x04").as_bytes())
            .unwrap();
        let has_exited = blocking_poll(|| child.try_wait().unwrap().is_some());
        let status = child.try_wait().unwrap();
        let _ = child.kill();
        assert!(
            has_exited && status.unwrap().success(),
            "{typed:?}: {status:?}"
        );
    }
}

#[test]
fn garbage_on_the_port_leaves_the_node_alive() {
    let a = Plan::new("a");
    let mut node = a.start();
    for garbage in [
        &b"GET / HTTP/1.1\r\nHost: a\r\n\r\n"[..],
        &[0xff; 4096],
        &[0; 64],
    ] {
        let mut stream = TcpStream::connect(&a.address).unwrap();
        let _ = stream.write_all(garbage);
        let _ = stream.shutdown(std::net::Shutdown::Write);
        let _ = stream.read_to_end(&mut Vec::new());
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        socket.send_to(garbage, &a.address).unwrap();
    }
    assert_eq!(node.ask("PING"), ["PONG"]);
    let mut other = Plan::new("b").seeds([&a]).start();
    node.ask("SADD lobby alice");
    other.eventually_shows("SMEMBERS lobby", &["\"alice\""]);
}

#[test]
fn a_node_raises_a_low_limit_on_open_files_or_warns() {
    for (limit, warnings) in [("-Sn 256", 0), ("-n 1024", 0), ("-n 1023", 1)] {
        let plan = Plan::new("a");
        let direct = plan.command();
        let mut shell = std::process::Command::new("/bin/sh");
        shell
            .env_clear()
            .args(["-c", &format!(r#"ulimit {limit} && exec "$@""#), "sh"]);
        shell.arg(direct.get_program()).args(direct.get_args());
        let mut node = Node::spawn(plan, shell);
        node.ready();
        #[cfg(all(feature = "resp", target_os = "linux"))]
        {
            let limits = std::fs::read_to_string(format!("/proc/{}/limits", node.id())).unwrap();
            let (_, files) = limits.split_once("Max open files").unwrap();
            assert!(
                files
                    .trim_start()
                    .starts_with(&format!("{} ", 1024 - warnings)),
                "{limits}"
            );
        }
        node.signal(Signal::TERM);
        node.logs("SIGTERM");
        assert_eq!(node.log_lines("the open file limit").len(), warnings);
    }
}
