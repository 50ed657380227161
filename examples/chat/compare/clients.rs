//! Clients of two Socket.IO servers, which measure how what one says reaches the others. `run` starts it.
//!
//! They speak the protocol over plain TCP and look at no more of a frame than they must, so that the servers are what
//! is measured.

#![allow(clippy::disallowed_methods)] // it measures real time

use std::cell::RefCell;
use std::error::Error;
use std::rc::Rc;
use std::time::{Duration, Instant};

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::Mutex;
use tokio::task::LocalSet;
use tokio::time::{sleep, timeout};

type Trouble = Box<dyn Error>;

/// Where a client writes: what it says, and that it lives.
type Writer = Rc<Mutex<OwnedWriteHalf>>;

/// Clients of each server, all in one room.
const CLIENTS: usize = 100;

/// Lines whose delay is measured, and how long after each other they are said.
const LINES: usize = 250;
const INTERVAL: Duration = Duration::from_millis(20);

/// Lines that are said at once.
const BURST: usize = 2_000;

/// How long nothing may arrive before all is taken to have arrived.
const SILENCE: Duration = Duration::from_secs(3);

/// How long all clients may take to join the room.
const PATIENCE: Duration = Duration::from_mins(1);

/// What precedes a line's text, which begins with its number.
const BEFORE_TEXT: &[u8] = br#"42["line",{"name":"speaker","text":""#;

/// What has arrived since the last measurement began.
#[derive(Default)]
struct Arrivals {
    /// When each line was said.
    said: Vec<Instant>,
    count: usize,
    last: Option<Instant>,
    /// Of lines that clients of the second server got.
    delays: Vec<Duration>,
}

/// Takes the addresses of two servers. Prints the median and the 99th percentile of the delay in microseconds, the
/// deliveries a second in a burst, and how many of how many arrived.
#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Trouble> {
    let servers: Vec<String> = std::env::args().skip(1).collect();
    let [first, second] = &servers[..] else { return Err("two arguments: the addresses of two servers".into()) };
    LocalSet::new().run_until(measure(first, second)).await
}

async fn measure(first: &str, second: &str) -> Result<(), Trouble> {
    let arrivals = Rc::new(RefCell::new(Arrivals::default()));
    let (reader, speaker) = connect(first, "speaker").await?;
    tokio::task::spawn_local(listen(reader, Rc::clone(&speaker), false, Rc::clone(&arrivals)));
    for client in 1..2 * CLIENTS {
        let is_elsewhere = client >= CLIENTS;
        let (reader, writer) = connect(if is_elsewhere { second } else { first }, "listener").await?;
        tokio::task::spawn_local(listen(reader, writer, is_elsewhere, Rc::clone(&arrivals)));
    }
    let all_hear = async {
        while arrivals.borrow().count < 2 * CLIENTS {
            arrivals.take();
            say(&speaker, &arrivals, 1).await?;
            sleep(Duration::from_millis(200)).await;
        }
        Ok::<_, Trouble>(())
    };
    timeout(PATIENCE, all_hear).await.map_err(|_| "not all clients hear each other")??;
    silence(&arrivals).await;

    arrivals.take();
    for _ in 0..LINES {
        say(&speaker, &arrivals, 1).await?;
        sleep(INTERVAL).await;
    }
    silence(&arrivals).await;
    let Arrivals { mut delays, .. } = arrivals.take();
    delays.sort();
    let percentile = |percent: usize| delays.get(delays.len() * percent / 100).map_or(0, Duration::as_micros);

    let begun = Instant::now();
    say(&speaker, &arrivals, BURST).await?;
    silence(&arrivals).await;
    let Arrivals { count, last, .. } = arrivals.take();
    let rate = last.map_or(0.0, |last| count as f64 / (last - begun).as_secs_f64());
    println!("{} {} {rate:.0} {count} {}", percentile(50), percentile(99), BURST * 2 * CLIENTS);
    Ok(())
}

async fn silence(arrivals: &RefCell<Arrivals>) {
    while arrivals.borrow().last.is_none_or(|last| last.elapsed() < SILENCE) {
        sleep(Duration::from_millis(100)).await;
    }
}

/// Says lines of a hundred bytes, all at once.
async fn say(speaker: &Writer, arrivals: &RefCell<Arrivals>, lines: usize) -> Result<(), Trouble> {
    let mut frames = Vec::new();
    for _ in 0..lines {
        let mut arrivals = arrivals.borrow_mut();
        append_frame(&mut frames, &format!(r#"42["say","{:08}{:92}"]"#, arrivals.said.len(), ""));
        arrivals.said.push(Instant::now());
    }
    Ok(speaker.lock().await.write_all(&frames).await?)
}

/// Opens a WebSocket, and joins the room.
async fn connect(server: &str, name: &str) -> Result<(BufReader<OwnedReadHalf>, Writer), Trouble> {
    let stream = TcpStream::connect(server).await?;
    stream.set_nodelay(true)?;
    let (reader, mut writer) = stream.into_split();
    let mut reader = BufReader::with_capacity(64 * 1024, reader);
    let request = format!(
        "GET /socket.io/?EIO=4&transport=websocket HTTP/1.1\r\nHost: {server}\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
         Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Version: 13\r\n\r\n"
    );
    writer.write_all(request.as_bytes()).await?;
    let writer = Rc::new(Mutex::new(writer));
    let mut answer = Vec::new();
    while !answer.ends_with(b"\r\n\r\n") {
        answer.push(reader.read_u8().await?);
    }
    let mut packet = Vec::new();
    read_packet(&mut reader, &writer, &mut packet).await?;
    let mut join = Vec::new();
    append_frame(&mut join, &format!(r#"40{{"name":"{name}","room":"all"}}"#));
    writer.lock().await.write_all(&join).await?;
    while !packet.starts_with(b"40") {
        read_packet(&mut reader, &writer, &mut packet).await?;
    }
    Ok((reader, writer))
}

/// Takes note of the lines that a client gets, until its server ends.
async fn listen(
    mut reader: BufReader<OwnedReadHalf>,
    writer: Writer,
    is_elsewhere: bool,
    arrivals: Rc<RefCell<Arrivals>>,
) {
    let mut packet = Vec::new();
    while read_packet(&mut reader, &writer, &mut packet).await.is_ok() {
        if let Some(text) = packet.strip_prefix(BEFORE_TEXT) {
            let now = Instant::now();
            let line = text[..8].iter().fold(0, |number, digit| number * 10 + usize::from(digit - b'0'));
            let mut arrivals = arrivals.borrow_mut();
            // What is late from before the measurement does not count.
            if let Some(said) = arrivals.said.get(line).copied() {
                arrivals.count += 1;
                arrivals.last = Some(now);
                if is_elsewhere {
                    arrivals.delays.push(now - said);
                }
            }
        }
    }
}

/// Reads a packet of a server, from a frame of up to 64 kB. A server that asks whether the client lives gets an answer
/// first.
async fn read_packet(
    reader: &mut BufReader<OwnedReadHalf>,
    writer: &Writer,
    packet: &mut Vec<u8>,
) -> std::io::Result<()> {
    loop {
        let head = reader.read_u16().await?;
        let length = match head & 0x7f {
            126 => reader.read_u16().await?,
            short => short,
        };
        packet.resize(usize::from(length), 0);
        reader.read_exact(packet).await?;
        if packet != b"2" {
            return Ok(());
        }
        let mut pong = Vec::new();
        append_frame(&mut pong, "3");
        writer.lock().await.write_all(&pong).await?;
    }
}

/// Appends a client's frame. Its mask is zero, which leaves the text as it is.
fn append_frame(frames: &mut Vec<u8>, text: &str) {
    frames.push(0x81);
    match u8::try_from(text.len()) {
        Ok(length) if length < 126 => frames.push(0x80 | length),
        _ => {
            frames.push(0x80 + 126);
            frames.extend((text.len() as u16).to_be_bytes());
        }
    }
    frames.extend([0; 4]);
    frames.extend(text.as_bytes());
}
