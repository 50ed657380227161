//! The upgrade from the real release 0.1.9: the manual's procedures, and rolling deploys that must halt.

mod machines;

use std::fs;

use rustix::process::Signal;

use self::machines::{
    ANY, AUTOMATIC_VOTERS, DATA_DIR, DEFAULT, MAJORITY, Machine, Machines, NEW, OLD, text_of,
};
use super::mixed_hosts::Host;
use super::upgrade::{built, connect_when_ready, new_plan};
use crate::membership::incompatible::HaltingNode;

/// Follows a procedure between the stop of an old game server and the start of a new one.
fn upgrade(machines: &mut Machines, mode: &str, heading: &str) {
    let mut old_host = Host::start(
        built("HEADCOUNT_0_1_9_HOST"),
        "old-host",
        &machines.guest_settings(mode),
    );
    let old_epochs = old_host.count_to(1);
    old_host.leave();

    machines.follow(heading);

    machines.assert_whole(&[0, 1, 2]);
    let mut host = Host::start(
        Host::current_program(),
        "host",
        &machines.guest_settings(mode),
    );
    let epochs = host.count_to(2);
    assert!(
        epochs.start() > old_epochs.end(),
        "{old_epochs:?}, then {epochs:?}"
    );
    host.leave();
}

#[test]
#[ignore = "needs HEADCOUNT_0_1_9 and HEADCOUNT_0_1_9_HOST"]
fn a_cluster_is_upgraded_with_its_data_dir_and_goes_back() {
    for mode in [DEFAULT, ANY, MAJORITY] {
        let mut machines = Machines::old_cluster(&[mode, DATA_DIR]);
        let ticket = machines.ticket;
        upgrade(&mut machines, mode, "With `data_dir`");
        machines.follow("Going back");
        machines.ticket = ticket;
        machines.assert_whole(&[0, 1, 2]);
    }
}

#[test]
#[ignore = "needs HEADCOUNT_0_1_9 and HEADCOUNT_0_1_9_HOST"]
fn a_cluster_is_upgraded_with_a_backup() {
    for mode in [DEFAULT, ANY, MAJORITY] {
        upgrade(&mut Machines::old_cluster(&[mode]), mode, "With a backup");
    }
}

#[test]
#[ignore = "needs HEADCOUNT_0_1_9"]
fn the_files_of_either_mode_serve_atomic_commands_with_default_settings() {
    for mode in [ANY, AUTOMATIC_VOTERS, MAJORITY] {
        for is_killed in [false, true] {
            let mut machines = Machines::old_cluster(&[mode, DATA_DIR]);
            if is_killed {
                assert_eq!(machines.all[0].node().ask("SAVE 3"), ["OK"]);
                machines.all.iter_mut().for_each(Machine::kill);
            } else {
                machines.shut_down();
            }
            let seeds = machines.addresses();
            for machine in &mut machines.all {
                machine.configure(&seeds, &[DATA_DIR]);
                machine.spawn(NEW);
            }
            machines.await_ready();
            machines.assert_whole(&[0, 1, 2]);
        }
    }
}

#[test]
#[ignore = "needs HEADCOUNT_0_1_9"]
fn a_rolling_deploy_halts_at_its_first_node_and_leaves_its_files_unchanged() {
    for mode in [DEFAULT, MAJORITY] {
        let mut machines = Machines::old_cluster(&[mode, DATA_DIR]);
        let c = &mut machines.all[2];
        c.stop();
        let directory = c.directory.path().join("data/c");
        let files = || ["data", "consensus", "copies"].map(|it| fs::read(directory.join(it)).ok());
        let before = files();
        HaltingNode::spawn(c.node_command(NEW)).assert_halts();
        assert!(before[0].is_some() && files() == before);
        machines.assert_whole(&[0, 1]);

        machines.all[2].spawn(OLD).ready();
        machines.await_members();
        machines.all[0].stop();
        machines.assert_whole(&[1, 2]);
    }
}

#[test]
#[ignore = "needs HEADCOUNT_0_1_9"]
fn a_surge_halts_and_the_old_nodes_never_list_it() {
    for mode in [DEFAULT, MAJORITY] {
        let mut machines = Machines::old_cluster(&[mode]);
        let surge = ["new-1", "new-2"].map(Machine::new);
        let mut seeds = machines.addresses();
        seeds.extend(surge.iter().map(|it| it.plan.address.clone()));
        let nodes = surge.each_ref().map(|machine| {
            machine.configure(&seeds, &[mode]);
            HaltingNode::spawn(machine.node_command(NEW))
        });
        nodes.into_iter().for_each(HaltingNode::assert_halts);
        machines.await_members();
        machines.assert_whole(&[0, 1, 2]);
        for machine in &mut machines.all {
            assert_eq!(machine.node().ask("MEMBERS").len(), 3);
        }
    }
}

#[test]
#[ignore = "needs HEADCOUNT_0_1_9"]
fn a_deploy_halts_at_the_only_seed_whether_it_has_no_seeds_or_itself() {
    for (mode, own_seeds) in [(DEFAULT, 0), (DEFAULT, 1), (MAJORITY, 0), (MAJORITY, 1)] {
        // The new node listens for longer than a busy machine delays a round.
        let settings = [mode, DATA_DIR, "gossip_interval = '500ms'"];
        let mut machines = Machines::old_cluster_with(&settings, |index, addresses| {
            &addresses[..if index == 0 { own_seeds } else { 1 }]
        });
        machines.all[0].stop();
        let times_up = |machine: &mut Machine| machine.node().log_lines("a is up").len();
        let before = times_up(&mut machines.all[1]);
        HaltingNode::spawn(machines.all[0].node_command(NEW)).assert_halts();
        assert_eq!(times_up(&mut machines.all[1]), before);
        machines.assert_whole(&[1, 2]);

        // The old release needs that node's files: for its vote, or as the only copy.
        if mode == MAJORITY {
            machines.all[0].spawn(OLD).ready();
            machines.await_members();
            machines.all[1].stop();
            machines.assert_whole(&[0, 2]);
        } else {
            machines.all[1..].iter_mut().for_each(Machine::stop);
            machines.all[0].spawn(OLD).ready();
            machines.ticket -= 2;
            machines.assert_whole(&[0]);
        }
    }
}

/// Starts a node without seeds that has a key, and configures a second machine to join it.
fn lone_node_and_joiner(cli: &str) -> [Machine; 2] {
    let [mut lone, joiner] = ["lone", "joiner"].map(Machine::new);
    lone.configure(&[], &[]);
    joiner.configure(std::slice::from_ref(&lone.plan.address), &[]);
    lone.spawn(cli).ready();
    assert_eq!(lone.call("SET key value"), "+OK");
    [lone, joiner]
}

/// In its first minute, a lone node of 0.1.9 stops if it can read the hello of an incompatible one.
#[test]
#[ignore = "needs HEADCOUNT_0_1_9"]
fn a_new_node_does_not_stop_a_lone_old_one() {
    let [mut old, new] = lone_node_and_joiner(OLD);
    HaltingNode::spawn(new.node_command(NEW)).assert_halts();
    old.node().logs("refused a node at");
    assert_eq!(old.call("GET key"), "\"value\"");
}

#[test]
#[ignore = "needs HEADCOUNT_0_1_9"]
fn an_old_node_does_not_stop_a_lone_new_one() {
    let [mut new, mut old] = lone_node_and_joiner(NEW);
    assert_eq!(old.spawn(OLD).exit().code(), Some(1));
    assert!(old.node().error().contains("upgrade this node"));
    new.node().logs("refused a node at");
    assert_eq!(new.call("GET key"), "\"value\"");
}

#[test]
#[ignore = "needs HEADCOUNT_0_1_9"]
fn the_cli_of_the_other_release_is_refused_with_the_reason() {
    let ask = "ask 127.0.0.1:7946 PING";
    let backup = "backup file --seeds 127.0.0.1:7946";
    for (node, cli, command, expected) in [
        (NEW, OLD, ask, "102 to 102, and clients need version 101"),
        (OLD, NEW, ask, "8 to 12, and clients need version 102"),
        (NEW, OLD, backup, "upgrade this node"),
        (OLD, NEW, backup, "with that release's CLI"),
    ] {
        let [machine, _] = lone_node_and_joiner(node);
        let output = machine.run(&format!("{cli} {command}"));
        let text = text_of(&output);
        assert!(
            !output.status.success() && text.contains(expected),
            "{text}"
        );
    }
}

#[test]
#[ignore = "needs HEADCOUNT_0_1_3"]
fn a_sorted_set_that_0_1_3_has_stored_keeps_its_type() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().to_str().unwrap();
    let plan = new_plan("a").flags(&[
        "--resp-listen",
        "127.0.0.1:0",
        "--resp-mode",
        "primary",
        "--data-dir",
        path,
    ]);
    let mut old = plan.clone().binary(built("HEADCOUNT_0_1_3")).spawn();
    assert_eq!(
        connect_when_ready(&mut old).call("ZADD delayed 1 job"),
        ":1"
    );
    old.signal(Signal::TERM);
    old.exit();
    let mut new = plan.spawn();
    let mut client = connect_when_ready(&mut new);
    let replies = ["TYPE delayed", "HSET counts a 1", "TYPE counts"].map(|it| client.call(it));
    assert_eq!(replies, ["+zset", ":1", "+hash"]);
}
