//! Clients that subscribe, load, and reload after each message and gap. Each has a topic of its own,
//! whose state changes once, so that no later message repairs a stale load.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use headcount::channel::Received;
use headcount::{Node, Presence as _, Rooms, SocketEvent};
use headcount_simulations::World;

use super::case::{NODES, Outage, ms};
use super::script::{BEGIN, RECOVERY, Script, check};
use crate::inspect::value;
use crate::redis_clients::connection::Connection;

const READERS: usize = 200;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Interface {
    Channel,
    Redis,
    /// A socket, in its own room.
    Connect,
    /// A socket, in a room that it has joined.
    Join,
}

struct Reader {
    topic: String,
    interface: Interface,
    has_loaded_change: Cell<bool>,
    is_listening: Cell<bool>,
    /// Whether the change was announced while it was listening, and neither that nor a gap has arrived.
    is_owed_event: Cell<bool>,
    gaps: Cell<usize>,
}

pub(super) fn plan(world: &mut World, script: &mut Script) {
    let rooms = NODES.map(|name| {
        let node = world.node(name);
        world.on(name, async move |_| node.rooms("/").await.unwrap())
    });
    let interfaces = [
        Interface::Channel,
        Interface::Redis,
        Interface::Connect,
        Interface::Join,
    ];
    for (number, interface) in (0..READERS).zip(interfaces.into_iter().cycle()) {
        let reader = Rc::new(Reader {
            topic: format!("topic-{number}"),
            interface,
            has_loaded_change: Cell::default(),
            is_listening: Cell::default(),
            is_owed_event: Cell::default(),
            gaps: Cell::default(),
        });
        plan_reader(script, &reader, &rooms);
    }
}

fn plan_reader(script: &mut Script, reader: &Rc<Reader>, rooms: &[Rooms; 3]) {
    let case = script.case;
    let here = script.rng.index(case.survivors().len());
    let there = (here + 1 + script.rng.index(NODES.len() - 1)) % NODES.len();
    let may_crash = !case.survivors().contains(&NODES[there]);
    let end = script.heal() + if may_crash { ms(0) } else { RECOVERY };
    let changed_at = script.time_in(BEGIN / 2..end);
    let subscribed_at = match script.rng.index(3) {
        0 => script.time_in(Duration::ZERO..BEGIN),
        1 => script.time_in(changed_at.saturating_sub(ms(30))..changed_at + ms(100)),
        _ => script.time_in(BEGIN..script.heal() + RECOVERY),
    };

    let (it, its_rooms) = (Rc::clone(reader), rooms[here].clone());
    script.spawn_at(subscribed_at, NODES[here], async move |node| {
        match it.interface {
            Interface::Channel => it.read_channel(&node).await,
            Interface::Redis => it.read_by_redis(&node).await,
            Interface::Connect | Interface::Join => it.read_socket(&node, &its_rooms).await,
        }
    });
    let (it, its_rooms) = (Rc::clone(reader), rooms[there].clone());
    script.spawn_at(changed_at, NODES[there], async move |node| {
        it.announce_change(&node, &its_rooms).await;
    });

    let it = Rc::clone(reader);
    script.finally(move |world| {
        let detail = || {
            format!(
                "{:?} on n{here} at {subscribed_at:?}, with {} gaps; n{there} changed {} at {changed_at:?}",
                it.interface,
                it.gaps.get(),
                it.topic
            )
        };
        let has_changed = value(world, NODES[here], &it.topic).is_some();
        let is_current = it.has_loaded_change.get() == has_changed;
        check(is_current, "a reader keeps a stale state", detail);
        check(!it.is_owed_event.get(), "a message is lost without a gap", detail);
        let is_needless = case.outage == Outage::None && it.gaps.get() > 0;
        check(!is_needless, "a reader gets a gap without an outage", detail);
    });
}

impl Reader {
    async fn announce_change(&self, node: &Node, rooms: &Rooms) {
        node.presence().set(&self.topic, "changed").await.unwrap();
        self.is_owed_event.set(self.is_listening.get());
        match self.interface {
            Interface::Channel | Interface::Redis => {
                node.channel(&self.topic).publish(&()).await.unwrap();
            }
            Interface::Connect | Interface::Join => {
                rooms.to(&self.topic).broadcast("").await.unwrap();
            }
        }
    }

    async fn read_channel(&self, node: &Node) {
        let mut messages = node.channel::<()>(&self.topic).subscribe().await.unwrap();
        self.load(node).await;
        while let Some(received) = messages.recv().await {
            self.record_event(matches!(received, Received::Gap { .. }));
            self.load(node).await;
        }
    }

    /// A closed connection is a gap too.
    async fn read_by_redis(&self, node: &Node) {
        loop {
            let mut redis = Connection::to(node);
            let command = format!("SUBSCRIBE __headcount__:gap {}", self.topic);
            if redis.call(&command).await.is_ok() && redis.receive().await.is_ok() {
                self.load(node).await;
                while let Ok(message) = redis.receive().await {
                    self.record_event(message[1] != self.topic);
                    self.load(node).await;
                }
            }
            self.is_listening.set(false);
            self.record_event(true);
        }
    }

    async fn read_socket(&self, node: &Node, rooms: &Rooms) {
        let mut socket = if self.interface == Interface::Join {
            let id = format!("tab of {}", self.topic);
            let socket = rooms.connect(id, "").await.unwrap();
            socket.join(&self.topic).await.unwrap();
            socket
        } else {
            rooms.connect(&self.topic, "").await.unwrap()
        };
        self.load(node).await;
        while let Some(event) = socket.recv().await {
            self.record_event(matches!(event, SocketEvent::Gap { .. }));
            self.load(node).await;
        }
    }

    fn record_event(&self, is_gap: bool) {
        self.is_owed_event.set(false);
        self.gaps.update(|gaps| gaps + usize::from(is_gap));
    }

    async fn load(&self, node: &Node) {
        self.is_listening.set(true);
        let state = node.presence().get(&self.topic).await.unwrap();
        self.has_loaded_change.set(state.is_some());
    }
}
