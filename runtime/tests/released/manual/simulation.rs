//! The guides on simulations.

// docs/guides/simulation/explorations.md
mod explorations {
    #[test]
    #[ignore = "slow"]
    fn runs() {
        use std::collections::BTreeMap;
        use std::time::Duration;

        use headcount::{HomeRequires, Presence};
        use headcount_simulations::net::{TcpListener, TcpStream};
        use headcount_simulations::{Client, Server, ServerResult, Simulation, reached, with_state};
        use tokio::io::{AsyncReadExt, AsyncWriteExt};
        use tokio::time::{sleep, timeout};

        /// Your server's `main`, given a node. It runs again each time a simulated process starts.
        async fn serve(server: Server) -> ServerResult {
            server.node().ready().await?;
            let listener = TcpListener::bind("0.0.0.0:4000").await?;
            loop {
                let (mut stream, _) = listener.accept().await?;
                let presence = server.presence();
                tokio::spawn(async move {
                    let item = stream.read_u32().await.ok()?;
                    let is_sold = presence.set_nx(format!("item:{item}"), "sold").await.ok()?;
                    stream.write_u8(is_sold.into()).await.ok()
                });
            }
        }

        type Buyers = BTreeMap<u32, Vec<String>>;

        async fn shop(client: Client) -> ServerResult {
            for item in (0..).take_while(|_| client.is_running()) {
                let buy = async {
                    let mut stream = TcpStream::connect(client.any_server(4000)).await?;
                    stream.write_u32(item).await?;
                    stream.read_u8().await
                };
                if let Ok(Ok(1)) = timeout(Duration::from_secs(2), buy).await {
                    tracing::info!("bought item {item}");
                    reached("a sale");
                    with_state(|buyers: &mut Buyers| buyers.entry(item).or_default().push(client.name().into()));
                }
                sleep(Duration::from_secs(1)).await;
            }
            Ok(())
        }

        let simulation = Simulation::new(0).nodes(3).configure(|config| {
            config.home_requires = HomeRequires::Majority;
            config.set_cluster_size(3);
            config.data_dir = Some("data".into()); // a simulated disk
        });
        simulation
            .node(serve)
            .clients(3, shop)
            .player_networks(true) // lossy links, and clients that freeze or vanish
            .explore()
            .always("an item is sold once", |_world| {
                with_state(|buyers: &mut Buyers| {
                    for (item, names) in buyers {
                        assert!(names.len() == 1, "{names:?} have bought item {item}");
                    }
                })
            })
            .at_end("no sale is lost", |world| {
                for item in with_state(|buyers: &mut Buyers| buyers.clone()).into_keys() {
                    let sale = world.read(world.running()[0], async |it| it.get(format!("item:{item}")).await);
                    assert!(sale.unwrap().is_some(), "item {item} is for sale again");
                }
            })
            .sometimes("a sale")
            .run(0..2);
    }
}

// docs/guides/simulation/netcode.md
mod netcode {
    #[test]
    #[ignore = "slow"]
    fn runs() {
        use std::collections::BTreeMap;
        use std::time::Duration;

        use headcount_simulations::net::{TcpListener, TcpStream};
        use headcount_simulations::{FaultType, Server, ServerResult, Service, Simulation, reached, with_state};
        use tokio::io::{AsyncReadExt, AsyncWriteExt};
        use tokio::time::{sleep, timeout};

        /// The order that each idempotency key has paid for. It survives a crash, like a real database.
        type Charges = BTreeMap<u64, u64>;

        async fn payments(_: Service) -> ServerResult {
            let listener = TcpListener::bind("0.0.0.0:443").await?;
            loop {
                let (mut stream, _) = listener.accept().await?;
                tokio::spawn(async move {
                    let (key, order) = (stream.read_u64().await?, stream.read_u64().await?);
                    with_state(|charges: &mut Charges| charges.insert(key, order));
                    stream.write_u8(1).await
                });
            }
        }

        async fn charge(key: u64, order: u64) -> std::io::Result<u8> {
            let mut stream = TcpStream::connect("payments:443").await?;
            stream.write_u64(key).await?;
            stream.write_u64(order).await?;
            stream.read_u8().await
        }

        async fn serve(server: Server) -> ServerResult {
            loop {
                let order = server.now().as_millis() as u64;
                let key = order; // a new key for each attempt would charge twice
                while !matches!(timeout(Duration::from_secs(1), charge(key, order)).await, Ok(Ok(_))) {
                    reached("a retry");
                    sleep(Duration::from_millis(200)).await;
                }
                sleep(Duration::from_millis(200)).await;
            }
        }

        Simulation::new(0)
            .nodes(1)
            .service("payments", payments)
            .node(serve)
            .explore()
            .faults([FaultType::ServiceCrashes, FaultType::ServiceOutages])
            .at_end("no order is charged twice", |_| {
                let mut orders: Vec<u64> = with_state(|charges: &mut Charges| charges.values().copied().collect());
                orders.sort();
                assert!(orders.windows(2).all(|pair| pair[0] != pair[1]));
            })
            .sometimes("a retry")
            .run(0..3);
    }
}

// docs/guides/simulation/real-server.md
mod real_server {
    #[cfg(test)]
    use headcount_simulations::{net, signal};
    #[cfg(not(test))]
    use tokio::{net, signal};

    #[cfg_attr(not(test), tokio::main)]
    async fn main() {
        tracing_subscriber::fmt().try_init().ok(); // `init` would panic in the second process
    }
}

// docs/guides/simulation/scenarios.md
mod scenarios_1 {
    #[test]
    fn runs() {
        use std::time::Duration;
        use headcount::Presence;
        use headcount_simulations::{Server, ServerResult, Simulation, seeds};

        /// Your server's `main`, given a node. It runs again each time a simulated process starts.
        async fn serve(server: Server) -> ServerResult {
            server.presence().owned().sadd("servers", server.name()).await?;
            loop {
                tokio::time::sleep(Duration::from_secs(1)).await; // one second of virtual time
                server.presence().incr("seconds").await?;
            }
        }

        let ms = Duration::from_millis;
        for seed in seeds(1..4) { // HEADCOUNT_SIMULATION_SEEDS=1..1000 runs more seeds, HEADCOUNT_SIMULATION_SEEDS=7 replays one
            Simulation::new(seed).nodes(3).latency(ms(1)..ms(20)).node(serve).fail_on_panics().run_twice(|world| {
                world.start_all();
                world.partition(&["n0"], &["n1", "n2"]);
                world.run_for(Duration::from_secs(10));
                world.heal();
                world.crash("n2");
                world.until("n0 and n1 see each other, and n2 is gone", Duration::from_secs(10), |world| {
                    let seen = |node| world.read(node, async |presence| presence.scard("servers").await);
                    seen("n0") == Ok(2) && seen("n1") == Ok(2)
                });
            });
        }
    }
}

// docs/guides/simulation/scenarios.md
mod scenarios_2 {
    #[test]
    fn runs() {
        use std::time::Duration;
        use actix::prelude::*;
        use headcount::actors::{Calls, Here, Hosted};
        use headcount_simulations::{Simulation, World};

        struct Score(Here<Self>, u32);
        #[derive(Message, serde::Serialize, serde::Deserialize)]
        #[rtype(result = "u32")]
        struct Goal;

        impl Actor for Score { type Context = Context<Self>; }
        impl Hosted for Score {
            type Saved = u32;
            type Event = ();
            fn calls(calls: &mut Calls<Self>) { calls.on::<Goal>("goal"); }
            fn begin(here: Here<Self>, saved: Option<u32>) -> Self { Self(here, saved.unwrap_or(0)) }
            fn save(&self) -> u32 { self.1 }
        }
        impl Handler<Goal> for Score {
            type Result = u32;
            fn handle(&mut self, _: Goal, _: &mut Context<Self>) -> u32 { self.1 += 1; self.0.save(); self.1 }
        }

        let simulation = Simulation::new(1).node(async |server| {
            let _hosting = server.node().actors::<Score>("score").host().await?;
            std::future::pending().await // returning would stop hosting
        });
        simulation.fail_on_panics().run(|world| {
            let goal = |world: &mut World, node: &str| {
                let scores = world.node(node).actors::<Score>("score");
                world.on(node, async move |_| scores.create("final").await?.ask(Goal).await)
            };
            world.start_all();
            assert_eq!(goal(world, "n0"), Ok(1));
            world.run_for(Duration::from_secs(2)); // let the actor's snapshot replicate
            let host = world.node("n0").actors::<Score>("score").get("final").node().unwrap();
            world.pause(host.as_str()); // or crash, or partition
            world.run_for(Duration::from_secs(10));
            assert_eq!(goal(world, if host.as_str() == "n0" { "n1" } else { "n0" }), Ok(2));
            world.resume(host.as_str());
            assert_eq!(goal(world, host.as_str()), Ok(3));
        });
    }
}
