//! The Rust interfaces of the delivery table, whose driver is in `runtime/node/test/delivery/`.
//!
//! It speaks the protocol that `cluster.mjs` describes there.

use std::collections::BTreeMap;
use std::error::Error;
use std::time::Duration;

use futures::future::LocalBoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use headcount::rooms::Socket;
use headcount::{Emitter, Event, HeadcountAdapter, Node, Presence as _, Rooms, SocketEvent};
use serde::Deserialize;
use serde_json::{Value, json};
use socketioxide::SocketIo;
use socketioxide::extract::SocketRef;
use tokio::net::TcpListener;

type Adapter = HeadcountAdapter<socketioxide::adapter::Emitter>;
type Outcome<T = ()> = Result<T, Box<dyn Error>>;

/// Longer than any fault.
const TIMEOUT: Duration = Duration::from_mins(2);

/// A Rust socket gets a gap if it joins a room while a peer cannot confirm that. So the sockets in this
/// room, which must get every note and no gap, leave the joins to a second socket.
const RESIDENTS: &str = "residents";

#[derive(Deserialize)]
struct Options {
    name: String,
    listen: String,
    advertise: String,
    seeds: Vec<String>,
}

#[derive(Deserialize)]
struct Request {
    id: u64,
    #[serde(flatten)]
    command: Command,
}

#[derive(Deserialize)]
#[serde(tag = "command", rename_all = "camelCase")]
enum Command {
    Clock,
    Block {
        ms: u64,
    },
    Stop,
    #[serde(rename_all = "camelCase")]
    Open {
        channel: String,
        api: String,
        has_client: bool,
    },
    Use {
        channel: String,
        api: String,
        #[serde(flatten)]
        operation: Operation,
    },
}

#[derive(Deserialize)]
#[serde(tag = "operation", rename_all = "camelCase")]
enum Operation {
    Send {
        note: String,
        room: String,
        except: Vec<String>,
    },
    Call {
        note: String,
    },
    Join {
        rooms: Vec<String>,
    },
    Leave {
        rooms: Vec<String>,
    },
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Outcome {
    let log = tracing_subscriber::fmt().with_ansi(false);
    log.with_writer(std::io::stderr).init();
    let options: Options = serde_json::from_str(&std::env::args().nth(1).ok_or("no options")?)?;
    let node = Node::builder(options.name).listen(&options.listen);
    let node = node.advertise(options.advertise).seeds(options.seeds);
    let node = node.save_on_leave(false).start().await?;
    node.ready().await?;

    let (sender, mut lines) = tokio::sync::mpsc::unbounded_channel();
    std::thread::spawn(move || std::io::stdin().lines().any(|it| sender.send(it).is_err()));
    let mut interfaces = BTreeMap::new();
    // Operations start in the order of their requests, and none waits for another.
    let mut running = FuturesUnordered::<LocalBoxFuture<()>>::new();
    loop {
        let line = tokio::select! {
            biased;
            Some(()) = running.next() => continue,
            line = lines.recv() => line.ok_or("the driver has exited")??,
        };
        let Request { id, command } = serde_json::from_str(&line)?;
        match command {
            Command::Clock => {
                let now = std::time::UNIX_EPOCH.elapsed()?;
                reply(id, Ok(json!(now.as_millis())));
            }
            Command::Block { ms } => {
                #[allow(clippy::disallowed_methods)] // this is the fault
                std::thread::sleep(Duration::from_millis(ms));
                reply(id, Ok(Value::Null));
            }
            Command::Stop => {
                node.leave().await;
                return Ok(());
            }
            Command::Open {
                channel,
                api,
                has_client,
            } => {
                let (interface, port) = match api.as_str() {
                    "topics" => (open_topic(&node, &channel, has_client).await?, None),
                    "rooms" => (open_rooms(&node, &channel, has_client).await?, None),
                    "socketioxide" => open_socketioxide(&node, &channel).await?,
                    "emitter" => {
                        let emitter = Emitter::connect([options.listen.as_str()]).await?;
                        (Interface::Emitter(emitter.application(&channel)), None)
                    }
                    _ => return Err(format!("unknown interface {api}").into()),
                };
                interfaces.insert((channel, api), interface);
                reply(id, Ok(json!(port)));
            }
            Command::Use {
                channel,
                api,
                operation,
            } => {
                let executed = interfaces[&(channel, api)].clone().execute(operation);
                let replied = executed.map(move |it| reply(id, it.map(|()| Value::Null)));
                running.push(replied.boxed_local());
            }
        }
    }
}

fn reply(id: u64, outcome: Outcome<Value>) {
    match outcome {
        Ok(result) => println!("{}", json!({ "id": id, "result": result })),
        Err(error) => println!("{}", json!({ "id": id, "error": error.to_string() })),
    }
}

fn report(channel: &str, saw: &str) {
    println!("{}", json!({ "channel": channel, "saw": saw }));
}

async fn open_topic(node: &Node, channel: &str, has_client: bool) -> Outcome<Interface> {
    if has_client {
        let mut subscription = node.presence().subscribe(channel).await?;
        let channel = channel.to_owned();
        tokio::spawn(async move {
            while let Some(event) = subscription.recv().await {
                match event {
                    Event::Message { payload, .. } => {
                        report(&channel, &String::from_utf8_lossy(&payload));
                    }
                    _ => report(&channel, "gap"),
                }
            }
        });
    }
    Ok(Interface::Topic(Box::new(node.clone()), channel.to_owned()))
}

async fn open_rooms(node: &Node, channel: &str, has_client: bool) -> Outcome<Interface> {
    let rooms = node.application_rooms(channel, "/").await?;
    if has_client {
        let name = &node.me().node;
        let resident = rooms.connect(format!("resident of {name}"), "").await?;
        resident.join(["all", RESIDENTS]).await?;
        tokio::spawn(read_socket(resident, channel.to_owned(), |_| true));
        let guest = rooms.connect(format!("guest of {name}"), "").await?;
        guest.join("all").await?;
        tokio::spawn(read_socket(guest, channel.to_owned(), |saw| saw == "probe"));
    }
    Ok(Interface::Rooms(rooms))
}

async fn read_socket(mut socket: Socket, channel: String, is_reported: fn(&str) -> bool) {
    while let Some(event) = socket.recv().await {
        let mut saw = "gap".to_owned();
        if let SocketEvent::Packet(packet) = event {
            [_, saw] = serde_json::from_slice::<[String; 2]>(&packet.payload).expect("an event");
            packet.reply("");
        }
        if is_reported(&saw) {
            report(&channel, &saw);
        }
    }
}

/// Also returns the port to which the driver connects a client.
async fn open_socketioxide(node: &Node, channel: &str) -> Outcome<(Interface, Option<u16>)> {
    let state = node.socketio().application(channel);
    let channel = channel.to_owned();
    let (layer, io) = SocketIo::builder()
        .max_buffer_size(16 * 1024)
        .ack_timeout(TIMEOUT)
        .with_adapter::<Adapter>(state.on_gap(move |_: &str| report(&channel, "gap")))
        .build_layer();
    io.ns("/", async |socket: SocketRef<Adapter>| socket.join("all"));
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let port = listener.local_addr()?.port();
    tokio::spawn(axum::serve(listener, axum::Router::new().layer(layer)).into_future());
    Ok((Interface::Socketioxide(io), Some(port)))
}

#[derive(Clone)]
enum Interface {
    Topic(Box<Node>, String),
    Rooms(Rooms),
    Socketioxide(SocketIo<Adapter>),
    Emitter(Emitter),
}

impl Interface {
    async fn execute(self, operation: Operation) -> Outcome {
        use Operation::{Call, Join, Leave, Send};
        // Socket.IO's clients receive a packet in this form as an event.
        let event = |note: String| json!(["note", note]).to_string();
        match (self, operation) {
            (Self::Topic(node, topic), Send { note, .. }) => {
                node.presence().publish(topic, note).await?;
            }
            (Self::Rooms(it), Send { note, room, except }) => {
                it.to(room).except(except).broadcast(event(note)).await?;
            }
            (Self::Rooms(it), Call { note }) => {
                let mut acks = it.to("all").ask(event(note), TIMEOUT).await?;
                while acks.recv().await.is_some() {}
                if let Some(node) = acks.missing().next() {
                    return Err(format!("{node} did not reply").into());
                }
            }
            (Self::Rooms(it), Join { rooms }) => {
                it.to("all").except(RESIDENTS).join(rooms).await?;
            }
            (Self::Rooms(it), Leave { rooms }) => it.to("all").leave(rooms).await?,
            (Self::Socketioxide(io), Send { note, room, except }) => {
                io.to(room).except(except).emit("note", &note).await?;
            }
            (Self::Socketioxide(io), Call { note }) => {
                let acks = io.to("all").emit_with_ack::<_, Value>("note", &note);
                for (_, ack) in acks.await?.collect::<Vec<_>>().await {
                    ack?;
                }
            }
            (Self::Socketioxide(io), Join { rooms }) => io.to("all").join(rooms).await?,
            (Self::Socketioxide(io), Leave { rooms }) => io.to("all").leave(rooms).await?,
            (Self::Emitter(it), Send { note, room, except }) => {
                it.to(room).except(except).broadcast(event(note)).await?;
            }
            (Self::Emitter(it), Join { rooms }) => {
                it.to("all").except(RESIDENTS).join(rooms).await?;
            }
            (Self::Emitter(it), Leave { rooms }) => it.to("all").leave(rooms).await?,
            (Self::Topic(..), Call { .. } | Join { .. } | Leave { .. })
            | (Self::Emitter(_), Call { .. }) => {
                unreachable!("the interface has no such operation")
            }
        }
        Ok(())
    }
}
