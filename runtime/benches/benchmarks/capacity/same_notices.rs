//! The check that all stores tell each player the same, when operations run one after another.

use std::collections::BTreeMap;
use std::thread::sleep;
use std::time::Duration;

use serde_json::Value;

use super::fleet::Fleet;
use super::protocol::{Command, Operation, Report, StoreKind, cycle, weights};

const SERVERS: usize = 3;
const PLAYERS: usize = 300;
const OPERATIONS: usize = 360;
/// It has no common divisor with the length of the mix.
const STRIDE: usize = 7;
const PAUSE: Duration = Duration::from_millis(20);
const SHOWN_DIFFERENCES: usize = 8;

/// How often a player was told something in a step. Leaving a room counts as the opposite of entering it, because
/// a watch may report nothing about a player who returns at once.
type Transcript = BTreeMap<String, i32>;

type Fact = (String, i32);

pub(super) fn check() {
    let stores = [StoreKind::Valkey, StoreKind::Cluster, StoreKind::Backend];
    let [expected, cluster, backend] = std::thread::scope(|scope| {
        let threads = stores.map(|store| scope.spawn(move || transcript_of(store)));
        threads.map(|it| it.join().expect("a complete run"))
    });
    assert!(
        expected.len() > OPERATIONS,
        "Valkey's players got too few notices"
    );
    for (store, mut differences) in [(StoreKind::Cluster, cluster), (StoreKind::Backend, backend)] {
        for (fact, count) in &expected {
            *differences.entry(fact.clone()).or_default() -= count;
        }
        differences.retain(|_, count| *count != 0);
        let first: Vec<_> = differences.iter().take(SHOWN_DIFFERENCES).collect();
        assert!(
            first.is_empty(),
            "{store:?} differs from Valkey: {first:#?}"
        );
        println!(
            "{store:?} and Valkey send the same {} facts",
            expected.len()
        );
    }
}

fn transcript_of(store: StoreKind) -> Transcript {
    let mut fleet = Fleet::start(store, SERVERS, PLAYERS, true);
    for server in &mut fleet.servers {
        server.execute(&Command::Fill { concurrency: 1 });
        sleep(10 * PAUSE);
    }
    fleet.ask_all::<Report>(&Command::Report);
    let (cycle, mut transcript) = (cycle(&weights()), Transcript::new());
    for step in 0..OPERATIONS {
        let operation = cycle[step * STRIDE % cycle.len()];
        fleet.servers[(step + step / cycle.len()) % SERVERS].execute(&Command::Step(operation));
        sleep(PAUSE);
        fleet.settle();
        let reports = fleet.ask_all::<Report>(&Command::Report);
        let mut newcomer = None;
        for (recipient, text) in reports.into_iter().flat_map(|it| it.kept_notices) {
            // With Valkey, a player can receive the logout of a friend who is not in their snapshot.
            if operation == Operation::Session && (text == "[]" || text.starts_with("[[")) {
                newcomer = Some(recipient.clone());
            } else if newcomer.as_ref() == Some(&recipient) {
                continue;
            }
            let notice = serde_json::from_str(&text).expect("a notice is JSON");
            for (fact, count) in facts_of(&notice, operation) {
                let entry = format!("{step} {operation:?}: {recipient} gets {fact}");
                *transcript.entry(entry).or_default() += count;
            }
        }
    }
    transcript
}

/// Reads a notice in the format of any store.
fn facts_of(notice: &Value, operation: Operation) -> Vec<Fact> {
    if let Some(items) = notice.as_array() {
        return facts_of_array(items, operation);
    }
    let names = |field| notice[field].as_array().into_iter().flatten();
    if notice.get("from").is_some() {
        vec![(
            format!("the line {} from {}", notice["text"], notice["from"]),
            1,
        )]
    } else if let Some(rooms) = notice.get("rooms") {
        let room = |name: &str, players: &Value| (format!("room {name} with {players}"), 1);
        let ours =
            names("rooms").filter_map(|it| Some(room(it["topic"].as_str()?, &it["players"])));
        let theirs = rooms
            .as_object()
            .into_iter()
            .flatten()
            .map(|(name, it)| room(name, it));
        ours.chain(theirs)
            .chain([(format!("{} online", notice["online"]), 1)])
            .collect()
    } else if let Some(players) = notice["players"].as_object() {
        let online = players
            .iter()
            .map(|(name, it)| friend(&name.as_str().into(), &it[0]["meta"]));
        online
            .chain(names("gone").map(|it| friend(it, &Value::Null)))
            .collect()
    } else {
        let moves = |field, count| names(field).map(move |it| (format!("a move of {it}"), count));
        moves("arrived", 1).chain(moves("gone", -1)).collect()
    }
}

/// A room's players, or Valkey's forms of one status, of several, and of a logout.
fn facts_of_array(items: &[Value], operation: Operation) -> Vec<Fact> {
    match items {
        [name, status @ Value::Object(_)] => vec![friend(name, status)],
        [Value::Array(_), ..] => items.iter().map(|it| friend(&it[0], &it[1])).collect(),
        [name] if operation == Operation::Session => vec![friend(name, &Value::Null)],
        names => names
            .iter()
            .map(|it| (format!("the player {it}"), 1))
            .collect(),
    }
}

/// A status also has a time, which differs between runs.
fn friend(name: &Value, status: &Value) -> Fact {
    (format!("friend {name} is {}", status["activity"]), 1)
}
