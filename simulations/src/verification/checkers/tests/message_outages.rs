use super::*;
use crate::shared::knobs::REJECTING_FIREWALL;

const BEGIN_MS: u64 = 20_000;
const END_MS: u64 = 28_000;
const NOT_RESENT: &str = "the outage was short enough to resend it";

/// Faults that all begin and end at the same times, each with the fault that ends it.
type Outage = Vec<[Fault; 2]>;

fn cuts(directions: &[(usize, usize)]) -> Outage {
    let cut = |&(from, to)| [Fault::Cut { from, to }, Fault::Mend { from, to }];
    directions.iter().map(cut).collect()
}

fn tcp_filters(directions: &[(usize, usize)]) -> Outage {
    let filter = |&(from, to)| {
        let narrow = Fault::Narrow {
            from,
            to,
            bytes_per_second: 0,
        };
        [narrow, Fault::Widen { from, to }]
    };
    directions.iter().map(filter).collect()
}

/// n0 publishes a message during the outage, to which n1 has subscribed.
fn history_of(scenario: &str, nodes: usize, outage: Outage) -> History {
    let mut steps = StepList(Vec::new());
    let topic = "news".to_owned();
    steps.request(8_000, 0, 1, ClientRequest::Subscribe { topic });
    steps.command(BEGIN_MS + 3_000, 1, 0, HandleKind::Shared, "PUBLISH news m");
    for faults in outage {
        for (at_ms, fault) in [BEGIN_MS, END_MS].into_iter().zip(faults) {
            let event = plan::Event::Fault(fault);
            steps.0.push(Step { at_ms, event });
        }
    }
    steps.0.sort_by_key(|step| step.at_ms);
    let plan = Plan {
        scenario: scenario.to_owned(),
        seed: 1,
        nodes,
        settings: plan::Settings::default(),
        storm_ms: END_MS + 1_000,
        calm_ms: 60_000,
        steps: steps.0,
    };
    play(&plan, &mut CoreWorld::of(&plan))
}

fn is_message(received: &ReceivedEvent) -> bool {
    matches!(&received.event, Event::Message { topic, .. } if topic == "news")
}

fn reports(history: &History, expected: &str) -> bool {
    let violations = topics::check(history).broken;
    violations.iter().any(|it| it.words.contains(expected))
}

#[test]
#[ignore = "slow"]
fn a_rejection_that_looks_like_a_crash_may_lose_a_message_but_not_its_gap() {
    let pause = vec![[Fault::Pause { node: 1 }, Fault::Resume { node: 1 }]];
    for (nodes, outage) in [
        (3, cuts(&[(0, 1), (0, 2)])),
        (3, cuts(&[(0, 1), (1, 0), (2, 1), (1, 2)])),
        (2, [tcp_filters(&[(0, 1)]), cuts(&[(1, 0)])].concat()),
        (2, [tcp_filters(&[(0, 1)]), pause].concat()),
    ] {
        let mut history = history_of(REJECTING_FIREWALL, nodes, outage.clone());
        assert!(!history.events.iter().any(is_message), "{outage:?}");
        let verdict = topics::check(&history);
        assert!(verdict.is_kept(), "{outage:?}: {verdict:?}");
        history.events.retain(|it| it.topic != "news");
        assert!(reports(&history, "no gap was reported"), "{outage:?}");
    }
}

#[test]
#[ignore = "slow"]
fn other_short_outages_must_not_lose_a_message() {
    for (scenario, nodes, outage) in [
        ("dropping-firewall", 2, cuts(&[(0, 1), (1, 0)])),
        // The third node still reaches the subscriber's.
        (REJECTING_FIREWALL, 3, cuts(&[(0, 1), (1, 0)])),
        // The publisher's connections are not refused.
        (REJECTING_FIREWALL, 2, cuts(&[(1, 0)])),
        // Probes are answered.
        (REJECTING_FIREWALL, 2, tcp_filters(&[(0, 1), (1, 0)])),
    ] {
        let mut history = history_of(scenario, nodes, outage.clone());
        assert!(history.events.iter().any(is_message), "{outage:?}");
        history.events.retain(|it| !is_message(it));
        assert!(reports(&history, NOT_RESENT), "{outage:?}");
    }
}
