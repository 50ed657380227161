//! Which of a player's exclusive tickets replaces which.

use headcount::Presence as _;
use headcount::actors::{ActorError, Matchmaking, Pool, ServerOptions};
use headcount_simulations::World;

use super::servers::{Queued, on, queue, run, serve};
use crate::inspect::secs;
use crate::tasks::{spawn, wait_for_task};

fn ranked(matchmaking: &Matchmaking) -> Pool {
    matchmaking.pool("ranked", 2).exclusive()
}

fn casual(matchmaking: &Matchmaking) -> Pool {
    matchmaking.pool("casual", 2).exclusive()
}

/// Queues a party at the same instant as the other calls with this `at`.
fn queue_at(
    world: &mut World,
    node: &str,
    at: std::time::Duration,
    pool: fn(&Matchmaking) -> Pool,
    party: [&'static str; 2],
) -> Queued {
    let delay = at.saturating_sub(world.now());
    spawn(world, node, async move |node| {
        tokio::time::sleep(delay).await;
        pool(&node.matchmaking("arena")).queue(party, 0).await
    })
}

#[test]
fn of_two_overlapping_parties_that_queue_at_once_exactly_one_is_matched() {
    run(|world| {
        let _matches = serve(world, "n2", ServerOptions::new("s").capacity(99));
        for other_pool in [ranked, casual].repeat(4) {
            let at = world.now() + secs(1) / 2;
            let queued = [
                queue_at(world, "n0", at, ranked, ["ann", "bob"]),
                queue_at(world, "n1", at, other_pool, ["bob", "ann"]),
            ];
            let mut errors = queued.map(|task| wait_for_task(world, task).err());
            errors.sort_by_key(Option::is_some);
            assert_eq!(errors, [None, Some(ActorError::Replaced)]);
        }
    });
}

#[test]
fn a_refused_ticket_replaces_no_other() {
    let refused_pools: [fn(&Matchmaking) -> Pool; 3] = [
        |it| casual(it).teams(2),
        |it| ranked(it).teams(2),
        |it| it.pool("other", 2).exclusive().rule("unknown"),
    ];
    run(|world| {
        let [ann, _] = ["ann", "bob"].map(|it| queue(world, "n0", ranked, it));
        let _cat = queue(world, "n0", casual, "cat");
        for pool in refused_pools {
            let refused = queue(world, "n1", pool, "ann");
            let refused = wait_for_task(world, refused);
            assert!(
                matches!(refused, Err(ActorError::Invalid { .. })),
                "{refused:?}"
            );
        }
        let _matches = serve(world, "n2", ServerOptions::new("s"));
        assert_eq!(wait_for_task(world, ann).unwrap().players, ["ann", "bob"]);
    });
}

#[test]
fn the_later_ticket_wins_within_a_millisecond_and_with_a_slow_clock() {
    run(|world| {
        world.set_clock("n1", -900);
        let earlier = queue(world, "n0", ranked, "ann");
        let _later = queue(world, "n1", casual, "ann");
        assert_eq!(wait_for_task(world, earlier), Err(ActorError::Replaced));

        let _matches = serve(world, "n2", ServerOptions::new("s").capacity(99));
        on(world, "n0", async |it| {
            let pools = [ranked(&it), casual(&it), ranked(&it)];
            let queued = pools.iter().map(|pool| pool.queue(["bob", "cat"], 0));
            let outcomes = futures::future::join_all(queued).await;
            let matched: Vec<_> = outcomes.iter().map(Result::is_ok).collect();
            assert_eq!(matched, [false, false, true]);
        });
    });
}

#[test]
fn an_earlier_ticket_is_not_matched_while_the_later_one_awaits_its_matchmaker() {
    run(|world| {
        let _cat = queue(world, "n2", casual, "cat");
        let earlier = queue(world, "n0", ranked, "ann bob");
        world.slow_link("n1", "n2", secs(1) / 4..secs(1) / 3);
        let _matches = serve(world, "n0", ServerOptions::new("s"));
        let later = queue(world, "n1", casual, "ann");
        assert_eq!(wait_for_task(world, earlier), Err(ActorError::Replaced));
        wait_for_task(world, later).unwrap();
    });
}

#[test]
fn a_stored_register_without_an_order_replaces_no_later_ticket() {
    run(|world| {
        // Release 0.1.4 stores only the ticket's id.
        let store = async |it: headcount::ClusterPresence| {
            it.set("headcount:ticket:1:arena:ann", "earlier").await
        };
        world.on("n1", store).unwrap();
        world.run_for(secs(1) / 2);
        let ann = queue(world, "n0", ranked, "ann");
        world.run_for(secs(1));
        assert!(!ann.is_finished());
    });
}
