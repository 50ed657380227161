//! The examples of the manual's first pages that make assertions, on Redis instead of a cluster.

use headcount::{AnyNode, Node, Presence as _, SocketEvent};

use crate::redis_server::Server;

type Outcome = Result<(), Box<dyn std::error::Error>>;

/// Runs statements, and checks that a page of `docs/start/` has the same ones.
macro_rules! example {
    ($page:literal, $($code:tt)*) => {
        let page = include_str!(concat!("../../../docs/start/", $page));
        let is_on_page = tokens(page).contains(&tokens(stringify!($($code)*)));
        assert!(is_on_page, "the example has changed in {}", $page);
        $($code)*
    };
}

/// The text without comments and white space.
fn tokens(text: &str) -> String {
    let code = text.lines().filter_map(|line| line.split("// ").next());
    code.flat_map(str::split_whitespace).collect()
}

async fn start(server: &Server) -> AnyNode {
    let node = Node::builder("game-1").redis(server.options());
    node.start().await.unwrap().into()
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn the_examples_of_data_commands_hold() -> Outcome {
    let server = Server::start().await;
    let node = start(&server).await;
    example! { "data.md",
        let friends = node.set::<String>("friends:alice");
        friends.add("bob").await?;
        assert!(friends.contains("bob").await?);
        let scores = node.hash::<String, i64>("scores");
        scores.increment("alice", 10).await?;
        assert_eq!(scores.get("alice").await?, Some(10));
        assert_eq!(node.counter("games").add(1).await?, 1);
        let presence = node.presence();
        assert!(presence.sismember("friends:alice", "bob").await?);
        presence.expire("scores", 3600).await?;
    }
    example! { "data.md",
        presence.incr("games").await?;
        presence.owned().hset("servers", "game-1", "127.0.0.1:4001").await?;
        let alice = presence.session();
        alice.sadd("voice-chat", "alice").await?;
        drop(alice);
        assert!(presence.smembers("voice-chat").await?.is_empty());
    }
    example! { "data.md",
        let id = presence.atomic().incr("match-id").await?;
        if presence.set_nx("owner:sword", "alice").await? {
            println!("alice has the sword");
        }
        presence.rpush("jobs", format!("score match {id}")).await?;
        let job = presence.lpop("jobs").await?;
        assert_eq!(job.unwrap(), "score match 1");
    }
    Ok(())
}

#[macro_harness::needs_redis]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_example_of_rooms_holds() -> Outcome {
    let server = Server::start().await;
    let node = start(&server).await;
    example! { "topics.md",
        let rooms = node.rooms("/").await?;
        let mut alice = rooms.connect("socket-1", "level 12").await?;
        let bob = rooms.connect("socket-2", "").await?;
        alice.join(["arena", "player:alice"]).await?;
        bob.join(["arena", "lobby"]).await?;
        bob.to("arena").broadcast("hello").await?;
        match alice.recv().await {
            Some(SocketEvent::Packet(packet)) => println!("{:?} from {:?}", packet.payload, packet.from),
            Some(_) => println!("a gap: send her the room's state again"),
            None => println!("she was disconnected: {:?}", alice.disconnect_reason()),
        }
        drop(alice);
        assert_eq!(rooms.sockets("arena").await?, ["socket-2"]);
    }
    Ok(())
}
