//! `0.1.7/counted.json` and `0.1.7/cancelled.json`: the entries of offers.
//!
//! The first has those of a server that counts a pending assignment, and has room for one more. The
//! second has those of a ticket that was cancelled with `majority`, whose offer is `null`. Neither the
//! assignment nor the ticket survives a restart, so the tests replace their ids with those of new ones.

use headcount::actors::{ActorError, Found, Matchmaking};
use headcount::{ClusterPresence, Presence as _};
use headcount_simulations::Simulation;
use serde::Deserialize;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use crate::fixtures::{Entry, read_json, text};
use crate::nodes::{SECOND, simulation, until};

#[derive(Deserialize)]
struct Counted {
    assignment: String,
    offer: Entry,
    mark: Entry,
}

#[derive(Deserialize)]
struct Cancelled {
    ticket: String,
    entries: Vec<Entry>,
}

fn run(
    simulation: Simulation,
    scenario: impl AsyncFnOnce(ClusterPresence, Matchmaking) + Send + 'static,
) {
    simulation.run(|world| {
        world.start_all();
        let arena = world.node("n0").matchmaking("arena");
        world.on("n0", async move |presence| scenario(presence, arena).await);
    });
}

fn queue(arena: &Matchmaking, player: &'static str) -> JoinHandle<Result<Found, ActorError>> {
    let pool = arena.pool("solo", 1);
    tokio::spawn(async move { pool.queue([player], 1500).await })
}

async fn ticket_of_ann(presence: &ClusterPresence) -> String {
    let tickets = async || {
        presence
            .hgetall("headcount:open_tickets:1:arena:ann")
            .await
            .unwrap()
    };
    until("ann has a ticket", async || !tickets().await.is_empty()).await;
    text(&tickets().await[0].0)
}

#[test]
fn an_assignment_that_the_stored_server_counts_is_not_subtracted_again() {
    run(simulation(1, 1), async |presence, arena| {
        let Counted {
            assignment,
            offer,
            mut mark,
        } = read_json("0.1.7/counted.json");
        let inbox = async || {
            presence
                .smembers("headcount:inbox:1:arena:127.0.0.1:7777")
                .await
                .unwrap()
        };
        offer.restore(&presence).await;
        queue(&arena, "ann");
        queue(&arena, "bob");
        until("there is an assignment", async || !inbox().await.is_empty()).await;
        let first = inbox().await.into_iter().next().unwrap();
        sleep(SECOND).await;
        assert_eq!(inbox().await.len(), 1);

        mark.key = mark.key.replace(&assignment, &text(&first));
        mark.restore(&presence).await;
        until("there are two assignments at once", async || {
            inbox().await.len() == 2
        })
        .await;
    });
}

#[test]
fn a_null_offer_is_not_a_match_and_does_not_hide_the_cancellation() {
    run(simulation(1, 3), async |presence, arena| {
        let Cancelled { ticket, entries } = read_json("0.1.7/cancelled.json");
        let ann = queue(&arena, "ann");
        // The matchmaker has yet to start, so it finds the entries as a successor would.
        let new = ticket_of_ann(&presence).await;
        for mut entry in entries {
            entry.key = entry.key.replace(&ticket, &new);
            entry.restore(&presence).await;
        }
        let outcome = ann.await.unwrap();
        assert!(
            matches!(&outcome, Err(ActorError::Cancelled { player, .. }) if player == "ann"),
            "{outcome:?}"
        );
    });
}
