//! The examples in the rustdoc of nodes, rosters, channels, typed data and calls.

// runtime/src/any_node.rs
mod any_node {
    use headcount::config::Layers;
    use headcount::{AnyNode, Presence};

    #[tokio::main(flavor = "current_thread")]
    async fn main() -> Result<(), Box<dyn std::error::Error>> {
    // Add `seeds = [..]` for a cluster, or `backend = "redis://.."` for Redis.
    let config = Layers::new().text("headcount.toml", "listen = '127.0.0.1:0'")?.finish()?;
    let node = AnyNode::start(config).await?;
    node.ready().await?;

    let room = node.roster::<()>("room:1");
    let _alice = room.track("alice", &()).await?;
    node.presence().incr("visits").await?;
    assert_eq!(room.count().await?, 1);
    node.leave().await?;
    Ok(())
    }

    #[test]
    fn runs() {
        main().unwrap();
    }
}

// runtime/src/call.rs
mod call_1 {
    #[test]
    fn runs() -> Result<(), impl std::fmt::Debug> {
        use headcount::{Node, block_on, call};

        let node = block_on(Node::builder("game-1").listen("127.0.0.1:0").start())?;
        let mut locking = call!(node.lock("boss"));
        let lock = loop {
            if let Some(result) = locking.poll() {
                break result?;
            }
            std::thread::sleep(std::time::Duration::from_millis(16)); // the rest of the tick
        };
        assert!(lock.is_held());
        block_on(node.leave());
        Ok::<(), Box<dyn std::error::Error>>(())
    }
}

// runtime/src/call.rs
mod call_2 {
    #[test]
    fn runs() {
        use headcount::{LocalPresence, Presence, call};

        let presence = LocalPresence::new();
        let player = String::from("alice");
        let mut seating = call!(presence.set_nx(format!("seat:{}", 7), &player));
        let mut ticket = call!(presence.atomic().incr("ticket"));
        assert_eq!(seating.poll(), Some(Ok(true)));
        assert_eq!(ticket.poll(), Some(Ok(1)));
    }
}

// runtime/src/call.rs
mod call_3 {
    #[test]
    fn runs() -> Result<(), impl std::fmt::Debug> {
        use headcount::{Node, block_on};

        let node = block_on(Node::builder("game-1").listen("127.0.0.1:0").start())?;
        block_on(node.ready())?;
        // The game loop runs here.
        block_on(node.leave());
        Ok::<(), Box<dyn std::error::Error>>(())
    }
}

// runtime/src/channel.rs
mod channel {
    use headcount::Node;
    use headcount::channel::Received;

    #[tokio::main(flavor = "current_thread")]
    async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let node = Node::builder("game-1").listen("127.0.0.1:0").start().await?;
    let chat = node.channel::<String>("chat");
    let mut messages = chat.subscribe().await?;
    chat.publish(&"hello all".into()).await?;
    assert_eq!(messages.recv().await, Some(Received::Message("hello all".into())));
    node.leave().await;
    Ok(())
    }

    #[test]
    fn runs() {
        main().unwrap();
    }
}

// runtime/src/config/layers.rs
mod config_layers {
    #[test]
    fn runs() -> Result<(), impl std::fmt::Debug> {
        use headcount::config::Layers;

        let environment = [("HEADCOUNT_NAME".into(), "game-1".into())];
        let config = Layers::new()
            .text("service.toml", "cluster = \"arena\"\nname = \"unnamed\"")?
            .environment(environment)?
            .finish()?;
        assert_eq!((config.cluster.as_str(), config.name.as_deref()), ("arena", Some("game-1")));
        Ok::<(), headcount::config::ConfigError>(())
    }
}

// runtime/src/config/mod.rs
mod config {
    use headcount::{Config, Node};

    #[tokio::main(flavor = "current_thread")]
    async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut config = Config::default();
    config.listen = "127.0.0.1:0".into();
    config.limits.max_memory_bytes = 512 << 20;

    let node = Node::builder("game-1").config(config).start().await?;
    node.leave().await;
    Ok(())
    }

    #[test]
    fn runs() {
        main().unwrap();
    }
}

// runtime/src/data/mod.rs
mod data {
    #[tokio::main(flavor = "current_thread")]
    async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let node = headcount::Node::builder("game-1").listen("127.0.0.1:0").start().await?;

    let friends = node.set::<String>("friends:alice");
    friends.add("bob").await?;
    assert!(friends.contains("bob").await?);

    let scores = node.hash::<u64, i64>("scores");
    scores.increment(&42, 10).await?;
    assert_eq!(scores.get(&42).await?, Some(10));

    assert_eq!(node.counter("games").add(1).await?, 1);
    node.leave().await;
    Ok(())
    }

    #[test]
    fn runs() {
        main().unwrap();
    }
}

// runtime/src/node/builder.rs
mod node_builder {
    use headcount::NodeBuilder;
    use headcount::config::Layers;

    #[tokio::main(flavor = "current_thread")]
    async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let config = Layers::new().text("headcount.toml", "name = 'game-1'")?.finish()?;
    let node = NodeBuilder::from(config).cluster("arena").listen("127.0.0.1:0").start().await?;
    assert_eq!(node.me().node.as_str(), "game-1");
    node.leave().await;
    Ok(())
    }

    #[test]
    fn runs() {
        main().unwrap();
    }
}

// runtime/src/node/mod.rs
mod node_1 {
    use headcount::{Node, Presence};

    #[tokio::main(flavor = "current_thread")]
    async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let seeds = ["127.0.0.1:7811", "127.0.0.1:7812"]; // the same on every node
    let start = |name, address| Node::builder(name).listen(address).seeds(seeds).start();
    let first = start("game-1", seeds[0]).await?;
    let second = start("game-2", seeds[1]).await?;
    second.ready().await?;
    second.presence().sadd("lobby", "alice").await?;

    first.leave().await;
    let first = start("game-1", seeds[0]).await?;
    first.ready().await?; // it has loaded the cluster's data
    assert_eq!(first.presence().smembers("lobby").await?, ["alice"]);

    second.leave().await;
    first.leave().await;
    Ok(())
    }
}

// runtime/src/node/mod.rs
mod node_2 {
    use headcount::service::Track;
    use headcount::{Command, Node, Reply};

    #[tokio::main(flavor = "current_thread")]
    async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let node = Node::builder("game-1").listen("127.0.0.1:0").start().await?;
    node.ready().await?;
    let actor = node.presence_actor();
    let _alice = actor.send(Track::new("room:1", "alice", "")).await??;
    let add = Command::Sadd { key: "rooms".into(), members: vec!["room:1".into()] };
    assert_eq!(actor.send(add).await??, Reply::Integer(1));
    Ok(())
    }

    #[test]
    fn runs() {
        main().unwrap();
    }
}

// runtime/src/roster/mod.rs
mod roster_1 {
    use headcount::Node;

    #[derive(serde::Serialize, serde::Deserialize)]
    struct Player {
        level: u32,
    }

    #[tokio::main(flavor = "current_thread")]
    async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let node = Node::builder("game-1").listen("127.0.0.1:0").start().await?;
    let lobby = node.roster::<Player>("lobby");
    let alice = lobby.track("alice", &Player { level: 7 }).await?; // until it is dropped

    let mut friends = lobby.follow(["alice", "bob"]).await?;
    assert_eq!(friends.recv().await.expect("the node runs").arrived, ["alice"]);

    alice.update(&Player { level: 8 }).await?;
    let update = friends.recv().await.expect("the node runs");
    assert_eq!(update.players["alice"][0].meta.as_ref().map(|it| it.level), Some(8));

    drop(alice);
    assert_eq!(friends.recv().await.expect("the node runs").gone, ["alice"]);
    node.leave().await;
    Ok(())
    }

    #[test]
    fn runs() {
        main().unwrap();
    }
}

// runtime/src/roster/mod.rs
mod roster_2 {
    #[tokio::main(flavor = "current_thread")]
    async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let node = headcount::Node::builder("game-1").listen("127.0.0.1:0").start().await?;
    let table = node.roster::<()>("table").reconnect_window(std::time::Duration::from_secs(60));
    drop(table.try_track("alice", &(), 1).await?); // she reloads the page
    assert!(table.get("alice").await?[0].away);
    assert!(table.try_track("bob", &(), 1).await?.is_none());
    assert!(table.try_track("alice", &(), 1).await?.is_some());
    node.leave().await;
    Ok(())
    }

    #[test]
    fn runs() {
        main().unwrap();
    }
}

// runtime/src/roster/mod.rs
mod roster_3 {
    #[tokio::main(flavor = "current_thread")]
    async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let node = headcount::Node::builder("game-1").listen("127.0.0.1:0").start().await?;
    let online = node.roster::<()>("online").exclusive();
    let phone = online.track("alice", &()).await?;
    let _desktop = online.track("alice", &()).await?; // on any server
    assert_eq!(phone.ended().await, headcount::DisconnectReason::Replaced);
    node.leave().await;
    Ok(())
    }

    #[test]
    fn runs() {
        main().unwrap();
    }
}

// runtime/src/roster/mod.rs
mod roster_4 {
    use std::time::Duration;

    #[tokio::main(flavor = "current_thread")]
    async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let node = headcount::Node::builder("game-1").listen("127.0.0.1:0").start().await?;
    let online = node.roster::<()>("online").report_offline();
    let mut events = online.offline(Duration::from_secs(1)).await?;
    drop(online.track("alice", &()).await?);

    let event = events.recv().await.expect("the node runs");
    assert_eq!((event.key(), event.cause()), ("alice", headcount::roster::Cause::Dropped));
    event.ack().await?;
    node.leave().await;
    Ok(())
    }

    #[test]
    fn runs() {
        main().unwrap();
    }
}

// runtime/src/roster/mod.rs
mod roster_5 {
    #[tokio::main(flavor = "current_thread")]
    async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let node = headcount::Node::builder("game-1").listen("127.0.0.1:0").start().await?;
    let duel = node.roster::<()>("room:duel");
    let alice = duel.try_track("alice", &(), 2).await?;
    let bob = duel.try_track("bob", &(), 2).await?;
    assert!(alice.is_some() && bob.is_some());
    assert!(duel.try_track("carol", &(), 2).await?.is_none());
    node.leave().await;
    Ok(())
    }

    #[test]
    fn runs() {
        main().unwrap();
    }
}

// runtime/src/roster/mod.rs
mod roster_6 {
    #[tokio::main(flavor = "current_thread")]
    async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let node = headcount::Node::builder("game-1").listen("127.0.0.1:0").start().await?;
    let online = node.roster::<()>("online");
    let alice = online.track("alice", &()).await?;
    assert_eq!(online.kick("alice").await?, 1); // on any server
    assert_eq!(alice.ended().await, headcount::DisconnectReason::Requested);
    node.leave().await;
    Ok(())
    }

    #[test]
    fn runs() {
        main().unwrap();
    }
}

// runtime/src/service.rs
mod service {
    #[test]
    fn runs() {
        use actix::prelude::*;
        use headcount::service::{PresenceService, Subscribe};
        use headcount::{Command, Event, LocalPresence, Reply};

        struct Chat;

        impl Actor for Chat {
            type Context = Context<Self>;
        }

        impl Handler<Event> for Chat {
            type Result = ();

            fn handle(&mut self, event: Event, _: &mut Context<Self>) {
                println!("{event:?}");
            }
        }

        System::new().block_on(async {
        let service = PresenceService::new(LocalPresence::new()).start(); // or `node.presence()`
        service.send(Subscribe::topic("chat", Chat.start().recipient())).await??;
        let publish = Command::Publish { topic: "chat".into(), message: "hello all".into() };
        assert_eq!(service.send(publish).await??, Reply::Integer(1));
        Ok::<(), Box<dyn std::error::Error>>(())
        }).unwrap();
    }
}
