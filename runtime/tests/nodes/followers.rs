//! What the followers of a roster cost, and their limits.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Wake, Waker};

use futures::StreamExt as _;
use headcount::config::Limits;
use headcount::{Error, Node, block_on, call};
use runtime_harness::nodes::nodes;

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
fn following_a_hundred_players_takes_under_12_kb() {
    let short_names = bytes_per_follower(|player| format!("player-{player}"));
    let long_names = bytes_per_follower(|player| format!("{player:036}"));
    println!("bytes for each follower: {short_names}, or {long_names} with names of 36 bytes");
    assert!(short_names.max(long_names) < 12_000);
}

#[tokio::test]
async fn a_follower_whose_queue_overflows_reports_exactly_the_changes() {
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
    assert_eq!(
        messages.try_recv(),
        Ok(headcount::channel::Received::Message(7))
    );
}
