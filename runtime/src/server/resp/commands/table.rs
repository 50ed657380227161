//! The command table: each command's arity, key positions and handler.

use headcount_presence::internal::End::{Left, Right};

use super::expiry::TimeUnit::{AtMs, AtSeconds, Ms, Seconds};
use super::key_positions::MovableKeys;
use super::sets::SetOp::{Difference, Intersection, Union};
use super::sorted_set_ranges::RangeBy::{Lex, Rank, Score};
use super::{
    CommandFlags, CommandHandler, CommandSpec, KeySpec, client, config, connection, counters,
    ephemeral, expiry, hashes, introspection, keys, lists, pops, pubsub, scan, sentinel, server,
    sets, sorted_set_ranges, sorted_sets, streams, strings, wait,
};
use super::{floats, multi_key, primary_pops, sorted_set_operations, sorted_set_type};
use crate::server::resp::context::{Args, ReadContext, WriteContext};
use crate::server::resp::error::RespResult;
#[cfg(feature = "lua")]
use crate::server::resp::scripting;
use crate::server::resp::session::Session;
use crate::server::resp::subscriptions::ChannelKind::{Channel, Pattern, Shard};
use crate::server::resp::{transaction, watch};

const NONE: KeySpec = KeySpec([0, 0, 0]);
const FIRST: KeySpec = KeySpec([1, 1, 1]);
const ALL: KeySpec = KeySpec([1, -1, 1]);
const FIRST_TWO: KeySpec = KeySpec([1, 2, 1]);
const ALL_BUT_LAST: KeySpec = KeySpec([1, -2, 1]);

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
    read("type", 2, sorted_set_type::type_of),
    read("keys", 2, keys::keys).keys(NONE).with(SLOW),
    read("scan", -2, scan::scan_keys).keys(NONE).with(SLOW),
    read("randomkey", 1, keys::randomkey).keys(NONE).with(SLOW),
    read("dbsize", 1, keys::dbsize).keys(NONE).with(SLOW),
    write("del", -2, keys::del).keys(ALL).with(SLOW),
    write("unlink", -2, keys::del).keys(ALL).with(SLOW),
    standalone("flushdb", -1, keys::flushdb).with(ON_PRIMARY),
    standalone("flushall", -1, keys::flushall).with(ON_PRIMARY),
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
    atomic("hincrby", 4, hashes::hincrby).with(ONE_WRITE),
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
        .keys_after_count(1)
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
    atomic("lmpop", -4, pops::lmpop)
        .keys(NONE)
        .keys_after_count(1),
    standalone("blpop", -3, |session, args| {
        pops::blocking_pop(session, args, Left)
    })
    .keys(ALL_BUT_LAST)
    .atomic_if(|_| true),
    standalone("brpop", -3, |session, args| {
        pops::blocking_pop(session, args, Right)
    })
    .keys(ALL_BUT_LAST)
    .atomic_if(|_| true),
    standalone("blmpop", -5, pops::blmpop)
        .keys_after_count(2)
        .atomic_if(|_| true),
    // Streams
    atomic("xadd", -5, streams::xadd),
    write("xtrim", -4, streams::xtrim).with(SLOW),
    write("xdel", -3, streams::xdel),
    read("xlen", 2, streams::xlen),
    read("xrange", -4, |call, args| {
        streams::xrange(call, args, false)
    })
    .with(SLOW),
    read("xrevrange", -4, |call, args| {
        streams::xrange(call, args, true)
    })
    .with(SLOW),
    write("xread", -4, streams::xread)
        .keys(NONE)
        .with(&[CommandFlags::SLOW, CommandFlags::BLOCKING_READ])
        .keys_after_streams(),
    read("xinfo", -2, streams::xinfo)
        .keys(KeySpec([2, 2, 1]))
        .with(SLOW),
    // Sorted sets
    read("zscore", 3, sorted_sets::zscore),
    read("zmscore", -3, sorted_sets::zmscore),
    read("zcard", 2, hashes::hlen),
    read("zrandmember", -2, sorted_sets::zrandmember).with(SLOW),
    read("zscan", -3, scan::hscan).with(SLOW),
    read("zcount", 4, |call, args| {
        sorted_set_ranges::zcount(call, args, Score)
    })
    .with(USES_INDEX),
    read("zlexcount", 4, |call, args| {
        sorted_set_ranges::zcount(call, args, Lex)
    })
    .with(USES_INDEX),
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
    read("zrangebylex", -4, |call, args| {
        sorted_set_ranges::zrange(call, args, Some((Lex, false)))
    })
    .with(USES_INDEX),
    read("zrevrangebylex", -4, |call, args| {
        sorted_set_ranges::zrange(call, args, Some((Lex, true)))
    })
    .with(USES_INDEX),
    read("zunion", -3, |call, args| {
        sorted_set_operations::combine(call, args, Union)
    })
    .keys(NONE)
    .with(SLOW)
    .keys_after_count(1),
    read("zinter", -3, |call, args| {
        sorted_set_operations::combine(call, args, Intersection)
    })
    .keys(NONE)
    .with(SLOW)
    .keys_after_count(1),
    read("zdiff", -3, |call, args| {
        sorted_set_operations::combine(call, args, Difference)
    })
    .keys(NONE)
    .with(SLOW)
    .keys_after_count(1),
    read("zintercard", -3, sorted_set_operations::zintercard)
        .keys(NONE)
        .with(SLOW)
        .keys_after_count(1),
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
    // Data commands that need a primary
    primary_only("incrbyfloat", 3, floats::incrbyfloat),
    primary_only("hincrbyfloat", 4, floats::hincrbyfloat),
    primary_only("msetnx", -3, multi_key::msetnx).keys(KeySpec([1, -1, 2])),
    primary_only("rename", 3, multi_key::rename)
        .keys(FIRST_TWO)
        .with(SLOW),
    primary_only("renamenx", 3, multi_key::renamenx)
        .keys(FIRST_TWO)
        .with(SLOW),
    primary_only("move", 3, multi_key::move_key).with(SLOW),
    primary_only("copy", -3, multi_key::copy)
        .keys(FIRST_TWO)
        .with(SLOW),
    primary_only("smove", 4, multi_key::smove).keys(FIRST_TWO),
    primary_only("lmove", 5, multi_key::lmove).keys(FIRST_TWO),
    primary_only("rpoplpush", 3, multi_key::rpoplpush).keys(FIRST_TWO),
    primary_only("blmove", 6, multi_key::blmove)
        .keys(FIRST_TWO)
        .with(SLOW),
    primary_only("brpoplpush", 4, multi_key::brpoplpush)
        .keys(FIRST_TWO)
        .with(SLOW),
    primary_only("lset", 4, lists::lset).with(SLOW),
    primary_only("linsert", 5, lists::linsert).with(SLOW),
    primary_only("zmpop", -4, primary_pops::zmpop)
        .keys(NONE)
        .with(SLOW)
        .keys_after_count(1),
    primary_only("bzmpop", -5, primary_pops::bzmpop)
        .keys(NONE)
        .with(SLOW)
        .keys_after_count(2),
    primary_only("bzpopmin", -3, |call, args| {
        primary_pops::bzpop(call, args, false)
    })
    .keys(ALL_BUT_LAST)
    .with(SLOW),
    primary_only("bzpopmax", -3, |call, args| {
        primary_pops::bzpop(call, args, true)
    })
    .keys(ALL_BUT_LAST)
    .with(SLOW),
    primary_only("zremrangebylex", 4, |call, args| {
        sorted_set_ranges::zremrange(call, args, Lex)
    })
    .with(USES_INDEX),
    primary_only("zrangestore", -5, sorted_set_ranges::zrangestore)
        .keys(FIRST_TWO)
        .with(SLOW),
    primary_only("zunionstore", -4, |call, args| {
        sorted_set_operations::store(call, args, Union)
    })
    .with(SLOW)
    .keys_after_count(2),
    primary_only("zinterstore", -4, |call, args| {
        sorted_set_operations::store(call, args, Intersection)
    })
    .with(SLOW)
    .keys_after_count(2),
    primary_only("zdiffstore", -4, |call, args| {
        sorted_set_operations::store(call, args, Difference)
    })
    .with(SLOW)
    .keys_after_count(2),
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
    // Scripts
    #[cfg(feature = "lua")]
    script("eval", -3, scripting::eval).keys_after_count(2),
    #[cfg(feature = "lua")]
    script("eval_ro", -3, scripting::eval_ro).keys_after_count(2),
    #[cfg(feature = "lua")]
    script("evalsha", -3, scripting::evalsha).keys_after_count(2),
    #[cfg(feature = "lua")]
    script("evalsha_ro", -3, scripting::evalsha_ro).keys_after_count(2),
    #[cfg(feature = "lua")]
    script("script", -2, scripting::script),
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
    standalone("config", -2, config::config).with(LOADING),
    unlocked("slowlog", -2, server::slowlog).with(LOADING),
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

/// The non-blocking variants that replace commands inside `MULTI` which block or take the lock.
pub(super) static NON_BLOCKING: &[CommandSpec] = &[
    write("wait", 3, wait::wait_in_transaction).keys(NONE),
    write("waitaof", 4, wait::waitaof_in_transaction).keys(NONE),
    read("info", -1, server::info_in_transaction).keys(NONE),
    write("config", -2, config::config_in_transaction).keys(NONE),
    primary_only("blpop", -3, |call, args| {
        primary_pops::blocking_pop_in_transaction(call, args, Left)
    })
    .keys(ALL_BUT_LAST),
    primary_only("brpop", -3, |call, args| {
        primary_pops::blocking_pop_in_transaction(call, args, Right)
    })
    .keys(ALL_BUT_LAST),
    primary_only("blmpop", -5, primary_pops::blmpop_in_transaction)
        .keys(NONE)
        .keys_after_count(2),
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

const fn primary_only(
    name: &'static str,
    arity: i8,
    handler: fn(WriteContext<'_>, Args<'_>) -> RespResult,
) -> CommandSpec {
    write(name, arity, handler).with(PRIMARY_ONLY)
}

const fn atomic(
    name: &'static str,
    arity: i8,
    handler: fn(WriteContext<'_>, Args<'_>) -> RespResult,
) -> CommandSpec {
    write(name, arity, handler).atomic_if(|_| true)
}

#[cfg(feature = "lua")]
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
            movable_keys: MovableKeys::None,
            flags: CommandFlags(0),
            atomic_when: |_| false,
            handler,
        }
    }

    const fn keys(self, keys: KeySpec) -> Self {
        Self { keys, ..self }
    }

    /// Adds the keys that follow their count, which is at `position`. The name has position 0.
    const fn keys_after_count(self, position: u8) -> Self {
        Self {
            movable_keys: MovableKeys::AfterCount(position),
            ..self
        }
    }

    /// Adds the keys that follow the word `STREAMS`.
    const fn keys_after_streams(self) -> Self {
        Self {
            movable_keys: MovableKeys::AfterStreams,
            ..self
        }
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
