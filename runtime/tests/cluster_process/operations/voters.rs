//! Operations on the voters of a cluster.

use std::path::Path;

use rustix::process::Signal;

use crate::process::{Node, Plan, patient_program, plans};
use crate::wait::blocking_until;

const OPERATIONS: &str = include_str!("../../../../docs/guides/operate/operations.md");

pub(crate) fn with_disk(plan: Plan, directory: &Path) -> Plan {
    plan.flags(&["--cluster-size", "3"])
        .flags(&["--data-dir", directory.to_str().unwrap()])
}

/// Waits until a node has a leader and three voters that are Up.
pub(crate) fn wait_for_voters(node: &mut Node) {
    node.eventually("MEMBERS", "all three nodes vote", |lines| {
        let count = |role| {
            lines
                .iter()
                .filter(|it| it.contains(" up ") && it.contains(role))
                .count()
        };
        (count("  leader"), count("  voter")) == (1, 2)
    });
}

#[track_caller]
pub(crate) fn assert_next_ticket(node: &mut Node, ticket: &mut u64) {
    *ticket += 1;
    assert_eq!(
        node.ask("ATOMIC INCR ticket"),
        [format!("(integer) {ticket}")]
    );
}

#[test]
fn named_voters_move_to_other_machines_as_the_manual_says_without_a_failed_command() {
    let (_, section) = OPERATIONS
        .split_once("## Moving to other machines")
        .unwrap();
    let printed = section
        .lines()
        .find_map(|it| it.strip_prefix("headcount node --no-console "))
        .unwrap();
    let directory = tempfile::tempdir().unwrap();
    let [old, new] = [(); 2].map(|()| ["a", "b", "c"].map(Plan::new));
    let seeds = |plans: &[Plan; 3]| plans.clone().map(|it| it.address).join(",");
    let spawn = |plan: &Plan, seeds: &str, data_dir: &str| {
        let line = printed
            .replace("127.0.0.1:7946-7948,127.0.0.1:7956-7958", seeds)
            .replace(
                "a --listen 127.0.0.1:7956",
                &format!("{} --listen {}", plan.name, plan.address),
            )
            .replace("new-data", data_dir);
        let mut command = patient_program();
        command
            .arg("node")
            .args(line.split(' '))
            .current_dir(&directory);
        Node::spawn(plan.clone(), command)
    };
    let mut nodes = old
        .each_ref()
        .map(|plan| spawn(plan, &seeds(&old), "old-data"));
    for node in &mut nodes {
        node.ready();
        wait_for_voters(node);
    }
    let mut ticket = 0;
    for (index, plan) in new.iter().enumerate() {
        nodes[index].signal(Signal::TERM);
        assert!(nodes[index].exit().success());
        assert_next_ticket(&mut nodes[(index + 1) % 3], &mut ticket);
        nodes[index] = spawn(plan, &[seeds(&old), seeds(&new)].join(","), "new-data");
        nodes[index].ready();
        wait_for_voters(&mut nodes[index]);
        assert_next_ticket(&mut nodes[index], &mut ticket);
    }
}

/// Kills two of three voters, whose files the third cannot read. Returns it with its last ticket.
fn survivor_without_a_majority(directory: &Path) -> (Node, u64) {
    let mut nodes = plans(["a", "b", "c"]).map(|plan| {
        let own = directory.join(&plan.name);
        with_disk(plan, &own).spawn()
    });
    for node in &mut nodes {
        node.ready();
        wait_for_voters(node);
    }
    let [mut a, b, c] = nodes;
    let mut ticket = 0;
    assert_next_ticket(&mut a, &mut ticket);
    // Otherwise the second could remove the first from the voters.
    c.pause();
    b.kill();
    c.kill();
    a.logs("no majority");
    a.eventually("MEMBERS", "the others are not up", |lines| {
        lines.iter().filter(|it| it.contains(" up ")).count() == 1
    });
    (a, ticket)
}

#[test]
fn the_command_that_the_error_prints_ends_the_loss_of_the_majority() {
    let directory = tempfile::tempdir().unwrap();
    let (mut a, mut ticket) = survivor_without_a_majority(directory.path());
    let error = a.ask("ATOMIC INCR ticket");
    assert!(error[0].contains("FORGET b c"), "{error:?}");
    assert_eq!(a.ask("FORGET b c"), ["OK"]);
    assert_next_ticket(&mut a, &mut ticket);
}

#[test]
fn forget_removes_the_nodes_that_it_can_and_reports_the_others() {
    let directory = tempfile::tempdir().unwrap();
    let (mut a, mut ticket) = survivor_without_a_majority(directory.path());
    let reply = &a.ask("FORGET a b x c b")[0];
    let parts = [
        "(error) ERR cannot forget a: it is up",
        "; cannot forget x: no node",
    ];
    assert!(parts.iter().all(|it| reply.contains(it)), "{reply}");
    assert!(reply.ends_with("; forgot only b c"), "{reply}");
    assert_next_ticket(&mut a, &mut ticket);
}

#[test]
fn the_commands_that_doctor_prints_end_the_loss_of_the_majority() {
    let directory = tempfile::tempdir().unwrap();
    let (mut a, mut ticket) = survivor_without_a_majority(directory.path());
    let run = |line: &str| {
        patient_program()
            .env("HEADCOUNT_CLUSTER", "test")
            .args(line.split(' '))
            .output()
            .unwrap()
    };
    let report = String::from_utf8(run(&format!("doctor {}", a.address())).stdout).unwrap();
    let commands: Vec<&str> = report
        .split('`')
        .filter_map(|it| it.strip_prefix("headcount "))
        .filter(|it| it.starts_with("ask"))
        .collect();
    assert!(!commands.is_empty(), "{report}");
    for command in commands {
        assert!(run(command).status.success(), "{command}");
    }
    assert_next_ticket(&mut a, &mut ticket);
}

#[test]
#[ignore = "slow"]
fn five_voters_become_three_as_the_manual_says_without_a_failed_command() {
    let (_, section) = OPERATIONS.split_once("## Removing voters").unwrap();
    let (section, _) = section.split_once("\n## ").unwrap();
    let printed = |prefix| {
        let lines = section.lines().filter(move |it| it.starts_with(prefix));
        lines.map(|it| it.split('#').next().unwrap().trim_end())
    };
    let directory = tempfile::tempdir().unwrap();
    let plans = ["a", "b", "c", "d", "e"].map(Plan::new);
    let seeds = plans.clone().map(|it| it.address).join(",");
    let command = |line: &str, plan: &Plan| {
        let line = line
            .replace("127.0.0.1:7946-7950", &seeds)
            .replace("127.0.0.1:7946", &plan.address)
            .replace("--name a", &format!("--name {}", plan.name))
            .replace(" --no-console", "");
        let mut command = patient_program();
        command
            .args(line.split(' ').skip(1))
            .current_dir(&directory);
        command
    };
    let three = printed("headcount node").next().unwrap();
    let five = three
        .replace("--cluster-size 3", "--cluster-size 5")
        .replace("a,b,c", "a,b,c,d,e");
    let spawn = |line: &str, plan: &Plan| Node::spawn(plan.clone(), command(line, plan));
    let wait_until_voting = |node: &mut Node, names: &[&str]| {
        node.eventually("MEMBERS", &format!("{names:?} vote"), |lines| {
            let has_vote = |it: &&String| it.contains("  voter") || it.contains("  leader");
            let mut voters: Vec<_> = lines
                .iter()
                .filter(has_vote)
                .filter_map(|it| it.split(' ').next())
                .collect();
            voters.sort_unstable();
            voters == names
        });
    };
    let mut nodes = plans.each_ref().map(|plan| spawn(&five, plan));
    for node in &mut nodes {
        node.ready();
        wait_until_voting(node, &["a", "b", "c", "d", "e"]);
    }
    let mut ticket = 0;
    // In the order of a StatefulSet.
    for index in (0..5).rev() {
        nodes[index].signal(Signal::TERM);
        assert!(nodes[index].exit().success());
        assert_next_ticket(&mut nodes[(index + 1) % 5], &mut ticket);
        nodes[index] = spawn(three, &plans[index]);
        nodes[index].ready();
        assert_next_ticket(&mut nodes[index], &mut ticket);
    }
    wait_until_voting(&mut nodes[0], &["a", "b", "c"]);
    let [mut a, b, _c, d, e] = nodes;
    for mut node in [d, e] {
        node.signal(Signal::TERM);
        assert!(node.exit().success());
        assert_next_ticket(&mut a, &mut ticket);
    }
    for line in printed("headcount ask").chain(printed("headcount doctor")) {
        blocking_until(line, || {
            command(line, &plans[0]).output().unwrap().status.success()
        });
    }
    b.kill();
    let next = format!("(integer) {ticket}");
    a.eventually(
        "ATOMIC INCRBY ticket 0",
        "two voters are a majority",
        |it| *it == [&*next],
    );
}
