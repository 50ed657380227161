//! Access to the keys of rosters, as another client of Redis.

use crate::redis_server::Server;

pub(crate) const PREFIX: &str = "headcount:2:{0}:";

/// Writes a session of a process that does not exist, without a notification.
const ADD: &str = "local prefix, roster = ARGV[1], ARGV[2]
    local key = prefix .. 'r:' .. roster
    redis.call('HSET', key, ARGV[3], string.rep('0', 32) .. ' 1 0 0 4:null')
    local players = redis.call('HLEN', key)
    redis.call('HSET', prefix .. 'counts', roster, players .. ' ' .. players)
    redis.call('ZADD', prefix .. 'names', 0, roster)
    return redis.call('HINCRBY', prefix .. 'state', 'version', 1)";

pub(crate) fn roster_key(roster: &str) -> String {
    format!("{PREFIX}r:{roster}")
}

pub(crate) async fn stored_players(server: &Server, roster: &str) -> usize {
    redis::from_redis_value(server.other(&["HLEN", &roster_key(roster)]).await).unwrap()
}

pub(crate) async fn add_unannounced(server: &Server, roster: &str, player: &str) {
    server
        .other(&["EVAL", ADD, "0", PREFIX, roster, player])
        .await;
}

/// It changes whenever Redis may have lost data of rosters.
pub(crate) async fn epoch(server: &Server) -> Option<String> {
    let state = format!("{PREFIX}state");
    redis::from_redis_value(server.other(&["HGET", &state, "epoch"]).await).unwrap()
}
