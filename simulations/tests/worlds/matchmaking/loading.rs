//! Assignments that stay pending while their server loads a map.

use headcount::actors::{Matchmaking, Pool, ServerOptions};
use headcount_simulations::World;
use serde_json::{Value, json};

use super::servers::{
    duel, follow, matchmaker_first, on, poll_detached, queue, run, serve, serve_with,
};
use crate::inspect::secs;
use crate::tasks::wait_for_task;

const POOLS: [fn(&Matchmaking) -> Pool; 2] = [duel, |it| it.pool("other", 2)];

fn execute(world: &mut World, command: &'static str, args: &[&str]) -> Value {
    let args: Vec<_> = args.iter().map(ToString::to_string).collect();
    on(world, "n2", async move |it| {
        it.execute(command, &args).await.unwrap()
    })
}

/// Offers a server for a second, as a Redis client does. Returns the id of its assignment.
fn offer(world: &mut World, capacity: usize, matches: &[String]) -> Option<String> {
    let server = json!({ "address": "s", "capacity": capacity, "matches": matches });
    let reply = execute(world, "offer", &[&server.to_string(), "1"]);
    let assignment: Value = serde_json::from_str(reply.as_str()?).unwrap();
    assignment["id"].as_str().map(str::to_owned)
}

#[test]
fn a_pending_assignment_takes_up_the_room_of_one_match() {
    run(|world| {
        let options = ServerOptions::new("s").capacity(3);
        let pending = serve_with(world, "n0", options, async |it| it);
        for party in 0..4 {
            let players = format!("a{party} b{party}");
            drop(queue(world, "n1", POOLS[party % 2], &players));
        }
        world.run_for(secs(2));
        assert_eq!(pending.borrow().len(), 3);
    });
}

#[test]
fn a_redis_client_gets_its_capacity_whether_or_not_it_lists_pending_assignments() {
    for lists_them in [true, false] {
        run(|world| {
            let mut pending = Vec::new();
            for party in 0..5 {
                drop(queue(world, "n1", duel, &format!("a{party} b{party}")));
                let listed = if lists_them { &pending[..] } else { &[] };
                pending.extend(offer(world, 3, listed));
                for id in &pending {
                    assert_eq!(execute(world, "extend", &[id]), true);
                }
            }
            assert_eq!(pending.len(), 3, "lists them: {lists_them}");
        });
    }
}

/// For some seconds, a lobby renews its tickets on `n1`, and a server extends its assignment.
fn load(world: &mut World, assignment: Option<&str>, seconds: usize) {
    for _ in 0..seconds {
        for player in ["ann", "bob"] {
            poll_detached(world, "n1", player);
        }
        if let Some(id) = assignment {
            execute(world, "extend", &[id]);
        }
        world.run_for(secs(1));
    }
}

/// Crashes the node that has the tickets and the matchmaker. Returns their pending assignment.
fn crash_while_loading(world: &mut World) -> String {
    for player in ["ann", "bob"] {
        poll_detached(world, "n0", player);
    }
    world.run_for(secs(1));
    let id = offer(world, 1, &[]).unwrap();
    assert_eq!(matchmaker_first(world)[0], "n0");
    world.crash("n0");
    load(world, Some(&id), 12);
    assert_eq!(execute(world, "extend", &[&id]), true, "it was withdrawn");
    id
}

#[test]
fn an_assignment_and_its_players_status_survive_a_crash_of_the_lobbys_node() {
    run(|world| {
        let states = follow(world, "n2", "ann");
        world.run_for(secs(1));
        let id = crash_while_loading(world);
        assert_eq!(execute(world, "start", &[&id]), true);
        world.run_for(secs(1));
        for player in ["ann", "bob"] {
            assert_eq!(poll_detached(world, "n1", player)["id"], id);
        }
        assert_eq!(states.take(), ["idle", "queued", "matched"]);
    });
}

#[test]
fn the_next_matchmaker_withdraws_an_assignment_if_a_player_cancels_or_queues_again() {
    for cancels in [true, false] {
        run(|world| {
            let id = crash_while_loading(world);
            let (code, _again) = if cancels {
                assert_eq!(execute(world, "cancel", &["ann"]), true);
                ("CANCELLED", None)
            } else {
                ("REPLACED", Some(queue(world, "n2", duel, "ann")))
            };
            world.run_for(secs(1));
            assert_eq!(execute(world, "start", &[&id]), false);
            assert_eq!(poll_detached(world, "n1", "ann")["code"], code);

            let cat = cancels.then(|| queue(world, "n2", duel, "cat"));
            let _matches = serve(world, "n2", ServerOptions::new("other"));
            world.run_for(secs(1));
            assert_eq!(poll_detached(world, "n1", "bob")["address"], "other");
            cat.map(|it| wait_for_task(world, it).unwrap());
        });
    }
}

#[test]
fn the_next_matchmaker_withdraws_an_assignment_whose_server_is_silent() {
    run(|world| {
        let id = crash_while_loading(world);
        let _matches = serve(world, "n2", ServerOptions::new("other"));
        load(world, None, 7);
        assert_eq!(execute(world, "start", &[&id]), false);
        assert_eq!(poll_detached(world, "n1", "ann")["address"], "other");
    });
}

#[test]
fn a_ticket_without_a_node_is_queued_until_it_expires_or_is_cancelled() {
    run(|world| {
        let [ann, bob] = ["ann", "bob"].map(|player| {
            poll_detached(world, "n0", player);
            follow(world, "n2", player)
        });
        world.run_for(secs(1));
        world.crash("n0");
        world.run_for(secs(4));
        assert_eq!([ann.take(), bob.take()], [["queued"], ["queued"]]);
        assert_eq!(execute(world, "cancel", &["ann"]), true);
        world.run_for(secs(1));
        assert_eq!(ann.take(), ["idle"]);
        world.run_for(secs(6));
        assert_eq!(bob.take(), ["idle"]);
    });
}
