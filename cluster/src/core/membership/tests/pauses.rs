//! Pauses of this process.

use super::*;

#[test]
fn a_pause_of_this_process_does_not_count_towards_the_grace_period() {
    let mut harness = Harness::new();
    let b = member("b", 1);
    harness.see(std::slice::from_ref(&b));
    harness.see(&[]);
    harness.now += GRACE * 6;
    harness.core.handle_tick(harness.now);
    assert_eq!(harness.events(), []);
    assert_eq!(harness.run(GRACE), [Gone(b, GoneReason::GraceOver)]);
}

/// As when a laptop is suspended: the other nodes were paused too, and are silent until they
/// resume.
#[test]
fn no_member_is_suspected_immediately_after_a_pause() {
    let mut harness = Harness::new();
    let [b, c] = [member("b", 1), member("c", 1)];
    harness.see(&[b.clone(), c.clone()]);
    harness.now += seconds(4);
    assert_eq!(harness.see(&[]), []);
    assert_eq!(harness.run(seconds(2)), []);
    assert_eq!(harness.see(std::slice::from_ref(&b)), []);
    assert_eq!(harness.run(seconds(2)), [Down(c)]);
}

#[test]
fn data_that_is_read_right_after_a_pause_keeps_a_dead_member_up_no_longer_than_any_other() {
    let mut harness = Harness::new();
    let b = member("b", 1);
    harness.see(std::slice::from_ref(&b));
    harness.now += seconds(50);
    harness.core.handle_received(harness.now, &b, harness.now);
    assert_eq!(harness.see(&[]), []);
    assert_eq!(harness.run(seconds(4)), [Down(b)]);
}
