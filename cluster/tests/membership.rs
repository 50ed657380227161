//! Discovery, failure detection and graceful leave, over real sockets.

// Clippy exempts test functions, but not their helpers.
#![allow(clippy::unwrap_used)]

mod exits;
mod node;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use cluster_harness::cut::{
    DUAL_STACK_NAME, IPV6_ONLY_NAME, MULTI_HOST_NAME, SLOW_LOOKUP, SLOW_NAME, Switch,
};
use cluster_harness::wait::until;
use headcount_cluster::link::handshake::{Affiliation, GoneNotice, Hello, Intent, Refusal, encode};
use headcount_cluster::{
    Class, Cluster, ClusterConfig, ClusterEvent, GoneReason, Incarnation, Member, MemberState,
    NodeId,
};
use headcount_cluster::{StartError, WallClock, WallMs, World};
use node::{Node, config, dead_addr, run};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

/// A deadline beyond that of the test, so that a leave that waits for it fails as hung.
const NEVER: Duration = Duration::from_hours(1);

/// A configuration with a short `join_timeout`. It ends only after a whole round of probes, so a
/// slow machine does not change the outcome.
fn short_join_config(name: &str, seeds: &[SocketAddr]) -> ClusterConfig {
    let mut config = config(name, seeds);
    config.join_timeout = Duration::from_secs(2);
    config
}

/// A configuration that soon detects a silent peer, link or handshake.
fn short_detection_config(name: &str, seeds: &[SocketAddr]) -> ClusterConfig {
    let mut config = config(name, seeds);
    config.phi_threshold = 30.0;
    config.read_timeout = Duration::from_secs(3);
    config.connect_timeout = Duration::from_millis(500);
    config
}

fn member_names(node: &Node) -> Vec<String> {
    node.cluster
        .members()
        .iter()
        .map(|(member, _)| member.node.to_string())
        .collect()
}

#[test]
fn three_nodes_find_each_other_through_one_seed() {
    run(async {
        let mut a = Node::start("a", &[]).await;
        let mut b = Node::start("b", &[a.addr()]).await;
        let mut c = Node::start("c", &[a.addr()]).await;
        a.wait_for_links(&["b", "c"]).await;
        b.wait_for_links(&["a", "c"]).await;
        c.wait_for_links(&["a", "b"]).await;
        for (node, others) in [(&a, ["b", "c"]), (&b, ["a", "c"]), (&c, ["a", "b"])] {
            assert_eq!(member_names(node), others);
            assert_eq!(node.cluster.stats().links_up, 2);
        }
    });
}

#[test]
fn two_nodes_with_each_other_as_the_only_seed_find_each_other() {
    run(async {
        let (first, second) = (dead_addr(), dead_addr());
        let mut left = config("a", &[second]);
        (left.listen, left.advertise) = (first, first);
        let mut right = config("b", &[first]);
        (right.listen, right.advertise) = (second, second);
        let (left, right) = tokio::join!(Node::start_with(left), Node::start_with(right));
        let (mut left, mut right) = (left.unwrap(), right.unwrap());
        tokio::join!(left.wait_for_link("b"), right.wait_for_link("a"));
    });
}

#[test]
fn member_up_is_reported_before_seeds_tried_and_link_up() {
    run(async {
        let a = Node::start("a", &[]).await;
        let mut b = Node::start("b", &[a.addr(), dead_addr()]).await;
        assert!(
            matches!(b.next_event().await, ClusterEvent::MemberUp(member) if member.node.as_str() == "a")
        );
        assert!(matches!(
            b.next_event().await,
            ClusterEvent::SeedsTried { accepted: 1 }
        ));
        assert!(matches!(b.next_event().await, ClusterEvent::LinkUp { .. }));
    });
}

#[test]
fn a_dead_seed_is_retried_and_found_when_it_starts() {
    run(async {
        let addr = dead_addr();
        let mut early = Node::start_with(short_join_config("early", &[addr]))
            .await
            .unwrap();
        assert!(matches!(
            early.next_event().await,
            ClusterEvent::SeedsTried { accepted: 0 }
        ));
        let ClusterEvent::Alone { tried, .. } = early.next_event().await else {
            panic!("it is alone");
        };
        assert_eq!(tried.len(), 1);
        assert_eq!(tried[0].0, addr.to_string());
        let mut late = config("late", &[]);
        (late.listen, late.advertise) = (addr, addr);
        let mut late = Node::start_with(late).await.unwrap();
        early.wait_for_link("late").await;
        late.wait_for_link("early").await;
    });
}

#[test]
fn a_required_join_fails_and_lists_the_unreachable_seeds() {
    run(async {
        let addr = dead_addr();
        let mut config = short_join_config("a", &[addr]);
        config.require_join = true;
        let Err(StartError::NobodyReached { tried }) = Node::start_with(config).await else {
            panic!("the join should have failed");
        };
        assert_eq!(tried[0].0, addr.to_string());
    });
}

#[test]
fn a_seed_that_is_the_node_itself_is_ignored() {
    run(async {
        let addr = dead_addr();
        let mut config = short_join_config("a", &[addr]);
        (config.listen, config.advertise) = (addr, addr);
        config.seeds.push(format!("localhost:{}", addr.port()));
        let mut alone = Node::start_with(config.clone()).await.unwrap();
        assert!(matches!(
            alone.next_event().await,
            ClusterEvent::SeedsTried { accepted: 0 }
        ));
        assert!(
            matches!(alone.next_event().await, ClusterEvent::Alone { .. }),
            "there is nobody to wait for"
        );
        let addr = dead_addr();
        (config.listen, config.advertise) = (addr, addr);
        config.seeds = vec![addr.to_string()];
        config.require_join = true;
        config.join_timeout = Duration::from_millis(200);
        let refused = Node::start_with(config).await.map(drop);
        assert!(
            matches!(refused, Err(StartError::NobodyReached { .. })),
            "{refused:?}"
        );
    });
}

/// A configuration whose only seed is the node's own port at `host`.
fn self_seeded_config(host: &str) -> ClusterConfig {
    let addr = dead_addr();
    let mut config = short_join_config("a", &[]);
    (config.listen, config.advertise) = (addr, addr);
    config.seeds = vec![format!("{host}:{}", addr.port())];
    config
}

/// No other event would report that the node is alone.
#[test]
fn a_seed_that_turns_out_later_to_be_the_node_itself_is_not_waited_for() {
    run(async {
        let config = self_seeded_config("localhost");
        let switch = Switch::default();
        switch.cut();
        let mut alone = Node::start_with_switch(&switch, config).await;
        assert!(matches!(
            alone.next_event().await,
            ClusterEvent::SeedsTried { accepted: 0 }
        ));
        switch.heal();
        assert!(matches!(
            alone.next_event().await,
            ClusterEvent::Alone { .. }
        ));
    });
}

/// The peer that found this node may leave, and then no other event would report that all seeds are
/// dead.
#[test]
fn dead_seeds_are_reported_even_if_a_peer_found_the_node() {
    run(async {
        let mut found = Node::start_with(short_join_config("found", &[dead_addr()]))
            .await
            .unwrap();
        let mut other = Node::start("other", &[found.addr()]).await;
        other.wait_for_link("found").await;
        found
            .until("Alone event", |event| {
                matches!(event, ClusterEvent::Alone { .. }).then_some(())
            })
            .await;
        assert_eq!(member_names(&found), ["other"]);
    });
}

/// The name of a headless service also resolves to other nodes, even while only this one is
/// listening.
#[test]
fn a_seed_name_with_several_addresses_is_waited_for() {
    run(async {
        let config = self_seeded_config(MULTI_HOST_NAME);
        let mut alone = Node::start_with_switch(&Switch::default(), config).await;
        assert!(matches!(
            alone.next_event().await,
            ClusterEvent::SeedsTried { accepted: 0 }
        ));
        let ClusterEvent::Alone { tried, .. } = alone.next_event().await else {
            panic!("it is alone")
        };
        assert!(!tried[0].1.contains("itself"), "{tried:?}");
    });
}

/// The name may also have an IPv6 address, on which neither this node nor any other listens.
#[test]
fn a_seed_whose_name_resolves_after_the_timeout_is_joined() {
    run(async {
        let a = Node::start("a", &[]).await;
        let mut slow = config("b", &[]);
        slow.seeds = vec![format!("{SLOW_NAME}:{}", a.addr().port())];
        slow.connect_timeout = Duration::from_millis(500);
        assert!(slow.connect_timeout < SLOW_LOOKUP);
        let (mut b, _) = Node::start_cuttable(slow).await;
        b.wait_for_link("a").await;
    });
}

#[test]
fn a_dual_stack_name_of_the_node_is_recognised_as_itself() {
    run(async {
        let config = self_seeded_config(DUAL_STACK_NAME);
        let mut alone = Node::start_with_switch(&Switch::default(), config).await;
        assert!(matches!(
            alone.next_event().await,
            ClusterEvent::SeedsTried { accepted: 0 }
        ));
        let ClusterEvent::Alone { tried, .. } = alone.next_event().await else {
            panic!("it is alone")
        };
        assert!(tried[0].1.contains("itself"), "{tried:?}");
    });
}

#[test]
fn a_seed_with_only_another_address_family_is_reported() {
    run(async {
        let mut config = self_seeded_config(IPV6_ONLY_NAME);
        config.join_timeout = Duration::from_millis(100);
        let mut alone = Node::start_with_switch(&Switch::default(), config).await;
        let tried = alone
            .until("it is alone", |event| match event {
                ClusterEvent::Alone { tried, .. } => Some(tried.clone()),
                _ => None,
            })
            .await;
        assert!(tried[0].1.contains("only IPv6"), "{tried:?}");
    });
}

/// The newcomer has the higher incarnation, but the cluster knows the other node, which must keep
/// its name.
#[test]
fn an_unknown_newcomer_stops_when_its_name_is_in_use() {
    run(async {
        let first = Node::start("a", &[]).await;
        let seed_addr = dead_addr();
        let mut late = config("a", &[seed_addr]);
        late.join_timeout = Duration::from_millis(100);
        let mut late = Node::start_with(late).await.unwrap();
        late.until("it is alone", |event| {
            matches!(event, ClusterEvent::Alone { .. }).then_some(())
        })
        .await;
        let mut seed = config("x", &[first.addr()]);
        (seed.listen, seed.advertise) = (seed_addr, seed_addr);
        let seed = Node::start_with(seed).await.unwrap();
        let by = late
            .until("supersession", |event| match event {
                ClusterEvent::Superseded { by } => Some(by.clone()),
                _ => None,
            })
            .await;
        assert_eq!(by.addr, first.addr());
        assert!(member_names(&seed).contains(&"a".to_owned()));
        assert_eq!(seed.cluster.members()[0].0.addr, first.addr());
    });
}

#[test]
fn a_seed_of_another_cluster_is_a_descriptive_error() {
    run(async {
        let other = Node::start("a", &[]).await;
        let mut config = short_join_config("b", &[other.addr(), dead_addr()]);
        config.cluster = "another".into();
        let error = Node::start_with(config).await.map(drop).unwrap_err();
        let StartError::Refused { refusals } = &error else {
            panic!("{error}");
        };
        assert!(matches!(refusals[0].1, Refusal::OtherCluster { .. }));
        assert!(error.to_string().contains("check the seed list"), "{error}");
        assert!(other.cluster.stats().refused.other_cluster >= 1);
        assert!(member_names(&other).is_empty());
    });
}

#[test]
fn a_seed_with_another_setting_is_an_error_that_names_it() {
    run(async {
        let mut seed = config("a", &[]);
        seed.alike.insert("rhythm".into(), "slow".into());
        let seed = Node::start_with(seed).await.unwrap();
        let mut other = short_join_config("b", &[seed.addr()]);
        other.alike.insert("rhythm".into(), "fast".into());
        let error = Node::start_with(other).await.map(drop).unwrap_err();
        assert!(
            error
                .to_string()
                .contains("its `rhythm` is slow, and this node's is fast"),
            "{error}"
        );
        assert_eq!(seed.cluster.stats().refused.other_setting, 1);
        assert!(member_names(&seed).is_empty());
    });
}

#[test]
fn a_seed_of_another_cluster_is_skipped_if_a_valid_seed_exists() {
    run(async {
        let mut theirs = config("x", &[]);
        theirs.cluster = "another".into();
        let theirs = Node::start_with(theirs).await.unwrap();
        let ours = Node::start("a", &[]).await;
        let mut b = Node::start("b", &[theirs.addr(), ours.addr()]).await;
        b.wait_for_link("a").await;
        assert!(member_names(&theirs).is_empty());
    });
}

#[test]
fn a_name_that_a_live_node_has_is_refused() {
    run(async {
        let mut seed = Node::start("a", &[]).await;
        let _holder = Node::start("b", &[seed.addr()]).await;
        seed.wait_for_link("b").await;
        let error = Node::start_with(short_join_config("b", &[seed.addr()]))
            .await
            .map(drop)
            .unwrap_err();
        assert!(matches!(error, StartError::NameInUse { .. }), "{error}");
        let error = Node::start_with(short_join_config("a", &[seed.addr()]))
            .await
            .map(drop)
            .unwrap_err();
        assert!(matches!(error, StartError::NameInUse { .. }), "{error}");
    });
}

fn is_superseded(node: &mut Node) -> bool {
    std::iter::from_fn(|| node.events.try_recv().ok())
        .any(|event| matches!(event, ClusterEvent::Superseded { .. }))
}

/// The first node contacts the second's address, which is one of its seeds, while the second is
/// starting.
#[test]
fn a_second_process_with_a_live_name_fails_and_the_first_keeps_running() {
    run(async {
        let clock_behind = World {
            clock: Arc::new(StoppedClock),
            ..World::real()
        };
        for world in [World::real(), clock_behind] {
            let addr = dead_addr();
            let mut first = Node::start("a", &[addr]).await;
            let mut second = short_join_config("a", &[first.addr()]);
            (second.listen, second.advertise) = (addr, addr);
            let error = Cluster::start(second, world).await.map(drop).unwrap_err();
            assert!(matches!(error, StartError::NameInUse { .. }), "{error}");
            assert!(!is_superseded(&mut first));
        }
    });
}

/// The second process has no seeds, so nothing refuses it. The first node and its peer both have it
/// as a seed.
#[test]
fn a_second_process_that_started_alone_does_not_stop_the_first() {
    run(async {
        let addr = dead_addr();
        let mut first = Node::start("a", &[addr]).await;
        // Within one tick of the clock, chance would decide which of the two is the older.
        tokio::time::sleep(Duration::from_millis(50)).await;
        let mut second = config("a", &[]);
        (second.listen, second.advertise) = (addr, addr);
        let second = Node::start_with(second).await.unwrap();
        assert!(first.cluster.me().incarnation < second.cluster.me().incarnation);
        // A node retries only after it has acted on the previous reply.
        let refusals = || second.cluster.stats().refused.name_in_use;
        until("the lone node tries twice", async || refusals() >= 2).await;
        assert!(!is_superseded(&mut first));

        let mut peer = Node::start("b", &[first.addr(), addr]).await;
        peer.wait_for_link("a").await;
        let before = refusals();
        until("it tries twice more", async || refusals() >= before + 2).await;
        assert!(!is_superseded(&mut first));
        assert_eq!(
            peer.cluster.members(),
            [(first.cluster.me(), MemberState::Up)]
        );
    });
}

#[test]
fn the_older_of_two_nodes_with_one_name_stops_when_clusters_merge() {
    run(async {
        let mut both = [Node::start("b", &[]).await, Node::start("b", &[]).await];
        // Within one millisecond chance decides which of the two counts as the older.
        both.sort_by_key(|node| node.cluster.me().incarnation);
        let [mut older, newer] = both;
        let (mut x, mut y) = (
            Node::start("x", &[older.addr()]).await,
            Node::start("y", &[newer.addr()]).await,
        );
        tokio::join!(x.wait_for_link("b"), y.wait_for_link("b"));
        let _bridge = Node::start("c", &[x.addr(), y.addr()]).await;
        let by = older
            .until("supersession", |event| match event {
                ClusterEvent::Superseded { by } => Some(by),
                _ => None,
            })
            .await;
        assert_eq!(by, newer.cluster.me());
    });
}

#[test]
fn a_port_in_use_is_an_error_that_names_it() {
    run(async {
        let holder = Node::start("a", &[]).await;
        let mut config = config("b", &[]);
        (config.listen, config.advertise) = (holder.addr(), holder.addr());
        let error = Node::start_with(config)
            .await
            .map(drop)
            .unwrap_err()
            .to_string();
        assert!(
            error.contains(&holder.addr().to_string())
                && error.contains("another process is using this port"),
            "{error}"
        );
    });
}

#[test]
fn a_leaving_node_is_gone_at_once_and_its_last_frames_arrive_first() {
    run(async {
        let mut a = Node::start("a", &[]).await;
        let mut b = Node::start("b", &[a.addr()]).await;
        a.wait_for_link("b").await;
        let (_, link) = b.wait_for_link("a").await;
        let leaver = b.cluster.me();
        link.try_send(Class::Stream, "last words".into()).unwrap();
        let report = b.cluster.leave(NEVER).await;
        assert_eq!(report.confirmed.len(), 1);
        assert!(report.unconfirmed.is_empty());
        assert_eq!(a.next_frame(Class::Stream).await, "last words");
        assert!(matches!(
            a.next_event().await,
            ClusterEvent::LinkDown { .. }
        ));
        assert!(
            matches!(a.next_event().await, ClusterEvent::MemberGone(member, GoneReason::Left) if member == leaver)
        );
        assert_eq!(a.cluster.gone(), [leaver.origin()]);
        assert!(member_names(&a).is_empty());
    });
}

#[test]
fn two_nodes_that_leave_at_once_do_not_wait_for_each_other() {
    run(async {
        let mut a = Node::start("a", &[]).await;
        let mut b = Node::start("b", &[a.addr()]).await;
        tokio::join!(a.wait_for_link("b"), b.wait_for_link("a"));
        tokio::join!(a.cluster.leave(NEVER), b.cluster.leave(NEVER));
    });
}

#[test]
fn a_node_that_leaves_frees_its_port() {
    run(async {
        let addr = dead_addr();
        let mut config = config("a", &[]);
        (config.listen, config.advertise) = (addr, addr);
        let a = Node::start_with(config.clone()).await.unwrap();
        a.cluster.leave(NEVER).await;
        Node::start_with(config).await.unwrap();
    });
}

#[test]
fn a_node_that_dies_is_down_and_its_successor_makes_it_gone() {
    run(async {
        let mut a = Node::start_with(short_detection_config("a", &[]))
            .await
            .unwrap();
        let mut b = Node::start("b", &[a.addr()]).await;
        tokio::join!(a.wait_for_link("b"), b.wait_for_link("a"));
        let dead = b.cluster.me();
        drop(b);
        // These rounds run on the node's thread, so a stall of any length counts as one.
        let fifty_gossip_rounds = async {
            let interval = config("a", &[]).gossip_interval;
            for _ in 0..50 {
                tokio::time::sleep(interval).await;
            }
        };
        let death = a.until("death", |event| match event {
            ClusterEvent::MemberDown(member) if member == dead => Some(()),
            _ => None,
        });
        tokio::select! {
            biased;
            () = death => {}
            () = fifty_gossip_rounds => panic!("b is still up after fifty gossip rounds"),
        }
        assert_eq!(a.cluster.members(), [(dead.clone(), MemberState::Down)]);
        let b = Node::start("b", &[a.addr()]).await;
        let next = b.cluster.me();
        assert!(next.incarnation > dead.incarnation);
        a.until("succession", |event| match event {
            ClusterEvent::MemberGone(member, GoneReason::Superseded) if member == dead => Some(()),
            _ => None,
        })
        .await;
        let (peer, _) = a.wait_for_link("b").await;
        assert_eq!(peer, next);
    });
}

#[test]
fn a_restart_before_failure_detection_is_not_delayed() {
    run(async {
        let mut a = Node::start("a", &[]).await;
        let mut b = Node::start("b", &[a.addr()]).await;
        tokio::join!(a.wait_for_link("b"), b.wait_for_link("a"));
        drop(b);
        a.until("the lost link", |event| match event {
            ClusterEvent::LinkDown { .. } => Some(()),
            _ => None,
        })
        .await;
        let b = Node::start("b", &[a.addr()]).await;
        // A node whose name is refused retries until its predecessor is down.
        assert_eq!(a.cluster.stats().refused.name_in_use, 0);
        let (peer, _) = a.wait_for_link("b").await;
        assert_eq!(peer, b.cluster.me());
    });
}

#[derive(Debug)]
struct StoppedClock;

impl WallClock for StoppedClock {
    fn now(&self) -> WallMs {
        WallMs(1_000)
    }
}

#[test]
fn a_node_whose_clock_was_set_back_starts_above_the_incarnation_that_is_known() {
    run(async {
        let mut a = Node::start("a", &[]).await;
        let mut b = Node::start("b", &[a.addr()]).await;
        tokio::join!(a.wait_for_link("b"), b.wait_for_link("a"));
        let old = b.cluster.me();
        b.cluster.leave(NEVER).await;
        let world = World {
            clock: Arc::new(StoppedClock),
            ..World::real()
        };
        let (cluster, _events) = Cluster::start(config("b", &[a.addr()]), world)
            .await
            .unwrap();
        assert!(cluster.me().incarnation > old.incarnation);
        let (peer, _) = a.wait_for_link("b").await;
        assert_eq!(peer, cluster.me());
    });
}

/// Exceeding its own incarnation is not enough: peers would keep rejecting the new one too.
#[test]
fn a_node_declared_gone_takes_an_incarnation_above_the_highest_known() {
    run(async {
        let mut a = Node::start("a", &[]).await;
        let me = a.cluster.me();
        let highest = me
            .incarnation
            .above(Incarnation(me.incarnation.0 + (1 << 40)), 0);
        let hello = Hello {
            cluster: "headcount".into(),
            shared_settings: BTreeMap::new(),
            member: Member {
                node: NodeId::new("z").unwrap(),
                incarnation: Incarnation(1),
                addr: me.addr,
            },
            intent: Intent::GoneNotice,
            expected: Some(me.node.clone()),
            notice: Some(GoneNotice::new(&me, Some(highest))),
            is_ready: true,
            affiliation: Affiliation::default(),
        };
        let mut stream = TcpStream::connect(a.addr()).await.unwrap();
        stream.write_all(&encode(&hello)).await.unwrap();
        let new = a
            .until("a new incarnation", |event| match event {
                ClusterEvent::Reincarnated { new, .. } => Some(new),
                _ => None,
            })
            .await;
        assert!(new.incarnation > highest, "{new:?}");
    });
}

#[test]
fn a_partition_within_the_grace_period_needs_no_new_incarnation() {
    run(async {
        let mut a = Node::start_with(short_detection_config("a", &[]))
            .await
            .unwrap();
        let (mut b, switch) = Node::start_cuttable(short_detection_config("b", &[a.addr()])).await;
        tokio::join!(a.wait_for_link("b"), b.wait_for_link("a"));
        switch.cut();
        let mut down_and_unlinked = (false, false);
        a.until("death and a lost link", |event| {
            match event {
                ClusterEvent::MemberDown(_) => down_and_unlinked.0 = true,
                ClusterEvent::LinkDown { .. } => down_and_unlinked.1 = true,
                _ => {}
            }
            (down_and_unlinked == (true, true)).then_some(())
        })
        .await;
        switch.heal();
        let mut up_and_linked = (false, false);
        a.until("return and a link", |event| {
            match event {
                ClusterEvent::MemberUp(_) => up_and_linked.0 = true,
                ClusterEvent::LinkUp { .. } => up_and_linked.1 = true,
                ClusterEvent::MemberGone(member, reason) => {
                    panic!("{member:?} is gone: {reason:?}")
                }
                _ => {}
            }
            (up_and_linked == (true, true)).then_some(())
        })
        .await;
        b.wait_for_link("a").await;
        assert_eq!(b.cluster.stats().reincarnations, 0);
    });
}

/// Partitions `lost` for longer than the other node's grace period, and then heals the partition.
async fn outlast_grace(survivor: &str, lost: &str) {
    let mut short_grace = short_detection_config(survivor, &[]);
    short_grace.grace = Duration::from_secs(1);
    let mut a = Node::start_with(short_grace).await.unwrap();
    let (mut b, switch) = Node::start_cuttable(short_detection_config(lost, &[a.addr()])).await;
    tokio::join!(a.wait_for_link(lost), b.wait_for_link(survivor));
    let old = b.cluster.me();
    switch.cut();
    a.until("the end of grace", |event| match event {
        ClusterEvent::MemberGone(member, GoneReason::GraceOver) if member == old => Some(()),
        _ => None,
    })
    .await;
    switch.heal();
    let (previous, new) = b
        .until("a new incarnation", |event| match event {
            ClusterEvent::Reincarnated { old, new } => Some((old, new)),
            _ => None,
        })
        .await;
    assert_eq!(previous, old);
    assert!(new.incarnation > old.incarnation);
    let (peer, _) = a.wait_for_link(lost).await;
    assert_eq!(peer, new);
    b.wait_for_link(survivor).await;
    assert_eq!(b.cluster.stats().reincarnations, 1);
    assert_eq!(a.cluster.stats().reincarnations, 0);
}

#[test]
fn a_timed_out_node_rejoins_with_a_new_incarnation_when_its_peer_dials() {
    run(outlast_grace("a", "b"));
}

#[test]
fn a_timed_out_node_rejoins_with_a_new_incarnation_when_it_dials() {
    run(outlast_grace("b", "a"));
}

/// Starts a node at an address, once the node that had it has released it.
async fn start_at(addr: SocketAddr, name: &str, seeds: &[SocketAddr]) -> Node {
    // Whether it accepts strangers is decided after `join_timeout`.
    let mut config = short_join_config(name, seeds);
    (config.listen, config.advertise) = (addr, addr);
    let mut node = None;
    until("the address is free", async || {
        node = Node::start_with(config.clone()).await.ok();
        node.is_some()
    })
    .await;
    node.unwrap()
}

#[test]
fn a_copy_of_the_cluster_stays_separate_when_its_node_gets_a_freed_address() {
    for (name, is_graceful) in [("b", false), ("b", true), ("c", false)] {
        run(async {
            let (mut live, copy) = (Node::start("a", &[]).await, Node::start("a", &[]).await);
            let freed = dead_addr();
            let mut lost = start_at(freed, "b", &[live.addr()]).await;
            tokio::join!(live.wait_for_link("b"), lost.wait_for_link("a"));
            let is_listed = async || live.cluster.stats().known_incarnations == 2;
            until("gossip lists b", is_listed).await;
            let former = lost.cluster.me();
            if is_graceful {
                lost.cluster.leave(NEVER).await;
            } else {
                drop(lost);
            }
            let mut stranger = start_at(freed, name, &[copy.addr()]).await;
            stranger.wait_for_link("a").await;
            let sent = || live.cluster.stats().datagrams_out;
            let before = sent();
            until("a gossips with the address", async || sent() > before + 10).await;
            assert!(live.cluster.members().iter().all(|it| it.0 == former));
            let members = stranger.cluster.members();
            assert!(members.iter().map(|it| &it.0).eq([&copy.cluster.me()]));
            assert_eq!(copy.cluster.stats().known_incarnations, 2);
        });
    }
}

/// No seed probe connects the two nodes.
#[test]
fn a_restarted_node_is_found_although_its_seeds_are_dead_or_it_has_none() {
    for has_seeds in [false, true] {
        run(async {
            let seed = Node::start("seed", &[]).await;
            let (seeds, addr) = ([seed.addr()], dead_addr());
            let mut a = Node::start("a", &seeds).await;
            let mut b = start_at(addr, "b", &seeds).await;
            tokio::join!(a.wait_for_link("b"), b.wait_for_link("a"));
            seed.cluster.leave(NEVER).await;
            b.cluster.leave(NEVER).await;
            let mut b = start_at(addr, "b", if has_seeds { &seeds } else { &[] }).await;
            b.wait_for_link("a").await;
        });
    }
}

#[test]
fn a_timed_out_node_rejoins_although_the_seed_is_dead() {
    run(async {
        let seed = Node::start("seed", &[]).await;
        let mut a = Node::start("a", &[seed.addr()]).await;
        let mut b = Node::start("b", &[seed.addr()]).await;
        tokio::join!(a.wait_for_link("b"), b.wait_for_link("a"));
        seed.cluster.leave(NEVER).await;
        let old = b.cluster.me();
        a.cluster.declare_gone(old.origin(), GoneReason::GraceOver);
        while a.wait_for_link("b").await.0 == old {}
    });
}

#[test]
fn the_older_of_two_nodes_with_one_name_stops_when_only_it_reaches_the_other_cluster() {
    run(async {
        let later = dead_addr();
        let (mut first, switch) = Node::start_cuttable(short_detection_config("b", &[later])).await;
        let mut x = Node::start_with(short_detection_config("x", &[first.addr()]))
            .await
            .unwrap();
        tokio::join!(x.wait_for_link("b"), first.wait_for_link("x"));
        // Within one tick of the clock, chance would decide which of the two is the older.
        tokio::time::sleep(Duration::from_millis(50)).await;
        let newer = Node::start("b", &[]).await;
        switch.cut();
        let mut y = start_at(later, "y", &[newer.addr()]).await;
        y.wait_for_link("b").await;
        switch.heal();
        until("the older stops", async || is_superseded(&mut first)).await;
    });
}
