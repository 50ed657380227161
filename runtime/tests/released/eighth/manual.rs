//! The programs that the release showed, word for word but for the `pub` before the README's `main`.
//!
//! The others are only compiled, because most wait for Ctrl-C or have fixed ports.

use std::env;
use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};

/// The program reads the environment, so the test runs itself in a process of its own.
#[test]
fn the_program_of_the_readme_takes_its_settings_from_the_environment() {
    if env::var_os("RUN_README").is_some() {
        return readme::main().unwrap();
    }
    let name = "eighth::manual::the_program_of_the_readme_takes_its_settings_from_the_environment";
    let others =
        env::vars_os().filter(|(name, _)| !name.to_string_lossy().starts_with("HEADCOUNT_"));
    let mut program = Command::new(env::current_exe().unwrap())
        .args([name, "--exact", "--nocapture"])
        .env_clear()
        .envs(others)
        .env("RUN_README", "1")
        .env("HEADCOUNT_NAME", "game-1")
        .env("HEADCOUNT_LISTEN", "127.0.0.1:0")
        .env("HEADCOUNT_DETECTION_TIME", "20s")
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(program.stdout.take().unwrap())
        .lines()
        .map_while(Result::ok);
    let greeting = lines.find(|line| line.contains("hello from game-1"));
    // It would wait ten seconds for another message.
    program.kill().unwrap();
    program.wait().unwrap();
    let greeting = greeting.expect("the program prints its greeting");
    assert!(greeting.contains("Player { level: 7 }"), "{greeting}");
}

#[rustfmt::skip]
mod readme {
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

#[rustfmt::skip]
mod hello {
    //! Sharing a lobby and a chat between two game servers.
    //!
    //! Two local nodes form a cluster. One sees the other's players, and receives its messages.

    use std::error::Error;

    use headcount::Node;
    use headcount::channel::Received;
    use serde::{Deserialize, Serialize};

    #[derive(Serialize, Deserialize)]
    struct Player {
        level: u32,
    }

    #[tokio::main]
    async fn main() -> Result<(), Box<dyn Error>> {
        // Every node has the same seeds, so that each rejoins after a restart.
        let seeds = ["127.0.0.1:7815", "127.0.0.1:7816"];
        let start = |name, address| Node::builder(name).listen(address).seeds(seeds).start();
        let first = start("game-1", seeds[0]).await?;
        let second = start("game-2", seeds[1]).await?;
        first.ready().await?;
        second.ready().await?;
        println!("game-1 and game-2 have found each other");

        let mut messages = second.channel::<String>("chat").subscribe().await?;
        let lobby = first.roster::<Player>("lobby");
        // Each is in the lobby until the guard is dropped, or game-1 leaves or crashes.
        let _alice = lobby.track("alice", &Player { level: 7 }).await?;
        let _bob = lobby.track("bob", &Player { level: 3 }).await?;
        println!("alice and bob have joined the lobby on game-1");
        let chat = first.channel::<String>("chat");
        chat.publish(&"hello all".into()).await?;
        while let Some(received) = messages.recv().await {
            // A gap means that messages may be missing. The subscription continues after it.
            if let Received::Message(text) = received {
                assert_eq!(text, "hello all");
                println!("game-2 received: {text}");
                break;
            }
        }
        // A message arrives after the writes that its publisher made before it.
        let players = second.roster::<Player>("lobby").list().await?;
        assert!(players.keys().eq(["alice", "bob"]));
        for (name, sessions) in players {
            if let Some(Player { level }) = sessions[0].meta {
                println!("game-2 sees {name}, at level {level}");
            }
        }

        second.leave().await;
        first.leave().await;
        println!("both nodes have left");
        Ok(())
    }
}

#[rustfmt::skip]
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

#[rustfmt::skip]
mod friends {
    use std::time::Duration;

    async fn show_friends(node: &headcount::AnyNode) -> Result<(), headcount::Error> {
        let online = node.roster::<()>("online"); // a roster without metadata
        let mut friends = online.follow(["bob", "carol"]).await?.delay_leaves(Duration::from_secs(5));
        friends.add("dave")?;
        while let Some(update) = friends.recv().await {
            println!("online: {:?}, offline: {:?}", update.arrived, update.gone);
        }
        Ok(())
    }
}

#[rustfmt::skip]
mod seats {
    async fn sit_down(node: &headcount::AnyNode, name: &str) -> Result<(), headcount::Error> {
        let Some(seat) = node.roster::<()>("room:poker").try_track(name, &(), 6).await? else {
            println!("the table is full");
            return Ok(());
        };
        println!("{name} plays");
        seat.end().await // like a drop, but waits until the other servers know that the seat is free
    }
}

#[rustfmt::skip]
mod chat {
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

#[rustfmt::skip]
mod rooms {
    use headcount::{Node, SocketEvent};

    #[tokio::main]
    async fn main() -> Result<(), Box<dyn std::error::Error>> {
        let node = Node::builder("game-1").listen("127.0.0.1:0").start().await?; // or an `AnyNode`
        let rooms = node.rooms("/").await?; // a namespace; open the same one on every server

        let mut alice = rooms.connect("alice", "level 12").await?; // a unique id, and data for other servers
        let bob = rooms.connect("bob", "").await?;
        alice.join("arena").await?;
        bob.join(["arena", "lobby"]).await?;

        bob.to("arena").broadcast("hello").await?; // to everyone in the arena but bob, on any server
        match alice.recv().await {
            Some(SocketEvent::Packet(packet)) => println!("{:?} from {:?}", packet.payload, packet.from),
            Some(_) => println!("a gap: send her the room's state again"),
            None => println!("she was disconnected: {:?}", alice.disconnect_reason()),
        }

        drop(alice); // her connection has closed, so she leaves all rooms
        assert_eq!(rooms.sockets("arena").await?, ["bob"]);
        node.leave().await;
        Ok(())
    }
}

#[rustfmt::skip]
mod selections {
    async fn examples(rooms: &headcount::Rooms) -> Result<(), headcount::RoomsError> {
        rooms.all().broadcast("the season ends in an hour").await?;
        rooms.to("arena").except("spectators").broadcast("round 2").await?;
        rooms.to("alice").broadcast("a whisper").await?; // each socket has a room named after its id
        rooms.to("arena").volatile().broadcast("x=3 y=4").await?; // skips sockets that are behind
        rooms.to("lobby").join("arena").await?;
        rooms.to("cheater").disconnect().await
    }
}
