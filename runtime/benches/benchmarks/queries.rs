//! Presence queries among a million presences in rooms of six, on three nodes of one process.
//!
//! It reports the cost of each query and of the full list, of the index, and the longest call on one
//! node while another, with a third of the presences, goes Down. That node then also watches 50,000
//! rooms, the counts of all rooms, and a prefix of keys, as a game server would.

use std::hint::black_box;
use std::time::{Duration, Instant};

use futures::StreamExt as _;
use headcount::{ImmediatePresence, Node, Presence as _, Tracked, Tracking as _, Watching as _};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use crate::harness::measure::{MILLION, ROUNDS, median, resident_bytes, start_three};
use crate::wait::until;

const ROOM_SIZE: u64 = 6;
const LOBBY_SIZE: u64 = 20_000;
const WATCHED_ROOMS: u64 = 50_000;
const CALLS: usize = 100_000;

fn room(player: u64) -> String {
    format!("room:{}", player / ROOM_SIZE)
}

fn name(player: u64) -> String {
    format!("player{player}")
}

#[tokio::main(flavor = "current_thread")]
pub(crate) async fn run() {
    let nodes = start_three().await;
    let seats = track_all(&nodes).await;
    let presence = nodes[0].presence();

    let (resident, accounted) = (resident_bytes(), nodes[0].stats().presence.memory_bytes);
    let started = Instant::now();
    presence
        .presence_count("lobby")
        .await
        .expect("the node runs");
    println!(
        "{:44}{:8.2} s",
        "the first query, which builds the index",
        started.elapsed().as_secs_f64()
    );
    println!(
        "{:44}{:8} bytes resident, {} accounted",
        "the index, for each presence",
        resident_bytes().saturating_sub(resident) / seats.len() as u64,
        (nodes[0].stats().presence.memory_bytes - accounted) / seats.len()
    );

    time("presence_count", CALLS, async |room, _| {
        presence.presence_count(room).await.is_ok()
    })
    .await;
    time("presences_of", CALLS, async |room, name| {
        presence.presences_of(room, name).await.is_ok()
    })
    .await;
    time("topics_of", CALLS, async |_, name| {
        presence.topics_of(name).await.is_ok()
    })
    .await;
    time("presences, of a room", CALLS, async |room, _| {
        presence.presences(room).await.is_ok()
    })
    .await;
    time("presence_count, of 20,000 players", CALLS, async |_, _| {
        presence.presence_count("lobby").await.is_ok()
    })
    .await;
    time(
        "presence_page, 50 of 20,000 players",
        1_000,
        async |_, _| {
            presence
                .presence_page("lobby", Some(b"player15"), 50)
                .await
                .is_ok()
        },
    )
    .await;
    time("presences, of 20,000 players", 3, async |_, _| {
        presence.presences("lobby").await.is_ok()
    })
    .await;
    time("presence_counts, of 166,667 rooms", 3, async |_, _| {
        presence.presence_counts("room:").await.is_ok()
    })
    .await;
    for (title, node) in [
        ("track and drop, with the index", &nodes[0]),
        ("track and drop, without it", &nodes[1]),
    ] {
        let presence = node.presence();
        time(title, CALLS / 10, async |room, _| {
            presence.track(room, "guest", "").await.is_ok()
        })
        .await;
    }

    crash(nodes).await;
    // The process ends, and need not remove them one by one.
    std::mem::forget(seats);
}

/// Each player has a session handle, and each room spans all nodes.
async fn track_all(nodes: &[Node; 3]) -> Vec<Tracked> {
    let in_rooms = (0..MILLION).map(|player| (room(player), player));
    let in_lobby = (0..LOBBY_SIZE).map(|player| ("lobby".to_owned(), player));
    let mut seats = Vec::new();
    for (topic, player) in in_rooms.chain(in_lobby) {
        let session = nodes[player as usize % nodes.len()].presence().session();
        seats.push(
            session
                .track(topic, name(player), "")
                .await
                .expect("the node runs"),
        );
    }
    until("all nodes have all presences", async || {
        nodes
            .iter()
            .all(|it| it.stats().presence.rows >= seats.len())
    })
    .await;
    seats
}

/// Prints the time for a call with a random player's room and name.
async fn time(title: &str, calls: usize, call: impl AsyncFn(&str, &str) -> bool) {
    let mut random = SmallRng::seed_from_u64(1);
    let mut rounds = Vec::new();
    for _ in 0..ROUNDS {
        let players = (0..calls).map(|_| random.random_range(0..MILLION));
        let arguments: Vec<_> = players.map(|it| (room(it), name(it))).collect();
        let started = Instant::now();
        for (room, name) in &arguments {
            assert!(black_box(call(room, name).await));
        }
        rounds.push(started.elapsed().as_secs_f64() * 1e6 / calls as f64);
    }
    println!("{title:44}{:8.2} us", median(rounds));
}

async fn crash([observer, other, victim]: [Node; 3]) {
    let presence = observer.presence();
    let _keys = presence
        .watch_prefix("match:")
        .await
        .expect("the node runs");
    let mut counts = presence
        .watch_presence_counts("room:")
        .await
        .expect("the node runs");
    counts.recv().await;
    tokio::spawn(counts.count());
    for number in 0..WATCHED_ROOMS {
        let diffs = presence.watch_presences(room(number * ROOM_SIZE)).await;
        let mut diffs = diffs.expect("the node runs");
        diffs.recv().await;
        tokio::spawn(diffs.count());
    }
    let caller = observer.immediate();
    let calling = std::thread::spawn(move || call_until_rooms_shrink(&caller));
    victim.kill();
    until("the rooms have shrunk", async || calling.is_finished()).await;
    let (longest, lag) = calling.join().expect("no panic");
    println!(
        "{:44}{:8.1} ms",
        "the longest call while a third goes Down",
        longest.as_secs_f64() * 1e3
    );
    println!(
        "{:44}{:8.2} s",
        "the last count follows the list after",
        lag.as_secs_f64()
    );
    drop(other);
}

/// Writes and counts in each millisecond. Returns the longest time for that, and for how long the last
/// room's count lagged behind its list.
fn call_until_rooms_shrink(presence: &ImmediatePresence) -> (Duration, Duration) {
    let last_room = room(MILLION - 2 * ROOM_SIZE);
    let (mut longest, mut down_at) = (Duration::ZERO, None);
    loop {
        let started = Instant::now();
        presence.incr("calls").expect("the node runs");
        let listed = presence.presences(&last_room).expect("the node runs").len();
        let counted = presence
            .presence_count(&last_room)
            .expect("the node runs")
            .players;
        longest = longest.max(started.elapsed());
        if listed < ROOM_SIZE as usize {
            let down_at = *down_at.get_or_insert(started);
            if counted == listed {
                return (longest, down_at.elapsed());
            }
        }
        std::thread::sleep(Duration::from_millis(1));
    }
}
