//! The end of the grace period, on either side of a partition.

use super::*;

#[test]
fn a_member_that_is_down_for_the_grace_period_is_gone_and_never_returns() {
    let mut harness = Harness::new();
    let b = member("b", 1);
    harness.see(std::slice::from_ref(&b));
    harness.see(&[]);
    assert_eq!(harness.run(GRACE), [Gone(b.clone(), GoneReason::GraceOver)]);
    assert_eq!(harness.see(std::slice::from_ref(&b)), []);
    assert!(!harness.core.handle_contact(harness.now, &b));
    assert_eq!(harness.core.state(&b), Some(MemberState::Gone));
    assert_eq!(harness.core.unnotified().collect::<Vec<_>>(), [&b]);
    let next = member("b", 2);
    assert_eq!(harness.see(&[b, next.clone()]), [Up(next)]);
    assert_eq!(harness.core.unnotified().count(), 0);
}

/// This node has lost both other members of its cluster, and has timed them out.
fn outnumbered() -> (Harness, [Member; 2]) {
    let (mut harness, others) = (Harness::new(), [member("b", 1), member("c", 1)]);
    harness.see(&others);
    harness.see(&others[1..]);
    harness.run(seconds(3));
    harness.see(&[]);
    let suspended = others.clone().map(MembershipEvent::Suspended);
    assert_eq!(harness.run(2 * GRACE), suspended);
    assert_eq!(harness.core.members().count(), 0);
    (harness, others)
}

#[test]
fn an_outnumbered_node_reincarnates_instead_of_the_members_that_it_has_timed_out() {
    let (mut harness, [b, c]) = outnumbered();
    assert!(!harness.core.is_gone(b.origin()));
    let returning = MembershipEvent::Returning(b.clone());
    assert_eq!(harness.see(std::slice::from_ref(&b)), [returning]);
    assert_eq!(harness.core.unnotified().count(), 0);
    harness.core.handle_restart(harness.now, member("me", 6));
    assert_eq!(harness.see(std::slice::from_ref(&b)), [Up(b.clone())]);
    assert_eq!(harness.run(seconds(20)), [], "the last link may be late");
    assert_eq!(harness.see(&[b, c.clone()]), [Up(c)]);
    assert_eq!(harness.run(GRACE), []);
}

#[test]
fn a_suspension_ends_with_a_successor_a_majority_or_after_a_day() {
    use MembershipEvent::Fenced;
    let (mut harness, [b, c]) = outnumbered();
    let next = member("b", 2);
    let superseded = [Fenced(b, GoneReason::Superseded), Up(next.clone())];
    assert_eq!(harness.see(&[next]), superseded);
    let timed_out = |member: Member| Fenced(member, GoneReason::GraceOver);
    assert_eq!(harness.run(seconds(31)), [timed_out(c.clone())]);
    assert!(!harness.core.handle_contact(harness.now, &c));

    let (mut harness, others) = outnumbered();
    assert_eq!(harness.run(Duration::from_hours(23)), []);
    assert_eq!(harness.run(Duration::from_hours(1)), others.map(timed_out));
}

#[test]
fn members_that_are_lost_one_by_one_outnumber_nobody() {
    let (mut harness, others) = (Harness::new(), [member("b", 1), member("c", 1)]);
    harness.see(&others);
    harness.see(&others[1..]);
    harness.run(seconds(60));
    harness.see(&[]);
    let gone = others.map(|member| Gone(member, GoneReason::GraceOver));
    assert_eq!(harness.run(GRACE), gone);
}
