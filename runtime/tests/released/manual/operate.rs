//! The guides on persistence, operations and the Redis backend, and the reference.

// docs/guides/backend/redis-backend.md
#[cfg(feature = "redis")]
mod redis_backend {
    use headcount::{Presence, RedisPresence};

    #[tokio::main]
    async fn main() -> Result<(), headcount::Error> {
        let presence = RedisPresence::builder().url("redis://127.0.0.1:6379/0").name("game-1").connect().await?;
        presence.owned().sadd("lobby", "alice").await?; // removed when the lease of game-1 expires
        println!("{:?}", presence.smembers("lobby").await?);
        presence.leave().await // removes everything that game-1 owns before it returns
    }
}

// docs/guides/deploy/persistence.md
mod persistence {
    use std::time::Duration;

    use headcount::{Node, Presence};

    #[tokio::main]
    async fn main() -> Result<(), Box<dyn std::error::Error>> {
        let data = std::env::temp_dir().join("my-game");
        let node = Node::builder("game-1").listen("127.0.0.1:0").data_dir(data).start().await?;
        node.ready().await?; // until then, commands see only the file, which may be stale
        let score = node.presence().hincrby("scores", "alice", 10).await?; // grows by ten with each run
        node.save(1, Duration::from_secs(30)).await?; // only needed if you cannot lose the last second of writes
        println!("alice has {score}");
        node.leave().await;
        Ok(())
    }

    #[test]
    fn runs() {
        main().unwrap();
    }
}

// docs/guides/operate/operating-actors.md
mod operating_actors_1 {
    use std::time::Duration;

    use headcount::Node;
    use headcount::actors::{ActorError, Hosted};

    async fn host_until<A: Hosted>(node: Node, shutdown: impl Future<Output = ()>) -> Result<(), ActorError> {
        let matches = node.actors::<A>("match");
        let hosting = matches.capacity(500).handover_timeout(Duration::from_secs(10)).host().await?;
        shutdown.await; // such as SIGTERM
        let _ = tokio::time::timeout(Duration::from_secs(600), hosting.drain()).await;
        node.leave().await; // moves the matches that have not ended
        Ok(())
    }
}

// docs/guides/operate/operating-actors.md
mod operating_actors_2 {
    use std::error::Error;

    use actix::prelude::*;
    use headcount::actors::{Calls, Here, Hosted};
    use serde::{Deserialize, Serialize};

    #[derive(Clone, Default, Serialize, Deserialize)]
    struct Wallet { silver: u64, purchases: Vec<String> }

    impl Actor for Wallet { type Context = Context<Self>; }

    impl Hosted for Wallet {
        type Saved = Self;
        type Event = ();

        const SNAPSHOT_VERSION: u32 = 1; // a kind that declares none has version 0

        // Not needed if every new field has `#[serde(default)]`.
        fn migrate(_version: u32, json: &str) -> Result<Self, Box<dyn Error>> {
            #[derive(Deserialize)]
            struct Old { gold: u64 }
            let Old { gold } = serde_json::from_str(json)?;
            Ok(Self { silver: 100 * gold, purchases: vec![] })
        }

        fn calls(_: &mut Calls<Self>) {}
        fn save(&self) -> Self { self.clone() }
        fn begin(_: Here<Self>, saved: Option<Self>) -> Self { saved.unwrap_or_default() }
    }
}

// docs/reference/configuration.md
mod configuration {
    use headcount::{Config, Node};

    #[tokio::main]
    async fn main() -> Result<(), headcount::NodeError> {
        let mut config = Config::default();
        config.limits.max_watches = 10;
        let node = Node::builder("game-1").config(config).listen("127.0.0.1:7946").seeds(["127.0.0.1:7946", "127.0.0.1:7947"]).start().await?;
        node.ready().await?;
        Ok(())
    }
}
