//! The guides on players.

// docs/guides/players/presence-queries.md
mod presence_queries {
    use headcount::{LocalPresence, Tracking};

    #[tokio::main]
    async fn main() -> Result<(), headcount::Error> {
        let presence = LocalPresence::new(); // or `node.presence()`
        let _alice = presence.track("room:1", "alice", "").await?;
        let _bob = presence.track("room:1", "bob", "").await?;
        assert_eq!(presence.presence_count("room:1").await?.players, 2);
        assert_eq!(presence.topics_of("bob").await?, ["room:1"]);

        let mut rooms = presence.watch_presence_counts("room:").await?;
        rooms.recv().await; // first all occupied rooms, then each change; zero means that one is empty
        let _carol = presence.track("room:2", "carol", "").await?;
        let update = rooms.recv().await.expect("the node runs");
        assert_eq!((&update.counts[0].topic[..], update.counts[0].players), (&b"room:2"[..], 1));
        Ok(())
    }

    #[test]
    fn runs() {
        main().unwrap();
    }
}

// docs/guides/players/presence.md
mod presence_1 {
    use std::time::Duration;

    use headcount::{Ack, ClusterPresence, Error, Presence};

    async fn unlock_skin(presence: &ClusterPresence) -> Result<usize, Error> {
        let replicated = presence.acknowledged(Ack::Majority, Duration::from_secs(1));
        replicated.sadd("skins:alice", "dragon").await // most nodes have it when this succeeds
    }
}

// docs/guides/players/presence.md
mod presence_2 {
    use headcount::{ClusterPresence, Error, WatchEvent, Watching};

    async fn rooms(presence: &ClusterPresence) -> Result<(), Error> {
        let mut rooms = presence.watch_prefix("room:").await?;
        let mut known = rooms.current()?; // the existing data, represented as changes
        while let Some(event) = rooms.recv().await {
            match event {
                WatchEvent::Change(change) => known.push(change), // kind, key, field, old, new, author
                WatchEvent::Gap { .. } => known = rooms.current()?, // this reader fell behind: reload
                _ => {}
            }
        }
        Ok(())
    }
}

// docs/guides/players/presence.md
mod presence_3 {
    use headcount::{ClusterPresence, Error, Event, Presence};

    async fn chat(presence: &ClusterPresence) -> Result<(), Error> {
        let mut chat = presence.psubscribe("chat:*").await?;
        while let Some(event) = chat.recv().await {
            match event {
                Event::Message { topic, payload, .. } => println!("{topic:?}: {payload:?}"),
                Event::Gap { missed } => println!("missed {missed:?} messages"),
                _ => {}
            }
        }
        Ok(())
    }
}

// docs/guides/players/presence.md
mod presence_4 {
    use headcount::{ClusterPresence, Error, Tracking};

    async fn room(presence: &ClusterPresence) -> Result<(), Error> {
        let _alice = presence.track("room:1", "alice", "on her phone").await?; // until it is dropped
        let mut room = presence.watch_presences("room:1").await?;
        while let Some(diff) = room.recv().await { // first everyone who is present, then each change
            println!("players: arrived {:?}, gone {:?}", diff.arrived, diff.gone);
            println!("sessions: joined {:?}, left {:?}", diff.joins, diff.leaves);
        }
        Ok(())
    }
}

// docs/guides/players/presence.md
mod presence_5 {
    use std::time::Duration;

    use headcount::channel::Received;
    use headcount::{AnyNode, Error, Presence};

    #[derive(serde::Serialize, serde::Deserialize)]
    enum ToPlayer { Text(String), CheckMail }

    /// Returns whether the player is online.
    async fn tell(node: &AnyNode, name: &str, text: &str) -> Result<bool, Error> {
        let sessions = node.roster::<()>("online").get(name).await?;
        let Some(session) = sessions.first() else { return Ok(false) }; // connected sessions come first
        let inbox = node.channel::<ToPlayer>(format!("player:{name}"));
        if session.away {
            let (presence, mail) = (node.presence(), format!("mail:{name}"));
            presence.rpush(&mail, text).await?;
            presence.expire(&mail, 3600).await?;
            inbox.publish(&ToPlayer::CheckMail).await?; // they may have returned just now
        } else {
            inbox.publish(&ToPlayer::Text(text.into())).await?;
        }
        Ok(true)
    }

    async fn connection(node: &AnyNode, name: &str) -> Result<(), Error> {
        // Subscribe first, so that a player who is connected is listening.
        let mut inbox = node.channel::<ToPlayer>(format!("player:{name}")).subscribe().await?;
        let online = node.roster::<()>("online").reconnect_window(Duration::from_secs(15));
        let _me = online.track(name, &()).await?;
        deliver_mail(node, name).await?;
        while let Some(received) = inbox.recv().await {
            match received {
                Received::Message(ToPlayer::Text(text)) => println!("{text}"),
                _ => deliver_mail(node, name).await?, // `CheckMail`, or a gap that may have replaced it
            }
        }
        Ok(())
    }

    async fn deliver_mail(node: &AnyNode, name: &str) -> Result<(), Error> {
        let (presence, mail) = (node.presence(), format!("mail:{name}"));
        while let Some(text) = presence.lpop(&mail).await? {
            println!("{}", String::from_utf8_lossy(&text));
        }
        Ok(())
    }
}

// docs/guides/players/presence.md
mod presence_6 {
    use headcount::channel::Received;
    use headcount::{AnyNode, Error, PresenceRef};

    async fn connection(node: &AnyNode, name: &str) -> Result<(), Error> {
        let mut logouts = node.channel::<Vec<PresenceRef>>(format!("logout:{name}")).subscribe().await?;
        let me = node.roster::<()>("online").track(name, &()).await?;
        while let Some(received) = logouts.recv().await {
            if matches!(received, Received::Message(sessions) if sessions.contains(&me.reference())) {
                break;
            }
        }
        me.end().await
    }

    async fn log_out_others(node: &AnyNode, name: &str, keep: PresenceRef) -> Result<(), Error> {
        let sessions = node.roster::<()>("online").get(name).await?;
        let others: Vec<_> = sessions.iter().map(|it| it.reference).filter(|it| *it != keep).collect();
        node.channel::<Vec<PresenceRef>>(format!("logout:{name}")).publish(&others).await
    }
}

// docs/guides/players/rooms.md
mod rooms_1 {
    use std::time::Duration;

    async fn who_is_ready(rooms: &headcount::Rooms) -> Result<(), headcount::RoomsError> {
        let mut replies = rooms.to("arena").ask("ready?", Duration::from_secs(5)).await?;
        while let Some((socket, reply)) = replies.recv().await {
            println!("{socket}: {reply:?}");
        }
        Ok(())
    }
}

// docs/guides/players/rooms.md
mod rooms_2 {
    use headcount::{ClientError, Emitter};

    #[tokio::main]
    async fn main() -> Result<(), ClientError> {
        let emitter = Emitter::connect(["127.0.0.1:7946", "127.0.0.1:7947"]).await?;
        emitter.to("game-1").except("afk").broadcast("hello").await?;
        emitter.to("alice").join("game-2").await?;
        let reached = emitter.namespace("/chat").all().volatile().broadcast("tick").await?;
        println!("{reached} sockets");
        Ok(())
    }
}

// docs/guides/players/topic-history.md
mod topic_history {
    use std::time::Duration;

    use headcount::{HistoryEvent, MessageId, Node};

    #[tokio::main]
    async fn main() -> Result<(), Box<dyn std::error::Error>> {
        let node = Node::builder("game-1").listen("127.0.0.1:0").start().await?;
        let chat = node.presence().history("guild:7").max_len(200).max_age(Duration::from_secs(86_400));

        let id = chat.publish("alice: raid at eight").await?;
        let sent_to_browser = id.to_string(); // such as "1798267644000-0"
        chat.publish("bob: I'm in").await?;

        // The browser reconnects, to this server or to any other.
        let after: MessageId = sent_to_browser.parse()?;
        let mut messages = chat.subscribe(Some(after)).await?;
        while let Some(event) = messages.recv().await {
            match event {
                HistoryEvent::Message(message) => {
                    println!("{} {:?}", message.id, message.payload);
                    break; // a real server continues, and forwards each message with its id
                }
                HistoryEvent::Gap => println!("some messages are no longer available"),
                _ => {}
            }
        }
        Ok(())
    }

    #[test]
    fn runs() {
        main().unwrap();
    }
}
