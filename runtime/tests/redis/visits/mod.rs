//! Sessions that are away, kicks and offline events, where Redis or a node fails.

mod checker;
mod declared_keys;
mod faulty_redis;
mod npm;
mod resumes;
mod servers;

use std::collections::BTreeMap;
use std::time::Duration;

use headcount::backend::redis::{RedisBuilder, RedisNode};
use headcount::roster::{Cause, OfflineEvents};
use headcount::{DisconnectReason, Import, Node, Presence as _, Roster};
use runtime_harness::nodes::{config, join};

use crate::proxy::Proxy;
use crate::redis_server::{DEADLINE, SHORT_LEASE, Server, until};
use crate::stored_rosters::PREFIX;

const LONG: Duration = Duration::from_mins(10);
const SECOND: Duration = Duration::from_secs(1);

async fn start(name: &str, options: RedisBuilder) -> RedisNode {
    Box::pin(Node::builder(name).redis(options).start())
        .await
        .unwrap()
}

async fn start_sweeper(server: &Server) -> RedisNode {
    start("sweeper", server.options().lease(SHORT_LEASE)).await
}

fn table(node: &RedisNode) -> Roster<u32> {
    node.roster("table").reconnect_window(LONG).report_offline()
}

/// Waits until a player's sessions are these, each given by whether it is away.
async fn until_away(roster: &Roster<u32>, player: &str, away: &[bool]) {
    until("the sessions are as expected", async || {
        let sessions = roster.get(player).await;
        sessions.is_ok_and(|all| all.iter().map(|it| &it.away).eq(away))
    })
    .await;
}

async fn handle(events: &mut OfflineEvents) -> (String, Cause, Option<u32>) {
    let event = tokio::time::timeout(DEADLINE, events.recv())
        .await
        .unwrap()
        .unwrap();
    let seen = (event.key().to_owned(), event.cause(), event.meta());
    event.ack().await.unwrap();
    seen
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_crashed_server_s_seats_last_for_their_window_and_only_those_events_have_metadata() {
    let server = Server::start().await;
    let (crashed, sweeper) = (
        start("crashed", server.options()).await,
        start_sweeper(&server).await,
    );
    let _guards = [
        table(&crashed).track("kept", &1).await.unwrap(),
        table(&crashed)
            .reconnect_window(SECOND)
            .track("window", &2)
            .await
            .unwrap(),
        table(&crashed)
            .reconnect_window(Duration::ZERO)
            .track("no window", &3)
            .await
            .unwrap(),
    ];
    crashed.kill();
    server.expire_lease("crashed").await;
    let table = table(&sweeper);
    let mut events = table.offline(SECOND).await.unwrap();
    let mut reported = [handle(&mut events).await, handle(&mut events).await];
    reported.sort_by_key(|it| it.2);
    let gone = |player: &str, meta| (player.to_owned(), Cause::ServerGone, meta);
    assert_eq!(reported, [gone("no window", None), gone("window", Some(2))]);
    until_away(&table, "kept", &[true]).await;
    assert!(table.try_track("other", &0, 1).await.unwrap().is_none());
    let _seat = table.try_track("kept", &4, 1).await.unwrap().unwrap();
    until_away(&table, "kept", &[false]).await;
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_server_that_returns_takes_its_sessions_back_unless_they_were_dropped_or_kicked() {
    let server = Server::start().await;
    let proxy = Proxy::start(&server).await;
    let (cut_off, sweeper) = (
        start("cut-off", proxy.options()).await,
        start_sweeper(&server).await,
    );
    let (here, there) = (table(&cut_off), table(&sweeper));
    let track = async |player| here.track(player, &1).await.unwrap();
    let (stays, dropped, kicked) = (
        track("stays").await,
        track("dropped").await,
        track("kicked").await,
    );
    proxy.set_down(true);
    server.expire_lease("cut-off").await;
    for player in ["stays", "dropped", "kicked"] {
        until_away(&there, player, &[true]).await;
    }
    drop(dropped);
    assert_eq!(there.kick_with_reason("kicked", "cheating").await, Ok(1));
    proxy.set_down(false);

    assert_eq!(kicked.ended().await, DisconnectReason::Requested);
    assert_eq!(kicked.kick_reason(), Some("cheating"));
    until_away(&there, "stays", &[false]).await;
    stays.update(&2).await.unwrap();
    until_away(&here, "dropped", &[true]).await;
    until_away(&here, "kicked", &[]).await;
    let finite = ["ZCOUNT", &format!("{PREFIX}deadlines"), "0", "(+inf"];
    let deadlines = server.other(&finite).await;
    assert_eq!(deadlines, redis::Value::Int(1));
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_server_that_returns_does_not_restore_a_replaced_session_although_the_new_one_has_ended()
{
    let server = Server::start().await;
    let proxy = Proxy::start(&server).await;
    let (cut_off, sweeper) = (
        start("cut-off", proxy.options()).await,
        start_sweeper(&server).await,
    );
    let (here, there) = (table(&cut_off).exclusive(), table(&sweeper).exclusive());
    let old = here.track("ann", &1).await.unwrap();
    proxy.set_down(true);
    server.expire_lease("cut-off").await;
    until_away(&there, "ann", &[true]).await;
    there.track("ann", &2).await.unwrap().end().await.unwrap();

    proxy.set_down(false);
    let reason = tokio::time::timeout(DEADLINE, old.ended()).await;
    assert_eq!(reason, Ok(DisconnectReason::Replaced));
    assert_eq!(there.count().await, Ok(0));
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_logout_during_an_outage_is_reported_after_it() {
    let server = Server::start().await;
    let proxy = Proxy::start(&server).await;
    let (cut_off, sweeper) = (
        start("cut-off", proxy.options()).await,
        start_sweeper(&server).await,
    );
    let ann = cut_off
        .roster::<u32>("online")
        .report_offline()
        .track("ann", &1)
        .await;
    let mut events = sweeper
        .roster::<u32>("online")
        .offline(SECOND)
        .await
        .unwrap();
    proxy.set_down(true);
    server.expire_lease("cut-off").await;
    assert_eq!(
        handle(&mut events).await,
        ("ann".into(), Cause::ServerGone, None)
    );
    drop(ann);
    proxy.set_down(false);
    assert_eq!(
        handle(&mut events).await,
        ("ann".into(), Cause::Dropped, Some(1))
    );
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_full_redis_keeps_seats_executes_kicks_and_reports_players_without_their_metadata() {
    let server = Server::start().await;
    let node = start("a", server.options()).await;
    let table = table(&node);
    let (ann, bob) = (
        table.track("ann", &1).await.unwrap(),
        table.track("bob", &2).await.unwrap(),
    );
    server.other(&["CONFIG", "SET", "maxmemory", "1"]).await;
    drop(ann);
    until_away(&table, "ann", &[true]).await;
    assert_eq!(table.kick("bob").await, Ok(1));
    assert_eq!(bob.ended().await, DisconnectReason::Requested);
    let mut events = table.offline(SECOND).await.unwrap();
    assert_eq!(
        handle(&mut events).await,
        ("bob".into(), Cause::Ended, None)
    );
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_seat_outlasts_a_leave_during_which_redis_refuses_to_mark_it_as_away() {
    let (server, options) = Server::with_minimal_acl().await;
    let node = start("a", options.clone()).await;
    let _ann = table(&node).track("ann", &1).await.unwrap();
    let deadlines = format!("{PREFIX}deadlines");
    server.other(&["SET", &deadlines, "another type"]).await;
    node.leave().await.unwrap();
    server.other(&["DEL", &deadlines]).await;
    let sweeper = start("sweeper", options.lease(SHORT_LEASE)).await;
    until_away(&table(&sweeper), "ann", &[true]).await;
}

/// The time of an end is an upper bound, which grows with the delay of its batch.
#[macro_harness::needs_redis]
#[tokio::test]
async fn the_mark_is_that_of_a_server_s_last_drop_although_an_earlier_one_was_delayed() {
    let server = Server::start().await;
    let node = start("a", server.options()).await;
    let table = table(&node).reconnect_window(Duration::ZERO);
    let last = table.track("ann", &2).await.unwrap();
    drop(table.track("ann", &1).await.unwrap());
    until_away(&table, "ann", &[false]).await;
    let (data, key) = (node.presence(), format!("{PREFIX}m:table"));
    let (field, mark) = data.hgetall(&key).await.unwrap().remove(0);
    let mut words: Vec<_> = str::from_utf8(&mark).unwrap().split(' ').collect();
    let delayed = (words[2].parse::<u64>().unwrap() + 60_000).to_string();
    words[2] = &delayed;
    data.hset(&key, field, words.join(" ")).await.unwrap();

    drop(last);
    let mut events = table.offline(SECOND).await.unwrap();
    assert_eq!(
        handle(&mut events).await,
        ("ann".into(), Cause::Dropped, Some(2))
    );
}

/// The first session learns that its mark is replaced before it has the reply, and asks again.
#[macro_harness::needs_redis]
#[tokio::test]
async fn the_mark_is_that_of_a_server_s_last_drop_although_a_notice_overtakes_the_reply() {
    let server = Server::start().await;
    let proxy = Proxy::start(&server).await;
    let node = start("a", proxy.options()).await;
    let table = table(&node).reconnect_window(Duration::ZERO);
    let last = table.track("ann", &2).await.unwrap();
    let first = table.track("ann", &1).await.unwrap();
    let (key, field) = (format!("{PREFIX}m:table"), format!("{:032}ann", 0));
    let version = async || {
        let version = server.other(&["HGET", &format!("{PREFIX}state"), "version"]);
        redis::from_redis_value::<u64>(version.await).unwrap()
    };
    let before = version().await;
    proxy.hold_at("depart");
    drop((first, last));
    until("it has asked again", async || version().await >= before + 3).await;
    let mark: String =
        redis::from_redis_value(server.other(&["HGET", &key, &field]).await).unwrap();
    assert!(mark.ends_with(" dropped 2"), "{mark}");
    proxy.release();
    // Sessions that replaced each other's marks would take turns.
    assert_eq!(table.count().await, Ok(0));
    assert_eq!(version().await, before + 3);
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn marks_in_the_key_of_a_cluster_are_reported_unless_their_player_has_a_newer_one() {
    const PLAYERS: usize = 700;
    let (server, options) = Server::with_minimal_acl().await;
    let node = start("a", options).await;
    let (data, old_key) = (node.presence(), "headcount:offline:1:table");
    let zeros = "0".repeat(32);
    for player in 0..PLAYERS {
        let mark = format!("end:1 {zeros} 1000 1000 dropped 1");
        let field = format!("{zeros}{player}");
        data.hset(old_key, field, mark).await.unwrap();
    }
    let table = table(&node);
    table.track("0", &2).await.unwrap().end().await.unwrap();

    let mut events = table.offline(SECOND).await.unwrap();
    let mut reported = BTreeMap::new();
    while reported.len() < PLAYERS {
        let (player, cause, meta) = handle(&mut events).await;
        assert_eq!(reported.insert(player, (cause, meta)), None);
    }
    assert_eq!(reported.remove("0"), Some((Cause::Ended, Some(2))));
    assert!(reported.values().all(|it| *it == (Cause::Dropped, Some(1))));
    assert_eq!(
        server.other(&["EXISTS", old_key]).await,
        redis::Value::Int(0)
    );
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn an_import_brings_the_events_that_are_due_into_a_cluster() {
    let server = Server::start().await;
    let node = start("a", server.options()).await;
    let ann = table(&node).track("ann", &1).await.unwrap();
    ann.end().await.unwrap();
    node.leave().await.unwrap();

    let cluster = join(config("b"), []).await;
    let import = Import::from(server.options());
    import.run(&cluster.presence(), |_| {}).await.unwrap();
    let mut events = cluster
        .roster::<u32>("table")
        .offline(SECOND)
        .await
        .unwrap();
    assert_eq!(
        handle(&mut events).await,
        ("ann".into(), Cause::Ended, Some(1))
    );
}

/// The copies' tasks end on other threads, while the node is still stopping.
#[macro_harness::needs_redis]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_stops_does_not_report_other_servers_players_as_gone() {
    let server = Server::start().await;
    let other = start("other", server.options().lease(LONG)).await;
    let names: Vec<_> = (0..300).map(|it| format!("table:{it}")).collect();
    let mut guards = Vec::new();
    for name in &names {
        guards.push(other.roster(name).track("ann", &()).await.unwrap());
    }
    for round in 0..10 {
        let node = start(&format!("stops-{round}"), server.options().lease(LONG)).await;
        let mut watches = Vec::new();
        for name in &names {
            let mut updates = node.roster::<()>(name).watch().await.unwrap();
            assert_eq!(updates.recv().await.unwrap().arrived, ["ann"]);
            watches.push(tokio::spawn(async move { updates.recv().await }));
        }
        if round % 2 == 0 {
            node.kill();
        } else {
            node.leave().await.unwrap();
        }
        for watch in watches {
            assert_eq!(watch.await.unwrap().map(|it| it.gone), None);
        }
    }
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn after_an_empty_restart_a_node_waits_for_the_sessions_of_one_that_reconnects_later() {
    let mut server = Server::start().await;
    let proxy = Proxy::start(&server).await;
    let (late, early) = (
        start("late", proxy.options().settling_time(3 * SECOND)).await,
        start("early", server.options().settling_time(3 * SECOND)).await,
    );
    let _seat = table(&late).try_track("ann", &1, 1).await.unwrap().unwrap();
    let mut updates = table(&early).watch().await.unwrap();
    assert_eq!(updates.recv().await.unwrap().arrived, ["ann"]);

    proxy.set_down(true);
    server.kill();
    server.restart().await;
    let room = table(&early);
    let return_late = async {
        until("the first node has a lease again", async || {
            early.ask_members().await.is_ok_and(|it| it.len() == 1)
        })
        .await;
        proxy.set_down(false);
    };
    let seat = async {
        loop {
            if let Ok(seat) = room.try_track("bob", &2, 1).await {
                return seat;
            }
        }
    };
    assert!(tokio::join!(seat, return_late).0.is_none());
    assert_eq!(room.count().await, Ok(1));
    assert!(std::iter::from_fn(|| updates.try_recv().ok()).all(|it| it.gone.is_empty()));
}
