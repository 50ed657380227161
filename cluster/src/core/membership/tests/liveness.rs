//! Up and Down: the signs of life from gossip and links, and crashes.

use super::*;

#[test]
fn gossip_revives_a_crashed_member_only_with_a_late_heartbeat() {
    let mut harness = Harness::new();
    let b = member("b", 1);
    harness.see(std::slice::from_ref(&b));
    harness.core.handle_crash(harness.now, &b);
    assert_eq!(harness.events(), [Crashed(b.clone())]);
    for (heartbeat, expected) in [(7, None), (8, None), (8, None), (9, Some(Up(b.clone())))] {
        assert_eq!(harness.run(seconds(1)), []);
        assert_eq!(harness.see(std::slice::from_ref(&b)), []);
        harness
            .core
            .handle_heartbeats(harness.now, &[(b.origin(), heartbeat)]);
        assert_eq!(harness.events().pop(), expected, "{:?}", harness.now);
    }
}

#[test]
fn a_handshake_revives_a_crashed_member_at_once() {
    let mut harness = Harness::new();
    let b = member("b", 1);
    harness.see(std::slice::from_ref(&b));
    harness.core.handle_crash(harness.now, &b);
    harness.core.handle_contact(harness.now, &b);
    assert_eq!(harness.events(), [Crashed(b.clone()), Up(b)]);
}

#[test]
fn a_member_goes_up_down_and_up_again() {
    let mut harness = Harness::new();
    let b = member("b", 1);
    assert_eq!(harness.see(&[member("me", 5), b.clone()]), [Up(b.clone())]);
    assert_eq!(harness.see(&[]), [Down(b.clone())]);
    assert_eq!(harness.run(seconds(GRACE.as_secs() - 1)), []);
    assert_eq!(harness.see(std::slice::from_ref(&b)), [Up(b)]);
}

#[test]
fn a_member_missing_from_gossip_stays_up_while_its_link_delivers_data() {
    let mut harness = Harness::new();
    let b = member("b", 1);
    assert_eq!(harness.see(std::slice::from_ref(&b)), [Up(b.clone())]);
    harness.core.handle_received(harness.now, &b, harness.now);
    assert_eq!(harness.see(&[]), []);
    for _ in 0..10 {
        assert_eq!(harness.run(seconds(2)), []);
        harness.core.handle_received(harness.now, &b, harness.now);
    }
    assert_eq!(harness.run(seconds(2)), []);
    assert_eq!(harness.run(seconds(1)), [Down(b.clone())]);
    let ago = |span| harness.now.saturating_sub(seconds(span));
    let (long_ago, lately) = (ago(3), ago(1));
    harness.core.handle_received(harness.now, &b, long_ago);
    assert_eq!(harness.events(), []);
    harness.core.handle_received(harness.now, &b, lately);
    assert_eq!(harness.events(), [Up(b)]);
}

#[test]
fn a_handshake_makes_a_member_up_and_gossip_has_a_few_seconds_to_agree() {
    let mut harness = Harness::new();
    let b = member("b", 1);
    assert!(harness.core.handle_contact(harness.now, &b));
    assert_eq!(harness.events(), [Up(b.clone())]);
    assert_eq!(harness.see(&[]), []);
    assert_eq!(harness.run(CONTACT_WINDOW), [Down(b)]);
}

#[test]
fn no_member_is_suspected_immediately_after_a_gossip_restart() {
    let mut harness = Harness::new();
    let b = member("b", 1);
    harness.see(std::slice::from_ref(&b));
    harness.core.handle_restart(harness.now, member("me", 6));
    assert_eq!(harness.see(&[]), []);
    assert_eq!(harness.see(std::slice::from_ref(&b)), []);
    assert_eq!(harness.see(&[]), [Down(b)]);
}

/// Gossip that has seen no other node reports no change, so a member that died meanwhile would
/// stay Up forever.
#[test]
fn a_member_not_seen_after_a_gossip_restart_is_down_after_the_contact_window() {
    let mut harness = Harness::new();
    let b = member("b", 1);
    harness.see(std::slice::from_ref(&b));
    harness.core.handle_restart(harness.now, member("me", 6));
    assert_eq!(harness.run(CONTACT_WINDOW), [Down(b)]);
}
