//! The guides on matches.

// docs/guides/matches/confirmed-saves.md
mod confirmed_saves {
    use actix::prelude::*;
    use headcount::actors::{Calls, Here, Hosted};
    use serde::{Deserialize, Serialize};

    struct Guild { here: Here<Self>, gold: u64 }

    #[derive(Message, Serialize, Deserialize)]
    #[rtype(result = "Result<u64, String>")]
    struct Deposit(u64);

    impl Handler<Deposit> for Guild {
        type Result = ResponseFuture<Result<u64, String>>;

        fn handle(&mut self, Deposit(amount): Deposit, _: &mut Context<Self>) -> Self::Result {
            self.gold += amount;
            let gold = self.gold;
            let saved = self.here.save_and_wait();
            Box::pin(async move { saved.await.map(|()| gold).map_err(|error| error.to_string()) })
        }
    }

    impl Actor for Guild { type Context = Context<Self>; }

    impl Hosted for Guild {
        type Saved = u64;
        type Event = ();

        fn calls(calls: &mut Calls<Self>) { calls.on::<Deposit>("deposit"); }
        fn save(&self) -> u64 { self.gold }
        fn begin(here: Here<Self>, saved: Option<u64>) -> Self { Self { here, gold: saved.unwrap_or(0) } }
    }
}

// docs/guides/matches/dedicated-servers.md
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
}

// docs/guides/matches/hosted-actors.md
mod hosted_actors_1 {
    use actix::prelude::*;
    use headcount::Node;
    use headcount::actors::{Calls, Here, Hosted, Update};
    use serde::{Deserialize, Serialize};

    struct Nim { here: Here<Self>, game: Game }

    #[derive(Debug, Clone, Serialize, Deserialize)]
    struct Game { sticks: u32, players: Vec<String> }

    #[derive(Message, Serialize, Deserialize)]
    #[rtype(result = "Result<(), String>")] // the type of the reply
    struct Take { player: String, sticks: u32 }

    impl Hosted for Nim {
        type Saved = Game; // the snapshot from which another host restores the actor
        type Event = Game; // the events sent to players

        fn calls(calls: &mut Calls<Self>) { calls.on::<Take>("take"); }
        fn save(&self) -> Game { self.game.clone() }
        fn begin(here: Here<Self>, saved: Option<Game>) -> Self {
            Self { here, game: saved.unwrap_or(Game { sticks: 5, players: vec![] }) }
        }
        fn joined(&mut self, player: &str, _: &mut Context<Self>) { // also called when a player reconnects
            if !self.game.players.iter().any(|known| known == player) { self.game.players.push(player.into()); }
            self.here.emit(&self.game);
        }
        fn left(&mut self, _player: &str, ctx: &mut Context<Self>) { ctx.stop(); }
    }

    impl Actor for Nim {
        type Context = Context<Self>;

        // Runs on each new host. The previous host may have crashed between the last move and the end.
        fn started(&mut self, ctx: &mut Context<Self>) { self.end_if_won(ctx); }
    }

    impl Handler<Take> for Nim {
        type Result = Result<(), String>;

        fn handle(&mut self, take: Take, ctx: &mut Context<Self>) -> Self::Result {
            let Game { sticks, players } = &mut self.game;
            if players.len() < 2 || players[0] != take.player { return Err("it is not your turn".into()); }
            if !(1..=3.min(*sticks)).contains(&take.sticks) { return Err("take one to three".into()); }
            *sticks -= take.sticks;
            players.rotate_left(1);
            self.here.emit(&self.game);
            self.here.save();
            self.end_if_won(ctx);
            Ok(())
        }
    }

    impl Nim {
        fn end_if_won(&self, ctx: &mut Context<Self>) {
            if self.game.sticks == 0 {
                let award = self.here.award("wins", &self.game.players[1], 1); // idempotent for this match
                award.into_actor(self).map(|_points, _nim, ctx| ctx.stop()).wait(ctx);
            }
        }
    }

    #[tokio::main]
    async fn main() -> Result<(), Box<dyn std::error::Error>> {
        let seeds = ["127.0.0.1:7803", "127.0.0.1:7804"]; // the same on every node
        let first = Node::builder("game-1").listen(seeds[0]).seeds(seeds).start().await?;
        let second = Node::builder("game-2").listen(seeds[1]).seeds(seeds).start().await?;
        let (here, there) = (first.actors::<Nim>("nim"), second.actors::<Nim>("nim"));
        let _hosting = (here.host().await?, there.host().await?); // the nodes host matches until these guards are dropped

        let alice = here.pool("duel", 2).join("alice").await?; // creates a match
        let mut bob = there.pool("duel", 2).join("bob").await?; // joins the same match
        alice.ask(Take { player: "alice".into(), sticks: 2 }).await??;
        first.leave().await; // if the match ran on this node, it moves to the other
        bob.ask(Take { player: "bob".into(), sticks: 3 }).await??;

        while let Some(update) = bob.recv().await { // until the match ends
            if let Update::Event(game) = update { println!("{game:?}"); }
        }
        assert_eq!(second.leaderboard("wins").await?.top(1)[0].player, "bob");
        second.leave().await;
        Ok(())
    }
}

// docs/guides/matches/hosted-actors.md
mod hosted_actors_2 {
    use headcount::actors::{ActorError, Actors, Hosted, Seat};

    async fn resume_or_play<A: Hosted>(matches: &Actors<A>, player: &str) -> Result<Seat<A>, ActorError> {
        for found in matches.matches_of(player) {
            match matches.join(found.id(), player).await {
                Err(ActorError::NoSuchActor { .. } | ActorError::NoSeat { .. }) => {} // it has just ended
                outcome => return outcome,
            }
        }
        matches.pool("duel", 2).join(player).await
    }
}

// docs/guides/matches/hosted-actors.md
mod hosted_actors_3 {
    use std::time::Duration;

    use actix::prelude::*;
    use headcount::actors::{Calls, Here, Hosted};
    use tokio::time::Instant;

    struct Round { ends_at: Instant }

    impl Actor for Round {
        type Context = Context<Self>;

        fn started(&mut self, ctx: &mut Context<Self>) { ctx.run_later(self.save(), |_, ctx| ctx.stop()); }
    }

    impl Hosted for Round {
        type Saved = Duration; // the remaining time
        type Event = ();

        const JOIN_TIMEOUT: Duration = Duration::from_secs(60); // players load the level first
        const COMEBACK: Duration = Duration::from_secs(15);

        fn calls(_: &mut Calls<Self>) {}
        fn save(&self) -> Duration { self.ends_at - Instant::now() }
        fn begin(_: Here<Self>, left: Option<Duration>) -> Self {
            Self { ends_at: Instant::now() + left.unwrap_or(Duration::from_secs(300)) }
        }
        fn moving(&mut self, _: &mut Context<Self>) { self.ends_at += Duration::from_secs(1); } // makes up for the move
    }
}

// docs/guides/matches/leaderboards.md
mod leaderboards_1 {
    use headcount::{Node, Presence};

    #[tokio::main]
    async fn main() -> Result<(), Box<dyn std::error::Error>> {
        let node = Node::builder("game-1").listen("127.0.0.1:0").start().await?;
        let wins = node.leaderboard("wins").await?; // builds a sorted index, so reuse this handle

        node.presence().hincrby("wins", "alice", 3).await?;
        wins.award("bob", "match-42", 5).await?;
        wins.award("bob", "match-42", 5).await?; // the same match: no points are added

        let best = &wins.top(100)[0];
        assert_eq!((best.place, best.player.as_str(), best.points), (1, "bob", 5));
        assert_eq!(wins.place("alice").map(|alice| alice.place), Some(2));
        assert_eq!(wins.around("alice", 5).len(), 2); // alice and up to five players on each side
        node.leave().await;
        Ok(())
    }

    #[test]
    fn runs() {
        main().unwrap();
    }
}

// docs/guides/matches/leaderboards.md
mod leaderboards_2 {
    use headcount::{Error, Leaderboard, Node};

    const INITIAL_RATING: f64 = 1500.0;
    const K_FACTOR: f64 = 32.0;

    async fn rating(ratings: &Leaderboard, player: &str) -> Result<f64, Error> {
        match ratings.place(player) {
            Some(entry) => Ok(entry.score),
            // The fixed id makes this happen once, even if several nodes do it at the same time.
            None => ratings.set(player, "initial", INITIAL_RATING).await,
        }
    }

    async fn record_win(ratings: &Leaderboard, match_id: &str, winner: &str, loser: &str) -> Result<(), Error> {
        let lead = rating(ratings, winner).await? - rating(ratings, loser).await?;
        let expected = 1.0 / (1.0 + 10_f64.powf(-lead / 400.0));
        let change = K_FACTOR * (1.0 - expected);
        ratings.add(winner, match_id, change).await?;
        ratings.add(loser, match_id, -change).await?;
        Ok(())
    }

    #[tokio::main]
    async fn main() -> Result<(), Box<dyn std::error::Error>> {
        let node = Node::builder("game-1").listen("127.0.0.1:0").start().await?;
        let ratings = node.leaderboard("elo").await?;

        record_win(&ratings, "match-1", "alice", "bob").await?;
        record_win(&ratings, "match-2", "alice", "bob").await?;
        record_win(&ratings, "match-2", "alice", "bob").await?; // the same match: no change

        assert_eq!(format!("{:.2}", rating(&ratings, "alice").await?), "1530.53");
        assert_eq!(format!("{:.2}", rating(&ratings, "bob").await?), "1469.47");
        node.leave().await;
        Ok(())
    }

    #[test]
    fn runs() {
        main().unwrap();
    }
}

// docs/guides/matches/matchmaking.md
mod matchmaking_1 {
    use actix::prelude::*;
    use headcount::Node;
    use headcount::actors::{Calls, Here, Hosted, Ticket};

    struct Battle { here: Here<Self> }

    impl Actor for Battle {
        type Context = Context<Self>;

        fn started(&mut self, _: &mut Context<Self>) {
            for ticket in self.here.tickets() {
                println!("team {}: {:?} play {}", ticket.team, ticket.players, ticket.attributes["mode"]);
            }
        }
    }

    impl Hosted for Battle {
        type Saved = ();
        type Event = ();

        fn calls(_: &mut Calls<Self>) {}
        fn save(&self) {}
        fn begin(here: Here<Self>, _: Option<()>) -> Self { Self { here } }
    }

    #[tokio::main]
    async fn main() -> Result<(), Box<dyn std::error::Error>> {
        let node = Node::builder("game-1").listen("127.0.0.1:0").start().await?;
        let battles = node.actors::<Battle>("battle");
        let _hosting = battles.host().await?;

        let pool = battles.pool("ranked", 4).teams(2).equal("mode").overlapping("regions");
        let ticket = |party: &[&str], rating, regions: &[&str]| {
            Ticket::new(party, rating).attribute("mode", "capture").attribute("regions", regions)
        };
        let (found, ..) = tokio::try_join!( // each call waits until its party is matched
            pool.submit(ticket(&["ann", "bob"], 1500, &["eu", "us"])),
            pool.submit(ticket(&["cat"], 1480, &["eu"])),
            pool.submit(ticket(&["dan"], 1520, &["eu", "asia"])),
        )?;
        assert!(found.teams.iter().any(|team| team == &["ann", "bob"]));

        let _seat = battles.join(&found.id, "ann").await?; // on any node, within `JOIN_TIMEOUT`
        node.leave().await;
        Ok(())
    }

    #[test]
    fn runs() {
        main().unwrap();
    }
}

// docs/guides/matches/matchmaking.md
mod matchmaking_2 {
    use actix::prelude::*;
    use headcount::actors::{Calls, Here, Hosted, Rules};

    struct Dungeon;

    impl Actor for Dungeon { type Context = Context<Self>; }

    impl Hosted for Dungeon {
        type Saved = ();
        type Event = ();

        fn rules(rules: &mut Rules) {
            rules.add("roles", |lineup| lineup.teams().iter().all(|team| {
                let count = |role| team.iter().filter(|ticket| ticket.attributes["role"] == role).count();
                let (tanks, healers) = (count("tank"), count("healer"));
                tanks <= 1 && healers <= 1 && team.len() - tanks - healers <= 3
            }));
        }

        fn calls(_: &mut Calls<Self>) {}
        fn save(&self) {}
        fn begin(_: Here<Self>, _: Option<()>) -> Self { Self }
    }
}

// docs/guides/matches/parties.md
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
}

// docs/guides/matches/sleep-and-alarms.md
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
    fn runs() {
        main().unwrap();
    }
}
