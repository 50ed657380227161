//! Elements popped by two homes, the second of which had not received the first pop. Such an
//! element is delivered to one caller or requeued once.

use headcount_cluster::GoneReason;

use super::faults::{InFlightFrame, ROUND_MS, key_where};
use super::*;
use crate::atomic::{Dot, PopOutcome, PopRecord};
use crate::limits::MAX_POPS_PER_ELEMENT;
use crate::wire::Frame;

const ALL: [usize; 5] = [0, 1, 2, 3, 4];

/// All but the first home.
const OTHERS: [usize; 4] = [1, 2, 3, 4];

/// Two successive homes, 0 and 4, have popped a list's only element, each for an abandoned call.
/// Neither pop has been replicated.
struct DisputedPop {
    world: World,
    name: String,
}

impl DisputedPop {
    fn between(callers: [usize; 2]) -> Self {
        let (mut world, name, first) = with_unreplicated_pop(callers[0], &["a"]);
        world.isolate(0);
        assert_eq!(
            world.abandon_call(callers[0], first),
            Error::TryAgain(TryAgain::NoAnswer)
        );
        for node in OTHERS {
            world.set_status(node, 0, false);
        }
        world.run_rounds_on(&OTHERS, 20);
        world.run_until_serving(4, &OTHERS);
        let second = world.call(callers[1], pop(&name));
        world.send_to(callers[1], 4);
        assert!(world.elements(4, &name).is_empty(), "taken again");
        world.isolate(4);
        assert_eq!(
            world.abandon_call(callers[1], second),
            Error::TryAgain(TryAgain::NoAnswer)
        );
        Self { world, name }
    }

    /// Reconnects all nodes and waits until they converge.
    fn heal(&mut self) {
        connect_all(&mut self.world, &ALL);
        (0..3).for_each(|_| self.world.settle_and_prune());
        self.world.assert_no_open_calls();
        self.world.assert_converged();
    }

    fn remaining(&self) -> Vec<String> {
        self.world.elements(2, &self.name)
    }
}

/// The list's first home, node 0, pops the first element for a call. The pop is not replicated yet.
fn with_unreplicated_pop(caller: usize, elements: &[&str]) -> (World, String, CallHandle) {
    let mut world = with_majority(5);
    let name = key_where(|key| world.home(0, key) == 0 && world.home_among(&OTHERS, key) == 4);
    world.push(2, &name, elements);
    world.settle();
    world.run_until_serving(0, &ALL);
    let call = world.call(caller, pop(&name));
    if caller != 0 {
        world.send_to(caller, 0);
    }
    assert_eq!(world.elements(0, &name), elements[1..], "taken");
    (world, name, call)
}

/// Connects every unlinked pair of these nodes.
fn connect_all(world: &mut World, nodes: &[usize]) {
    for (one, other) in world.pairs() {
        let are_apart = one < other && !world.is_linked(one, other);
        if are_apart && nodes.contains(&one) && nodes.contains(&other) {
            world.introduce(one, other);
        }
    }
}

/// Reconnects the first home and lets the cluster settle.
fn reconnect_first_home(world: &mut World) {
    for node in OTHERS {
        world.introduce(0, node);
    }
    (0..3).for_each(|_| world.settle_and_prune());
}

/// Nodes in the order of their origins.
fn nodes_by_origin(world: &World) -> Vec<usize> {
    let mut nodes: Vec<usize> = (0..world.nodes.len()).collect();
    nodes.sort_by_key(|node| world.origin(*node));
    nodes
}

/// Makes `home` serve in a view of these nodes.
fn start_serving(world: &mut World, home: usize, nodes: &[usize]) {
    let mut call = world.call(
        home,
        incr(&key_where(|key| world.home_among(nodes, key) == home)),
    );
    world.exchange(nodes);
    assert!(call.outcome().is_some(), "the next home serves");
}

/// Runs gossip rounds in which these nodes exchange frames only with each other.
fn run_isolated_rounds(world: &mut World, nodes: &[usize]) {
    for _ in 0..20 {
        world.now = world.now.plus_ms(ROUND_MS);
        world.gossip_undelivered(nodes);
        world.exchange(nodes);
    }
}

/// Runs such rounds, but holds back and returns the requests from one node to another.
fn run_rounds_holding_requests(
    world: &mut World,
    nodes: &[usize],
    (from, to): (usize, usize),
) -> Vec<InFlightFrame> {
    let mut held_requests = Vec::new();
    for _ in 0..20 {
        world.now = world.now.plus_ms(ROUND_MS);
        world.gossip_undelivered(nodes);
        let (requests, rest): (Vec<_>, Vec<_>) = world
            .take_sent(from, to)
            .into_iter()
            .partition(InFlightFrame::is_request);
        for sent in &rest {
            world.deliver_frame(sent);
        }
        held_requests.extend(requests);
        world.exchange(nodes);
    }
    held_requests
}

/// The other nodes mark the first home Down, and the next home serves. The links stay up.
fn fail_over(world: &mut World) {
    for node in OTHERS {
        world.set_status(node, 0, false);
    }
    run_isolated_rounds(world, &OTHERS);
    start_serving(world, 4, &OTHERS);
}

/// Each caller sees that the other home has popped the element too. One of them must still requeue
/// it.
#[test]
fn an_element_delivered_to_neither_caller_is_requeued_once() {
    for callers in [[1, 3], [3, 1], [1, 1], [0, 4], [4, 4]] {
        let mut disputed = DisputedPop::between(callers);
        disputed.heal();
        assert_eq!(disputed.remaining(), ["a"], "for {callers:?}");
    }
}

/// Each caller must still learn that the other one did not receive the element.
#[test]
fn a_long_trim_does_not_evict_the_records_of_pops() {
    let mut disputed = DisputedPop::between([1, 3]);
    for home in [0, 4] {
        disputed.world.nodes[home].note_many_pops(false);
    }
    disputed.heal();
    assert_eq!(disputed.remaining(), ["a"]);
}

#[test]
fn a_delivered_element_is_not_requeued_after_the_record_of_its_pop_was_evicted() {
    for is_for_calls in [false, true] {
        let (mut world, name, first) = with_unreplicated_pop(0, &["a"]);
        world.isolate(0);
        world.abandon_call(0, first);
        fail_over(&mut world);
        let mut second = world.call(3, pop(&name));
        run_isolated_rounds(&mut world, &OTHERS);
        assert_eq!(second.outcome(), Some(Ok(value("a"))));
        run_isolated_rounds(&mut world, &OTHERS);
        for node in OTHERS {
            world.nodes[node].note_many_pops(is_for_calls);
            // So many operations also displace the pop from the log, and the first home catches up
            // by a snapshot.
            world.nodes[node].replica.limits.oplog_bytes = 0;
        }
        run_isolated_rounds(&mut world, &OTHERS);
        reconnect_first_home(&mut world);
        assert!(world.nodes[0].stats().snapshots_loaded > 0);
        assert!(
            world.elements(0, &name).is_empty(),
            "it was given to 3; evicted by calls: {is_for_calls}"
        );
        world.assert_no_open_calls();
    }
}

/// It is not enough that a majority has the pop: the next home may lack it, and deliver the element
/// to another caller.
#[test]
fn a_lapsed_pop_is_not_requeued_while_a_home_may_still_deliver_the_element() {
    let (mut world, name, call) = with_unreplicated_pop(1, &["a"]);
    let late = [1, 2].map(|node| world.take_sent(0, node));
    world.abandon_call(1, call);
    fail_over(&mut world);
    // Half of the others receive the pop, and for a moment their frames do not reach the next home.
    late.iter()
        .flatten()
        .for_each(|sent| world.deliver_frame(sent));
    for _ in 0..8 {
        world.gossip_undelivered(&[1, 2]);
        world.exchange(&[1, 2]);
    }
    let mut other = world.call(3, pop(&name));
    world.exchange(&[3, 4]);
    world.run_rounds_on(&OTHERS, 3);
    reconnect_first_home(&mut world);
    assert_eq!(other.outcome(), Some(Ok(value("a"))));
    assert!(world.elements(0, &name).is_empty(), "it was given to 3");
    world.assert_no_open_calls();
}

/// A node that only the caller considers Down may be the others' next home, and may not have
/// received the pop yet. So the caller waits for it too.
#[test]
fn requeueing_waits_for_a_home_that_only_the_caller_considers_down() {
    let (mut world, name, call) = with_unreplicated_pop(1, &["a"]);
    let late = [1, 2, 3].map(|node| world.take_sent(0, node));
    world.abandon_call(1, call);
    fail_over(&mut world);
    // All receive the pop except the next home, which the caller considers Down.
    world.set_status(1, 4, false);
    late.iter()
        .flatten()
        .for_each(|sent| world.deliver_frame(sent));
    for _ in 0..8 {
        world.gossip_undelivered(&[1, 2, 3]);
        world.exchange(&[1, 2, 3]);
    }
    let mut other = world.call(4, pop(&name));
    world.run_rounds_on(&OTHERS, 3);
    world.set_status(1, 4, true);
    reconnect_first_home(&mut world);
    let given = usize::from(other.outcome() == Some(Ok(value("a"))));
    assert_eq!(
        given + world.elements(0, &name).len(),
        1,
        "{:?}",
        other.outcome()
    );
    world.assert_no_open_calls();
}

/// The dead caller may have received the element before it died.
#[test]
fn an_element_is_not_requeued_when_the_other_caller_is_gone() {
    for dead in [1, 3] {
        let mut disputed = DisputedPop::between([1, 3]);
        let others: Vec<usize> = ALL.into_iter().filter(|node| *node != dead).collect();
        disputed.world.remove_node(dead, GoneReason::Left, &others);
        connect_all(&mut disputed.world, &others);
        disputed.world.run_rounds_on(&others, 100);
        assert!(disputed.remaining().is_empty());
        for node in others {
            assert_eq!(disputed.world.nodes[node].open_calls(), 0, "node {node}");
        }
    }
}

/// Calls are counted per caller, so another caller's call may have the same number.
#[test]
fn a_report_about_another_callers_call_with_the_same_number_resolves_nothing() {
    let (mut world, name, mine) = with_unreplicated_pop(3, &["a", "b"]);
    assert_eq!(
        nodes_by_origin(&world)[0],
        3,
        "any call but the lowest yields the element before the report arrives"
    );
    let late = world.take_sent(0, 3);
    for node in [1, 2, 4] {
        drop(world.take_sent(0, node));
    }
    for node in OTHERS {
        world.set_status(node, 0, false);
    }
    // Node 3's request to the next home is delayed.
    let held_requests = run_rounds_holding_requests(&mut world, &OTHERS, (3, 4));
    start_serving(&mut world, 4, &OTHERS);
    let mut other = world.call(1, pop(&name));
    let (CallHandle::Pending { number: one, .. }, CallHandle::Pending { number: two, .. }) =
        (&mine, &other)
    else {
        panic!("ended")
    };
    assert_eq!(one, two);
    world.send_to(1, 4);
    assert_eq!(world.elements(4, &name), ["b"], "taken for 1");
    world.deliver_frame(&held_requests[0]);
    assert!(world.elements(4, &name).is_empty(), "taken for 3");
    for sent in &late {
        world.deliver_frame(sent);
    }
    world.deliver_all(4, 3);
    world.abandon_call(3, mine);
    world.exchange(&OTHERS);
    assert_eq!(other.outcome(), Some(Ok(value("a"))));
    reconnect_first_home(&mut world);
    assert_eq!(world.elements(0, &name), ["b"], "a was given to 1");
}

/// An isolated home pops a list's only element for itself and abandons the call. The next home pops
/// the element for node 3, which receives it.
fn with_pop_delivered_by_next_home() -> (World, String) {
    let (mut world, name, first) = with_unreplicated_pop(0, &["a"]);
    world.isolate(0);
    world.abandon_call(0, first);
    for node in OTHERS {
        world.set_status(node, 0, false);
    }
    world.run_rounds_on(&OTHERS, 20);
    world.run_until_serving(4, &OTHERS);
    let mut second = world.call(3, pop(&name));
    world.run_rounds_on(&OTHERS, 60);
    assert_eq!(second.outcome(), Some(Ok(value("a"))));
    (world, name)
}

/// The record of a pop is dropped once its caller has applied the pop, so a snapshot does not
/// include it.
#[test]
fn an_element_is_not_requeued_when_a_snapshot_omits_its_recipient() {
    let (mut world, name) = with_pop_delivered_by_next_home();
    for node in OTHERS {
        world.clear_logs(node);
    }
    reconnect_first_home(&mut world);
    assert!(world.nodes[0].stats.snapshots_loaded > 0);
    assert!(world.elements(0, &name).is_empty(), "it was given to 3");
    world.assert_no_open_calls();
}

/// The same, when the returning node has timed out meanwhile.
#[test]
fn an_element_is_not_requeued_by_a_node_that_returns_after_a_timeout() {
    let (mut world, name) = with_pop_delivered_by_next_home();
    for node in OTHERS {
        world.mark_gone_at(node, 0);
    }
    world.run_rounds_on(&OTHERS, 80);
    world.reincarnate(0);
    reconnect_first_home(&mut world);
    assert!(world.elements(0, &name).is_empty(), "it was given to 3");
    world.assert_no_open_calls();
}

/// A peer's confirmation of the pop may overtake that peer's own earlier operations.
#[test]
fn a_peer_that_confirms_a_pop_may_have_popped_the_element_earlier() {
    let (mut world, name, call) = with_unreplicated_pop(0, &["a"]);
    let late = OTHERS.map(|node| world.take_sent(0, node));
    world.abandon_call(0, call);
    fail_over(&mut world);
    for node in OTHERS {
        world.deliver_all(node, 0);
    }
    let mut other = world.call(3, pop(&name));
    world.send_to(3, 4);
    assert!(
        world.elements(4, &name).is_empty(),
        "taken again, and not sent yet"
    );
    late.iter()
        .flatten()
        .for_each(|sent| world.deliver_frame(sent));
    for node in OTHERS {
        world.deliver_one(node, 0);
    }
    world.gossip_undelivered(&[0]);
    world.exchange(&OTHERS);
    reconnect_first_home(&mut world);
    assert_eq!(other.outcome(), Some(Ok(value("a"))));
    assert!(world.elements(0, &name).is_empty(), "it was given to 3");
}

/// Once the node has left, it can no longer be asked about the element.
#[test]
fn a_leaving_node_first_reports_that_it_yields_the_element() {
    for (leaver, other) in [(1, 3), (3, 1)] {
        for callers in [[1, 3], [3, 1]] {
            let mut disputed = DisputedPop::between(callers);
            connect_all(&mut disputed.world, &ALL);
            let world = &mut disputed.world;
            world.nodes[leaver].close();
            let stay: Vec<usize> = ALL.into_iter().filter(|node| *node != leaver).collect();
            let mut is_running = true;
            for _ in 0..40 {
                world.advance(ROUND_MS);
                for node in ALL
                    .into_iter()
                    .filter(|node| *node != other && (is_running || *node != leaver))
                {
                    world.gossip(node);
                    world.flush();
                }
                if is_running && world.nodes[leaver].is_atomic_drained() {
                    is_running = false;
                    world.remove_node(leaver, GoneReason::Left, &stay);
                }
                // The remaining caller asks last.
                world.gossip(other);
                world.flush();
            }
            assert!(!is_running, "the node never finishes leaving");
            assert_eq!(
                disputed.remaining(),
                ["a"],
                "{callers:?}, and {leaver} has left"
            );
        }
    }
}

/// A caller that treated the other as Gone, because it has not met it yet, would yield the element
/// to it. The other does the same, and the element is lost.
#[test]
fn a_caller_that_was_never_met_is_not_treated_as_gone() {
    let mut world = with_majority(5);
    let order = nodes_by_origin(&world);
    let (x, h2) = (order[0], order[1]);
    let others: Vec<usize> = (0..5).filter(|n| *n != x).collect();
    let with_new: Vec<usize> = others.iter().copied().chain([5]).collect();
    // Its call is not the lowest.
    let mut incarnations = (1..).map(|incarnation| member(5, incarnation));
    let new_member = incarnations
        .find(|new| new.origin() > world.origin(x))
        .unwrap();
    let names: Vec<_> = with_new
        .iter()
        .map(|n| {
            if *n == 5 {
                new_member.node.clone()
            } else {
                world.members[*n].node.clone()
            }
        })
        .collect();
    let name = key_where(|key| {
        world.home(0, key) == x
            && headcount_cluster::rendezvous::home(key.as_bytes(), names.iter())
                == Some(&world.members[h2].node)
    });
    world.push(others[1], &name, &["a"]);
    world.settle();
    world.run_until_serving(x, &[0, 1, 2, 3, 4]);
    let first = world.call(x, pop(&name));
    assert!(world.elements(x, &name).is_empty(), "taken");
    world.isolate(x);
    world.abandon_call(x, first);
    for node in &others {
        world.set_status(*node, x, false);
    }
    world.run_rounds_on(&others, 20);
    let limits = world.nodes[0].limits.clone();
    let new = world.add_with_peers(new_member, limits, &others);
    world.run_rounds_on(&with_new, 20);
    assert_eq!(world.elements(new, &name), ["a"]);
    world.run_until_serving(h2, &with_new);
    let second = world.call(new, pop(&name));
    world.send_to(new, h2);
    assert!(world.elements(h2, &name).is_empty(), "taken again");
    world.isolate(h2);
    world.abandon_call(new, second);
    // The first meets the second home before the others.
    world.introduce(x, h2);
    world.flush();
    world.run_rounds_on(&[x, h2], 3);
    connect_all(&mut world, &[0, 1, 2, 3, 4, 5]);
    (0..3).for_each(|_| world.settle_and_prune());
    world.assert_no_open_calls();
    assert_eq!(world.elements(0, &name), ["a"], "neither was given it");
}

/// If the order of their first pops decided, each of the two calls could yield the element to the
/// other. This test does not detect that: it would also pass under that rule.
#[test]
fn an_element_popped_three_times_for_two_calls_is_requeued() {
    let mut world = with_majority(5);
    let order = nodes_by_origin(&world);
    let (h1, h3, h5, c1, c2) = (order[0], order[1], order[2], order[3], order[4]);
    let second: Vec<usize> = ALL.into_iter().filter(|n| *n != h1).collect();
    let third = [h5, c1, c2];
    let name = key_where(|key| {
        world.home(0, key) == h1
            && world.home_among(&second, key) == h3
            && world.home_among(&third, key) == h5
    });
    world.push(c2, &name, &["a"]);
    world.settle();
    world.run_until_serving(h1, &ALL);
    let call1 = world.call(c1, pop(&name));
    world.send_to(c1, h1);
    assert!(world.elements(h1, &name).is_empty(), "taken");
    world.isolate(h1);
    world.cut(c1, h3);
    for node in &second {
        world.set_status(*node, h1, false);
    }
    world.run_rounds_on(&second, 20);
    world.run_until_serving(h3, &second);
    let call2 = world.call(c2, pop(&name));
    // Its operations are dropped.
    for _ in 0..200 {
        if world.elements(h3, &name).is_empty() {
            break;
        }
        world.now = world.now.plus_ms(ROUND_MS / 10);
        for (from, to) in world.pairs() {
            if world.is_linked(from, to) && from == h3 {
                drop(world.deliver_all_but_ops(from, to));
            } else if world.is_linked(from, to) && second.contains(&from) && second.contains(&to) {
                world.deliver_all(from, to);
            }
        }
    }
    assert!(world.elements(h3, &name).is_empty(), "taken again");
    world.isolate(h3);
    world.abandon_call(c2, call2);
    for node in third {
        world.set_status(node, h3, false);
    }
    let held_requests = run_rounds_holding_requests(&mut world, &third, (c1, h5));
    start_serving(&mut world, h5, &third);
    assert_eq!(world.elements(h5, &name), ["a"]);
    world.deliver_frame(&held_requests[0]);
    assert!(world.elements(h5, &name).is_empty(), "taken a third time");
    world.set_status(h5, c2, false); // its lease ends before it confirms
    world.deliver_all(h5, c1);
    world.abandon_call(c1, call1);
    world.set_status(h5, c2, true);
    world.run_rounds_on(&third, 10);
    assert_eq!(world.elements(c2, &name), ["a"], "requeued under a lease");
    // The first home reconnects to one caller, then the second home to both.
    world.introduce(h1, c2);
    world.flush();
    world.introduce(h3, c1);
    world.introduce(h3, c2);
    world.flush();
    connect_all(&mut world, &ALL);
    (0..3).for_each(|_| world.settle_and_prune());
    world.assert_no_open_calls();
    assert_eq!(world.elements(0, &name), ["a"], "neither was given it");
}

/// After a node has reported who popped an element, it may receive another pop from a home that
/// died before it could report anything itself.
#[test]
fn reports_about_a_pop_become_stale_when_a_node_dies() {
    let mut world = with_majority(5);
    let others = [0, 2, 3, 4];
    let name = key_where(|key| world.home(0, key) == 1 && world.home_among(&others, key) == 2);
    world.push(0, &name, &["a"]);
    world.settle();
    world.run_until_serving(1, &ALL);
    let call = world.call(0, pop(&name));
    world.send_to(0, 1);
    assert!(world.elements(1, &name).is_empty(), "taken");
    let late = [0, 3, 4].map(|node| world.take_sent(1, node));
    drop(world.take_sent(1, 2));
    for node in others {
        world.set_status(node, 1, false);
    }
    world.abandon_call(0, call);
    run_isolated_rounds(&mut world, &others);
    start_serving(&mut world, 2, &others);
    late.iter()
        .flatten()
        .for_each(|sent| world.deliver_frame(sent));
    assert_eq!(world.nodes[0].uncertain_elements().len(), 1);
    world.gossip_undelivered(&[0]);
    for node in [3, 4] {
        world.deliver_all(0, node);
        world.deliver_all(node, 0);
    }
    let mut other = world.call(2, pop(&name));
    assert!(world.elements(2, &name).is_empty(), "taken again");
    for node in [3, 4] {
        world.deliver_all(2, node);
        world.deliver_one(node, 2);
    }
    assert_eq!(other.outcome(), Some(Ok(value("a"))), "3 of 5 have it");
    assert_eq!(world.nodes[0].uncertain_elements().len(), 1);
    let survivors = [0, 3, 4];
    world.remove_node(2, GoneReason::Superseded, &survivors);
    for node in survivors {
        world.settle_calls(node);
    }
    world.run_rounds_on(&survivors, 60);
    assert!(world.elements(0, &name).is_empty(), "it was given to 2");
}

/// The only other node popped the element itself, and has since received a later pop. So it is
/// asked too.
#[test]
fn the_home_that_popped_first_may_know_of_a_later_pop() {
    let mut world = with_majority(3);
    let name = key_where(|key| world.home(0, key) == 1 && world.home_among(&[0, 2], key) == 2);
    world.push(0, &name, &["a"]);
    world.settle();
    world.run_until_serving(1, &[0, 1, 2]);
    let call = world.call(0, pop(&name));
    world.send_to(0, 1);
    assert!(world.elements(1, &name).is_empty(), "taken");
    let late = world.take_sent(1, 0);
    drop(world.take_sent(1, 2));
    world.set_status(0, 1, false);
    world.set_status(2, 1, false);
    world.abandon_call(0, call);
    run_isolated_rounds(&mut world, &[0, 2]);
    start_serving(&mut world, 2, &[0, 2]);
    let mut other = world.call(2, pop(&name));
    assert!(world.elements(2, &name).is_empty(), "taken again");
    world.deliver_all(2, 1);
    world.deliver_one(1, 2);
    assert_eq!(
        other.outcome(),
        Some(Ok(value("a"))),
        "1 has it, which is enough"
    );
    for sent in &late {
        world.deliver_frame(sent);
    }
    assert_eq!(world.nodes[0].uncertain_elements().len(), 1);
    // Node 2 dies before node 0 has received its pop.
    world.remove_node(2, GoneReason::GraceOver, &[0, 1]);
    (0..2).for_each(|node| world.settle_calls(node));
    world.set_status(0, 1, true);
    world.run_rounds_on(&[0, 1], 60);
    assert!(world.elements(0, &name).is_empty(), "it was given to 2");
}

/// While a node yields the element for one of its calls, it must not report that the other call
/// received it. The caller that should requeue the element would not do so.
#[test]
fn a_node_that_yields_for_two_calls_reports_neither_as_delivered() {
    let order: Vec<usize> = nodes_by_origin(&with_majority(5))
        .into_iter()
        .filter(|node| [1, 2, 3].contains(node))
        .collect();
    let (lowest, caller) = (order[0], order[2]);
    let (mut world, name, first) = with_unreplicated_pop(caller, &["a"]);
    let mut late = world.take_sent(0, caller);
    world.abandon_call(caller, first);
    fail_over(&mut world);
    let second = world.call(caller, pop(&name));
    world.send_to(caller, 4);
    late.extend(world.take_sent(4, caller));
    world.abandon_call(caller, second);
    for sent in &late {
        world.deliver_unsettled(sent);
    }
    let [element, same] = world.nodes[caller].uncertain_elements()[..] else {
        panic!("not both are in doubt")
    };
    assert_eq!(element, same);
    let by = world.origin(lowest);
    let pops = vec![PopRecord {
        dot: Dot {
            origin: by,
            seq: 1_000,
        },
        call: (by, 1),
        outcome: None,
    }];
    world.inject_frame(lowest, caller, &Frame::PopsReply { element, pops });
    assert!(
        world.nodes[caller].uncertain_elements().is_empty(),
        "yielded to the lowest call"
    );
    let reported: Vec<PopRecord> = world
        .take_sent(caller, lowest)
        .iter()
        .filter_map(InFlightFrame::takes)
        .flatten()
        .collect();
    let own: Vec<PopRecord> = reported
        .into_iter()
        .filter(|take| take.call.0 != by)
        .collect();
    assert!(
        own.len() >= 2
            && own
                .iter()
                .all(|take| take.outcome == Some(PopOutcome::Declined)),
        "{own:?}"
    );
}

/// It may still pop the element itself.
#[test]
fn a_node_does_not_report_on_a_pop_before_it_has_received_it() {
    let (mut world, _, call) = with_unreplicated_pop(1, &["a"]);
    let [to_caller, late] = [1, 2].map(|node| world.take_sent(0, node));
    for sent in &to_caller {
        world.deliver_frame(sent);
    }
    world.abandon_call(1, call);
    assert_eq!(world.nodes[1].uncertain_elements().len(), 1);
    let gets_report = |world: &mut World| {
        world.now = world.now.plus_ms(ROUND_MS);
        world.gossip_undelivered(&[1]);
        world.deliver_all(1, 2);
        world
            .take_sent(2, 1)
            .iter()
            .any(|sent| sent.takes().is_some())
    };
    assert!(!gets_report(&mut world));
    for sent in &late {
        world.deliver_frame(sent);
    }
    assert!(gets_report(&mut world));
}

/// A hostile peer names more homes than there are.
#[test]
fn the_number_of_recorded_takers_is_bounded() {
    let mut disputed = DisputedPop::between([0, 4]);
    connect_all(&mut disputed.world, &[0, 2]);
    let [element] = disputed.world.nodes[0].uncertain_elements()[..] else {
        panic!("none is in doubt")
    };
    let take = |n| PopRecord {
        dot: Dot {
            origin: Origin(n),
            seq: 1,
        },
        call: (Origin(n), 1),
        outcome: None,
    };
    let pops = (1..1_000).map(|n| take(u64::MAX - n)).collect(); // the element would be yielded to the lowest of them
    let origins = disputed.world.nodes[0].stats().origins;
    disputed
        .world
        .inject_frame(2, 0, &Frame::PopsReply { element, pops });
    assert!(disputed.world.nodes[0].pop_count(element) <= MAX_POPS_PER_ELEMENT);
    assert!(
        disputed.world.nodes[0].stats().origins <= origins + MAX_POPS_PER_ELEMENT,
        "their origins are bounded too"
    );
    assert!(
        disputed.world.nodes[0].uncertain_elements().is_empty(),
        "this node must not requeue it"
    );
}
