//! Redis clients that run random commands and record their history.

use std::sync::Arc;
use std::time::Duration;

use headcount_simulations::Server;
use parking_lot::Mutex;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, DuplexStream};
use tokio::time::sleep;

use super::linearizability::{Event, Operation};

/// A string, a counter, and two strings that are always written together.
pub(super) const OBJECTS: usize = 3;
const STRING: usize = 0;
const COUNTER: usize = 1;
const PAIR: usize = 2;

/// Values are unique and positive. Zero stands for a missing key, and `None` for an unknown result.
#[derive(Debug, PartialEq)]
pub(super) enum Call {
    Read(u64),
    Write(u64),
    /// Writes a value, or deletes the key, and returns the previous value.
    Swap {
        new: u64,
        old: Option<u64>,
    },
    Increment(Option<u64>),
    CompareAndSet {
        old: u64,
        new: u64,
    },
}

impl Operation for Call {
    fn apply(&self, state: u64) -> Option<u64> {
        match *self {
            Self::Read(value) => (value == state).then_some(state),
            Self::Write(value) => Some(value),
            Self::Swap { new, old } => old.is_none_or(|old| old == state).then_some(new),
            Self::Increment(sum) => sum.is_none_or(|sum| sum == state + 1).then_some(state + 1),
            Self::CompareAndSet { old, new } => (old == state).then_some(new),
        }
    }
}

/// What all clients have done. It outlives crashes.
#[derive(Default)]
pub(super) struct Record {
    pub(super) is_running: bool,
    time: u64,
    /// By object. `None` is a call that certainly had no effect.
    pub(super) histories: [Vec<Option<Event<Call>>>; OBJECTS],
    pub(super) errors: Vec<String>,
}

impl Record {
    fn tick(&mut self) -> u64 {
        self.time += 1;
        self.time
    }
}

enum Failure {
    Closed,
    Error(String),
}

struct Client {
    stream: BufReader<DuplexStream>,
    record: Arc<Mutex<Record>>,
}

/// Runs one client until its connection ends.
pub(super) async fn run(server: &Server, record: &Arc<Mutex<Record>>, seed: u64) {
    if server.node().ready().await.is_err() {
        return;
    }
    let Some(stream) = server.redis_connection() else {
        return;
    };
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
pub(super) async fn send_once(stream: DuplexStream, commands: &[&str]) -> Result<Vec<u64>, String> {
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

impl Client {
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
            6 => self.read_pair(&["MGET x y"]).await.map(drop),
            7 => self.write_pair(new, || Call::Write(new)).await,
            _ => {
                self.send(&["WATCH x y"]).await?;
                match self.read_pair(&["MGET x y"]).await {
                    Ok(old) => {
                        self.write_pair(new, || Call::CompareAndSet { old, new })
                            .await
                    }
                    Err(failure) => self.send(&["UNWATCH"]).await.and(Err(failure)),
                }
            }
        }
    }

    async fn read_pair(&mut self, commands: &[&str]) -> Result<u64, Failure> {
        let mut read = 0;
        let both = |values: &[u64]| {
            assert_eq!(values[0], values[1], "half of a transaction is visible");
            read = values[0];
            Some(Call::Read(read))
        };
        self.call(PAIR, commands, None, both).await?;
        Ok(read)
    }

    async fn write_pair(&mut self, new: u64, call: impl Fn() -> Call) -> Result<(), Failure> {
        let commands = [
            "MULTI",
            &format!("SET x {new}"),
            &format!("SET y {new}"),
            "EXEC",
        ];
        let if_executed = |values: &[u64]| (values.len() == 2).then(&call);
        self.call(PAIR, &commands, Some(call()), if_executed).await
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
