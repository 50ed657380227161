//! What a founding node does with the files of earlier runs: kept data, and old data files.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use rustix::process::Signal;

use crate::process::{Node, Plan, plans, program};

fn spawn_in(directory: &Path, plan: &Plan) -> Node {
    let mut command = plan.command();
    command.current_dir(directory);
    Node::spawn(plan.clone(), command)
}

fn start_in(directory: &Path, plan: &Plan) -> Node {
    let mut node = spawn_in(directory, plan);
    node.ready();
    node
}

fn stop(mut node: Node) {
    node.signal(Signal::TERM);
    assert!(node.exit().success(), "{}", node.log());
}

/// Starts a node, and stops it after one command. Returns the reply.
fn run_once(directory: &Path, plan: &Plan, command: &str) -> String {
    let mut node = start_in(directory, plan);
    let reply = node.ask(command).join("\n");
    stop(node);
    reply
}

fn kept_files(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory.join(".headcount")).unwrap();
    let entries = entries.map(|it| it.unwrap());
    let kept = entries.filter(|it| it.file_name().to_string_lossy().starts_with("kept-"));
    kept.map(|it| it.path()).collect()
}

fn ask_operator(node: &Node, command: &str) -> String {
    let mut ask = program();
    ask.args(["ask", node.address(), "--cluster", "test"]);
    let output = ask.args(command.split(' ')).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn each_run_replaces_the_kept_file_which_only_its_owner_can_read() {
    let (directory, plan) = (tempfile::tempdir().unwrap(), Plan::new("a"));
    let directory = directory.path();
    for run in 1..=3 {
        let reply = run_once(directory, &plan, "INCR runs");
        assert_eq!(reply, format!("(integer) {run}"));
    }
    let [file] = kept_files(directory).try_into().unwrap();
    let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
    assert_eq!((mode(file.parent().unwrap()), mode(&file)), (0o700, 0o600));
    let ignored = fs::read_to_string(file.with_file_name(".gitignore"));
    assert_eq!(ignored.unwrap(), "*\n");

    run_once(directory, &plan, "DEL runs");
    assert_eq!(kept_files(directory).len(), 0);
}

#[test]
fn nothing_is_kept_without_lasting_data_on_port_0_or_when_turned_off() {
    let directory = tempfile::tempdir().unwrap();
    let mut any_port = Plan::new("a");
    "127.0.0.1:0".clone_into(&mut any_port.address);
    for (plan, command) in [
        (Plan::new("a"), "OWNED SADD online alice"),
        (any_port, "INCR runs"),
        (
            Plan::new("a").flags(&["--save-on-leave=false"]),
            "INCR runs",
        ),
    ] {
        assert_eq!(run_once(directory.path(), &plan, command), "(integer) 1");
        assert_eq!(fs::read_dir(&directory).unwrap().count(), 0, "{plan:?}");
    }
}

#[test]
fn clusters_with_other_ports_or_another_name_keep_their_own_data() {
    let (directory, first) = (tempfile::tempdir().unwrap(), Plan::new("a"));
    let clusters = [first.clone(), Plan::new("a"), first.cluster("other")];
    for expected in ["(integer) 1", "(integer) 2"] {
        for plan in &clusters {
            assert_eq!(run_once(directory.path(), plan, "INCR runs"), expected);
        }
    }
}

#[test]
fn a_crash_returns_to_the_last_graceful_stop() {
    let (directory, plan) = (tempfile::tempdir().unwrap(), Plan::new("a"));
    run_once(directory.path(), &plan, "INCR runs");
    for _ in 0..2 {
        let mut node = start_in(directory.path(), &plan);
        assert_eq!(node.ask("INCR runs"), ["(integer) 2"]);
        node.kill();
    }
}

#[test]
fn the_file_of_a_node_that_was_not_the_last_undoes_nothing() {
    let (directory, plan) = (tempfile::tempdir().unwrap(), Plan::new("a"));
    let directory = directory.path();
    run_once(directory, &plan, "SADD banned alice");
    let [old] = kept_files(directory).try_into().unwrap();
    let mut node = start_in(directory, &plan);
    node.ask("SREM banned alice");
    let late = old.with_file_name("kept-o1");
    fs::copy(old, &late).unwrap();
    let mut joiner = start_in(directory, &Plan::new("b").seeds([&plan]));
    assert_eq!(joiner.ask("SCARD banned"), ["(integer) 0"]);
    stop(joiner);
    stop(node);
    fs::write(&late, fs::read(&late).unwrap()).unwrap();
    assert_eq!(run_once(directory, &plan, "SCARD banned"), "(integer) 0");
    assert_eq!(kept_files(directory).len(), 0);
}

#[test]
fn the_founder_waits_for_the_data_that_a_peer_has_kept_in_another_directory() {
    let directories = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [a, b] = plans(["a", "b"]);
    run_once(
        directories[1].path(),
        &b.clone().without_seeds(),
        "INCR runs",
    );
    let mut a = spawn_in(directories[0].path(), &a);
    let _b = spawn_in(directories[1].path(), &b);
    a.ready();
    assert_eq!(a.ask("INCR runs"), ["(integer) 2"]);
}

#[test]
fn a_node_that_gets_a_data_dir_continues_with_the_kept_data() {
    let (directory, plan) = (tempfile::tempdir().unwrap(), Plan::new("a"));
    run_once(directory.path(), &plan, "INCR runs");
    let plan = plan.flags(&["--data-dir", "data"]);
    for expected in ["(integer) 2", "(integer) 3"] {
        assert_eq!(run_once(directory.path(), &plan, "INCR runs"), expected);
        assert_eq!(kept_files(directory.path()).len(), 0);
    }
}

#[test]
fn a_node_does_not_start_empty_beside_a_file_that_it_cannot_read() {
    let (directory, plan) = (tempfile::tempdir().unwrap(), Plan::new("a"));
    run_once(directory.path(), &plan, "INCR runs");
    let [file] = kept_files(directory.path()).try_into().unwrap();
    let whole = fs::read(&file).unwrap();
    fs::write(&file, &whole[..whole.len() - 1]).unwrap();
    let mut node = spawn_in(directory.path(), &plan);
    node.logs("is waiting for a file that may have the cluster's data");
    fs::write(&file, whole).unwrap();
    node.ready();
    assert_eq!(node.ask("INCR runs"), ["(integer) 2"]);
}

#[test]
fn a_node_with_an_old_data_file_says_so_until_the_later_one_is_forgotten() {
    let directory = tempfile::tempdir().unwrap();
    let first = Plan::new("a").flags(&["--data-dir", "first"]);
    let last = Plan::new("b")
        .flags(&["--data-dir", "last"])
        .seeds([&first]);
    let mut a = start_in(directory.path(), &first);
    let b = start_in(directory.path(), &last);
    a.ask("SAVE 2");
    stop(a);
    stop(b);

    let mut a = spawn_in(directory.path(), &first);
    let reason = "is waiting for a newer data file, from b";
    a.logs(reason);
    assert!(ask_operator(&a, "MEMBERS").contains(reason));
    ask_operator(&a, "FORGET b");
    a.ready();
}
