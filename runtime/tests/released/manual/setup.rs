//! The guides on game loops, actix, locks and requests.

// docs/guides/servers/locks.md
mod locks_1 {
    use headcount::{Error, Node};

    async fn on_one_server(node: &Node, work: impl AsyncFn()) -> Result<(), Error> {
        loop {
            let lock = node.lock("daily-quests").await?; // `try_lock` does not wait for the holder
            tokio::select! {
                () = lock.lost() => {} // this node was paused or partitioned
                () = work() => return Ok(()),
            }
        }
    }
}

// docs/guides/servers/locks.md
mod locks_2 {
    use headcount::{LocalPresence, Presence};

    #[tokio::main]
    async fn main() -> Result<(), headcount::Error> {
        let presence = LocalPresence::new(); // or `node.presence()`
        // Acquire it for 30 s. Only one caller gets `true`.
        assert!(presence.set_nx_ex("item:7", "alice", 30).await?);
        // Renew it. `compare_and_set` would remove the expiry.
        assert!(presence.compare_and_set_ex("item:7", Some(b"alice"), "alice", 30).await?);
        // Release it, if alice still holds it.
        assert!(presence.compare_and_set("item:7", Some(b"alice"), None).await?);
        Ok(())
    }

    #[test]
    fn runs() {
        main().unwrap();
    }
}

// docs/guides/servers/rpc.md
mod rpc {
    use std::time::Duration;

    use headcount::{Asked, Node};

    #[tokio::main]
    async fn main() -> Result<(), Box<dyn std::error::Error>> {
        let seeds = ["127.0.0.1:7805", "127.0.0.1:7806"]; // the same on every node
        let first = Node::builder("game-1").listen(seeds[0]).seeds(seeds).start().await?;
        let second = Node::builder("game-2").listen(seeds[1]).seeds(seeds).start().await?;
        second.ready().await?;

        // Run this on every node that hosts matches. The handler is registered until `_serving` is dropped.
        let players = async |asked: Asked<String>| -> Result<usize, String> {
            if asked.value == "arena" { Ok(12) } else { Err(format!("no match {:?} here", asked.value)) }
        };
        let _serving = second.requests().serve("match.players", players).await?;

        let requests = first.requests();
        let players: Result<usize, String> = requests.ask("game-2", "match.players", "arena").await?;
        assert_eq!(players, Ok(12));

        let quick = requests.timeout(Duration::from_millis(200)); // the default is 5 s
        let mut replies = quick.ask_all::<Result<usize, String>>("match.players", "arena")?;
        println!("{} nodes have to reply", replies.expected());
        while let Some((node, reply)) = replies.recv().await {
            println!("{node}: {reply:?}");
        }
        println!("no reply from {:?}", replies.missing().collect::<Vec<_>>());
        Ok(())
    }
}

// docs/guides/setup/actix.md
mod actix {
    use actix::prelude::*;
    use headcount::service::{PresenceService, Track, WatchPresences};
    use headcount::{Command, Diff, LocalPresence};

    struct Socket;

    impl Actor for Socket {
        type Context = Context<Self>;
    }

    impl Handler<Diff> for Socket {
        type Result = ();

        fn handle(&mut self, diff: Diff, _: &mut Context<Self>) {
            println!("in {:?}: came {:?}, went {:?}", diff.topic(), diff.arrived, diff.gone);
        }
    }

    #[actix::main]
    async fn main() -> Result<(), Box<dyn std::error::Error>> {
        let service = PresenceService::new(LocalPresence::new()).start(); // or `node.presence()`
        service.send(WatchPresences::new("room:1", Socket.start().recipient())).await??;
        let _alice = service.send(Track::new("room:1", "alice", "")).await??;
        let publish = Command::Publish { topic: "chat".into(), message: "hello all".into() };
        println!("{:?}", service.send(publish).await??);
        Ok(())
    }

    #[test]
    fn runs() {
        main().unwrap();
    }
}

// docs/guides/setup/game-loop.md
mod game_loop_1 {
    use std::time::Duration;
    use headcount::{Node, block_on, call, channel::Received};

    fn main() -> Result<(), Box<dyn std::error::Error>> {
        let node = block_on(Node::builder("game-1").listen("127.0.0.1:0").start())?; // in a cluster, give all nodes the same .seeds([..])
        block_on(node.ready())?;
        let presence = node.immediate();
        let chat = node.channel::<String>("chat");
        let mut messages = block_on(chat.subscribe())?;
        let alice = block_on(node.roster::<u32>("lobby").track("alice", &7))?;
        let mut locking = call!(node.lock("boss"));
        let mut boss = None;

        for tick in 0..60 {
            presence.hset("positions", "alice", tick)?;
            if let Some(lock) = locking.poll() {
                boss = Some(lock?);
                alice.set_meta(&8)?;
                call!(chat.publish(&String::from("the boss is on game-1"))).detach();
            }
            while let Ok(received) = messages.try_recv() {
                if let Received::Message(text) = received {
                    println!("{text}");
                }
            }
            std::thread::sleep(Duration::from_millis(16));
        }
        drop(boss);
        block_on(node.leave()); // consumes this clone of the node
        Ok(())
    }

    #[test]
    fn runs() {
        main().unwrap();
    }
}

// docs/guides/setup/game-loop.md
mod game_loop_2 {
    #[test]
    fn runs() {
        use std::time::Duration;
        use headcount::{Call, Error, ImmediatePresence, Lock, Node, call};
        use headcount_simulations::{Simulation, World};

        /// One server at a time runs the boss.
        struct Game { node: Node, presence: ImmediatePresence, locking: Call<Result<Lock, Error>>, lock: Option<Lock> }

        impl Game {
            fn new(node: &Node) -> Self {
                Self { node: node.clone(), presence: node.immediate(), locking: call!(node.lock("boss")), lock: None }
            }

            fn tick(&mut self) -> Result<(), Error> {
                if let Some(lock) = self.locking.poll() {
                    self.lock = Some(lock?);
                    self.presence.set("boss", self.node.me().node.as_str())?;
                }
                if self.lock.take_if(|lock| !lock.is_held()).is_some() {
                    self.locking = call!(self.node.lock("boss"));
                }
                Ok(())
            }
        }

        let simulation = Simulation::new(1).nodes(3).node(async |server| {
            let mut game = Game::new(server.node());
            loop {
                game.tick()?;
                tokio::time::sleep(Duration::from_millis(16)).await;
            }
        });
        simulation.run_twice(|world| {
            let boss = |world: &World, node: &str| world.node(node).immediate().get("boss").unwrap();
            world.start_all();
            world.until("a server runs the boss", Duration::from_secs(10), |world| boss(world, "n0").is_some());
            let first = boss(world, "n0").unwrap();
            let other = if first == "n0" { "n1" } else { "n0" };
            world.crash(str::from_utf8(&first).unwrap());
            world.until("another one takes over", Duration::from_secs(20), |world| boss(world, other).is_some_and(|it| it != first));
        });
    }
}
