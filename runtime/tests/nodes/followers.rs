//! What the followers of a roster cost, and their limits.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Wake, Waker};
use std::time::Duration;

use futures::StreamExt as _;
use headcount::channel::Received;
use headcount::config::Limits;
use headcount::roster::Update;
use headcount::{Error, Node, Presence as _, Tracking as _, block_on, call};
use runtime_harness::nodes::nodes;
use serde_json::{Value, json};

async fn alone(configure: impl FnOnce(&mut Limits)) -> Node {
    let mut limits = Limits::default();
    configure(&mut limits);
    let [node] = nodes(limits).await;
    node
}

struct CountWakes(AtomicUsize);

impl Wake for CountWakes {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

#[tokio::test]
async fn a_change_wakes_only_its_followers() {
    let node = alone(|_| ()).await;
    let online = node.roster::<u32>("online");
    let wakes = Arc::new(CountWakes(AtomicUsize::new(0)));
    let counting = Waker::from(Arc::clone(&wakes));
    let _first = online.track("somebody", &1).await.unwrap();
    let mut followers = Vec::new();
    for index in 0..100 {
        let friends = [index, index + 1].map(|it| format!("player-{it}"));
        let mut follower = online.follow(friends).await.unwrap();
        while (follower.poll_next_unpin(&mut Context::from_waker(&counting))).is_ready() {}
        followers.push(follower);
    }
    let _stranger = online.track("stranger", &1).await.unwrap();
    let _elsewhere = node.roster("other").track("player-7", &1).await.unwrap();
    assert_eq!(wakes.0.load(Ordering::Relaxed), 0);
    let _friend = online.track("player-7", &1).await.unwrap();
    assert_eq!(wakes.0.load(Ordering::Relaxed), 2);
}

/// The memory that a follower of 100 players keeps, if all are online and each has 100 followers.
fn bytes_per_follower(name: impl Fn(usize) -> String) -> i64 {
    const PLAYERS: usize = 200;
    let node = block_on(Node::builder("alone").listen("127.0.0.1:0").start()).unwrap();
    let online = node.roster::<String>("online");
    let status = "in the lobby".to_owned();
    let track = |player| block_on(online.track(name(player), &status)).unwrap();
    let _players: Vec<_> = (0..PLAYERS).map(track).collect();
    assert_eq!(block_on(online.count()), Ok(PLAYERS));
    let mut followers = Vec::new();
    let memory = allocation_counter::measure(|| {
        for player in 0..PLAYERS {
            let friends = (1..=100).map(|it| name((player + 7 * it) % PLAYERS));
            let mut follower = block_on(online.follow(friends)).unwrap();
            assert_eq!(follower.try_recv().unwrap().count, 100);
            followers.push(follower);
        }
    });
    memory.bytes_current / i64::try_from(PLAYERS).unwrap()
}

#[test]
fn following_a_hundred_players_takes_under_4_kb() {
    let short_names = bytes_per_follower(|player| format!("player-{player}"));
    let long_names = bytes_per_follower(|player| format!("{player:036}"));
    println!("bytes for each follower: {short_names}, or {long_names} with names of 36 bytes");
    assert!(short_names.max(long_names) < 4_000);
}

#[tokio::test]
async fn a_follower_with_more_changes_than_a_watch_queues_reports_exactly_the_changes() {
    let node = alone(|limits| limits.watcher_queue = 2).await;
    let online = node.roster::<u32>("online");
    let _unchanged = online.track("a", &1).await.unwrap();
    let (leaving, changing) = (online.track("b", &1).await, online.track("c", &1).await);
    let mut follower = online.follow(["a", "b", "c", "d"]).await.unwrap();
    assert_eq!(follower.try_recv().unwrap().count, 3);
    drop(leaving);
    changing.as_ref().unwrap().set_meta(&2).unwrap();
    let _arriving = online.track("d", &1).await.unwrap();
    let update = follower.try_recv().unwrap();
    assert!(
        update.players.keys().eq(["c", "d"]) && update.arrived == ["d"] && update.gone == ["b"]
    );
}

#[tokio::test]
async fn a_player_who_is_removed_and_added_between_two_updates_is_gone_only_if_they_have_left() {
    let node = alone(|_| ()).await;
    let online = node.roster::<()>("online");
    let _stays = online.track("stays", &()).await.unwrap();
    let leaves = online.track("leaves", &()).await.unwrap();
    let mut follower = online.follow(["stays", "leaves"]).await.unwrap();
    assert_eq!(follower.try_recv().unwrap().count, 2);
    for player in ["stays", "leaves"] {
        follower.remove(player);
        follower.add(player).unwrap();
    }
    drop(leaves);
    let update = follower.try_recv().unwrap();
    assert!(update.arrived.is_empty() && update.gone == ["leaves"] && update.count == 1);
    assert!(follower.try_recv().is_err());
}

#[tokio::test]
async fn followers_are_refused_beyond_the_limits_and_give_their_share_back() {
    let node = alone(|limits| (limits.max_watches, limits.max_memory_bytes) = (2, 1 << 20)).await;
    let online = node.roster::<()>("online");
    let mut first = online.follow(["alice"]).await.unwrap();
    let second = online.follow(["alice"]).await.unwrap();
    assert!(matches!(
        online.follow(["alice"]).await,
        Err(Error::TooMany { .. })
    ));
    drop(second);
    assert!(matches!(
        first.add("x".repeat(Limits::default().max_value_bytes)),
        Err(Error::TooLarge { .. })
    ));

    let crowd = (0..100_000).map(|player| player.to_string());
    assert!(matches!(
        online.follow(crowd.clone()).await,
        Err(Error::OutOfMemory { .. })
    ));
    let refusal = crowd.map(|player| first.add(player)).find(Result::is_err);
    assert!(matches!(refusal, Some(Err(Error::OutOfMemory { .. }))));
    drop(first);
    assert_eq!(node.stats().presence.watches, 0);
    assert!(online.track("alice", &()).await.is_ok());
}

#[test]
fn a_game_loop_uses_a_roster_and_a_channel_without_a_runtime() {
    let node = block_on(Node::builder("alone").listen("127.0.0.1:0").start()).unwrap();
    let (room, chat) = (node.roster::<u32>("room"), node.channel::<u32>("chat"));
    let mut friends = block_on(room.follow(["alice"])).unwrap();
    let mut messages = block_on(chat.subscribe()).unwrap();
    let (name, level) = (String::from("alice"), 7);
    let (mut admitting, mut seat) = (call!(room.try_track(&name, &level, 6)), None);
    crate::wait::blocking_until("she is admitted", || {
        seat = admitting.poll();
        seat.is_some()
    });
    let seat = seat.unwrap().unwrap().unwrap();
    seat.set_meta(&8).unwrap();
    assert_eq!(
        friends.try_recv().unwrap().players["alice"][0].meta,
        Some(8)
    );
    call!(chat.publish(&level)).detach();
    assert_eq!(messages.try_recv(), Ok(Received::Message(7)));
}

#[tokio::test]
async fn json_updates_equal_the_typed_ones() {
    let node = alone(|_| ()).await;
    let online = (node.roster::<Value>("online")).reconnect_window(Duration::from_secs(60));
    let names = ["ann", "\"b\\o\nb\u{2028}", "zoë"];
    let mut followers =
        [online.follow(names).await, online.follow(names).await].map(Result::unwrap);
    let mut watches = [online.watch().await, online.watch().await].map(Result::unwrap);
    let mut compare = async || {
        let ([follower, json_follower], [watch, json_watch]) = (&mut followers, &mut watches);
        let typed = [follower.recv().await, watch.recv().await];
        let forwarded = [
            json_follower.recv_json().await,
            json_watch.recv_json().await,
        ];
        assert_eq!(typed[0], typed[1]);
        for (typed, forwarded) in typed.into_iter().zip(forwarded) {
            let expected = serde_json::to_string(&typed.unwrap()).unwrap();
            assert_eq!(forwarded.unwrap().to_string(), expected);
        }
    };
    let mut guards = Vec::new();
    for name in names.iter().chain(&names[..1]) {
        guards.push(online.track(name, &json!({ "text": name })).await.unwrap());
        compare().await;
    }
    guards[1].update(&json!([1.5, null])).await.unwrap();
    compare().await;
    drop(guards.pop());
    compare().await;
    guards.remove(2).end().await.unwrap();
    compare().await;
}

#[tokio::test]
async fn a_value_that_is_not_valid_json_is_not_forwarded() {
    const INJECTION: &str = r#"1}],"eve":[{"meta":2"#;
    let node = alone(|_| ()).await;
    let _ann = node
        .presence()
        .track("online", "ann", INJECTION)
        .await
        .unwrap();
    let mut follower = node.roster::<u32>("online").follow(["ann"]).await.unwrap();
    let update: Update<u32> =
        serde_json::from_str(&follower.recv_json().await.unwrap().to_string()).unwrap();
    assert!(update.players.keys().eq(["ann"]) && update.players["ann"][0].meta.is_none());

    let mut messages = node.channel::<u32>("chat").subscribe().await.unwrap();
    for text in [INJECTION, r#"{"new": true}"#] {
        node.presence().publish("chat", text).await.unwrap();
    }
    assert!(matches!(
        messages.recv_json().await,
        Some(Received::Undecodable(_))
    ));
    let next = messages.recv_json().await;
    assert!(matches!(next, Some(Received::Message(it)) if it.get() == r#"{"new": true}"#));
}

#[test]
fn a_change_is_read_and_encoded_once_for_all_followers() {
    let node = block_on(Node::builder("alone").listen("127.0.0.1:0").start()).unwrap();
    let online = node.roster::<String>("online");
    let star = block_on(online.track("star", &String::new())).unwrap();
    let mut fans = [(); 100].map(|()| block_on(online.follow(["star"])).unwrap());
    let mut forward = || fans.each_mut().map(|it| block_on(it.recv_json()).unwrap());
    forward();
    let status = "x".repeat(100_000);
    star.set_meta(&status).unwrap();
    let memory = allocation_counter::measure(|| drop(forward()));
    assert!(memory.bytes_total < 10 * status.len() as u64, "{memory:?}");
}

#[test]
fn a_follower_that_never_reads_takes_no_more_memory_and_misses_nothing() {
    let node = block_on(Node::builder("alone").listen("127.0.0.1:0").start()).unwrap();
    let online = node.roster::<u32>("online");
    let ann = block_on(online.track("ann", &0)).unwrap();
    let mut followers = [(); 101].map(|()| block_on(online.follow(["ann"])).unwrap());
    for follower in &mut followers {
        follower.try_recv().unwrap();
    }
    let memory = allocation_counter::measure(|| {
        for level in 1..=5_000 {
            ann.set_meta(&level).unwrap();
            followers[0].try_recv().unwrap();
        }
    });
    // A list of all changes would take 2 MB.
    assert!(memory.bytes_current < 1_000_000, "{memory:?}");
    let update = followers[1].try_recv().unwrap();
    assert_eq!(update.players["ann"][0].meta, Some(5_000));
}

/// Each thread writes one player and follows all, so another thread often dispatches its write.
#[test]
fn a_follower_has_its_own_threads_write_at_once_while_others_write_and_follow() {
    let node = block_on(Node::builder("alone").listen("127.0.0.1:0").start()).unwrap();
    let (online, names) = (node.roster::<u32>("online"), ["a", "b", "c", "d"]);
    let play = |name: &str| {
        let me = block_on(online.track(name, &0)).unwrap();
        let mut follower = block_on(online.follow(names)).unwrap();
        for level in 1..2_000 {
            if level % 50 == 0 {
                follower = block_on(online.follow(names)).unwrap();
            }
            me.set_meta(&level).unwrap();
            assert_eq!(
                follower.try_recv().unwrap().players[name][0].meta,
                Some(level)
            );
        }
    };
    std::thread::scope(|scope| {
        for name in names {
            scope.spawn(move || play(name));
        }
    });
    assert_eq!(node.stats().presence.watches, 0);
}
