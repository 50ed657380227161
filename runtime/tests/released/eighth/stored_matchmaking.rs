//! `stored/counted.json` and `stored/cancelled.json`, which the `write_` functions made under the
//! release. Never write them anew.
//!
//! The first has the entries of a server that counts a pending assignment, and has room for one more.
//! The second has those of a ticket that was cancelled with `majority`, whose offer is `null`. The
//! matchmaker of a later release reads both during an upgrade. Neither the assignment nor the ticket
//! survives a restart, so the tests replace their ids with those of new ones.

use headcount::actors::{ActorError, Found, Matchmaking, ServerOptions};
use headcount::{ClusterPresence, HomeRequires, Presence as _};
use headcount_simulations::Simulation;
use serde::{Deserialize, Serialize};
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::{Entry, SECOND, read_json, simulation, text, until, write_json};

#[derive(Serialize, Deserialize)]
struct Counted {
    assignment: String,
    offer: Entry,
    mark: Entry,
}

#[derive(Serialize, Deserialize)]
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

fn with_majority() -> Simulation {
    simulation(1, 3).configure(|config| config.home_requires = HomeRequires::Majority)
}

fn queue(arena: &Matchmaking, player: &'static str) -> JoinHandle<Result<Found, ActorError>> {
    let pool = arena.pool("solo", 1);
    tokio::spawn(async move { pool.queue([player], 1500).await })
}

async fn ticket_of_ann(presence: &ClusterPresence) -> String {
    let open = Entry::wait_for_field(presence, "headcount:open_tickets:1:arena:ann").await;
    open.field.unwrap()
}

pub(super) fn write_counted() {
    run(simulation(1, 1), async |presence, arena| {
        let mut server = arena
            .serve(ServerOptions::new("127.0.0.1:7777").capacity(2))
            .unwrap();
        queue(&arena, "ann");
        let pending = server.recv().await.unwrap();
        // A server writes the mark when it waits for its next assignment.
        tokio::spawn(async move { server.recv().await });
        let key = format!("headcount:counted:1:arena:{}", pending.match_id());
        let counted = Counted {
            assignment: pending.match_id().into(),
            mark: Entry::wait_for_string(&presence, &key).await,
            offer: Entry::wait_for_field(&presence, "headcount:servers:1:arena").await,
        };
        write_json("counted.json", &counted);
    });
}

pub(super) fn write_cancelled() {
    run(with_majority(), async |presence, arena| {
        queue(&arena, "ann");
        let ticket = ticket_of_ann(&presence).await;
        sleep(5 * SECOND).await;
        assert_eq!(arena.cancel("ann").await, Ok(true));
        let mut entries = Vec::new();
        for category in ["offer", "cancelled"] {
            let key = format!("headcount:{category}:1:arena:{ticket}");
            entries.push(Entry::wait_for_string(&presence, &key).await);
        }
        write_json("cancelled.json", &Cancelled { ticket, entries });
    });
}

#[test]
fn an_assignment_that_a_server_of_the_release_counts_is_not_subtracted_again() {
    run(simulation(1, 1), async |presence, arena| {
        let Counted {
            assignment,
            offer,
            mut mark,
        } = read_json("counted.json");
        let inbox = async || {
            presence
                .smembers("headcount:inbox:1:arena:127.0.0.1:7777")
                .await
                .unwrap()
        };
        offer.restore(&presence).await;
        queue(&arena, "ann");
        queue(&arena, "bob");
        let first = until("an assignment", async || inbox().await.into_iter().next()).await;
        sleep(SECOND).await;
        assert_eq!(inbox().await.len(), 1);

        mark.key = mark.key.replace(&assignment, &text(&first));
        mark.restore(&presence).await;
        until("two assignments at once", async || {
            (inbox().await.len() == 2).then_some(())
        })
        .await;
    });
}

#[test]
fn a_null_offer_of_the_release_is_not_a_match_and_does_not_hide_the_cancellation() {
    run(with_majority(), async |presence, arena| {
        let Cancelled { ticket, entries } = read_json("cancelled.json");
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
