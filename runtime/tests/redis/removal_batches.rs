//! Removing or restoring many entries takes few scripts, each of which does a bounded amount of work.

use futures::future::try_join_all;
use headcount::{Presence as _, RedisPresence, Tracked};

use crate::ownership::wait_for_sweep;
use crate::redis_server::Server;
use crate::stored_rosters::stored_players;

const PLAYERS: u64 = 1_500;

/// A node whose heartbeats are too rare to count among the scripts.
async fn quiet_node(server: &Server) -> RedisPresence {
    server.options().connect().await.unwrap()
}

async fn track(presence: &RedisPresence, players: u64, meta: &str) -> Vec<Tracked> {
    let tracked = (0..players).map(|player| presence.track("lobby", player.to_string(), meta));
    try_join_all(tracked).await.unwrap()
}

#[track_caller]
fn assert_batched(scripts: u64) {
    assert!(
        (PLAYERS / 250..PLAYERS / 25).contains(&scripts),
        "{scripts} scripts"
    );
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn ended_sessions_of_any_size_share_scripts() {
    let server = Server::start().await;
    let presence = quiet_node(&server).await;
    let sessions: Vec<_> = (0..2 * PLAYERS).map(|_| presence.session()).collect();
    let owning = sessions.iter().step_by(2).zip(0..);
    let writes = owning.map(|(session, number)| session.sadd("lobby", number.to_string()));
    try_join_all(writes).await.unwrap();
    let members: Vec<String> = (0..1_200).map(|member| member.to_string()).collect();
    sessions[1_001].sadd("members", &members).await.unwrap();
    let stays = presence.session();
    stays.sadd("lobby", "stays").await.unwrap();

    let scripts = server.call_count("evalsha").await;
    drop(sessions);
    assert_eq!(presence.scard("lobby").await, Ok(1));
    assert_batched(server.call_count("evalsha").await - scripts);
    assert_eq!(presence.exists("members").await, Ok(0));
    let mut owners = server.ownership_keys().await;
    owners.retain(|key| key.starts_with("headcount:owned:"));
    assert_eq!(owners.len(), 1);
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_graceful_leave_removes_many_players_with_each_script() {
    let server = Server::start().await;
    let (leaving, other) = (quiet_node(&server).await, quiet_node(&server).await);
    let _stays = other.track("lobby", "stays", "").await.unwrap();
    let _players = track(&leaving, PLAYERS, "").await;
    let scripts = server.call_count("evalsha").await;
    leaving.leave().await.unwrap();
    assert_batched(server.call_count("evalsha").await - scripts);
    assert_eq!(stored_players(&server, "lobby").await, 1);
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_sweep_removes_many_entries_with_each_script() {
    let server = Server::start().await;
    let crashing = quiet_node(&server).await;
    let sessions: Vec<_> = (0..PLAYERS).map(|_| crashing.session()).collect();
    let writes =
        (sessions.iter().zip(0..)).map(|(it, number)| it.sadd("lobby", number.to_string()));
    try_join_all(writes).await.unwrap();
    let origin = server.origin(crashing.name()).await.unwrap();

    // Its next heartbeat is minutes away, so this is like a crash.
    let expire = ["ZADD", "headcount:leases", "0", &origin];
    server.other(&expire).await;
    let sweeper = server.with_short_lease("sweeper").await;
    wait_for_sweep(&server, 1).await;
    // A script picks an origin and then its owners. Heartbeats do neither.
    assert_batched(server.call_count("srandmember").await / 2);
    assert_eq!(sweeper.scard("lobby").await, Ok(0));
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_script_removes_fewer_players_if_their_metadata_is_large() {
    let server = Server::start().await;
    let presence = quiet_node(&server).await;
    let _players = track(&presence, 100, &"x".repeat(50_000)).await;
    let before = server.call_count("evalsha").await;
    presence.leave().await.unwrap();
    let scripts = server.call_count("evalsha").await - before;
    assert!((5..50).contains(&scripts), "{scripts} scripts");
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_restore_is_divided_into_short_scripts() {
    let server = Server::start().await;
    let owned = quiet_node(&server).await.owned();
    let members: Vec<String> = (0..PLAYERS).map(|member| member.to_string()).collect();
    owned.sadd("members", &members).await.unwrap();
    server.other(&["FLUSHALL"]).await;
    // This finds the lease lost, and waits for the restore.
    assert_eq!(owned.sadd("members", "0").await, Ok(0));
    // Only a restore uses this command, once in each script.
    assert_batched(server.call_count("zincrby").await);
}
