//! An atomic command sees every write that its caller's node had applied.
//!
//! No time passes and the writer's link to the leader delivers nothing, so these tests also show that
//! a slow or dead writer delays the call by no timer (G10).

use headcount_cluster::GoneReason;

use super::*;
use crate::format::wire::{Frame, MAX_DEPENDENCIES};

const LEADER: usize = 0;
const CALLER: usize = 1;
const WRITER: usize = 2;

const ELEVEN: Option<Result<AtomicReply>> = Some(Ok(AtomicReply::Number(11)));

/// A cluster of three in which only the caller has received the writer's value of ten.
fn with_announced_write() -> World {
    let mut world = World::new(3);
    world.set(WRITER, KEY, "10");
    world.deliver_all(WRITER, CALLER);
    assert_eq!(world.get(CALLER, KEY).as_deref(), Some("10"));
    world
}

fn increment(world: &mut World) -> Option<Result<AtomicReply>> {
    let mut call = world.call(CALLER, incr(KEY));
    world.exchange(&[LEADER, CALLER]);
    call.outcome()
}

#[test]
fn an_increment_sees_a_write_that_has_reached_only_its_caller() {
    type Fault = fn(&mut World);
    let faults: [Fault; 4] = [
        |_| {},
        |world| world.cut(WRITER, LEADER),
        |world| world.mark_down(WRITER),
        |world| world.remove_node(WRITER, GoneReason::GraceOver, &[LEADER, CALLER]),
    ];
    for (index, fault) in faults.into_iter().enumerate() {
        let mut world = with_announced_write();
        fault(&mut world);
        assert_eq!(increment(&mut world), ELEVEN, "fault {index}");
    }
}

#[test]
fn a_backlog_on_the_writers_link_to_the_leader_delays_no_call() {
    let mut world = World::new(3);
    world.set(WRITER, "first", &"x".repeat(1000));
    world.flush();
    for player in 0..200 {
        world.set(WRITER, &format!("player:{player}"), &"x".repeat(1000));
    }
    world.set(WRITER, KEY, "10");
    world.exchange(&[WRITER, CALLER]);
    assert_eq!(increment(&mut world), ELEVEN);
}

#[test]
fn a_call_sees_the_writes_that_only_a_cancelled_call_has_named() {
    let mut world = with_announced_write();
    let first = world.call(CALLER, incr("other"));
    world.abandon_call(CALLER, first);
    assert_eq!(increment(&mut world), ELEVEN);
}

#[test]
fn a_call_names_the_writes_again_on_a_new_link() {
    let mut world = with_announced_write();
    let mut call = world.call(CALLER, incr(KEY));
    world.cut(CALLER, LEADER);
    world.link(CALLER, LEADER);
    world.exchange(&[LEADER, CALLER]);
    assert_eq!(call.outcome(), ELEVEN);
}

#[test]
fn a_blocked_pop_reports_no_empty_list_after_its_caller_has_read_an_element() {
    let mut world = World::new(3);
    world.push(WRITER, KEY, &["job"]);
    world.deliver_all(WRITER, CALLER);
    let (number, mut wait) = world.blpop(CALLER, &[KEY]);
    world.nodes[CALLER].time_out_blocking_pop(number);
    world.exchange(&[LEADER, CALLER]);
    assert_eq!(wait.try_recv(), Ok(Some(Ok(Some((key(KEY), key("job")))))));
}

#[test]
fn a_blocked_pop_that_ends_while_the_leader_lacks_its_writes_leaves_nothing_behind() {
    let mut world = with_announced_write();
    let (number, _) = world.blpop(CALLER, &["jobs"]);
    world.deliver_all(CALLER, LEADER);
    assert_eq!(world.nodes[LEADER].open_calls(), 1);
    world.nodes[CALLER].cancel_blocking_pop(number);
    world.deliver_all(CALLER, LEADER);
    world.assert_no_open_calls();
}

#[test]
fn a_call_sees_the_writes_of_many_nodes_and_the_next_names_none_of_them_again() {
    let writers = WRITER..WRITER + 3 * MAX_DEPENDENCIES;
    let mut world = World::new(writers.end);
    for writer in writers.clone() {
        world.incrby(writer, KEY, 1);
        world.deliver_all(writer, CALLER);
    }
    let mut calls = [(); 2].map(|()| world.call(CALLER, incr(KEY)));
    let requests = world.take_sent(CALLER, LEADER);
    let named = requests.iter().filter_map(|sent| match sent.decode() {
        Frame::AtomicRequest { observed, .. } => Some(observed.len()),
        _ => None,
    });
    assert_eq!(named.collect::<Vec<_>>(), [writers.len(), 0]);
    for sent in &requests {
        world.deliver_frame(sent);
    }
    world.exchange(&[LEADER, CALLER]);
    world.flush();
    let sums = calls
        .each_mut()
        .map(|call| call.outcome().unwrap().unwrap().into_number());
    assert_eq!(sums, [1, 2].map(|own| writers.len() as i64 + own));
}
