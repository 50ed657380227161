//! Matchmaking, private events, and the operation of hosts.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::FutureExt as _;
use headcount::actors::{ActorError, FailedActor, Ticket, Update};

use super::battle::{Battle, Describe, End, IsBroken, Score, State, Whisper, ranked, sorted, ticket};
use super::{TIMEOUT, builder, start, two_nodes, until};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tickets_form_teams_by_a_rule_and_backfill_replaces_a_leaver() {
    let node = start(builder("a")).await;
    let battles = node.actors::<Battle>("battle").timeout(TIMEOUT);
    let _hosting = battles.host().await.unwrap();
    let pool = ranked(&battles);
    assert!(matches!(pool.submit(Ticket::new("no-mode", 1500)).await, Err(ActorError::Invalid { .. })));

    // The most even teams would put both healers together, so the rule leaves the second best.
    let (found, ..) = tokio::try_join!(
        pool.submit(ticket("ann", 1000, "healer").waited(Duration::from_secs(30))),
        pool.submit(ticket("bob", 1100, "tank")),
        pool.submit(ticket("cat", 1200, "tank")),
        pool.submit(ticket("dan", 1300, "healer")),
    )
    .unwrap();
    assert_eq!(sorted(found.teams), [["ann", "cat"], ["bob", "dan"]]);
    until("ann has a seat", async || battles.matches_of("ann").iter().map(|it| it.id()).eq([&*found.id])).await;

    let ann = battles.join(&found.id, "ann").await.unwrap();
    let (tickets, teams) = ann.ask(Describe).await.unwrap();
    let Ticket { rating, attributes, team, waited, .. } = tickets.iter().find(|it| it.players == ["ann"]).unwrap();
    assert_eq!((*rating, attributes["role"].as_str()), (1000, Some("healer")));
    assert!(*waited >= Duration::from_secs(30) && teams[*team].contains(&"cat".to_owned()));

    drop(battles.join(&found.id, "bob").await.unwrap());
    assert_eq!(pool.submit(ticket("eve", 1150, "tank")).await.unwrap().id, found.id);
    let eve = battles.join(&found.id, "eve").await.unwrap();
    assert_eq!(sorted(eve.ask(Describe).await.unwrap().1), [["ann", "cat"], ["dan", "eve"]]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_player_has_one_ticket_across_exclusive_pools() {
    let node = start(builder("a")).await;
    let battles = node.actors::<Battle>("battle").timeout(TIMEOUT);
    let _hosting = battles.host().await.unwrap();
    let pools = ["duel", "race"].map(|name| battles.pool(name, 2).exclusive());
    let tickets = pools.iter().map(|pool| Box::pin(pool.queue("ann", 1500)));
    let (replaced, ..) = futures::future::select_all(tickets).await;
    assert!(matches!(replaced, Err(ActorError::Replaced)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_private_event_reaches_only_its_player() {
    let node = start(builder("a")).await;
    let battles = node.actors::<Battle>("battle").timeout(TIMEOUT);
    let _hosting = battles.host().await.unwrap();
    let mut ann = battles.pool("open", 2).join("ann").await.unwrap();
    let mut bob = battles.pool("open", 2).join("bob").await.unwrap();
    bob.ask(Whisper("ann".into())).await.unwrap();
    assert_eq!(ann.recv().await, Some(Update::Event("secret".into())));
    assert_eq!(ann.recv().await, Some(Update::Event("public".into())));
    assert_eq!(bob.recv().await, Some(Update::Event("public".into())));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_host_creates_nothing_and_a_draining_one_hands_over_what_has_not_ended() {
    let (first, second) = two_nodes(builder).await;
    let battles = first.actors::<Battle>("battle").timeout(TIMEOUT);
    let hosting = battles.capacity(1).handover_timeout(TIMEOUT).host().await.unwrap();
    let battle = battles.create("one").await.unwrap();
    battle.ask(Score(0.1)).await.unwrap();
    let refused = battles.timeout(Duration::from_millis(300)).create("two").await;
    assert!(refused.is_err() && battles.get("two").node().is_none());

    let next = second.actors::<Battle>("battle").host().await.unwrap();
    assert!(hosting.drain().now_or_never().is_none());
    drop(hosting);
    until("the battle has moved", async || battle.node().is_some_and(|node| node.as_str() == "b")).await;
    assert_eq!(battle.ask(Score(0.2)).await, Ok(State { score: 0.1 + 0.2, moves: 1 }));
    battle.tell(End).unwrap();
    next.drain().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_actors_are_listed_restarted_and_discarded() {
    let node = start(builder("a")).await;
    let battles = node.actors::<Battle>("battle").timeout(TIMEOUT);
    let is_broken = IsBroken::default();
    let _hosting = battles.host_with(is_broken.clone()).await.unwrap();
    for id in ["one", "two"] {
        battles.create(id).await.unwrap().ask(Score(3.0)).await.unwrap();
    }
    is_broken.store(true, Ordering::SeqCst);
    until("both have failed", async || battles.failed().len() == 2).await;
    is_broken.store(false, Ordering::SeqCst);

    let FailedActor { kind, id, node: host, reason, .. } = &battles.failed()[0];
    assert_eq!((&**kind, &**id, host.as_str(), reason.contains("broken")), ("battle", "one", "a", true));
    assert!(matches!(battles.create("one").await, Err(ActorError::Failed { id, .. }) if id == "one"));
    assert_eq!((battles.restart("one").await, battles.discard("two")), (Ok(true), Ok(true)));
    assert_eq!((battles.restart("two").await, battles.discard("one")), (Ok(false), Ok(false)));
    assert_eq!(battles.get("one").ask(Score(1.0)).await.unwrap().score, 4.0);
    assert_eq!(battles.create("two").await.unwrap().ask(Score(1.0)).await.unwrap().score, 1.0);
}
