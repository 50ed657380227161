use std::rc::Rc;

use super::*;
use crate::config::ClusterConfig;
use crate::core::fixtures::{accepted_by, no_answer, peer};
use crate::link::handshake::{Affiliation, Hello, HelloReply, Intent, PROTOCOL_MAX, PROTOCOL_MIN};
use crate::primitives::clock::WallMs;
use crate::primitives::id::NodeId;

const ROUND: Duration = Duration::from_millis(200);
const MINUTE: Duration = Duration::from_mins(1);

/// The addresses of this node and of its possible seeds.
const OWN: &str = "127.0.0.1:1";
const OLD: &str = "127.0.0.1:2";
const STARTING: &str = "127.0.0.1:3";
const READY: &str = "127.0.0.1:4";
const DOWN: &str = "127.0.0.1:5";

const OLD_VERSIONS: Versions = Versions {
    min: 8,
    max: PROTOCOL_MIN - 1,
};

/// The two ways in which an incompatible node makes contact.
const CONTACTS: [fn(&mut Core); 2] = [
    |core| dial_as_old_node(core, Some(("headcount", peer(0)))),
    |core| core.handle_incompatible_gossip(core.now, peer(0).addr),
];

#[derive(Debug, PartialEq, Eq)]
enum Outcome {
    Started,
    FoundingDelayed,
    FailedToStart,
    Stopped,
}

use Outcome::{FailedToStart, FoundingDelayed, Started, Stopped};

fn starting_at(addr: &str, seeds: &[&str]) -> Core {
    let mut config = ClusterConfig::new(NodeId::new("a").unwrap(), addr.parse().unwrap());
    config.seeds = seeds.iter().map(ToString::to_string).collect();
    config.listens_before_start = true;
    let mut core = Core::new(Rc::new(config), Duration::ZERO, WallMs(1), 1);
    core.start();
    core
}

fn answer(to: SocketAddr) -> DialResult {
    let Versions { min, max } = OLD_VERSIONS;
    match &*to.to_string() {
        OLD => DialResult::Refused(Refusal::IncompatibleVersion { min, max }),
        STARTING => DialResult::Accepted {
            member: peer(1),
            version: PROTOCOL_MAX,
            is_ready: false,
            affiliation: Affiliation::default(),
        },
        READY => accepted_by(peer(2)),
        _ => no_answer(),
    }
}

/// Runs a node for a time. The name `name:1` resolves to `resolved`.
fn run_resolving(core: &mut Core, span: Duration, resolved: &[&str]) -> Vec<Outcome> {
    let (end, mut outcomes) = (core.now + span, Vec::new());
    loop {
        while let Some(output) = core.poll_output() {
            match output {
                Output::Resolve { seed, .. } => {
                    let addrs = resolved.iter().map(|it| it.parse().unwrap()).collect();
                    core.handle_resolved(core.now, seed, Ok(addrs));
                }
                Output::Dial { number, to, .. } => {
                    core.handle_dial_result(core.now, number, answer(to));
                }
                Output::StartGossip => core.handle_gossip_started(),
                Output::Started(Ok(())) => outcomes.push(Started),
                Output::Started(Err(StartError::Incompatible(node))) => {
                    assert_eq!(node.addr.to_string(), OLD);
                    outcomes.push(FailedToStart);
                }
                Output::Started(Err(error)) => panic!("{error}"),
                Output::Emit(ClusterEvent::StrangerIgnored) => outcomes.push(FoundingDelayed),
                Output::Emit(ClusterEvent::Incompatible) => outcomes.push(Stopped),
                _ => {}
            }
        }
        if core.now == end {
            return outcomes;
        }
        core.handle_time(core.next_wake().map_or(end, |at| at.min(end)));
    }
}

fn run(core: &mut Core, span: Duration) -> Vec<Outcome> {
    run_resolving(core, span, &[])
}

fn started(seeds: &[&str]) -> Core {
    let mut core = starting_at(OWN, seeds);
    assert_eq!(run(&mut core, 2 * ROUND), [Started]);
    core
}

fn dial_as_old_node(core: &mut Core, dialer: Option<(&str, Member)>) {
    let dialer = dialer.map(|(cluster, member)| (cluster.to_owned(), member));
    core.handle_incompatible_hello(core.now, peer(0).addr, OLD_VERSIONS, dialer);
    assert_eq!(core.stats.refused.incompatible_version, 1);
}

/// Returns whether the reply says that the node is ready.
fn probe(core: &mut Core, member: Member, is_ready: bool) -> bool {
    let hello = Hello {
        cluster: core.config.cluster.clone(),
        shared_settings: core.config.alike.clone(),
        member,
        intent: Intent::Join,
        expected: None,
        notice: None,
        is_ready,
        affiliation: Affiliation::default(),
    };
    match core.handle_hello(&hello, PROTOCOL_MAX) {
        HelloReply::Accepted { is_ready, .. } => is_ready,
        other => panic!("{other:?}"),
    }
}

fn tool() -> Member {
    Member {
        node: NodeId::new("headcount-tool:backup").unwrap(),
        ..peer(7)
    }
}

#[test]
fn an_incompatible_seed_fails_the_start_unless_another_seed_is_ready() {
    let cases: [(&[&str], Outcome); 7] = [
        (&[OLD], FailedToStart),
        (&[OLD, DOWN], FailedToStart),
        (&[OWN, OLD], FailedToStart),
        (&[STARTING, OLD], FailedToStart),
        (&[OLD, STARTING, DOWN, OWN], FailedToStart),
        (&[OLD, READY], Started),
        (&[READY, STARTING, OLD], Started),
    ];
    for (addrs, expected) in cases {
        for seeds in [addrs, &["name:1"]] {
            let mut core = starting_at(OWN, seeds);
            let outcomes = run_resolving(&mut core, Duration::ZERO, addrs);
            assert_eq!(outcomes.last(), Some(&expected), "{seeds:?}: {addrs:?}");
            assert_eq!(core.phase == Phase::Running, expected == Started);
        }
    }
}

#[test]
fn a_slow_seed_that_is_ready_outweighs_an_incompatible_one() {
    let mut core = starting_at(OWN, &[OLD, READY]);
    let [old, ready] = [OLD, READY].map(|it| answer(it.parse().unwrap()));
    core.outputs.clear();
    core.handle_dial_result(core.now, 1, old);
    assert_eq!(
        run(&mut core, 2 * STOP_DELAY_ROUNDS * ROUND),
        [FoundingDelayed]
    );
    core.handle_dial_result(core.now, 2, ready);
    assert_eq!(run(&mut core, MINUTE), [Started]);
}

#[test]
fn a_node_that_is_contacted_before_it_is_ready_stops_before_it_may_found_a_cluster() {
    let before_founding = ROUND * (DISCOVERY_ROUNDS as u32 - 1);
    for seed in [OWN, DOWN, STARTING] {
        for contact in CONTACTS {
            let mut core = started(&[seed]);
            contact(&mut core);
            probe(&mut core, peer(1), false);
            probe(&mut core, tool(), true);
            assert_eq!(run(&mut core, before_founding), [FoundingDelayed, Stopped]);
        }
    }
}

#[test]
fn a_name_that_leads_to_an_incompatible_node_only_later_stops_a_waiting_node() {
    let mut core = starting_at(OWN, &["name:1"]);
    assert_eq!(run_resolving(&mut core, ROUND, &[DOWN]), [Started]);
    assert_eq!(
        run_resolving(&mut core, MINUTE, &[OLD]),
        [FoundingDelayed, Stopped]
    );
}

#[test]
fn a_node_without_seeds_listens_briefly_on_loopback_and_longer_on_a_network() {
    for (addr, period_ms) in [(OWN, 300), ("10.0.0.1:1", 3_000)] {
        let almost = Duration::from_millis(period_ms - 1);
        let mut undisturbed = starting_at(addr, &[]);
        assert_eq!(run(&mut undisturbed, almost), []);
        assert_eq!(run(&mut undisturbed, Duration::from_millis(1)), [Started]);
        for contact in CONTACTS {
            let mut core = starting_at(addr, &[]);
            assert_eq!(run(&mut core, almost), []);
            contact(&mut core);
            assert_eq!(run(&mut core, MINUTE), [FoundingDelayed, FailedToStart]);
        }
    }
}

#[test]
fn a_restarted_seed_starts_when_a_ready_node_finds_it_after_a_stray_one() {
    for contact in CONTACTS {
        let mut core = starting_at(OWN, &[]);
        contact(&mut core);
        assert_eq!(
            run(&mut core, ROUND * (STOP_DELAY_ROUNDS - 1)),
            [FoundingDelayed]
        );
        probe(&mut core, peer(2), true);
        assert_eq!(run(&mut core, Duration::ZERO), [FoundingDelayed, Started]);
        assert_eq!(run(&mut core, MINUTE), []);
    }
}

#[test]
fn a_stray_node_stops_no_node_that_is_ready_or_has_met_a_ready_one() {
    for contact in CONTACTS {
        let mut alone = started(&[]);
        alone.mark_ready();
        for mut core in [alone, started(&[READY])] {
            contact(&mut core);
            assert_eq!(run(&mut core, MINUTE), []);
            assert_eq!(core.incompatible_node(), None);
        }
    }
}

#[test]
fn another_cluster_or_a_tool_stops_no_node() {
    for dialer in [Some(("other", peer(0))), Some(("headcount", tool())), None] {
        let mut core = started(&[OWN]);
        dial_as_old_node(&mut core, dialer);
        assert_eq!(run(&mut core, MINUTE), []);
    }
}

#[test]
fn both_handshake_messages_say_whether_their_sender_is_ready() {
    for is_ready in [false, true] {
        let mut core = started(&[DOWN]);
        if is_ready {
            core.mark_ready();
        }
        assert_eq!(probe(&mut core, peer(1), false), is_ready);
        core.handle_time(MINUTE);
        let is_hello =
            |it: &Output| matches!(it, Output::Dial { hello, .. } if hello.is_ready == is_ready);
        assert!(core.outputs.iter().any(is_hello));
    }
}
