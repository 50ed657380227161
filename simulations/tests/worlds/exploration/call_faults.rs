//! Faults at calls do only what production can do, and a report shows the calls.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::FutureExt as _;
use headcount::channel::Received;
use headcount::{AnyNode, AnyPresence, Bytes, Error, Presence as _, Tracking as _};
use headcount_simulations::plan::{Disruption, FaultPlan};
use headcount_simulations::{
    Exploration, FaultType, Server, ServerResult, Simulation, reached, with_state,
};
use tokio::time::{sleep, timeout};

use crate::inspect::secs;

fn simulation() -> Simulation {
    Simulation::new(0).tick(Duration::from_millis(10))
}

/// Both faults on every server, for the whole run.
fn with_both_faults(exploration: &Exploration, seed: u64) -> String {
    let mut plan = exploration.plan(seed);
    let ms = plan.storm_ms;
    let both = |node| {
        [
            Disruption::SlowCalls { node, ms, seed },
            Disruption::CallTimeouts { node, ms, seed },
        ]
    };
    plan.steps = (0..3).flat_map(both).map(|it| (0, it)).collect();
    plan.to_json()
}

fn page_of(report: &str) -> String {
    std::fs::read_to_string(report.rsplit_once("report: ").unwrap().1).unwrap()
}

#[test]
fn they_leave_a_seed_s_other_faults_as_they_were() {
    let ordinary = simulation().explore();
    let with_calls = simulation().explore().with(FaultType::CALL_FAULTS.to_vec());
    let mut seeds_with_windows = 0;
    for seed in 0..100 {
        let mut plan = with_calls.plan(seed);
        assert_eq!(FaultPlan::from_json(&plan.to_json()).as_ref(), Ok(&plan));
        let steps = plan.steps.len();
        (plan.steps).retain(|it| {
            !matches!(
                it.1,
                Disruption::SlowCalls { .. } | Disruption::CallTimeouts { .. }
            )
        });
        assert_eq!(plan.to_json(), ordinary.plan(seed).to_json());
        seeds_with_windows += usize::from(plan.steps.len() < steps);
    }
    assert!((60..90).contains(&seeds_with_windows));
}

#[derive(Default)]
struct Tally {
    confirmed: i64,
    unknown: i64,
    pushed: usize,
    popped: Vec<Bytes>,
}

async fn call_everything(server: Server) -> ServerResult {
    let (raw, any) = (
        server.presence(),
        AnyNode::from(server.node().clone()).presence(),
    );
    let converted = AnyPresence::from(raw.clone());
    server.node().ready().await?;
    for round in 0..100 {
        let name = format!("{}:{round}", server.name());
        assert_eq!(raw.sadd("raw", &name).now_or_never(), Some(Ok(1)));
        assert_eq!(
            converted.sismember("raw", &name).now_or_never(),
            Some(Ok(true))
        );
        if any.exists("raw").now_or_never().is_none() {
            reached("a slow call");
        }
        any.rpush("queue", &name).await?;
        with_state(|tally: &mut Tally| tally.pushed += 1);
        if let Ok(Ok(popped)) = timeout(Duration::from_millis(round % 60), any.lpop("queue")).await
        {
            with_state(|tally: &mut Tally| tally.popped.extend(popped));
        }
        match any.atomic().incr("counter").await {
            Ok(_) => with_state(|tally: &mut Tally| tally.confirmed += 1),
            Err(Error::OutcomeUnknown) => with_state(|tally: &mut Tally| tally.unknown += 1),
            Err(Error::TryAgain(_)) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

#[test]
fn local_writes_stay_immediate_pops_lose_nothing_and_increments_count_at_most_once() {
    let exploration = simulation()
        .node(call_everything)
        .explore()
        .duration(secs(15));
    let exploration = exploration
        .sometimes("a slow call")
        .at_end("the tally", |world| {
            let (queued, counter) = world.read("n0", async |it| {
                (
                    it.lrange("queue", 0, -1).await.unwrap(),
                    it.get("counter").await.unwrap(),
                )
            });
            let counter: i64 = str::from_utf8(&counter.unwrap()).unwrap().parse().unwrap();
            with_state(|tally: &mut Tally| {
                let elements: BTreeSet<_> = queued.iter().chain(&tally.popped).collect();
                assert_eq!(
                    (
                        tally.pushed,
                        elements.len(),
                        queued.len() + tally.popped.len()
                    ),
                    (300, 300, 300)
                );
                assert!(tally.unknown > 0);
                assert!((tally.confirmed..=tally.confirmed + tally.unknown).contains(&counter));
            });
        });
    for seed in 0..2 {
        exploration.replay(&with_both_faults(&exploration, seed));
    }
}

async fn chat(server: Server) -> ServerResult {
    let node = AnyNode::from(server.node().clone());
    node.ready().await?;
    let (lobby, chat) = (node.roster::<u32>("lobby"), node.channel::<String>("chat"));
    let (mut messages, mut updates) = (chat.subscribe().await?, lobby.watch().await?);
    for round in 0.. {
        let me = lobby.track(server.name(), &round).await?;
        me.update(&7).await?;
        chat.publish(&format!("<b>{round}\u{1b}")).await?;
        sleep(secs(1)).await;
        while let Ok(received) = messages.try_recv() {
            let line = match received {
                Received::Message(text) => format!("message chat {}", serde_json::json!(text)),
                _ => "gap chat".to_owned(),
            };
            with_state(|log: &mut Vec<String>| log.push(format!("{} {line}", server.name())));
        }
        while updates.try_recv().is_ok() {}
    }
    Ok(())
}

#[test]
fn a_report_has_exactly_the_deliveries_that_the_program_took_and_recording_changes_nothing() {
    let exploration = simulation()
        .node(chat)
        .explore()
        .faults([FaultType::Crashes]);
    let exploration = exploration
        .with([FaultType::SlowCalls])
        .duration(secs(12))
        .at_end("log", |world| {
            let log = with_state(|log: &mut Vec<String>| log.join("\n"));
            panic!("<<{:x}\n{log}>>", world.trace().hash());
        });
    let between = |report: &str| {
        report
            .split_once("<<")
            .unwrap()
            .1
            .split_once(">>")
            .unwrap()
            .0
            .to_owned()
    };
    let plan = exploration.plan(1);
    let report = exploration
        .try_replay(&plan.to_json())
        .unwrap_err()
        .to_string();
    let page = page_of(&report);
    assert!(!page.contains("<b>") && !page.contains('\u{1b}'));
    let text = page
        .replace("<button>", "")
        .replace("</button>", "")
        .replace("&quot;", "\"");
    let text = text.replace("&lt;", "<").replace("&gt;", ">");
    let mut deliveries: Vec<String> = (text
        .lines()
        .map(|row| row.split("<td>").collect::<Vec<_>>()))
    .filter(|cells| cells.len() == 5 && (cells[3] == "gap" || cells[4].starts_with("message")))
    .map(|cells| format!("{} {}", cells[2], cells[4].split(" → ").next().unwrap()))
    .collect();
    let log = between(&report);
    let mut taken: Vec<&str> = log.lines().skip(1).collect();
    // Machines run in a random order within a tick.
    deliveries.sort_by_key(|it| it[..2].to_owned());
    taken.sort_by_key(|it| it[..2].to_owned());
    assert!(taken.contains(&"n0 gap chat") || taken.contains(&"n1 gap chat"));
    assert_eq!(deliveries, taken);
    for line in [
        "track lobby n0 0 → tracked",
        "update lobby n0 7",
        "untrack lobby n0",
        "arrived lobby n1",
    ] {
        assert!(text.contains(line), "{line}");
    }

    // The search records no calls, and the replay does.
    let hashes = std::sync::Arc::new(parking_lot::Mutex::new(BTreeSet::new()));
    let seen = std::sync::Arc::clone(&hashes);
    let passing = simulation()
        .node(chat)
        .explore()
        .faults(FaultType::CALL_FAULTS.to_vec());
    let passing = (passing.duration(secs(10))).at_end("hash", move |world| {
        seen.lock().insert(world.trace().hash());
    });
    passing.run(1..2);
    passing.replay(&passing.plan(1).to_json());
    assert!(!passing.plan(1).steps.is_empty());
    assert_eq!(hashes.lock().len(), 1);
}

#[test]
fn a_flood_of_calls_is_bounded_and_displaces_no_gap() {
    let program = async |server: Server| {
        let presence = AnyNode::from(server.node().clone()).presence();
        let mut slow_reader = presence.subscribe("news").await?;
        for _ in 0..5 {
            presence.publish("news", "").await?;
        }
        while slow_reader.try_recv().is_ok() {}
        for _ in 0..30_000 {
            presence.set("map", vec![b'x'; 1000]).await?;
        }
        let _session = presence.track("lobby", "alice", "").await?;
        assert_eq!(server.presence().presence_count("lobby").await?.players, 0);
        Ok(())
    };
    let simulation = simulation()
        .nodes(1)
        .configure(|it| it.limits.subscriber_queue = 2);
    let exploration = simulation.node(program).explore().faults([]);
    let page = page_of(
        &exploration
            .try_replay(&exploration.plan(0).to_json())
            .unwrap_err()
            .to_string(),
    );
    assert_eq!(page.matches("class=\"call\"").count(), 20_000);
    assert!(page.contains("class=\"gap\"") && page.contains("HEADCOUNT_SIMULATION_CALLS"));
    assert!(page.len() < 20_000 * 400);
}

#[test]
fn failed_calls_leave_a_seed_s_other_faults_as_they_were() {
    let ordinary = || simulation().main(async || ()).explore();
    for seed in 0..100 {
        let mut plan = ordinary().with([FaultType::FailedCalls]).plan(seed);
        assert_ne!(plan, ordinary().plan(seed));
        assert_eq!(FaultPlan::from_json(&plan.to_json()).as_ref(), Ok(&plan));
        (plan.steps).retain(|it| !matches!(it.1, Disruption::FailedCalls { .. }));
        assert_eq!(plan.to_json(), ordinary().plan(seed).to_json());
    }
}

async fn call_in_an_outage(server: Server) -> ServerResult {
    let node = AnyNode::from(server.node().clone());
    node.ready().await?;
    let (presence, table) = (node.presence(), node.roster::<()>("table"));
    let guard = table.track("ann", &()).await?;
    while presence.get("key").await.is_ok() {
        sleep(secs(1)).await;
    }
    let errors = [
        presence.lpop("list").await.err(),
        node.channel("chat").publish(&()).await.err(),
        table.track("bob", &()).await.err(),
        table.try_track("bob", &(), 2).await.err(),
        table.count().await.err(),
        table.watch().await.err(),
        table.kick("ann").await.err(),
        table.offline(secs(1)).await.err(),
        guard.update(&()).await.err(),
        guard.end().await.err(),
    ];
    assert!(
        errors
            .iter()
            .all(|it| matches!(it, Some(Error::Backend { .. }))),
        "{errors:?}"
    );
    for number in 0..20 {
        let error = presence.sadd("written", number).await.unwrap_err();
        let is_written = server.presence().sismember("written", number).await?;
        assert_eq!(error.may_have_been_executed(), is_written);
    }
    assert!((1..20).contains(&server.presence().scard("written").await?));
    reached("the end");
    Ok(())
}

#[test]
fn in_an_outage_all_calls_of_an_any_node_fail_and_some_take_effect() {
    let exploration = simulation().nodes(1).node(call_in_an_outage).explore();
    let exploration = exploration.duration(secs(80)).sometimes("the end");
    let (mut plan, (node, ms, seed)) = (exploration.plan(0), (0, 70_000, 0));
    plan.steps = vec![(10_000, Disruption::FailedCalls { node, ms, seed })];
    exploration.replay(&plan.to_json());
}

async fn visits_and_history(server: Server) -> ServerResult {
    let node = AnyNode::from(server.node().clone());
    node.ready().await?;
    let (online, name) = (node.roster::<()>("online").exclusive(), server.name());
    let _replaced = online.track(name, &()).await?;
    online.track(name, &()).await?.end().await?;
    let _kicked = online.track(name, &()).await?;
    online.kick_with_reason(name, "cheating").await?;

    let chat = node.history::<u32>(name).max_len(1);
    let first = chat.publish(&1).await?;
    chat.publish(&2).await?;
    chat.publish(&3).await?;
    chat.recent(1).await?;
    let mut lines = chat.subscribe(Some(first)).await?;
    while lines.recv().await.is_some() {}
    Ok(())
}

#[test]
fn a_report_shows_histories_and_how_each_session_has_ended() {
    let exploration = simulation().node(visits_and_history).explore();
    let exploration = exploration.faults([]).duration(secs(10));
    let exploration = exploration.at_end("report", |_| panic!("a report is wanted"));
    let report = exploration.try_replay(&exploration.plan(1).to_json());
    let page = page_of(&report.unwrap_err().to_string());
    let text = page.replace("<button>", "").replace("</button>", "");
    for line in [
        "replaced online n0",
        "end online n0",
        "kick online n0 cheating → 1",
        "kicked online n0",
        "history.publish n0 3 → ",
        "history.recent n0 → [",
        "history.subscribe n0 ",
        "history.gap n0",
        "history.message n0 3 → ",
    ] {
        assert!(text.contains(line), "{line}");
    }
}
