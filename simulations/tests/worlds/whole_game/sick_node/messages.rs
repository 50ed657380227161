//! Subscriptions, handlers and rooms. After an awaited subscription or join, a message from a
//! healthy node arrives, and one from the sick node arrives or is followed by a gap.

use std::collections::BTreeMap;
use std::time::Duration;

use headcount::rooms::Socket;
use headcount::{Asked, Event, Presence as _, SocketEvent};

use super::bounds::Needs::{HealthyNodes, PromptPeers};
use super::bounds::ms;
use super::case::{Case, name};
use super::host::{Host, ledger, on, spawn_on};
use super::run::Round;
use crate::inspect::secs;

/// The only receiver of a topic or room.
#[derive(Default)]
pub(super) struct Listener {
    /// The senders whose message has not arrived, and when they sent it.
    missing: BTreeMap<String, Duration>,
    last_gap: Option<Duration>,
    is_closed: bool,
}

pub(super) fn start(round: Round) {
    let caller = round.caller();
    spawn_on(caller, async move |host| subscribe(host, round).await);
    spawn_on(caller, async move |host| {
        subscribe_by_redis(host, round).await
    });
    spawn_on(caller, async move |host| serve(host, round).await);
    spawn_on(caller, async move |host| join(host, round).await);
    spawn_on(caller, async move |host| moderate(host, round).await);
    spawn_on(caller, async move |host| {
        let rooms = host.node.rooms(round.name("/namespace"));
        host.call("opening rooms", PromptPeers, rooms).await
    });
    spawn_on(caller, async move |host| {
        // Only a change is replicated.
        let events = ["Kl", "Kz", "El", "Ez", "Klz"][round.number % 5];
        let command = format!("CONFIG SET notify-keyspace-events {events}");
        host.call("CONFIG SET", PromptPeers, host.redis().call(&command))
            .await
    });
}

async fn subscribe(host: &Host, round: Round) -> Option<()> {
    let (presence, topic) = (host.node.presence(), round.name("subscribe"));
    let mut events = host
        .call("subscribe", PromptPeers, presence.subscribe(&topic))
        .await?;
    send_from_all(round, &topic, publish);
    loop {
        match events.recv().await? {
            Event::Message { payload, .. } => record_message(host, &topic, &payload),
            _ => record_gap(host, &topic),
        }
    }
}

async fn subscribe_by_redis(host: &Host, round: Round) -> Option<()> {
    let (mut redis, topic) = (host.redis(), round.name("SUBSCRIBE"));
    let command = format!("SUBSCRIBE __headcount__:gap {topic}");
    let subscription = async {
        redis.call(&command).await?;
        redis.receive().await
    };
    host.call("SUBSCRIBE", PromptPeers, subscription).await?;
    send_from_all(round, &topic, publish);
    while let Ok(message) = redis.receive().await {
        if message[1] == topic {
            record_message(host, &topic, message[2].as_bytes());
        } else {
            record_gap(host, &topic);
        }
    }
    // The port reports missed messages by closing the connection, as Redis does.
    record_gap(host, &topic);
    listener(&topic, |it| it.is_closed = true);
    None
}

async fn serve(host: &Host, round: Round) -> Option<()> {
    let (requests, handler) = (host.node.requests(), round.name("handler"));
    let serving = requests.serve(&handler, |_: Asked<()>| async {});
    let _serving = host.call("serve", PromptPeers, serving).await?;
    on(round.neighbour(), async move |host| {
        let requests = host.node.requests();
        let reply = requests.ask::<()>(name(round.caller()), &handler, &());
        host.call("ask", HealthyNodes, reply).await
    })
    .await
}

async fn join(host: &Host, round: Round) -> Option<()> {
    let (user, room) = (round.name("reader"), round.name("join"));
    let mut socket = connect_to_neighbour(round, vec![user.clone()]).await?;
    host.call("room join", PromptPeers, host.rooms.to(&user).join(&room))
        .await?;
    send_from_all(round, &room, async |host: &Host, room: &str| {
        host.rooms
            .to(room)
            .broadcast(name(host.index))
            .await
            .unwrap();
    });
    loop {
        match socket.recv().await? {
            SocketEvent::Packet(packet) => record_message(host, &room, &packet.payload),
            SocketEvent::Gap { .. } => record_gap(host, &room),
            _ => {}
        }
    }
}

/// Asks, moves and kicks a player of another healthy node.
async fn moderate(host: &Host, round: Round) -> Option<()> {
    let (user, room) = (round.name("troll"), round.name("table"));
    let mut socket = connect_to_neighbour(round, vec![user.clone(), room.clone()]).await?;

    let ask = host.call("room ask", HealthyNodes, async {
        let mut acks = host.rooms.to(&user).ask("there?", secs(5)).await?;
        let mut replies = 0;
        while acks.recv().await.is_some() {
            replies += 1;
        }
        Ok::<_, headcount::RoomsError>(replies)
    });
    let reply = async {
        while let Some(event) = socket.recv().await {
            if let SocketEvent::Packet(packet) = event {
                packet.reply("yes");
            }
        }
    };
    let replies = tokio::select! {
        biased;
        replies = ask => replies,
        () = reply => None,
    };
    host.check(replies == Some(1), "room ask lacks its reply", &user);

    host.call(
        "room leave",
        HealthyNodes,
        host.rooms.to(&user).leave(&room),
    )
    .await;
    host.check(
        !socket.rooms().contains(&room),
        "room leave has no effect",
        &user,
    );
    host.call(
        "room disconnect",
        HealthyNodes,
        host.rooms.to(&user).disconnect(),
    )
    .await;
    host.check(
        socket.disconnect_reason().is_some(),
        "room disconnect has no effect",
        &user,
    );
    Some(())
}

/// Connects a socket that is alone in each of these rooms. Unlike a socket id, a room could also
/// have members on the sick node.
async fn connect_to_neighbour(round: Round, rooms: Vec<String>) -> Option<Socket> {
    on(round.neighbour(), async move |host| {
        let socket = host.rooms.connect(format!("tab of {}", rooms[0]), "");
        let socket = host.call("room connect", PromptPeers, socket).await?;
        for room in &rooms {
            host.call("Socket::join", PromptPeers, socket.join(room))
                .await?;
        }
        // An operation selects only the sockets that have had the time to replicate.
        tokio::time::sleep(ms(20)).await;
        Some(socket)
    })
    .await
}

async fn publish(host: &Host, topic: &str) {
    host.node
        .presence()
        .publish(topic, name(host.index))
        .await
        .unwrap();
}

fn send_from_all(round: Round, topic: &str, send: impl AsyncFn(&Host, &str) + Copy + 'static) {
    for node in 0..round.case.nodes {
        let topic = topic.to_owned();
        spawn_on(node, async move |host| {
            let now = host.now();
            listener(&topic, |it| it.missing.insert(name(node), now));
            send(host, &topic).await;
        });
    }
}

fn record_message(host: &Host, topic: &str, sender: &[u8]) {
    let sent = listener(topic, |it| {
        it.missing.remove(&*String::from_utf8_lossy(sender))
    });
    host.check(sent.is_some(), "a message arrives twice", topic);
}

fn record_gap(host: &Host, topic: &str) {
    let now = host.now();
    listener(topic, |it| it.last_gap = Some(now));
}

fn listener<T>(topic: &str, access: impl FnOnce(&mut Listener) -> T) -> T {
    ledger(|it| access(it.listeners.entry(topic.to_owned()).or_default()))
}

pub(super) fn check(case: Case) {
    ledger(|ledger| {
        for (topic, listener) in &ledger.listeners {
            let (call, _) = topic.split_once('-').unwrap();
            let mut report = |violation: &str, at: Duration| {
                let rule = format!("{call} {violation}");
                ledger.report.add_violation(&rule, at, topic.clone());
            };
            for (sender, &sent) in listener.missing.iter().filter(|_| !listener.is_closed) {
                if *sender != name(case.sick) {
                    report("loses a message of a healthy node", sent);
                } else if listener.last_gap < Some(sent) {
                    report("loses a message without a gap", sent);
                }
            }
            if let Some(at) = listener.last_gap.filter(|_| case.fault.is_control()) {
                report("has a gap without a fault", at);
            }
        }
    });
}
