//! The players: WebSocket clients in rooms of six, of which each room spans all servers.
//!
//! A talking player sends a message a second, at a random phase. Once in 200 s it leaves instead, and a
//! new player takes its seat a second later. So one in a hundred leaves or joins each second.

use std::cell::RefCell;
use std::net::Ipv4Addr;
use std::rc::Rc;
use std::time::Duration;

use futures::{SinkExt as _, StreamExt as _, TryStreamExt as _};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::{Instant, interval_at, sleep};
use tokio_tungstenite::tungstenite::protocol::WebSocketConfig;
use tokio_tungstenite::tungstenite::{Message, Result};
use tokio_tungstenite::{WebSocketStream, client_async_with_config};

use crate::harness::measure::percentile;

pub(super) const ROOM_SIZE: usize = 6;
const MESSAGE_INTERVAL: Duration = Duration::from_secs(1);
const MESSAGES_PER_SESSION: u64 = 200;
const CONCURRENT_JOINS: usize = 16;

/// A send that is later than timers explain counts from its due time, so that overload shows.
const TIMER_SLACK: Duration = Duration::from_millis(2);

type Socket = WebSocketStream<TcpStream>;

pub(super) struct Crowd {
    shared: Rc<Shared>,
    players: JoinSet<Result<()>>,
}

struct Shared {
    ports: Vec<u16>,
    epoch: Instant,
    window: RefCell<Window>,
}

/// What the players have sent and received during a time.
#[derive(Default)]
pub(super) struct Window {
    pub(super) sent: u64,
    /// Messages that a player missed between two others of the same seat.
    pub(super) lost: u64,
    latencies: Vec<Duration>,
}

impl Crowd {
    pub(super) fn new(ports: &[u16]) -> Self {
        let shared = Shared {
            ports: ports.to_vec(),
            epoch: Instant::now(),
            window: RefCell::default(),
        };
        Self {
            shared: Rc::new(shared),
            players: JoinSet::new(),
        }
    }

    pub(super) async fn add_talking(&mut self, count: usize) {
        let seats = self.players.len()..self.players.len() + count;
        self.add("talking", seats, talk).await;
    }

    pub(super) async fn add_quiet(&mut self, seats: impl Iterator<Item = usize>) {
        // Reading answers the server's pings.
        let read = |_, _, socket: Socket| socket.try_for_each(async |_| Ok(()));
        self.add("quiet", seats, read).await;
    }

    async fn add<F: Future<Output = Result<()>> + 'static>(
        &mut self,
        kind: &str,
        seats: impl Iterator<Item = usize>,
        play: impl Fn(Rc<Shared>, usize, Socket) -> F,
    ) {
        let shared = &self.shared;
        let joins = seats.map(|seat| async move { (seat, shared.join(kind, seat, 0).await) });
        let mut joins = futures::stream::iter(joins).buffer_unordered(CONCURRENT_JOINS);
        while let Some((seat, socket)) = joins.next().await {
            let socket = socket.expect("a player can join");
            self.players
                .spawn_local(play(Rc::clone(shared), seat, socket));
        }
    }

    pub(super) async fn observe(&self, duration: Duration) -> Window {
        self.shared.window.take();
        sleep(duration).await;
        let mut window = self.shared.window.take();
        assert!(!window.latencies.is_empty(), "messages arrive");
        window.latencies.sort();
        window
    }
}

impl Window {
    pub(super) fn percentile_ms(&self, share: f64) -> f64 {
        percentile(&self.latencies, share).as_secs_f64() * 1e3
    }
}

impl Shared {
    /// Connects a player, and waits for the list of its room.
    async fn join(&self, kind: &str, seat: usize, session: u64) -> Result<Socket> {
        let (port, room) = (self.ports[seat % self.ports.len()], seat / ROOM_SIZE);
        let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await?;
        stream.set_nodelay(true)?;
        let url = format!("ws://127.0.0.1:{port}/socket?room={kind}{room}&name=p{seat}-{session}");
        let config = WebSocketConfig::default().read_buffer_size(1024);
        let (mut socket, _) = client_async_with_config(url, stream, Some(config)).await?;
        while let Some(message) = socket.next().await
            && !message?.to_text()?.starts_with(r#"{"presence""#)
        {}
        Ok(socket)
    }

    /// Records a chat message. `last_numbers` has the last one from each seat of the room.
    fn receive(&self, frame: &str, last_numbers: &mut [Option<u64>; ROOM_SIZE]) -> Option<()> {
        let (_, text) = frame.split_once(r#""text":""#)?;
        let mut numbers = text.split(' ').map(|it| it.parse::<u64>().ok());
        let (seat, number, sent_us) = (numbers.next()??, numbers.next()??, numbers.next()??);
        let mut window = self.window.borrow_mut();
        let last = last_numbers[seat as usize % ROOM_SIZE].replace(number);
        window.lost += last.map_or(0, |last| number.abs_diff(last + 1));
        let latency = self
            .epoch
            .elapsed()
            .saturating_sub(Duration::from_micros(sent_us));
        window.latencies.push(latency);
        Some(())
    }
}

/// Plays in a seat until its server fails.
async fn talk(shared: Rc<Shared>, seat: usize, mut socket: Socket) -> Result<()> {
    let mut random = SmallRng::seed_from_u64(seat as u64);
    let start = Instant::now() + MESSAGE_INTERVAL.mul_f64(random.random());
    let mut ticks = interval_at(start, MESSAGE_INTERVAL);
    let mut leaves_at = random.random_range(0..MESSAGES_PER_SESSION);
    let (mut number, mut last_numbers) = (0, [None; ROOM_SIZE]);
    loop {
        let due = tokio::select! {
            due = ticks.tick() => due,
            frame = socket.next() => {
                let Some(frame) = frame else { return Ok(()) };
                shared.receive(frame?.to_text()?, &mut last_numbers);
                continue;
            }
        };
        if number == leaves_at {
            socket.close(None).await?;
            ticks.tick().await;
            socket = shared.join("talking", seat, number + 1).await?;
            (leaves_at, last_numbers) = (number + MESSAGES_PER_SESSION, [None; ROOM_SIZE]);
            continue;
        }
        let sent_us = (Instant::now().min(due + TIMER_SLACK) - shared.epoch).as_micros();
        let text = format!("{seat} {number} {sent_us} good game, well played");
        socket.send(Message::text(text)).await?;
        shared.window.borrow_mut().sent += 1;
        number += 1;
    }
}
