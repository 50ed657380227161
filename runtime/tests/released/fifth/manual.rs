//! The programs of the release's manual, word for word but for the test that runs each.

mod game_loop {
    use std::time::Duration;
    use headcount::{Event, Node, block_on, call};

    fn main() -> Result<(), Box<dyn std::error::Error>> {
        let node = block_on(Node::builder("game-1").listen("127.0.0.1:0").start())?; // add .seeds([..]) to join others
        block_on(node.ready())?;
        let presence = node.immediate();
        let mut chat = presence.subscribe("chat")?;
        let _alice = presence.track("lobby", "alice", "level 7")?;
        let mut locking = call!(node.lock("boss"));
        let mut boss = None;

        for tick in 0..60 {
            presence.hset("positions", "alice", tick)?;
            if let Some(lock) = locking.poll() {
                boss = Some(lock?);
                presence.publish("chat", "the boss is on game-1")?;
            }
            while let Ok(event) = chat.try_recv() {
                if let Event::Message { payload, .. } = event {
                    println!("{}", String::from_utf8_lossy(&payload));
                }
            }
            std::thread::sleep(Duration::from_millis(16));
        }
        drop(boss);
        block_on(node.leave()); // consumes this clone of the node
        Ok(())
    }

    #[test]
    fn still_runs() {
        main().unwrap();
    }
}

mod simulated_game_loop {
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

    #[test]
    fn still_runs() {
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

mod sleep_and_alarms {
    use std::time::Duration;

    use actix::prelude::*;
    use headcount::Node;
    use headcount::actors::{Calls, Here, Hosted, Update};
    use serde::{Deserialize, Serialize};

    struct Auction { here: Here<Self>, highest: u64 }

    #[derive(Message, Serialize, Deserialize)]
    #[rtype(result = "()")]
    struct Bid(u64);

    impl Actor for Auction { type Context = Context<Self>; }

    impl Hosted for Auction {
        type Saved = u64;
        type Event = u64;

        const IDLE_TIMEOUT: Option<Duration> = Some(Duration::from_secs(60));

        fn calls(calls: &mut Calls<Self>) { calls.on::<Bid>("bid"); }
        fn save(&self) -> u64 { self.highest }
        fn begin(here: Here<Self>, saved: Option<u64>) -> Self { Self { here, highest: saved.unwrap_or(0) } }
        fn alarm(&mut self, ctx: &mut Context<Self>) {
            self.here.emit(&self.highest); // sold
            ctx.stop();
        }
    }

    impl Handler<Bid> for Auction {
        type Result = ();

        fn handle(&mut self, Bid(amount): Bid, _: &mut Context<Self>) {
            self.highest = self.highest.max(amount);
            self.here.set_alarm(Duration::from_secs(1)); // each bid extends the auction, and saves it
        }
    }

    #[tokio::main]
    async fn main() -> Result<(), Box<dyn std::error::Error>> {
        let node = Node::builder("game-1").listen("127.0.0.1:0").start().await?;
        let auctions = node.actors::<Auction>("auction");
        let _hosting = auctions.host().await?;

        let sword = auctions.create("sword").await?;
        let mut updates = sword.follow().await?;
        sword.ask(Bid(30)).await?;
        assert_eq!(updates.recv().await, Some(Update::Event(30)));
        node.leave().await;
        Ok(())
    }

    #[test]
    fn still_runs() {
        main().unwrap();
    }
}

mod dedicated_servers {
    use headcount::Node;
    use headcount::actors::{ServerOptions, Ticket};

    #[tokio::main]
    async fn main() -> Result<(), Box<dyn std::error::Error>> {
        let node = Node::builder("game-1").listen("127.0.0.1:0").start().await?;
        let matchmaking = node.matchmaking("arena");

        // The game server.
        let options = ServerOptions::new("127.0.0.1:7777").capacity(8).attribute("region", "eu");
        let mut server = matchmaking.serve(options)?;
        tokio::spawn(async move {
            let mut running = Vec::new(); // a match ends when its handle is dropped
            while let Some(assignment) = server.recv().await {
                println!("expecting {:?}", assignment.teams()); // prepare the match here
                running.extend(assignment.accept().await.ok());
            }
        });

        // The players' servers, on any nodes.
        let pool = matchmaking.pool("duel", 2).teams(2).overlapping("region");
        let ticket = |player: &str| Ticket::new(player, 1500).attribute("region", ["us", "eu"]);
        let (found, _) = tokio::try_join!(pool.submit(ticket("ann")), pool.submit(ticket("bob")))?;
        assert_eq!(found.address.as_deref(), Some("127.0.0.1:7777"));
        node.leave().await;
        Ok(())
    }

    #[test]
    fn still_runs() {
        main().unwrap();
    }
}

mod parties {
    use std::time::Duration;

    use headcount::Node;
    use headcount::actors::{ActorError, MatchStatus, Matchmaking, ServerOptions};

    /// Runs for each connected player, on that player's node.
    async fn play(matchmaking: &Matchmaking, player: &str) -> Result<(), ActorError> {
        let mut statuses = matchmaking.follow(player)?;
        while let Some(status) = statuses.recv().await {
            match status {
                // A real game asks the player, and calls `cancel` to decline.
                MatchStatus::ReadyCheck { .. } => _ = matchmaking.accept(player).await?,
                // For a hosted actor, call `actors.join(&found.id, player)`.
                MatchStatus::Matched(found) => println!("{player} connects to {:?}", found.address),
                MatchStatus::Finished { result, .. } => return Ok(println!("{player} sees {result}")),
                _ => {}
            }
        }
        Ok(())
    }

    #[tokio::main]
    async fn main() -> Result<(), Box<dyn std::error::Error>> {
        let node = Node::builder("game-1").listen("127.0.0.1:0").start().await?;
        let matchmaking = node.matchmaking("raid");
        let mut server = matchmaking.serve(ServerOptions::new("127.0.0.1:7777"))?;
        let pool = matchmaking.pool("co-op", 2).ready_check(Duration::from_secs(20));

        tokio::try_join!(
            pool.queue(["ann", "bob"], 1500), // only the leader's server calls this
            play(&matchmaking, "ann"),
            play(&matchmaking, "bob"),
            async {
                let running = server.recv().await.expect("the node is running").accept().await?;
                tokio::time::sleep(Duration::from_millis(500)).await;
                running.finish(&"victory")
            },
        )?;
        node.leave().await;
        Ok(())
    }

    #[test]
    fn still_runs() {
        main().unwrap();
    }
}
