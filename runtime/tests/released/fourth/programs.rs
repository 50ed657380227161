//! Small programs that use what the release added to the library and to the simulations.

use std::time::Duration;

use headcount::{
    ClientError, ClusterKey, DisconnectReason, Emitter, Error, History, HistoryEvent, HistoryMessage,
    HistorySubscription, LeaderboardEntry, LocalPresence, MemberState, MessageId, PlayerSession, Players,
    Presence as _, RequestError, StatusChange, StatusChanges, VERSION,
};
use headcount_simulations::{Simulation, generator, isolation, seeds};

use super::{TIMEOUT, builder, standings, start, two_nodes, until};

async fn next_message(subscription: &mut HistorySubscription) -> HistoryMessage {
    match subscription.recv().await {
        Some(HistoryEvent::Message(message)) => message,
        other => panic!("{other:?} is not a message"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_subscriber_resumes_a_history_on_another_node() {
    let (first, second) = two_nodes(builder).await;
    let chat: History = first.presence().history("guild:7").max_len(200).max_age(Duration::from_secs(86_400));
    let seen = chat.publish("one").await.unwrap();
    let missed = chat.publish("two").await.unwrap();
    let after: MessageId = seen.to_string().parse().unwrap();
    assert!(after == seen && seen < missed);

    let mut resumed = second.presence().history("guild:7").subscribe(Some(after)).await.unwrap();
    let live = chat.publish("three").await.unwrap();
    for expected in [(missed, "two".into()), (live, "three".into())] {
        let HistoryMessage { id, payload, .. } = next_message(&mut resumed).await;
        assert_eq!((id, payload), expected);
    }
}

#[tokio::test]
async fn a_history_is_trimmed_and_cleared() {
    let presence = LocalPresence::new();
    let chat = presence.history("guild:7").max_len(2);
    let first = chat.publish("one").await.unwrap();
    for message in ["two", "three", "four"] {
        chat.publish(message).await.unwrap();
    }
    assert_eq!(chat.recent(10).unwrap().into_iter().map(|it| it.payload).collect::<Vec<_>>(), ["three", "four"]);
    let mut late = chat.subscribe(Some(first)).await.unwrap();
    assert!(matches!(late.recv().await, Some(HistoryEvent::Gap)));
    assert_eq!(next_message(&mut late).await.payload, "three");
    chat.clear().await.unwrap();
    assert!(chat.recent(10).unwrap().is_empty());

    assert!(matches!(chat.max_len(0).publish("five").await, Err(Error::InvalidHistory { .. })));
    assert!(matches!("yesterday".parse::<MessageId>(), Err(Error::InvalidHistory { .. })));
    let id: MessageId = "1798267644000-2".parse().unwrap();
    assert_eq!(serde_json::to_string(&id).unwrap(), r#""1798267644000-2""#);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_account_has_one_session_and_friends_see_its_status() {
    let (first, second) = two_nodes(builder).await;
    let players: Players = first.players();
    let desktop: PlayerSession = players.login("alice", "in the lobby").await.unwrap();
    let mut friends: StatusChanges = players.follow(["alice", "bob"]).unwrap();
    let Some(StatusChange { account, status, .. }) = friends.recv().await else { panic!("the node runs") };
    assert_eq!((&*account, status), ("alice", Some("in the lobby".into())));
    desktop.set_status("in a match").unwrap();
    assert_eq!(friends.recv().await.unwrap().status.unwrap(), "in a match");
    assert_eq!(Vec::from_iter(players.online(["alice", "bob"]).unwrap()), [("alice".into(), "in a match".into())]);

    until("b sees alice", async || second.players().online("alice").unwrap().len() == 1).await;
    let phone = second.players().login("alice", "on her phone").await.unwrap();
    assert_eq!(desktop.ended().await, DisconnectReason::Replaced);
    assert_eq!((desktop.is_current(), phone.is_current()), (false, true));
    second.leave().await;
    assert_eq!(phone.ended().await, DisconnectReason::NodeStopped);
    while friends.recv().await.unwrap().status.is_some() {}
}

#[tokio::test]
async fn a_socket_reports_why_it_was_disconnected() {
    let node = start(builder("a")).await;
    let rooms = node.rooms("/").await.unwrap();
    let mut alice = rooms.connect("alice", "").await.unwrap();
    assert_eq!(alice.disconnect_reason(), None);
    rooms.all().disconnect().await.unwrap();
    while alice.recv().await.is_some() {}
    assert_eq!(alice.disconnect_reason(), Some(DisconnectReason::Requested));
}

#[tokio::test]
async fn leaderboards_keep_the_summed_latest_or_best_score() {
    let node = start(builder("a")).await;
    let points = node.leaderboard("points").await.unwrap();
    for (for_match, score, [summed, latest, best]) in [("m1", 2.5, [2.5; 3]), ("m2", 1.25, [3.75, 1.25, 2.5])] {
        for score in [score, 100.0] {
            assert_eq!(points.add("summed", for_match, score).await, Ok(summed));
            assert_eq!(points.set("latest", for_match, score).await, Ok(latest));
            assert_eq!(points.keep_best("best", for_match, score).await, Ok(best));
        }
    }
    assert_eq!(standings(&points), ["1 summed 3.75", "2 best 2.5", "3 latest 1.25"]);
    assert_eq!(points.add("summed", "m3", f64::NAN).await, Err(Error::NotANumber));
    let json = serde_json::to_value(points.place("summed").unwrap()).unwrap();
    assert_eq!((json["points"].as_i64(), json["score"].as_f64()), (Some(4), Some(3.75)));

    let laps = node.leaderboard("laps").await.unwrap().lowest_first();
    for (player, race, time) in [("ann", "r1", 61.25), ("bob", "r1", 62.5), ("cat", "r1", 59.75), ("ann", "r2", 64.0)] {
        laps.keep_best(player, race, time).await.unwrap();
    }
    assert_eq!(standings(&laps), ["1 cat 59.75", "2 ann 61.25", "3 bob 62.5"]);
    let [LeaderboardEntry { place, player, points, score, .. }, _] = &laps.among(["bob", "ann", "dan"])[..] else { panic!() };
    assert_eq!((*place, &**player, *points, *score), (1, "ann", 61, 61.25));
}

#[tokio::test]
async fn a_new_season_starts_from_zero() {
    let node = start(builder("a")).await;
    let week = node.leaderboard("week").await.unwrap();
    week.award("alice", "m1", 900).await.unwrap();
    node.presence().del("week").await.unwrap();
    assert_eq!(week.award("alice", "m2", 1).await, Ok(1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_new_names_work() {
    let key = ClusterKey::generate();
    let (first, _second) = two_nodes(|name| builder(name).keys([key.clone()]).detection_time(Duration::from_secs(15))).await;
    assert_eq!(first.presence().atomic().incr("tickets").await, Ok(1));
    assert!(first.timed_out().is_empty());
    let version = async || first.member_details().iter().any(|peer| peer.version.as_deref() == Some(VERSION));
    until("the peer's version is known", version).await;

    let emitter = Emitter::connect_with_key("headcount", key, [first.me().addr.to_string()]).await.unwrap();
    assert_eq!(emitter.timeout(TIMEOUT).all().broadcast("hello").await, Ok(0));
    let _: headcount::Requests = first.requests().timeout(TIMEOUT);
    let _: fn(&RequestError) -> bool = RequestError::may_have_been_executed;
    let _: fn(&ClientError) -> bool = ClientError::may_have_been_executed;
    let stats = first.stats().presence;
    assert_eq!((stats.resp_refused, stats.differing_rows), (0, 0));
    #[cfg(feature = "resp")]
    assert!(!first.reload_tls().unwrap());
}

#[test]
fn a_simulated_firewall_rejects_traffic_until_it_is_healed() {
    let _: fn() -> Option<std::ops::Range<u64>> = seeds::from_env;
    Simulation::of(["a", "b"]).seed(7).run(|world| {
        world.start_all();
        world.settle();
        let is_replicated = |world: &headcount_simulations::World| {
            world.read("b", async |presence| presence.sismember("lobby", "alice").await).unwrap()
        };
        world.reject_tcp("a", "b");
        world.reject_tcp("b", "a");
        world.on("a", async |presence| presence.sadd("lobby", "alice").await).unwrap();
        world.reject("a", "b");
        world.reject("b", "a");
        world.until("b is down", TIMEOUT, |world| world.state_of("b", "a") != Some(MemberState::Up));
        assert!(!is_replicated(world));
        world.heal();
        world.until("b knows alice", TIMEOUT, is_replicated);
    });
}
