//! The invariants of the membership, on random traces.

use proptest::prelude::*;

use super::*;

#[derive(Debug, Clone)]
enum Step {
    See(Vec<(u8, u64, bool)>),
    Contact(u8, u64),
    Leave(u8, u64),
    Crash(u8, u64),
    Exit(u8, u64),
    Isolate(u8, u64),
    EndIsolation(u8, u64),
    Wait(u64),
}

fn any_step() -> impl Strategy<Value = Step> {
    let who = || (0_u8..3, 0_u64..4);
    prop_oneof![
        4 => proptest::collection::vec((0_u8..3, 0_u64..4, proptest::bool::weighted(0.1)), 0..4).prop_map(Step::See),
        1 => who().prop_map(|(node, incarnation)| Step::Contact(node, incarnation)),
        1 => who().prop_map(|(node, incarnation)| Step::Leave(node, incarnation)),
        1 => who().prop_map(|(node, incarnation)| Step::Crash(node, incarnation)),
        1 => who().prop_map(|(node, incarnation)| Step::Exit(node, incarnation)),
        1 => who().prop_map(|(node, incarnation)| Step::Isolate(node, incarnation)),
        1 => who().prop_map(|(node, incarnation)| Step::EndIsolation(node, incarnation)),
        2 => (0_u64..400).prop_map(Step::Wait),
    ]
}

proptest! {
    #[test]
    fn every_trace_keeps_the_invariants(steps in proptest::collection::vec(any_step(), 0..60)) {
        let named = |node: u8, incarnation| member(["b", "c", "d"][usize::from(node)], incarnation);
        let mut harness = Harness::new();
        let mut announced: BTreeMap<Member, bool> = BTreeMap::new();
        let mut gone: BTreeSet<Member> = BTreeSet::new();
        let mut exited: BTreeSet<Member> = BTreeSet::new();
        for step in steps {
            match step {
                Step::See(seen) => {
                    let seen: Vec<LiveNode> = seen
                        .into_iter()
                        .map(|(node, incarnation, left)| LiveNode { member: named(node, incarnation), left, broken_links: None, working_links: BTreeSet::new(), version: None, zone: None })
                        .collect();
                    harness.core.handle_live(harness.now, &seen);
                }
                Step::Contact(node, incarnation) => {
                    harness.core.handle_contact(harness.now, &named(node, incarnation));
                }
                Step::Leave(node, incarnation) => harness.core.handle_leave(named(node, incarnation).origin()),
                Step::Crash(node, incarnation) => harness.core.handle_crash(harness.now, &named(node, incarnation)),
                Step::Exit(node, incarnation) => {
                    let member = named(node, incarnation);
                    harness.core.handle_exit(harness.now, &member);
                    exited.extend(announced.contains_key(&member).then_some(member));
                }
                Step::Isolate(node, incarnation) => harness.core.isolate(&named(node, incarnation)),
                Step::EndIsolation(node, incarnation) => harness.core.end_isolation(&named(node, incarnation)),
                Step::Wait(seconds) => {
                    harness.now += Duration::from_secs(seconds);
                    harness.core.handle_tick(harness.now);
                }
            }
            for event in harness.events() {
                match event {
                    Up(member) => {
                        prop_assert!(!gone.contains(&member), "invariant 1");
                        prop_assert!(!exited.contains(&member));
                        prop_assert_ne!(announced.insert(member, true), Some(true));
                    }
                    Down(member) | Crashed(member) | MembershipEvent::Exited(member) | MembershipEvent::Isolated(member) => prop_assert_eq!(announced.insert(member, false), Some(true)),
                    Gone(member, _) => {
                        prop_assert!(announced.remove(&member).is_some(), "invariant 3");
                        prop_assert!(gone.insert(member), "invariant 3");
                    }
                    MembershipEvent::Suspended(member) => prop_assert_eq!(announced.remove(&member), Some(false)),
                    MembershipEvent::Returning(member) => prop_assert!(!announced.contains_key(&member) && !gone.contains(&member)),
                    MembershipEvent::Fenced(member, _) => prop_assert!(!announced.contains_key(&member) && gone.insert(member)),
                    Superseded(_) => prop_assert!(false, "no other node has this name"),
                }
            }
            let names: BTreeSet<&NodeId> = announced.keys().map(|member| &member.node).collect();
            prop_assert_eq!(names.len(), announced.len(), "invariant 2");
            for (member, is_up) in &announced {
                let expected = if *is_up { MemberState::Up } else { MemberState::Down };
                prop_assert_eq!(harness.core.state(member), Some(expected));
            }
        }
    }
}
