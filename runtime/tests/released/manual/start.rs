//! The README and the start pages.

// README.md
pub mod readme {
    use std::time::Duration;

    #[derive(Debug, serde::Serialize, serde::Deserialize)]
    struct Player { level: u32 }

    #[tokio::main]
    pub async fn main() -> Result<(), Box<dyn std::error::Error>> {
        let node = headcount::AnyNode::from_env().await?;
        node.ready().await?; // it has the cluster's data
        let lobby = node.roster::<Player>("lobby");
        let chat = node.channel::<String>("chat");
        let mut messages = chat.subscribe().await?;
        let _me = lobby.track(node.name(), &Player { level: 7 }).await?; // until it is dropped, or this server crashes
        chat.publish(&format!("hello from {}", node.name())).await?;
        while let Ok(Some(message)) = tokio::time::timeout(Duration::from_secs(10), messages.recv()).await {
            println!("{message:?}, online: {:?}", lobby.list().await?);
        }
        Ok(node.leave().await?)
    }
}

// docs/start/data.md
mod data_1 {
    use headcount::{Node, Presence};

    #[tokio::main]
    async fn main() -> Result<(), Box<dyn std::error::Error>> {
        let node = Node::builder("game-1").listen("127.0.0.1:0").start().await?; // or an `AnyNode`
        node.ready().await?;

        let friends = node.set::<String>("friends:alice");
        friends.add("bob").await?;
        assert!(friends.contains("bob").await?);

        let scores = node.hash::<String, i64>("scores"); // values are JSON, so they can be structs
        scores.increment("alice", 10).await?;
        assert_eq!(scores.get("alice").await?, Some(10));

        assert_eq!(node.counter("games").add(1).await?, 1);

        let presence = node.presence(); // the same keys, untyped
        assert!(presence.sismember("friends:alice", "bob").await?);
        presence.expire("scores", 3600).await?; // seconds
        node.leave().await;
        Ok(())
    }

    #[test]
    fn runs() {
        main().unwrap();
    }
}

// docs/start/data.md
mod data_2 {
    use headcount::{LocalPresence, Presence};

    #[tokio::main]
    async fn main() -> Result<(), headcount::Error> {
        let presence = LocalPresence::new(); // or `node.presence()`

        // Shared: it remains until it is deleted or expires.
        presence.incr("games").await?;

        // Ephemeral: it is also removed when this node leaves or crashes.
        presence.owned().hset("servers", "game-1", "127.0.0.1:4001").await?;

        // Ephemeral: it is also removed when the last clone of `alice` is dropped.
        let alice = presence.session(); // one for each connected player
        alice.sadd("voice-chat", "alice").await?;
        drop(alice); // her connection has closed
        assert!(presence.smembers("voice-chat").await?.is_empty());
        Ok(())
    }
}

// docs/start/data.md
mod data_3 {
    use headcount::{LocalPresence, Presence};

    #[tokio::main]
    async fn main() -> Result<(), headcount::Error> {
        let presence = LocalPresence::new(); // or `node.presence()`

        let id = presence.atomic().incr("match-id").await?; // each caller gets a different number

        if presence.set_nx("owner:sword", "alice").await? { // true for only one caller
            println!("alice has the sword");
        }

        presence.rpush("jobs", format!("score match {id}")).await?;
        let job = presence.lpop("jobs").await?; // each element goes to one caller
        assert_eq!(job.unwrap(), "score match 1");
        Ok(())
    }

    #[test]
    fn runs() {
        main().unwrap();
    }
}

// docs/start/deployment.md
mod deployment {
    use headcount::AnyNode;
    use tokio::signal::unix::{SignalKind, signal};

    #[tokio::main]
    async fn main() -> Result<(), Box<dyn std::error::Error>> {
        tracing_subscriber::fmt::init(); // prints the node's log
        let node = AnyNode::from_env().await?; // reads the HEADCOUNT_* variables
        node.ready().await?;
        println!("{} is ready", node.name()); // accept players from here on

        signal(SignalKind::terminate())?.recv().await;
        node.leave().await?;
        Ok(())
    }
}

// docs/start/embedding.md
mod embedding_1 {
    use std::time::Duration;

    use headcount::{AnyNode, Presence};

    #[tokio::main]
    async fn main() -> Result<(), Box<dyn std::error::Error>> {
        tracing_subscriber::fmt().init(); // shows headcount's log
        let node = AnyNode::from_env().await?; // reads the HEADCOUNT_* variables
        node.ready().await?; // waits until it has the cluster's data

        let mut seconds = tokio::time::interval(Duration::from_secs(1));
        loop {
            tokio::select! {
                _ = seconds.tick() => {
                    let ticks = node.presence().incr("ticks").await?;
                    println!("{} counts {ticks}", node.name());
                }
                reason = node.stopped() => return Err(reason.to_string().into()),
                _ = tokio::signal::ctrl_c() => break,
            }
        }
        Ok(node.leave().await?) // notifies the other nodes, so that they need not detect a crash
    }
}

// docs/start/embedding.md
mod embedding_2 {
    async fn start() -> Result<headcount::Node, headcount::NodeError> {
        let node = headcount::Node::builder("game-1") // a name that no other node has
            .listen("127.0.0.1:7946")
            .seeds(["127.0.0.1:7946", "127.0.0.1:7947", "127.0.0.1:7948"])
            .start()
            .await?;
        node.ready().await?;
        Ok(node)
    }
}

// docs/start/failures.md
mod failures {
    use headcount::{ClusterPresence, Error, Presence};

    /// Reserves an item for 30 s, and returns whether this player has it.
    async fn reserve(presence: &ClusterPresence, item: &str, player: &str) -> Result<bool, Error> {
        match presence.set_nx_ex(item, player, 30).await {
            // It may have run. Renewing succeeds only if the item is already ours.
            Err(error) if error.may_have_been_executed() => {
                presence.compare_and_set_ex(item, Some(player.as_bytes()), player, 30).await
            }
            result => result,
        }
    }
}

// docs/start/online.md
mod online {
    use headcount::AnyNode;

    #[derive(serde::Serialize, serde::Deserialize)]
    struct Player {
        level: u32,
    }

    #[tokio::main]
    async fn main() -> Result<(), Box<dyn std::error::Error>> {
        let name = std::env::args().nth(1).ok_or("usage: game NAME")?;
        let node = AnyNode::from_env().await?;
        node.ready().await?;

        let lobby = node.roster::<Player>("lobby");
        let _guard = lobby.track(&name, &Player { level: 7 }).await?; // online until this is dropped
        let mut updates = lobby.watch().await?;
        loop {
            tokio::select! {
                Some(update) = updates.recv() => {
                    println!("{} online, arrived {:?}, gone {:?}", update.count, update.arrived, update.gone);
                }
                _ = tokio::signal::ctrl_c() => break,
            }
        }
        Ok(node.leave().await?)
    }
}

// docs/start/simulation.md
mod simulation {
    use headcount::channel::Received;
    use headcount::{AnyNode, Presence};

    #[cfg_attr(not(test), tokio::main)] // a simulation has its own runtime
    async fn main() -> Result<(), Box<dyn std::error::Error>> {
        let node = AnyNode::from_env().await?;
        node.ready().await?;
        let (me, online) = (node.name(), node.roster::<()>("online"));
        let inbox_of = |player: &str| node.channel::<String>(format!("inbox:{player}"));
        let mut inbox = inbox_of(&me).subscribe().await?;
        let mut _session = online.track(&me, &()).await?;
        let mut updates = online.watch().await?;
        loop {
            tokio::select! {
                Some(update) = updates.recv() => for player in update.players.keys() {
                    inbox_of(player).publish(&me).await?;
                },
                Some(received) = inbox.recv() => match received {
                    Received::Message(from) => _ = node.presence().owned().sadd(format!("greeters:{me}"), from).await?,
                    _ => _session = online.track(&me, &()).await?, // after a gap, ask for new greetings
                },
                else => return Ok(()),
            }
        }
    }

    #[test]
    #[ignore = "slow"]
    fn everyone_is_greeted() {
        let exploration = headcount_simulations::Simulation::new(0).nodes(3).main(main).explore();
        exploration
            .duration(std::time::Duration::from_secs(10)) // of virtual time with faults; the default is 40 s
            .at_end("everyone is greeted", |world| {
                for player in world.running() {
                    for from in world.running() {
                        let key = format!("greeters:{player}");
                        let is_greeted = world.read(player, async |it| it.sismember(key, from).await);
                        assert_eq!(is_greeted, Ok(true), "{from} has not greeted {player}");
                    }
                }
            })
            .run(0..64);
    }
}

// docs/start/topics.md
mod topics_1 {
    use headcount::AnyNode;
    use headcount::channel::Received;

    #[derive(serde::Serialize, serde::Deserialize)]
    struct Line {
        from: String,
        text: String,
    }

    #[tokio::main]
    async fn main() -> Result<(), Box<dyn std::error::Error>> {
        let name = std::env::args().nth(1).ok_or("usage: game NAME")?;
        let node = AnyNode::from_env().await?;
        node.ready().await?;

        let chat = node.channel::<Line>("chat");
        let mut messages = chat.subscribe().await?; // subscribed until this is dropped
        chat.publish(&Line { from: name, text: "hello".into() }).await?;
        loop {
            tokio::select! {
                Some(received) = messages.recv() => match received {
                    Received::Message(line) => println!("{}: {}", line.from, line.text),
                    _ => println!("(some messages may be missing)"),
                },
                _ = tokio::signal::ctrl_c() => break,
            }
        }
        Ok(node.leave().await?)
    }
}

// docs/start/topics.md
mod topics_2 {
    use headcount::{Node, SocketEvent};

    #[tokio::main]
    async fn main() -> Result<(), Box<dyn std::error::Error>> {
        let node = Node::builder("game-1").listen("127.0.0.1:0").start().await?; // or an `AnyNode`
        let rooms = node.rooms("/").await?; // a namespace; open the same one on every server

        // Each connection needs its own id, because a player may open a second tab. The data is for other servers.
        let mut alice = rooms.connect("socket-1", "level 12").await?;
        let bob = rooms.connect("socket-2", "").await?;
        alice.join(["arena", "player:alice"]).await?;
        bob.join(["arena", "lobby"]).await?;

        bob.to("arena").broadcast("hello").await?; // to everyone in the arena but bob, on any server
        match alice.recv().await {
            Some(SocketEvent::Packet(packet)) => println!("{:?} from {:?}", packet.payload, packet.from),
            Some(_) => println!("a gap: send her the room's state again"),
            None => println!("she was disconnected: {:?}", alice.disconnect_reason()),
        }

        drop(alice); // her connection has closed, so she leaves all rooms
        assert_eq!(rooms.sockets("arena").await?, ["socket-2"]);
        node.leave().await;
        Ok(())
    }

    #[test]
    fn runs() {
        main().unwrap();
    }
}

// docs/start/topics.md
mod topics_3 {
    async fn examples(rooms: &headcount::Rooms) -> Result<(), headcount::RoomsError> {
        rooms.all().broadcast("the season ends in an hour").await?;
        rooms.to("arena").except("spectators").broadcast("round 2").await?;
        rooms.to("player:alice").broadcast("a whisper").await?; // to all her tabs
        rooms.to("socket-1").broadcast("to one tab").await?; // each socket has a room named after its id
        rooms.to("arena").volatile().broadcast("x=3 y=4").await?; // skips sockets that are behind
        rooms.to("lobby").join("arena").await?;
        rooms.to("player:cheater").disconnect().await
    }
}
