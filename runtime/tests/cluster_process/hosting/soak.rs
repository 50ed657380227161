//! A soak test of hosted actors: 300 ticking matches on three processes, which are killed, paused
//! and restarted. Each process reruns this test executable, and reads commands from standard input.

use std::collections::BTreeSet;
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use actix::prelude::*;
use futures::future::join_all;
use headcount::actors::{Calls, Here, Hosted};
use headcount::{Config, NodeBuilder, Presence as _, Watching as _};
use rustix::process::Signal;
use serde::{Deserialize, Serialize};

use crate::process::{Node, Plan, free_address};

/// If set, the test acts as a host. The value is its index and all addresses, separated by spaces.
const HOST_ENV: &str = "HOST_OF_DUELS";

const MATCHES: usize = 300;
const TICK: Duration = Duration::from_millis(100);

/// Matches last up to this many ticks, so that some end during each fault.
const MAX_TICKS: u64 = 400;

/// How long the matches and their keys may remain after the last fault. The pool's matchmaker ends
/// after an idle minute.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(100);

struct Duel {
    here: Here<Self>,
    state: DuelState,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct DuelState {
    ticks: u64,
    winner: Option<String>,
}

impl Actor for Duel {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        ctx.run_interval(TICK, Self::tick);
    }
}

impl Duel {
    fn tick(&mut self, ctx: &mut Context<Self>) {
        let Self { here, state } = self;
        state.ticks += 1;
        here.save();
        if state.ticks <= xxhash_rust::xxh3::xxh3_64(here.id().as_bytes()) % MAX_TICKS {
            return;
        }
        // A host that decides the match again picks another winner.
        let choose = || format!("{} {}", here.id(), here.epoch());
        let winner = state.winner.get_or_insert_with(choose);
        let awards = [
            here.award("winners", winner, 1),
            here.award("guilds", "all", 1),
        ];
        let finish = async {
            for total in join_all(awards).await {
                total.unwrap();
            }
            // Faults also strike between a match's awards and its end.
            tokio::time::sleep(Duration::from_secs(1)).await;
        };
        let finish = finish.into_actor(self);
        finish.map(|(), _, ctx| ctx.stop()).wait(ctx);
    }
}

impl Hosted for Duel {
    type Saved = DuelState;
    type Event = ();
    // A match continues when its player's node is killed.
    const COMEBACK: Duration = Duration::from_hours(1);

    fn calls(_: &mut Calls<Self>) {}

    fn begin(here: Here<Self>, saved: Option<DuelState>) -> Self {
        Self {
            here,
            state: saved.unwrap_or_default(),
        }
    }

    fn save(&self) -> DuelState {
        self.state.clone()
    }
}

#[tokio::main(worker_threads = 1)]
async fn run_host(args: &str) {
    let log = tracing_subscriber::fmt().with_ansi(false);
    let log = log.with_writer(std::io::stderr);
    log.with_max_level(tracing::Level::WARN).init();
    let args: Vec<&str> = args.split(' ').collect();
    let (name, addresses) = (args[0], &args[1..]);
    let mut config = Config::default();
    config.name = Some(name.into());
    config.set_cluster_size(3);
    let builder = NodeBuilder::from(config).listen(addresses[name.parse::<usize>().unwrap()]);
    let builder = builder
        .seeds(addresses.iter().copied())
        .save_on_leave(false);
    let node = builder.start().await.unwrap();
    let _hosting = node.actors::<Duel>("duel").host().await.unwrap();
    // Ends the line that the test harness has begun.
    println!();
    for line in std::io::stdin().lines() {
        for reply in execute(&node, &line.unwrap()).await {
            println!("{reply}");
        }
    }
    node.leave().await;
}

async fn execute(node: &headcount::Node, line: &str) -> Vec<String> {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    match line.split_once(' ').unwrap() {
        ("PING", marker) => vec![format!("{marker:?}")],
        ("PLAY", count) => {
            let pool = node.actors::<Duel>("duel").pool("solo", 1);
            let play = async |player: usize| {
                let player = format!("{}-{player}", node.me().node);
                let mut seat = pool.join(player).await.unwrap();
                let id = seat.id().to_owned();
                tokio::spawn(async move { while seat.recv().await.is_some() {} });
                id
            };
            join_all((0..count.parse().unwrap()).map(play)).await
        }
        ("HGETALL", key) => {
            let fields = node.presence().hgetall(key).await.unwrap();
            let lines = fields.iter();
            lines
                .map(|(field, value)| format!("{} {}", text(field), text(value)))
                .collect()
        }
        ("SMEMBERS", key) => {
            let members = node.presence().smembers(key).await.unwrap();
            members.iter().map(|member| text(member)).collect()
        }
        ("KEYS", prefix) => {
            let mut watch = node.presence().watch_prefix(prefix).await.unwrap();
            let entries = watch.current().unwrap();
            let keys: BTreeSet<_> = entries.iter().map(|entry| text(&entry.key)).collect();
            keys.into_iter().collect()
        }
        _ => panic!("unknown command {line:?}"),
    }
}

/// The keys on a host, except those of the leaderboards, the list of hosts and their three leases.
fn leftover_keys(host: &mut Node) -> Vec<String> {
    let mut keys = host.ask("KEYS headcount:");
    let is_in = |key: &str, category: &str| key.split(':').nth(1) == Some(category);
    let mut expected = vec!["awarded", "receipts", "sorted-sets", "hosts", "leases"];
    if keys.iter().filter(|key| is_in(key, "lease")).count() == 3 {
        expected.push("lease");
    }
    keys.retain(|key| !expected.iter().any(|category| is_in(key, category)));
    keys
}

#[test]
#[ignore = "takes about two minutes"]
fn each_match_has_one_winner_and_leaves_no_key_under_kills_pauses_and_restarts() {
    if let Ok(args) = std::env::var(HOST_ENV) {
        return run_host(&args);
    }
    let addresses = [(); 3].map(|()| free_address()).join(" ");
    let spawn = |index: usize| {
        let mut command = Command::new(std::env::current_exe().unwrap());
        command.args(["soak::each_match", "--ignored", "--nocapture"]);
        command.env(HOST_ENV, format!("{index} {addresses}"));
        Node::spawn(Plan::new(&index.to_string()), command)
    };
    let wait_until_hosting = |host: &mut Node| drop(host.ask("PING ready"));
    let seconds = |count| sleep(Duration::from_secs(count));
    let mut hosts = [0, 1, 2].map(spawn);
    hosts.iter_mut().for_each(wait_until_hosting);
    let play = |host: &mut Node| host.ask(&format!("PLAY {}", MATCHES / 3));
    let ids: BTreeSet<String> = hosts.iter_mut().flat_map(play).collect();
    assert_eq!(ids.len(), MATCHES);

    // A lease lasts 6 s, so each kind of fault comes once shorter and once longer than that.
    let faults = [
        (0, Signal::KILL, 0),
        (1, Signal::STOP, 8),
        (2, Signal::KILL, 7),
        (0, Signal::STOP, 4),
        (1, Signal::TERM, 0),
    ];
    for (index, fault, duration) in faults {
        seconds(3);
        let host = &mut hosts[index];
        if fault == Signal::STOP {
            host.pause();
            seconds(duration);
            host.signal(Signal::CONT);
            continue;
        }
        if fault == Signal::KILL {
            host.signal(fault);
        } else {
            // The host leaves gracefully at the end of its input.
            host.close_stdin();
        }
        host.exit();
        seconds(duration);
        *host = spawn(index);
        wait_until_hosting(host);
    }
    let winners_so_far = hosts[0].ask("HGETALL winners").len();
    assert!(
        (1..MATCHES).contains(&winners_so_far),
        "the faults must overlap the matches, of which {winners_so_far} have ended"
    );

    let deadline = Instant::now() + DRAIN_TIMEOUT;
    while Instant::now() < deadline && hosts.iter_mut().any(|it| !leftover_keys(it).is_empty()) {
        seconds(1);
    }
    for host in &mut hosts {
        let found = violations(host, &ids);
        assert!(found.is_empty(), "on host {}: {found:#?}", host.plan.name);
    }
}

/// Describes all that is wrong with a host's data, once the matches should have ended.
fn violations(host: &mut Node, ids: &BTreeSet<String>) -> Vec<String> {
    let mut found = Vec::new();
    let mut winners = host.ask("HGETALL winners");
    for id in ids {
        let is_own = |line: &mut String| line.split(' ').next() == Some(id);
        let own: Vec<_> = winners.extract_if(.., is_own).collect();
        if own.len() != 1 || !own[0].ends_with(" 1") {
            found.push(format!("not one winner with one point in {id}: {own:?}"));
        }
    }
    if !winners.is_empty() {
        found.push(format!("winners of unknown matches: {winners:?}"));
    }
    let guilds = host.ask("HGETALL guilds");
    if guilds != [format!("all {MATCHES}")] {
        found.push(format!("the guild's points are wrong: {guilds:?}"));
    }
    let mut sorted_sets = host.ask("SMEMBERS headcount:sorted-sets:1");
    sorted_sets.sort();
    if sorted_sets != ["guilds", "winners"] {
        found.push(format!("the sorted sets are wrong: {sorted_sets:?}"));
    }
    let keys = leftover_keys(host);
    if !keys.is_empty() {
        found.push(format!("keys are left: {keys:?}"));
    }
    found
}
