//! Throughput of common sequential operations: Colyseus' `LocalPresence` in Node, and ours from 1,
//! 2 and 8 threads.
//!
//! Both sides use the same 4,096 names and values, and a subscriber that receives each message.
//! Rounds alternate between the sides, so that machine noise affects both, and are long enough to
//! measure. Medians are reported. Threads use either separate keys or one shared key.

use std::cell::RefCell;
use std::hint::black_box;
use std::sync::{Arc, Barrier};
use std::time::{Duration, Instant};

use futures::StreamExt;
use headcount::pubsub::Subscription;
use headcount::{LocalPresence, Presence};
use parking_lot::Mutex;

use super::colyseus::Colyseus;
use crate::harness::measure::{ROUNDS, expect_ready, median, millions_per_second};

/// Fields, members and keys that are used in turn; a power of two.
const PLAYERS: usize = 4096;
/// Members of a small set; a power of two.
const SMALL_SET_MEMBERS: usize = 16;
/// Members of the set that is listed.
const LISTED_MEMBERS: usize = 1000;
/// The minimum duration of a round.
const MIN_ROUND_TIME: Duration = Duration::from_millis(40);

#[derive(Debug, Clone, Copy)]
enum Operation {
    Hset,
    Hget,
    Incr,
    Set,
    Get,
    Sadd,
    SaddSmall,
    Smembers,
    Publish,
}

impl Operation {
    const ALL: [Self; 9] = [
        Self::Hset,
        Self::Hget,
        Self::Incr,
        Self::Set,
        Self::Get,
        Self::Sadd,
        Self::SaddSmall,
        Self::Smembers,
        Self::Publish,
    ];

    fn label(self) -> &'static str {
        match self {
            Self::Hset => "hset",
            Self::Hget => "hget",
            Self::Incr => "incr",
            Self::Set => "set",
            Self::Get => "get",
            Self::Sadd => "sadd, a set of 4,096",
            Self::SaddSmall => "sadd, a set of 16",
            Self::Smembers => "smembers of 1,000",
            Self::Publish => "publish, one subscriber",
        }
    }

    /// Its name in the Node script.
    fn script_name(self) -> &'static str {
        match self {
            Self::Hset => "hset",
            Self::Hget => "hget",
            Self::Incr => "incr",
            Self::Set => "set",
            Self::Get => "get",
            Self::Sadd => "sadd",
            Self::SaddSmall => "sadd-few",
            Self::Smembers => "smembers",
            Self::Publish => "publish",
        }
    }
}

/// Whether the threads of a column share a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum KeySharing {
    PerThread,
    Shared,
}

const COLUMNS: [(usize, KeySharing); 5] = [
    (1, KeySharing::PerThread),
    (2, KeySharing::PerThread),
    (8, KeySharing::PerThread),
    (2, KeySharing::Shared),
    (8, KeySharing::Shared),
];

/// Prints the comparison.
pub(crate) fn compare() {
    let colyseus = Colyseus::start();
    let version = colyseus
        .as_ref()
        .map_or("not measured", |colyseus| colyseus.version.as_str());
    println!(
        "speed, million awaited operations per second, median of {ROUNDS} rounds; x: relative to \
         LocalPresence"
    );
    println!("LocalPresence: {version}");
    if let Err(reason) = &colyseus {
        println!("  no LocalPresence to compare speed with: {reason}");
    }
    println!(
        "{:43}headcount, separate keys for each thread       all threads on one key",
        ""
    );
    println!(
        "{:27}LocalPresence       1 thread      2 threads      8 threads      2 threads      8 \
         threads",
        ""
    );
    let colyseus = colyseus.ok().map(RefCell::new);
    for operation in Operation::ALL {
        println!("  {}", measure_row(operation, colyseus.as_ref()));
    }
    println!();
}

fn measure_row(operation: Operation, colyseus: Option<&RefCell<Colyseus>>) -> String {
    let theirs = |colyseus: &'_ RefCell<Colyseus>, count| {
        colyseus.borrow_mut().round(operation.script_name(), count)
    };
    let mut theirs = colyseus.map(|colyseus| Series::new(1, move |count| theirs(colyseus, count)));
    let mut ours = COLUMNS.map(|(threads, keys)| {
        let players = workers(operation, threads, keys);
        Series::new(threads as u64, move |count| {
            round(operation, &players, count)
        })
    });
    for _ in 0..ROUNDS {
        theirs.iter_mut().chain(&mut ours).for_each(Series::measure);
    }
    let theirs = theirs.map(Series::rate);
    let cells = ours.map(|ours| {
        let rate = ours.rate();
        let ratio = theirs.map_or_default(|theirs| format!("{:.2}x", rate / theirs));
        format!("{rate:>8.2} {ratio:>6}")
    });
    let theirs = theirs.map_or_else(|| "-".to_owned(), |rate| format!("{rate:.2}"));
    format!("{:<24} {theirs:>13}{}", operation.label(), cells.concat())
}

/// Rounds of one contender.
struct Series<'a> {
    threads: u64,
    /// Runs the given number of operations on each thread.
    round: Box<dyn FnMut(u64) -> Duration + 'a>,
    count: u64,
    rates: Vec<f64>,
}

impl<'a> Series<'a> {
    /// Warms the contender up with longer and longer rounds, until one is long enough to be
    /// measured.
    fn new(threads: u64, mut round: impl FnMut(u64) -> Duration + 'a) -> Self {
        let mut count = 1024;
        while round(count) < MIN_ROUND_TIME {
            count *= 2;
        }
        Self {
            threads,
            round: Box::new(round),
            count,
            rates: Vec::new(),
        }
    }

    fn measure(&mut self) {
        let elapsed = (self.round)(self.count);
        self.rates
            .push(millions_per_second(self.threads * self.count, elapsed));
    }

    fn rate(self) -> f64 {
        median(self.rates)
    }
}

/// The state of one benchmark thread.
struct Worker {
    presence: LocalPresence,
    /// The name of the hash, the set and the topic.
    room: String,
    /// The keys of strings and counters.
    keys: Vec<String>,
    /// Fields and members.
    names: Vec<String>,
    /// Threads on one topic share its one subscriber. The lock is held while it is polled, not
    /// while it waits.
    subscription: Arc<Mutex<Subscription>>,
}

/// Creates a presence and one worker for each thread.
fn workers(operation: Operation, threads: usize, keys: KeySharing) -> Vec<Worker> {
    let presence = LocalPresence::new();
    let subscribe = |room: &str| {
        Arc::new(Mutex::new(
            expect_ready(presence.subscribe(room)).expect("a subscription"),
        ))
    };
    let shared = (keys == KeySharing::Shared).then(|| subscribe("room-0"));
    let make = |thread: usize| {
        let names: Vec<String> = (0..PLAYERS)
            .map(|n| format!("player-{}", thread * PLAYERS + n))
            .collect();
        let (room, keys) = match keys {
            KeySharing::PerThread => (format!("room-{thread}"), names.clone()),
            KeySharing::Shared => ("room-0".to_owned(), vec!["player-0".to_owned()]),
        };
        let subscription = shared.clone().unwrap_or_else(|| subscribe(&room));
        Worker {
            presence: presence.clone(),
            room,
            keys,
            names,
            subscription,
        }
    };
    let workers: Vec<Worker> = (0..threads).map(make).collect();
    for worker in &workers {
        worker.prepare(operation);
    }
    workers
}

/// Runs `count` operations on each thread; returns the time from the first's start to the last's
/// end.
fn round(operation: Operation, workers: &[Worker], count: u64) -> Duration {
    let barrier = Barrier::new(workers.len());
    let work = |worker: &Worker| {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .build()
            .expect("a runtime");
        barrier.wait();
        let start = Instant::now();
        runtime.block_on(worker.run(operation, count));
        (start, Instant::now())
    };
    let times: Vec<(Instant, Instant)> = std::thread::scope(|scope| {
        let threads: Vec<_> = workers
            .iter()
            .map(|worker| scope.spawn(|| work(worker)))
            .collect();
        threads
            .into_iter()
            .map(|thread| thread.join().expect("a round"))
            .collect()
    });
    let start = times.iter().map(|(start, _)| *start).min();
    let end = times.iter().map(|(_, end)| *end).max();
    end.zip(start)
        .map_or(Duration::ZERO, |(end, start)| end - start)
}

impl Worker {
    fn prepare(&self, operation: Operation) {
        match operation {
            Operation::Hget => {
                for name in &self.names {
                    expect_ready(self.presence.hset(&self.room, name, "lobby")).expect("a write");
                }
            }
            Operation::Get => {
                for key in &self.keys {
                    expect_ready(self.presence.set(key, "lobby")).expect("a write");
                }
            }
            Operation::Smembers => {
                // On one key the threads list the same thousand.
                let members: Vec<String> =
                    (0..LISTED_MEMBERS).map(|n| format!("player-{n}")).collect();
                expect_ready(self.presence.sadd(&self.room, members)).expect("a write");
            }
            Operation::Hset
            | Operation::Incr
            | Operation::Set
            | Operation::Sadd
            | Operation::SaddSmall
            | Operation::Publish => {}
        }
    }

    async fn run(&self, operation: Operation, count: u64) {
        let Self { presence, room, .. } = self;
        let key = |n: usize| self.keys[n & (self.keys.len() - 1)].as_str();
        let name = |n: usize| self.names[n & (PLAYERS - 1)].as_str();
        let few = |n: usize| self.names[n & (SMALL_SET_MEMBERS - 1)].as_str();
        let count = count as usize;
        match operation {
            Operation::Hset => {
                repeat(count, async |n| presence.hset(room, name(n), "lobby").await).await;
            }
            Operation::Hget => repeat(count, async |n| presence.hget(room, name(n)).await).await,
            Operation::Incr => repeat(count, async |n| presence.incr(key(n)).await).await,
            Operation::Set => repeat(count, async |n| presence.set(key(n), "lobby").await).await,
            Operation::Get => repeat(count, async |n| presence.get(key(n)).await).await,
            Operation::Sadd => repeat(count, async |n| presence.sadd(room, name(n)).await).await,
            Operation::SaddSmall => {
                repeat(count, async |n| presence.sadd(room, few(n)).await).await;
            }
            Operation::Smembers => {
                repeat(count, async |_| {
                    presence
                        .smembers(room)
                        .await
                        .map(|members| assert_eq!(members.len(), LISTED_MEMBERS))
                })
                .await;
            }
            Operation::Publish => {
                repeat(count, async |_| {
                    presence.publish(room, "hello all").await?;
                    let next = std::future::poll_fn(|context| {
                        self.subscription.lock().poll_next_unpin(context)
                    });
                    Ok(next.await)
                })
                .await;
            }
        }
    }
}

/// Awaits `count` calls, one after the other.
async fn repeat<T>(count: usize, call: impl AsyncFn(usize) -> Result<T, headcount::Error>) {
    for n in 0..count {
        black_box(call(n).await.expect("a reply"));
    }
}
