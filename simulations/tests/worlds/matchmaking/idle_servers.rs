//! What game servers cost while no match begins or ends.

use headcount::actors::MatchStatus;
use headcount_simulations::World;
use serde_json::{Value, json};

use super::servers::{on, run, status};
use crate::inspect::secs;
use crate::tasks::spawn;

/// Sends `MATCH OFFER`, and starts the match that it gets.
fn offer(world: &mut World, running: &[String]) -> Option<String> {
    let server = json!({ "address": "s", "capacity": 99, "matches": running });
    on(world, "n0", async move |it| {
        let reply = it
            .execute("offer", &[server.to_string(), "0.2".into()])
            .await;
        let assignment: Value = serde_json::from_str(reply.unwrap().as_str()?).unwrap();
        let id = assignment["id"].as_str().unwrap().to_owned();
        let started = it.execute("start", std::slice::from_ref(&id)).await;
        (started.unwrap() == true).then_some(id)
    })
}

#[test]
#[ignore = "slow"]
fn an_idle_offer_rarely_renews_its_matches_and_each_lasts_for_thirty_seconds() {
    const MATCHES: usize = 20;
    run(|world| {
        for player in 0..MATCHES {
            drop(spawn(world, "n1", async move |node| {
                let pool = node.matchmaking("arena").pool("solo", 1);
                pool.queue(player.to_string(), 0).await
            }));
        }
        let mut running = Vec::new();
        for _ in 0..2 * MATCHES {
            running.extend(offer(world, &running));
        }
        assert_eq!(running.len(), MATCHES);

        let before = world.node("n0").stats().presence.local_ops;
        for _ in 0..50 {
            assert_eq!(offer(world, &running), None);
        }
        let writes = world.node("n0").stats().presence.local_ops - before;
        // Four a second renew the lease. Renewing every match would take a thousand.
        assert!(writes < 270, "{writes}");

        world.run_for(secs(29));
        assert!(matches!(status(world, "0"), MatchStatus::Matched(_)));
        world.run_for(secs(6));
        assert_eq!(status(world, "0"), MatchStatus::Idle);
    });
}

#[cfg(debug_assertions)]
#[test]
fn a_pass_does_not_read_the_offers_that_have_not_changed() {
    use headcount::actors::ServerOptions;
    use headcount_presence::internal::visited_entries;

    use super::servers::{duel, queue};

    const SERVERS: u64 = 300;
    run(|world| {
        let work = |world: &mut World| {
            world.run_for(secs(1));
            let before = visited_entries();
            world.run_for(secs(2));
            visited_entries() - before
        };
        let _servers: Vec<_> = on(world, "n0", async |it| {
            let serve = |at: u64| it.serve(ServerOptions::new(at.to_string())).unwrap();
            (0..SERVERS).map(serve).collect()
        });
        let without_passes = work(world);
        let _ann = queue(world, "n1", duel, "ann");
        let added = work(world).saturating_sub(without_passes);
        assert!(
            added < 5 * SERVERS,
            "twenty passes have read {added} entries"
        );
    });
}
