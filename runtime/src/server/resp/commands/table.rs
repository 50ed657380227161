//! The command table: each command's arity, key positions and handler.

use headcount_presence::internal::End::{Left, Right};

use super::expiry::TimeUnit::{AtMs, AtSeconds, Ms, Seconds};
use super::sets::SetOp::{Difference, Intersection, Union};
use super::sorted_set_ranges::RangeBy::{Rank, Score};
use super::{
    CommandFlags, CommandHandler, CommandSpec, KeySpec, client, connection, counters, ephemeral,
    expiry, hashes, introspection, keys, lists, pops, pubsub, scan, sentinel, server, sets,
    sorted_set_ranges, sorted_sets, strings, wait,
};
use crate::server::resp::context::{Args, ReadContext, WriteContext};
use crate::server::resp::error::RespResult;
use crate::server::resp::session::Session;
use crate::server::resp::subscriptions::ChannelKind::{Channel, Pattern, Shard};
use crate::server::resp::{transaction, watch};

const NONE: KeySpec = KeySpec([0, 0, 0]);
const FIRST: KeySpec = KeySpec([1, 1, 1]);
const ALL: KeySpec = KeySpec([1, -1, 1]);

const SLOW: &[CommandFlags] = &[CommandFlags::SLOW];
const USES_INDEX: &[CommandFlags] = &[CommandFlags::USES_INDEX, CommandFlags::SLOW];
const ANY_DATABASE: &[CommandFlags] = &[CommandFlags::ANY_DATABASE];
const PRIMARY_ONLY: &[CommandFlags] = &[CommandFlags::PRIMARY_ONLY];
const ON_PRIMARY: &[CommandFlags] = &[CommandFlags::ON_PRIMARY];
const ONE_WRITE: &[CommandFlags] = &[CommandFlags::ONE_WRITE];
const CONNECTION: &[CommandFlags] = &[CommandFlags::CONNECTION];
const LOADING: &[CommandFlags] = &[CommandFlags::WHILE_LOADING];
const SUBSCRIBER_MODE: &[CommandFlags] =
    &[CommandFlags::WHILE_LOADING, CommandFlags::WHILE_SUBSCRIBED];
const UNMUTED: &[CommandFlags] = &[CommandFlags::UNMUTED];
const SUBSCRIBING: &[CommandFlags] = &[
    CommandFlags::WHILE_LOADING,
    CommandFlags::WHILE_SUBSCRIBED,
    CommandFlags::UNMUTED,
    CommandFlags::CONNECTION,
];
const LOGIN: &[CommandFlags] = &[CommandFlags::WHILE_LOADING, CommandFlags::BEFORE_AUTH];
const TRANSACTION_CONTROL: &[CommandFlags] = &[CommandFlags::WHILE_LOADING, CommandFlags::UNQUEUED];
const ALWAYS: &[CommandFlags] = &[
    CommandFlags::WHILE_LOADING,
    CommandFlags::WHILE_SUBSCRIBED,
    CommandFlags::BEFORE_AUTH,
    CommandFlags::UNQUEUED,
];

pub(in crate::server::resp) static COMMANDS: &[CommandSpec] = &[
    // Strings
    read("get", 2, strings::get),
    read("mget", -2, strings::mget).keys(ALL),
    read("strlen", 2, strings::strlen),
    read("getrange", 4, strings::getrange),
    write("set", -3, strings::set)
        .atomic_if(strings::is_conditional)
        .with(ONE_WRITE),
    write("setex", 4, |call, args| strings::setex(call, args, Seconds)).with(ONE_WRITE),
    write("psetex", 4, |call, args| strings::setex(call, args, Ms)).with(ONE_WRITE),
    write("mset", -3, strings::mset).keys(KeySpec([1, -1, 2])),
    write("getex", -2, strings::getex),
    atomic("setnx", 3, strings::setnx).with(ONE_WRITE),
    atomic("getset", 3, strings::getset),
    atomic("getdel", 2, strings::getdel),
    atomic("delex", 4, strings::delex),
    atomic("append", 3, strings::append),
    atomic("setrange", 4, strings::setrange),
    atomic("incr", 2, counters::increment).with(ONE_WRITE),
    atomic("decr", 2, counters::increment).with(ONE_WRITE),
    atomic("incrby", 3, counters::increment).with(ONE_WRITE),
    atomic("decrby", 3, counters::increment).with(ONE_WRITE),
    // Keys
    read("exists", -2, keys::exists).keys(ALL),
    read("touch", -2, keys::exists).keys(ALL),
    read("type", 2, keys::type_of),
    read("keys", 2, keys::keys).keys(NONE).with(SLOW),
    read("scan", -2, scan::scan_keys).keys(NONE).with(SLOW),
    read("randomkey", 1, keys::randomkey).keys(NONE).with(SLOW),
    read("dbsize", 1, keys::dbsize).keys(NONE).with(SLOW),
    write("del", -2, keys::del).keys(ALL).with(SLOW),
    write("unlink", -2, keys::del).keys(ALL).with(SLOW),
    standalone("flushdb", -1, keys::flush).with(ON_PRIMARY),
    standalone("flushall", -1, keys::flush).with(ON_PRIMARY),
    read("ttl", 2, |call, args| expiry::ttl(call, args, Seconds)),
    read("pttl", 2, |call, args| expiry::ttl(call, args, Ms)),
    read("expiretime", 2, |call, args| {
        expiry::ttl(call, args, AtSeconds)
    }),
    read("pexpiretime", 2, |call, args| expiry::ttl(call, args, AtMs)),
    write("expire", -3, |call, args| {
        expiry::expire(call, args, Seconds)
    }),
    write("pexpire", -3, |call, args| expiry::expire(call, args, Ms)),
    write("expireat", -3, |call, args| {
        expiry::expire(call, args, AtSeconds)
    }),
    write("pexpireat", -3, |call, args| {
        expiry::expire(call, args, AtMs)
    }),
    write("persist", 2, expiry::persist),
    // Hashes
    read("hget", 3, hashes::hget),
    read("hmget", -3, hashes::hmget),
    read("hgetall", 2, hashes::hgetall).with(SLOW),
    read("hkeys", 2, hashes::hkeys).with(SLOW),
    read("hvals", 2, hashes::hvals).with(SLOW),
    read("hlen", 2, hashes::hlen),
    read("hexists", 3, hashes::hexists),
    read("hstrlen", 3, hashes::hstrlen),
    read("hrandfield", -2, hashes::hrandfield).with(SLOW),
    read("hscan", -3, scan::hscan).with(SLOW),
    write("hset", -4, hashes::hset).with(ONE_WRITE),
    write("hmset", -4, hashes::hmset).with(ONE_WRITE),
    write("hdel", -3, hashes::hdel),
    atomic("hsetnx", 4, hashes::hsetnx).with(ONE_WRITE),
    atomic("hincrby", 4, counters::increment).with(ONE_WRITE),
    // Sets
    read("smembers", 2, sets::smembers).with(SLOW),
    read("sismember", 3, sets::sismember),
    read("smismember", -3, sets::smismember),
    read("scard", 2, sets::scard),
    read("srandmember", -2, sets::srandmember).with(SLOW),
    read("sscan", -3, scan::sscan).with(SLOW),
    read("sinter", -2, |call, args| {
        sets::set_op(call, args, Intersection)
    })
    .keys(ALL)
    .with(SLOW),
    read("sunion", -2, |call, args| sets::set_op(call, args, Union))
        .keys(ALL)
        .with(SLOW),
    read("sdiff", -2, |call, args| {
        sets::set_op(call, args, Difference)
    })
    .keys(ALL)
    .with(SLOW),
    read("sintercard", -3, sets::sintercard)
        .keys(NONE)
        .with(SLOW),
    write("sadd", -3, sets::sadd).with(ONE_WRITE),
    write("srem", -3, sets::srem),
    write("sinterstore", -3, |call, args| {
        sets::set_op_store(call, args, Intersection)
    })
    .keys(ALL)
    .with(SLOW),
    write("sunionstore", -3, |call, args| {
        sets::set_op_store(call, args, Union)
    })
    .keys(ALL)
    .with(SLOW),
    write("sdiffstore", -3, |call, args| {
        sets::set_op_store(call, args, Difference)
    })
    .keys(ALL)
    .with(SLOW),
    atomic("spop", -2, pops::spop),
    // Lists
    read("llen", 2, lists::llen),
    read("lrange", 4, lists::lrange).with(SLOW),
    read("lindex", 3, lists::lindex).with(SLOW),
    read("lpos", -3, lists::lpos).with(SLOW),
    write("lpush", -3, |call, args| lists::push(call, args, Left)).with(ONE_WRITE),
    write("rpush", -3, |call, args| lists::push(call, args, Right)).with(ONE_WRITE),
    write("lpushx", -3, |call, args| lists::pushx(call, args, Left)),
    write("rpushx", -3, |call, args| lists::pushx(call, args, Right)),
    write("ltrim", 4, lists::ltrim).with(SLOW),
    write("lrem", 4, lists::lrem).with(SLOW),
    atomic("lpop", -2, |call, args| pops::pop(call, args, Left)),
    atomic("rpop", -2, |call, args| pops::pop(call, args, Right)),
    atomic("lmpop", -4, pops::lmpop).keys(NONE),
    standalone("blpop", -3, |session, args| {
        pops::blocking_pop(session, args, Left)
    })
    .keys(KeySpec([1, -2, 1]))
    .atomic_if(|_| true),
    standalone("brpop", -3, |session, args| {
        pops::blocking_pop(session, args, Right)
    })
    .keys(KeySpec([1, -2, 1]))
    .atomic_if(|_| true),
    standalone("blmpop", -5, pops::blmpop).atomic_if(|_| true),
    // Sorted sets
    read("zscore", 3, sorted_sets::zscore),
    read("zmscore", -3, sorted_sets::zmscore),
    read("zcard", 2, hashes::hlen),
    read("zrandmember", -2, sorted_sets::zrandmember).with(SLOW),
    read("zscan", -3, scan::hscan).with(SLOW),
    read("zcount", 4, sorted_set_ranges::zcount).with(USES_INDEX),
    read("zrank", -3, |call, args| {
        sorted_set_ranges::zrank(call, args, false)
    })
    .with(USES_INDEX),
    read("zrevrank", -3, |call, args| {
        sorted_set_ranges::zrank(call, args, true)
    })
    .with(USES_INDEX),
    read("zrange", -4, |call, args| {
        sorted_set_ranges::zrange(call, args, None)
    })
    .with(USES_INDEX),
    read("zrevrange", -4, |call, args| {
        sorted_set_ranges::zrange(call, args, Some((Rank, true)))
    })
    .with(USES_INDEX),
    read("zrangebyscore", -4, |call, args| {
        sorted_set_ranges::zrange(call, args, Some((Score, false)))
    })
    .with(USES_INDEX),
    read("zrevrangebyscore", -4, |call, args| {
        sorted_set_ranges::zrange(call, args, Some((Score, true)))
    })
    .with(USES_INDEX),
    write("zadd", -4, sorted_sets::zadd).atomic_if(sorted_sets::is_conditional),
    write("zrem", -3, hashes::hdel),
    write("zremrangebyrank", 4, |call, args| {
        sorted_set_ranges::zremrange(call, args, Rank)
    })
    .with(USES_INDEX),
    write("zremrangebyscore", 4, |call, args| {
        sorted_set_ranges::zremrange(call, args, Score)
    })
    .with(USES_INDEX),
    atomic("zincrby", 4, sorted_sets::zincrby).with(ONE_WRITE),
    atomic("zpopmin", -2, |call, args| pops::zpop(call, args, false)).with(USES_INDEX),
    atomic("zpopmax", -2, |call, args| pops::zpop(call, args, true)).with(USES_INDEX),
    // Ephemeral entries
    standalone("owned", -2, ephemeral::owned).with(CONNECTION),
    standalone("reclaim", -2, ephemeral::reclaim).with(CONNECTION),
    standalone("track", -4, ephemeral::track)
        .with(CONNECTION)
        .with(ANY_DATABASE),
    standalone("untrack", -3, ephemeral::untrack)
        .with(CONNECTION)
        .with(ANY_DATABASE),
    standalone("presences", 2, ephemeral::presences).with(ANY_DATABASE),
    // Topics
    write("publish", 3, |call, args| {
        pubsub::publish(call, args, Channel)
    })
    .with(ONE_WRITE)
    .keys(NONE)
    .with(ANY_DATABASE),
    write("spublish", 3, |call, args| {
        pubsub::publish(call, args, Shard)
    })
    .keys(NONE)
    .with(ANY_DATABASE),
    read("pubsub", -2, pubsub::pubsub)
        .keys(NONE)
        .with(SLOW)
        .with(ANY_DATABASE),
    standalone("subscribe", -2, |session, args| {
        pubsub::subscribe(session, args, Channel)
    })
    .with(SUBSCRIBING),
    standalone("psubscribe", -2, |session, args| {
        pubsub::subscribe(session, args, Pattern)
    })
    .with(SUBSCRIBING),
    standalone("ssubscribe", -2, |session, args| {
        pubsub::subscribe(session, args, Shard)
    })
    .with(SUBSCRIBING),
    standalone("unsubscribe", -1, |session, args| {
        pubsub::unsubscribe(session, args, Channel)
    })
    .with(SUBSCRIBING),
    standalone("punsubscribe", -1, |session, args| {
        pubsub::unsubscribe(session, args, Pattern)
    })
    .with(SUBSCRIBING),
    standalone("sunsubscribe", -1, |session, args| {
        pubsub::unsubscribe(session, args, Shard)
    })
    .with(SUBSCRIBING),
    // The connection
    standalone("hello", -1, connection::hello)
        .with(LOGIN)
        .with(UNMUTED)
        .with(CONNECTION),
    unlocked("auth", -2, connection::auth)
        .with(LOGIN)
        .with(CONNECTION),
    unlocked("ping", -1, connection::ping).with(SUBSCRIBER_MODE),
    unlocked("echo", 2, |session, args| session.out.put(args[0])).with(LOADING),
    unlocked("select", 2, connection::select)
        .with(LOADING)
        .with(CONNECTION),
    unlocked("client", -2, client::client)
        .with(LOADING)
        .with(CONNECTION),
    unlocked("acl", -2, connection::acl)
        .with(LOADING)
        .with(CONNECTION),
    standalone("quit", -1, connection::quit)
        .with(ALWAYS)
        .with(CONNECTION),
    standalone("reset", 1, connection::reset)
        .with(ALWAYS)
        .with(UNMUTED)
        .with(CONNECTION),
    unlocked("multi", 1, transaction::multi)
        .with(TRANSACTION_CONTROL)
        .with(CONNECTION),
    standalone("exec", 1, transaction::exec)
        .with(TRANSACTION_CONTROL)
        .with(CONNECTION),
    unlocked("discard", 1, transaction::discard)
        .with(TRANSACTION_CONTROL)
        .with(CONNECTION),
    standalone("watch", -2, watch::watch)
        .keys(ALL)
        .with(&[CommandFlags::UNQUEUED])
        .with(PRIMARY_ONLY)
        .with(ON_PRIMARY)
        .with(CONNECTION),
    unlocked("readonly", 1, |session, _| {
        connection::set_read_only(session, true)
    })
    .with(LOADING)
    .with(CONNECTION),
    unlocked("readwrite", 1, |session, _| {
        connection::set_read_only(session, false)
    })
    .with(LOADING)
    .with(CONNECTION),
    unlocked("unwatch", 1, watch::unwatch)
        .with(LOADING)
        .with(CONNECTION),
    // The server. ioredis asks a subscribed connection for INFO, and without it never restores its
    // subscriptions.
    standalone("info", -1, server::info).with(SUBSCRIBER_MODE),
    unlocked("config", -2, server::config).with(LOADING),
    unlocked("command", -1, introspection::command).with(LOADING),
    unlocked("time", 1, server::time).with(LOADING),
    unlocked("role", 1, sentinel::role).with(LOADING),
    standalone("sentinel", -2, sentinel::sentinel)
        .with(ANY_DATABASE)
        .with(CONNECTION),
    standalone("save", 1, server::save).with(ANY_DATABASE),
    standalone("wait", 3, wait::wait).with(ANY_DATABASE),
    standalone("waitaof", 4, wait::waitaof).with(ANY_DATABASE),
];

/// The non-blocking variants that replace blocking commands inside `MULTI`.
pub(super) static NON_BLOCKING: &[CommandSpec] = &[
    write("wait", 3, wait::wait_in_transaction),
    write("waitaof", 4, wait::waitaof_in_transaction),
];

type SessionHandler = fn(&mut Session, Args<'_>) -> RespResult;

const fn read(
    name: &'static str,
    arity: i8,
    handler: fn(ReadContext<'_>, Args<'_>) -> RespResult,
) -> CommandSpec {
    CommandSpec::new(name, arity, FIRST, CommandHandler::Read(handler))
}

const fn write(
    name: &'static str,
    arity: i8,
    handler: fn(WriteContext<'_>, Args<'_>) -> RespResult,
) -> CommandSpec {
    CommandSpec::new(name, arity, FIRST, CommandHandler::Write(handler))
}

const fn atomic(
    name: &'static str,
    arity: i8,
    handler: fn(WriteContext<'_>, Args<'_>) -> RespResult,
) -> CommandSpec {
    write(name, arity, handler).atomic_if(|_| true)
}

#[allow(dead_code)]
const fn script(name: &'static str, arity: i8, handler: super::ScriptHandler) -> CommandSpec {
    CommandSpec::new(name, arity, NONE, CommandHandler::Script(handler)).with(PRIMARY_ONLY)
}

const fn unlocked(name: &'static str, arity: i8, handler: SessionHandler) -> CommandSpec {
    CommandSpec::new(name, arity, NONE, CommandHandler::Unlocked(handler))
}

const fn standalone(name: &'static str, arity: i8, handler: SessionHandler) -> CommandSpec {
    CommandSpec::new(name, arity, NONE, CommandHandler::Standalone(handler))
}

impl CommandSpec {
    const fn new(name: &'static str, arity: i8, keys: KeySpec, handler: CommandHandler) -> Self {
        Self {
            name,
            arity,
            keys,
            flags: CommandFlags(0),
            atomic_when: |_| false,
            handler,
        }
    }

    const fn keys(self, keys: KeySpec) -> Self {
        Self { keys, ..self }
    }

    const fn atomic_if(self, atomic_when: fn(Args<'_>) -> bool) -> Self {
        Self {
            atomic_when,
            ..self
        }
    }

    const fn with(mut self, mut flags: &[CommandFlags]) -> Self {
        while let [first, rest @ ..] = flags {
            self.flags.0 |= first.0;
            flags = rest;
        }
        self
    }
}
