//! Redis clients that run random commands and record their history.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncWrite, AsyncWriteExt as _, BufReader};
use tokio::time::sleep;

use super::checker::{Event, Operation, check};

/// A string, a counter, and three strings of which each transaction writes two.
const OBJECTS: usize = 3;
const STRING: usize = 0;
const COUNTER: usize = 1;
const TRIPLE: usize = 2;

/// The keys of the triple. Its state has 21 bits for each.
const KEYS: [&str; 3] = ["x", "y", "z"];

fn pack(values: impl IntoIterator<Item = u64>) -> u64 {
    values.into_iter().fold(0, |all, value| all << 21 | value)
}

fn unpack(state: u64) -> [u64; 3] {
    [42, 21, 0].map(|shift| state >> shift & ((1 << 21) - 1))
}

/// Values are unique and positive. Zero stands for a missing key, and `None` for an unknown result.
#[derive(Debug, PartialEq)]
enum Call {
    Read(u64),
    Write(u64),
    /// Writes a value, or deletes the key, and returns the previous value.
    Swap {
        new: u64,
        old: Option<u64>,
    },
    Increment(Option<u64>),
    /// Writes a value to all keys of the triple but one. With `WATCH`, only if it is as `expected`.
    Transaction {
        expected: Option<u64>,
        skipped: usize,
        new: u64,
    },
}

impl Call {
    /// The unique value that it writes.
    fn written(&self) -> Option<u64> {
        match *self {
            Self::Write(new) | Self::Swap { new, .. } | Self::Transaction { new, .. } => {
                (new > 0).then_some(new)
            }
            Self::Read(_) | Self::Increment(_) => None,
        }
    }

    fn has_read(&self, value: u64) -> bool {
        match *self {
            Self::Read(state)
            | Self::Swap {
                old: Some(state), ..
            } => unpack(state).contains(&value),
            _ => false,
        }
    }
}

impl Operation for Call {
    fn apply(&self, state: u64) -> Option<u64> {
        match *self {
            Self::Read(value) => (value == state).then_some(state),
            Self::Write(value) => Some(value),
            Self::Swap { new, old } => old.is_none_or(|old| old == state).then_some(new),
            Self::Increment(sum) => sum.is_none_or(|sum| sum == state + 1).then_some(state + 1),
            Self::Transaction {
                expected,
                skipped,
                new,
            } => {
                let mut values = [new; 3];
                values[skipped] = unpack(state)[skipped];
                expected.is_none_or(|it| it == state).then(|| pack(values))
            }
        }
    }
}

/// What all clients have done. It outlives crashes.
#[derive(Debug, Default)]
pub struct Record {
    /// The clients send commands only while this is set.
    pub is_running: bool,
    time: u64,
    /// By object. `None` is a call that certainly had no effect.
    histories: [Vec<Option<Event<Call>>>; OBJECTS],
    /// The error replies that they received.
    pub errors: Vec<String>,
}

impl Record {
    fn tick(&mut self) -> u64 {
        self.time += 1;
        self.time
    }

    /// Returns the number of calls that have succeeded, or a part of a history that is not
    /// linearizable.
    pub fn check(&mut self) -> Result<usize, String> {
        let mut total = 0;
        for history in std::mem::take(&mut self.histories) {
            let history = resolve_unknown_writes(history.into_iter().flatten().collect());
            let succeeded = history.iter().filter(|it| it.end.is_some()).count();
            if succeeded <= 30 {
                return Err("the clients made no progress".to_owned());
            }
            total += succeeded;
            check(&history).map_err(|stuck| {
                let nearby = &history[stuck.saturating_sub(12)..history.len().min(stuck + 6)];
                let lines: Vec<String> = nearby.iter().map(|event| format!("{event:?}")).collect();
                format!(
                    "no order explains {:?} in\n{}",
                    history[stuck],
                    lines.join("\n")
                )
            })?;
        }
        Ok(total)
    }
}

/// Keeps the search small. A write with an unknown outcome took effect before its value was first
/// read. If it was never read, any order that has the write is also valid without it.
fn resolve_unknown_writes(mut history: Vec<Event<Call>>) -> Vec<Event<Call>> {
    for index in (0..history.len()).rev() {
        let Event { operation, end, .. } = &history[index];
        if let Some(value) = operation.written().filter(|_| end.is_none()) {
            let readers = history.iter().filter(|it| it.operation.has_read(value));
            match readers.filter_map(|it| it.end).min() {
                Some(end) => history[index].end = Some(end),
                None => drop(history.remove(index)),
            }
        }
    }
    history
}

enum Failure {
    Closed,
    Error(String),
}

struct Client<S> {
    stream: BufReader<S>,
    record: Arc<Mutex<Record>>,
}

/// Runs one client until its connection ends.
pub async fn run(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    record: &Arc<Mutex<Record>>,
    seed: u64,
) {
    let mut rng = SmallRng::seed_from_u64(seed ^ (record.lock().tick() << 32));
    let mut client = Client {
        stream: BufReader::new(stream),
        record: Arc::clone(record),
    };
    loop {
        sleep(Duration::from_millis(rng.random_range(0..150))).await;
        if !record.lock().is_running {
            continue;
        }
        match client.random_call(rng.random_range(0..9)).await {
            Ok(()) => {}
            Err(Failure::Error(error)) => record.lock().errors.push(error),
            Err(Failure::Closed) => return,
        }
    }
}

/// Sends one pipeline on a new connection. Returns the values in its last reply, or the error.
pub async fn send_once(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    commands: &[&str],
) -> Result<Vec<u64>, String> {
    let mut client = Client {
        stream: BufReader::new(stream),
        record: Arc::default(),
    };
    client
        .send(commands)
        .await
        .map_err(|failure| match failure {
            Failure::Closed => "the connection was closed".to_owned(),
            Failure::Error(error) => error,
        })
}

impl<S: AsyncRead + AsyncWrite + Unpin> Client<S> {
    async fn random_call(&mut self, choice: u8) -> Result<(), Failure> {
        let new = self.record.lock().tick();
        let read = |values: &[u64]| Some(Call::Read(values[0]));
        let swap = |new| {
            move |values: &[u64]| {
                Some(Call::Swap {
                    new,
                    old: Some(values[0]),
                })
            }
        };
        match choice {
            0 => self.call(STRING, &["GET s"], None, read).await,
            1 => {
                self.call(
                    STRING,
                    &[&format!("SET s {new}")],
                    Some(Call::Write(new)),
                    |_| Some(Call::Write(new)),
                )
                .await
            }
            2 => {
                self.call(
                    STRING,
                    &[&format!("GETSET s {new}")],
                    Some(Call::Swap { new, old: None }),
                    swap(new),
                )
                .await
            }
            3 => {
                self.call(
                    STRING,
                    &["GETDEL s"],
                    Some(Call::Swap { new: 0, old: None }),
                    swap(0),
                )
                .await
            }
            4 => self.call(COUNTER, &["GET n"], None, read).await,
            5 => {
                let sum = |values: &[u64]| Some(Call::Increment(Some(values[0])));
                self.call(COUNTER, &["INCR n"], Some(Call::Increment(None)), sum)
                    .await
            }
            6 => self.read_triple().await.map(drop),
            7 => self.write_triple(None, new).await,
            _ => {
                self.send(&["WATCH x y z"]).await?;
                match self.read_triple().await {
                    Ok(old) => self.write_triple(Some(old), new).await,
                    Err(failure) => self.send(&["UNWATCH"]).await.and(Err(failure)),
                }
            }
        }
    }

    async fn read_triple(&mut self) -> Result<u64, Failure> {
        let mut read = 0;
        let all = |values: &[u64]| {
            read = pack(values.iter().copied());
            Some(Call::Read(read))
        };
        self.call(TRIPLE, &["MGET x y z"], None, all).await?;
        Ok(read)
    }

    async fn write_triple(&mut self, expected: Option<u64>, new: u64) -> Result<(), Failure> {
        let skipped = new as usize % 3;
        let [first, second] = [1, 2].map(|it| format!("SET {} {new}", KEYS[(skipped + it) % 3]));
        let call = || Call::Transaction {
            expected,
            skipped,
            new,
        };
        let if_executed = |values: &[u64]| (values.len() == 2).then(call);
        // Every other transaction shares its batch with earlier commands.
        let commands = [
            "SET other 1",
            "PUBLISH news 1",
            "MULTI",
            &first,
            &second,
            "EXEC",
        ];
        let commands = &commands[new as usize % 2 * 2..];
        self.call(TRIPLE, commands, Some(call()), if_executed).await
    }

    /// Records a call as `if_unknown` until its reply arrives, so that a crash leaves it that way.
    async fn call(
        &mut self,
        object: usize,
        commands: &[&str],
        if_unknown: Option<Call>,
        with_reply: impl FnOnce(&[u64]) -> Option<Call>,
    ) -> Result<(), Failure> {
        let (index, start) = {
            let mut record = self.record.lock();
            let start = record.tick();
            let history = &mut record.histories[object];
            history.push(if_unknown.map(|operation| Event {
                operation,
                start,
                end: None,
            }));
            (history.len() - 1, start)
        };
        let reply = self.send(commands).await;
        let mut record = self.record.lock();
        let end = Some(record.tick());
        let event = &mut record.histories[object][index];
        match &reply {
            Ok(values) => {
                *event = with_reply(values).map(|operation| Event {
                    operation,
                    start,
                    end,
                });
            }
            Err(Failure::Error(error)) if !error.contains("outcome is unknown") => *event = None,
            Err(_) => {}
        }
        reply.map(drop)
    }

    /// Sends a pipeline, and returns the values in its last reply. `OK` and null count as zero.
    async fn send(&mut self, commands: &[&str]) -> Result<Vec<u64>, Failure> {
        let request = commands.join("\r\n") + "\r\n";
        self.stream
            .write_all(request.as_bytes())
            .await
            .or(Err(Failure::Closed))?;
        for _ in 1..commands.len() {
            self.read_line().await?;
        }
        let mut values = Vec::new();
        let mut missing = 1;
        while missing > 0 {
            missing -= 1;
            let line = self.read_line().await?;
            match line.split_at(1) {
                ("-", error) => return Err(Failure::Error(error.to_owned())),
                ("*", len) => missing += len.parse().unwrap_or(0),
                ("+", _) | ("$", "-1") => values.push(0),
                ("$", _) => missing += 1,
                (":", number) => values.push(number.parse().unwrap()),
                _ => values.push(line.parse().unwrap()),
            }
        }
        Ok(values)
    }

    async fn read_line(&mut self) -> Result<String, Failure> {
        let mut line = String::new();
        self.stream
            .read_line(&mut line)
            .await
            .or(Err(Failure::Closed))?;
        line.strip_suffix("\r\n")
            .map(str::to_owned)
            .ok_or(Failure::Closed)
    }
}
