//! Console reports: cluster members, node statistics and help.
//!
//! They are human-readable, and stable enough for scripts: a member's line begins with its name,
//! address and state, and statistics are `name:value` lines as in Redis's `INFO`.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::time::Duration;

use headcount_presence::internal::Voters;

use crate::VERSION;
#[cfg(feature = "redis")]
use crate::backend::redis::{RedisMember, RedisStats};
use crate::membership::{Member, MemberDetails, MemberState, NodeId};
use crate::node::NodeStats;

pub const HELP: &str = "\
Strings    SET key value [EX seconds], SETEX key seconds value, GET key, INCR key, DECR key, \
                        INCRBY key n, DECRBY key n
Sets       SADD key member.., SREM key member.., SMEMBERS key, SISMEMBER key member, SCARD key, \
                        SINTER key..
Hashes     HSET key field value.., HGET key field, HGETALL key, HDEL key field.., HEXISTS key \
                        field, HLEN key,
           HINCRBY key field n, HINCRBYEX key field n seconds
Lists      RPUSH key value.., LPUSH key value.., RPOP key, LPOP key, LLEN key, LRANGE key start \
                        stop,
           BRPOP key.. seconds, BLPOP key.. seconds
Atomic     SET key value NX [EX seconds], SETNX key value, GETSET key value, ATOMIC INCR key (and \
                        the other counters)
Keys       EXISTS key.., DEL key.., EXPIRE key seconds, PERSIST key, TTL key
Topics     SUBSCRIBE topic.., PSUBSCRIBE pattern.., UNSUBSCRIBE [topic..], PUNSUBSCRIBE \
                        [pattern..],
           PUBLISH topic message, CHANNELS [pattern]
Presence   OWNED command..   the same command, but its entries are removed when this node leaves
           TRACK topic key meta [ID id] (until this node leaves), UNTRACK topic key [ID id],
           KICK roster player [reason] (ends their sessions on all servers)
Queries    PRESENCES topic, PRESENCECOUNT topic, PRESENCEOF topic key, PRESENCEPAGE topic n [AFTER \
                        key],
           PRESENCETOPICS key, PRESENCECOUNTS prefix,
           SUBSCRIBE headcount:presence:TOPIC, SUBSCRIBE headcount:presence-counts:PREFIX.
           Not with the Redis backend or without feature resp.
Cluster    MEMBERS, FORGET name.. (removes nodes that will not return), STATS, DIGEST, PING \
                        [message],
           PROCEED (stops waiting for other nodes), MERGE id (merges with another cluster),
           SAVE [nodes] (waits until this node, or that many nodes, have all writes on disk)
Actors     ACTORS (the hosts of each kind), ACTORS FAILED, ACTORS RESTART kind [id], ACTORS \
                        DISCARD kind id,
           ACTORS CONFLICTS [kind id] (the states that the heal of a partition has discarded)
Redis      The other commands and options of the Redis port, such as MGET, TYPE, KEYS, SET .. XX \
                        and ZADD (COMMAND lists
           them), except FLUSHDB, FLUSHALL and those that need a connection, such as MULTI.
           Not with the Redis backend or without feature resp.
Console    HELP, QUIT (closes the console; on a node's own console the node also leaves, as with \
                        Ctrl-D on a
           terminal, even during a blocking pop)
Quote values with spaces: \"hello all\" with \\n \\t \\xHH \\\" inside, or 'single quotes'.
";

/// Formats one line per member, this node first, and one per departed node that the cluster still
/// counts or awaits.
pub fn members(
    (me, is_out_of_reach): &(Member, bool),
    others: &[MemberDetails],
    timed_out: &[NodeId],
    absent_disks: &[NodeId],
    voters: Option<&Voters>,
) -> String {
    let role = |member: &Member| {
        let role = voters.and_then(|voters| voters.role_of(&member.node));
        role.map_or_else(String::new, |role| format!("  {role}"))
    };
    let all = || std::iter::once(me).chain(others.iter().map(|other| &other.member));
    let absent_voters = (voters.iter().flat_map(|it| &it.names))
        .filter(|name| all().all(|member| member.node != **name));
    let gone: BTreeSet<&NodeId> = absent_voters.chain(timed_out).chain(absent_disks).collect();
    let names = all()
        .map(|member| &member.node)
        .chain(gone.clone())
        .map(NodeId::whole);
    let name_width = names.map(str::len).max().unwrap_or(0);
    let addr_width = all()
        .map(|member| member.addr.to_string().len())
        .max()
        .unwrap_or(0);
    let columns = |member: &Member, state: MemberState| {
        let (node, address) = (member.node.whole(), member.addr.to_string());
        format!(
            "{node:name_width$}  {address:addr_width$}  {:4}  incarnation {}",
            state_name(state),
            member.incarnation
        )
    };
    let mark = if *is_out_of_reach {
        "(this node)  out of reach"
    } else {
        "(this node)"
    };
    let mut text = format!(
        "{}  {mark}  version {VERSION}{}\n",
        columns(me, MemberState::Up),
        role(me)
    );
    for other in others {
        // Writing to a `String` cannot fail.
        let _ = writeln!(
            text,
            "{}  {}{}",
            columns(&other.member, other.state),
            link_details(other),
            role(&other.member)
        );
    }
    for node in gone {
        let reason = if timed_out.contains(node) {
            "voter, counts towards the majority; FORGET removes it"
        } else if voters.is_some_and(|it| it.names.contains(node)) {
            "voter; start a node with this name"
        } else {
            "its data file may have newer writes; FORGET removes it"
        };
        let (node, no_addr) = (node.whole(), "-");
        let _ = writeln!(
            text,
            "{node:name_width$}  {no_addr:addr_width$}  gone  {reason}"
        );
    }
    text
}

/// Describes the state of the link to another member in a few words.
pub fn link_state(peer: &MemberDetails) -> &'static str {
    match peer.linked_for {
        _ if peer.is_left_out => "out of reach",
        _ if peer.state == MemberState::Down => "silent",
        Some(_) if !peer.has_datagrams => "no UDP",
        Some(_) => "linked",
        None => "no link",
    }
}

/// The link state and its measurements, in columns.
fn link_details(peer: &MemberDetails) -> String {
    let linked = link_state(peer);
    let round_trip = peer.round_trip.map_or_else(
        || "-".to_owned(),
        |time| format!("{:.1} ms", time.as_secs_f64() * 1000.0),
    );
    let clock = peer.clock_ahead_ms.map_or_else(
        || "-".to_owned(),
        |ahead_ms| format!("{:+.1} s", ahead_ms as f64 / 1000.0),
    );
    let since = humantime::format_duration(Duration::from_secs(peer.state_for.as_secs()));
    let version = peer.version.as_deref().unwrap_or("-");
    let zone = (peer.zone.as_ref()).map_or_else(String::new, |zone| format!("  zone {zone}"));
    format!("{linked:12}  {round_trip:>8}  clock {clock:>6}  for {since}  version {version}{zone}")
}

/// Formats one line per member of a Redis backend, sorted by name. Redis does not store the
/// members' addresses.
#[cfg(feature = "redis")]
pub fn redis_members(me: &str, members: &[(RedisMember, MemberState)]) -> String {
    let name_width = members
        .iter()
        .map(|(member, _)| member.name.len())
        .max()
        .unwrap_or(0);
    let line = |(member, state): &(RedisMember, MemberState)| {
        let mark = if member.name == me {
            "  (this node)"
        } else {
            ""
        };
        format!(
            "{:name_width$}  -  {:4}  lease {}{mark}\n",
            member.name,
            state_name(*state),
            member.origin
        )
    };
    members.iter().map(line).collect()
}

/// Formats the statistics of a node with a Redis backend as `name:value` lines.
#[cfg(feature = "redis")]
pub fn redis_stats(stats: &RedisStats) -> String {
    format!(
        "connected:{}\nlease_held:{}\nowned_rows:{}\ntopics:{}\nblocked_pops:{}\nmembers_up:{}\n",
        u8::from(stats.connected),
        u8::from(stats.lease_held),
        stats.owned_rows,
        stats.topics,
        stats.blocked_pops,
        stats.members_up,
    )
}

/// Returns the lowercase name of a member state.
pub fn state_name(state: MemberState) -> &'static str {
    match state {
        MemberState::Up => "up",
        MemberState::Down => "down",
        MemberState::Gone => "gone",
    }
}

/// Formats a node's statistics as `name:value` lines, like Redis's `INFO`.
pub fn stats(stats: &NodeStats) -> String {
    crate::metrics::metric_names::entries(stats)
        .iter()
        .map(|(name, value, _)| format!("{name}:{value}\n"))
        .collect::<Vec<_>>()
        .concat()
}

#[cfg(test)]
mod tests {
    use crate::membership::{Incarnation, NodeId};

    use super::*;

    #[test]
    fn members_are_one_aligned_line_each() {
        let member = |name: &str, port: u16| Member {
            node: NodeId::new(name).unwrap(),
            incarnation: Incarnation(0x1f),
            addr: ([127, 0, 0, 1], port).into(),
        };
        let timed_out = [NodeId::new("pod-1").unwrap()];
        let me = (member("a", 7946), false);
        let voters = Voters {
            leader: Some(me.0.node.clone()),
            behind: Vec::new(),
            term: 2,
            names: vec![me.0.node.clone(), timed_out[0].clone()],
        };
        assert_eq!(
            members(&me, &[], &timed_out, &timed_out, Some(&voters)),
            format!(
                "a      127.0.0.1:7946  up    incarnation 1f  (this node)  version {VERSION}  \
                 leader\npod-1  -               gone  voter, counts towards the majority; \
                 FORGET removes it\n"
            )
        );
    }
}
