//! Gone incarnations: leaves, successors, the fence and duplicates of this node.

use super::*;
use crate::primitives::limits::MAX_FENCED;

#[test]
fn a_newer_incarnation_makes_the_older_gone_and_an_older_one_changes_nothing() {
    let mut harness = Harness::new();
    let (old, new) = (member("b", 1), member("b", 2));
    harness.see(std::slice::from_ref(&old));
    assert_eq!(
        harness.see(&[old.clone(), new.clone()]),
        [Gone(old.clone(), GoneReason::Superseded), Up(new.clone())]
    );
    assert_eq!(harness.see(&[old.clone(), new.clone()]), []);
    assert_eq!(harness.core.highest(&old.node), Some(new.incarnation));
    assert_eq!(harness.see(&[member("b", 0), new]), []);
}

#[test]
fn an_origin_that_a_peer_declared_gone_is_gone_here_whether_it_was_seen_or_not() {
    let mut harness = Harness::new();
    let (b, c) = (member("b", 1), member("c", 1));
    harness.see(std::slice::from_ref(&b));
    harness
        .core
        .handle_declared_gone(b.origin(), GoneReason::GraceOver);
    harness
        .core
        .handle_declared_gone(c.origin(), GoneReason::GraceOver);
    assert_eq!(harness.events(), [Gone(b.clone(), GoneReason::GraceOver)]);
    assert_eq!(harness.see(&[b.clone(), c.clone()]), []);
    assert_eq!(
        harness.core.unnotified().collect::<Vec<_>>(),
        [&b, &c],
        "both must be notified"
    );
}

/// A node whose clock was set back must not be excluded until its former incarnation's grace
/// period ends.
#[test]
fn a_stale_incarnation_is_notified_once_the_higher_one_is_not_up() {
    let mut harness = Harness::new();
    let (low, high) = (member("b", 1), member("b", 2));
    harness.see(std::slice::from_ref(&high));
    assert_eq!(harness.see(&[low.clone(), high.clone()]), []);
    assert_eq!(
        harness.core.unnotified().count(),
        0,
        "it may be stale gossip"
    );
    assert_eq!(
        harness.see(std::slice::from_ref(&low)),
        [Down(high.clone())]
    );
    assert_eq!(harness.core.unnotified().collect::<Vec<_>>(), [&low]);
    assert_eq!(
        harness.core.highest(&low.node),
        Some(high.incarnation),
        "the incarnation to exceed"
    );
}

#[test]
fn a_member_that_leaves_is_gone_immediately_even_if_only_gossip_reports_it() {
    let mut harness = Harness::new();
    let (b, c) = (member("b", 1), member("c", 1));
    harness.see(&[b.clone(), c.clone()]);
    harness.core.handle_leave(b.origin());
    assert_eq!(harness.events(), [Gone(b.clone(), GoneReason::Left)]);
    harness.core.handle_leave(b.origin());
    assert_eq!(harness.events(), []);
    let left = [LiveNode {
        member: c.clone(),
        left: true,
        broken_links: None,
        working_links: BTreeSet::new(),
        version: None,
        zone: None,
    }];
    harness.core.handle_live(harness.now, &left);
    assert_eq!(harness.events(), [Gone(c, GoneReason::Left)]);
    let unknown = [LiveNode {
        member: member("d", 1),
        left: true,
        broken_links: None,
        working_links: BTreeSet::new(),
        version: None,
        zone: None,
    }];
    harness.core.handle_live(harness.now, &unknown);
    assert_eq!(
        harness.events(),
        [],
        "a node that was never Up is not announced Gone"
    );
}

#[test]
fn a_newer_duplicate_supersedes_this_node_once_and_only_from_another_address() {
    let mut harness = Harness::new();
    let mut shadow = member("me", 9);
    shadow.addr = member("me", 5).addr;
    assert_eq!(harness.see(&[member("me", 4), shadow]), []);
    let duplicate = member("me", 6);
    assert_eq!(
        harness.see(std::slice::from_ref(&duplicate)),
        [Superseded(duplicate.clone())]
    );
    assert_eq!(harness.see(&[duplicate]), []);
}

/// The layer above keeps its own record of Gone origins, and reports one that is announced as
/// Up.
#[test]
fn an_incarnation_that_was_evicted_from_the_fence_is_fenced_again_when_it_is_reported() {
    let mut harness = Harness::new();
    let evicted = member("b", 1);
    harness
        .core
        .handle_declared_gone(evicted.origin(), GoneReason::GraceOver);
    for incarnation in 0..MAX_FENCED as u64 {
        harness
            .core
            .handle_declared_gone(member("c", incarnation).origin(), GoneReason::Left);
    }
    assert_eq!(
        harness.see(std::slice::from_ref(&evicted)),
        [Up(evicted.clone())]
    );
    harness
        .core
        .handle_declared_gone(evicted.origin(), GoneReason::Reported);
    assert_eq!(
        harness.see(std::slice::from_ref(&evicted)),
        [Gone(evicted.clone(), GoneReason::Reported)]
    );
    assert!(
        harness.core.unnotified().eq([&evicted]),
        "it is told to take a new incarnation"
    );
}
