//! The command table: each command's arity, key positions and handler.

use headcount_presence::door::End::{Left, Right};

use super::expiry::Unit::{AtMs, AtSeconds, Ms, Seconds};
use super::sets::Combination::{Difference, Intersection, Union};
use super::sorted_set_ranges::By::{Rank, Score};
use super::{
    Command, Keys, Run, Traits, client, connection, counters, expiry, hashes, introspection, keys, lists, pops, pubsub,
    scan, sentinel, server, sets, sorted_set_ranges, sorted_sets, strings, wait,
};
use crate::server::resp::context::{Args, Read, Write};
use crate::server::resp::error::Outcome;
use crate::server::resp::session::Session;
use crate::server::resp::subscriptions::Sort::{Channel, Pattern, Shard};
use crate::server::resp::transaction;

const NONE: Keys = Keys([0, 0, 0]);
const FIRST: Keys = Keys([1, 1, 1]);
const ALL: Keys = Keys([1, -1, 1]);

const LONG: &[Traits] = &[Traits::LONG];
const ORDERED: &[Traits] = &[Traits::ORDERED, Traits::LONG];
const ANY_DATABASE: &[Traits] = &[Traits::ANY_DATABASE];
const CONNECTION: &[Traits] = &[Traits::CONNECTION];
const LOADING: &[Traits] = &[Traits::WHILE_LOADING];
const LISTENING: &[Traits] = &[Traits::WHILE_LOADING, Traits::WHILE_SUBSCRIBED];
const UNMUTED: &[Traits] = &[Traits::UNMUTED];
const SUBSCRIBING: &[Traits] = &[Traits::WHILE_LOADING, Traits::WHILE_SUBSCRIBED, Traits::UNMUTED, Traits::CONNECTION];
const LOGIN: &[Traits] = &[Traits::WHILE_LOADING, Traits::BEFORE_AUTH];
const FRAMING: &[Traits] = &[Traits::WHILE_LOADING, Traits::UNQUEUED];
const ALWAYS: &[Traits] = &[Traits::WHILE_LOADING, Traits::WHILE_SUBSCRIBED, Traits::BEFORE_AUTH, Traits::UNQUEUED];

pub(in crate::server::resp) static COMMANDS: &[Command] = &[
    // Strings
    read("get", 2, strings::get),
    read("mget", -2, strings::mget).keys(ALL),
    read("strlen", 2, strings::strlen),
    read("getrange", 4, strings::getrange),
    write("set", -3, strings::set).homed_if(strings::is_conditional),
    write("setex", 4, |call, args| strings::setex(call, args, Seconds)),
    write("psetex", 4, |call, args| strings::setex(call, args, Ms)),
    write("mset", -3, strings::mset).keys(Keys([1, -1, 2])),
    write("getex", -2, strings::getex),
    homed("setnx", 3, strings::setnx),
    homed("getset", 3, strings::getset),
    homed("getdel", 2, strings::getdel),
    homed("delex", 4, strings::delex),
    homed("append", 3, strings::append),
    homed("setrange", 4, strings::setrange),
    homed("incr", 2, counters::count),
    homed("decr", 2, counters::count),
    homed("incrby", 3, counters::count),
    homed("decrby", 3, counters::count),
    // Keys
    read("exists", -2, keys::exists).keys(ALL),
    read("touch", -2, keys::exists).keys(ALL),
    read("type", 2, keys::type_of),
    read("keys", 2, keys::keys).keys(NONE).with(LONG),
    read("scan", -2, scan::keys).keys(NONE).with(LONG),
    read("randomkey", 1, keys::randomkey).keys(NONE).with(LONG),
    read("dbsize", 1, keys::dbsize).keys(NONE).with(LONG),
    write("del", -2, keys::del).keys(ALL).with(LONG),
    write("unlink", -2, keys::del).keys(ALL).with(LONG),
    alone("flushdb", -1, keys::flush),
    alone("flushall", -1, keys::flush),
    read("ttl", 2, |call, args| expiry::ttl(call, args, Seconds)),
    read("pttl", 2, |call, args| expiry::ttl(call, args, Ms)),
    read("expiretime", 2, |call, args| expiry::ttl(call, args, AtSeconds)),
    read("pexpiretime", 2, |call, args| expiry::ttl(call, args, AtMs)),
    write("expire", -3, |call, args| expiry::expire(call, args, Seconds)),
    write("pexpire", -3, |call, args| expiry::expire(call, args, Ms)),
    write("expireat", -3, |call, args| expiry::expire(call, args, AtSeconds)),
    write("pexpireat", -3, |call, args| expiry::expire(call, args, AtMs)),
    write("persist", 2, expiry::persist),
    // Hashes
    read("hget", 3, hashes::hget),
    read("hmget", -3, hashes::hmget),
    read("hgetall", 2, hashes::hgetall).with(LONG),
    read("hkeys", 2, hashes::hkeys).with(LONG),
    read("hvals", 2, hashes::hvals).with(LONG),
    read("hlen", 2, hashes::hlen),
    read("hexists", 3, hashes::hexists),
    read("hstrlen", 3, hashes::hstrlen),
    read("hrandfield", -2, hashes::hrandfield).with(LONG),
    read("hscan", -3, scan::fields).with(LONG),
    write("hset", -4, hashes::hset),
    write("hmset", -4, hashes::hmset),
    write("hdel", -3, hashes::hdel),
    homed("hsetnx", 4, hashes::hsetnx),
    homed("hincrby", 4, counters::count),
    // Sets
    read("smembers", 2, sets::smembers).with(LONG),
    read("sismember", 3, sets::sismember),
    read("smismember", -3, sets::smismember),
    read("scard", 2, sets::scard),
    read("srandmember", -2, sets::srandmember).with(LONG),
    read("sscan", -3, scan::members).with(LONG),
    read("sinter", -2, |call, args| sets::combine(call, args, Intersection)).keys(ALL).with(LONG),
    read("sunion", -2, |call, args| sets::combine(call, args, Union)).keys(ALL).with(LONG),
    read("sdiff", -2, |call, args| sets::combine(call, args, Difference)).keys(ALL).with(LONG),
    read("sintercard", -3, sets::sintercard).keys(NONE).with(LONG),
    write("sadd", -3, sets::sadd),
    write("srem", -3, sets::srem),
    write("sinterstore", -3, |call, args| sets::store(call, args, Intersection)).keys(ALL).with(LONG),
    write("sunionstore", -3, |call, args| sets::store(call, args, Union)).keys(ALL).with(LONG),
    write("sdiffstore", -3, |call, args| sets::store(call, args, Difference)).keys(ALL).with(LONG),
    homed("spop", -2, pops::spop),
    // Lists
    read("llen", 2, lists::llen),
    read("lrange", 4, lists::lrange).with(LONG),
    read("lindex", 3, lists::lindex).with(LONG),
    read("lpos", -3, lists::lpos).with(LONG),
    write("lpush", -3, |call, args| lists::push(call, args, Left)),
    write("rpush", -3, |call, args| lists::push(call, args, Right)),
    write("lpushx", -3, |call, args| lists::pushx(call, args, Left)),
    write("rpushx", -3, |call, args| lists::pushx(call, args, Right)),
    write("ltrim", 4, lists::ltrim).with(LONG),
    write("lrem", 4, lists::lrem).with(LONG),
    homed("lpop", -2, |call, args| pops::pop(call, args, Left)),
    homed("rpop", -2, |call, args| pops::pop(call, args, Right)),
    homed("lmpop", -4, pops::lmpop).keys(NONE),
    alone("blpop", -3, |session, args| pops::blocking(session, args, Left)).keys(Keys([1, -2, 1])).homed_if(|_| true),
    alone("brpop", -3, |session, args| pops::blocking(session, args, Right)).keys(Keys([1, -2, 1])).homed_if(|_| true),
    alone("blmpop", -5, pops::blmpop).homed_if(|_| true),
    // Sorted sets
    read("zscore", 3, sorted_sets::zscore),
    read("zmscore", -3, sorted_sets::zmscore),
    read("zcard", 2, hashes::hlen),
    read("zrandmember", -2, sorted_sets::zrandmember).with(LONG),
    read("zscan", -3, scan::fields).with(LONG),
    read("zcount", 4, sorted_set_ranges::zcount).with(ORDERED),
    read("zrank", -3, |call, args| sorted_set_ranges::zrank(call, args, false)).with(ORDERED),
    read("zrevrank", -3, |call, args| sorted_set_ranges::zrank(call, args, true)).with(ORDERED),
    read("zrange", -4, |call, args| sorted_set_ranges::zrange(call, args, None)).with(ORDERED),
    read("zrevrange", -4, |call, args| sorted_set_ranges::zrange(call, args, Some((Rank, true)))).with(ORDERED),
    read("zrangebyscore", -4, |call, args| sorted_set_ranges::zrange(call, args, Some((Score, false)))).with(ORDERED),
    read("zrevrangebyscore", -4, |call, args| sorted_set_ranges::zrange(call, args, Some((Score, true)))).with(ORDERED),
    write("zadd", -4, sorted_sets::zadd).homed_if(sorted_sets::is_conditional),
    write("zrem", -3, hashes::hdel),
    write("zremrangebyrank", 4, |call, args| sorted_set_ranges::zremrange(call, args, Rank)).with(ORDERED),
    write("zremrangebyscore", 4, |call, args| sorted_set_ranges::zremrange(call, args, Score)).with(ORDERED),
    homed("zincrby", 4, sorted_sets::zincrby),
    homed("zpopmin", -2, |call, args| pops::zpop(call, args, false)).with(ORDERED),
    homed("zpopmax", -2, |call, args| pops::zpop(call, args, true)).with(ORDERED),
    // Topics
    write("publish", 3, |call, args| pubsub::publish(call, args, Channel)).keys(NONE).with(ANY_DATABASE),
    write("spublish", 3, |call, args| pubsub::publish(call, args, Shard)).keys(NONE).with(ANY_DATABASE),
    read("pubsub", -2, pubsub::pubsub).keys(NONE).with(LONG).with(ANY_DATABASE),
    alone("subscribe", -2, |session, args| pubsub::subscribe(session, args, Channel)).with(SUBSCRIBING),
    alone("psubscribe", -2, |session, args| pubsub::subscribe(session, args, Pattern)).with(SUBSCRIBING),
    alone("ssubscribe", -2, |session, args| pubsub::subscribe(session, args, Shard)).with(SUBSCRIBING),
    alone("unsubscribe", -1, |session, args| pubsub::unsubscribe(session, args, Channel)).with(SUBSCRIBING),
    alone("punsubscribe", -1, |session, args| pubsub::unsubscribe(session, args, Pattern)).with(SUBSCRIBING),
    alone("sunsubscribe", -1, |session, args| pubsub::unsubscribe(session, args, Shard)).with(SUBSCRIBING),
    // The connection
    alone("hello", -1, connection::hello).with(LOGIN).with(UNMUTED).with(CONNECTION),
    local("auth", -2, connection::auth).with(LOGIN).with(CONNECTION),
    local("ping", -1, connection::ping).with(LISTENING),
    local("echo", 2, |session, args| session.out.put(args[0])).with(LOADING),
    local("select", 2, connection::select).with(LOADING).with(CONNECTION),
    local("client", -2, client::client).with(LOADING).with(CONNECTION),
    local("acl", -2, connection::acl).with(LOADING).with(CONNECTION),
    local("quit", -1, connection::quit).with(ALWAYS).with(CONNECTION),
    alone("reset", 1, connection::reset).with(ALWAYS).with(UNMUTED).with(CONNECTION),
    local("multi", 1, transaction::multi).with(FRAMING).with(CONNECTION),
    alone("exec", 1, transaction::exec).with(FRAMING).with(CONNECTION),
    local("discard", 1, transaction::discard).with(FRAMING).with(CONNECTION),
    local("unwatch", 1, transaction::unwatch).with(LOADING).with(CONNECTION),
    // The server. ioredis asks a subscribed connection for INFO, and without it never restores its subscriptions.
    alone("info", -1, server::info).with(LISTENING),
    local("config", -2, server::config).with(LOADING),
    local("command", -1, introspection::command).with(LOADING),
    local("time", 1, server::time).with(LOADING),
    local("role", 1, sentinel::role).with(LOADING),
    local("sentinel", -2, sentinel::sentinel).with(CONNECTION),
    alone("save", 1, server::save).with(ANY_DATABASE),
    alone("wait", 3, wait::wait).with(ANY_DATABASE),
    alone("waitaof", 4, wait::waitaof).with(ANY_DATABASE),
];

/// The non-blocking variants that replace blocking commands inside `MULTI`.
pub(super) static NON_BLOCKING: &[Command] =
    &[write("wait", 3, wait::wait_in_transaction), write("waitaof", 4, wait::waitaof_in_transaction)];

type OfSession = fn(&mut Session, Args<'_>) -> Outcome;

const fn read(name: &'static str, arity: i8, run: fn(Read<'_>, Args<'_>) -> Outcome) -> Command {
    Command::new(name, arity, FIRST, Run::Read(run))
}

const fn write(name: &'static str, arity: i8, run: fn(Write<'_>, Args<'_>) -> Outcome) -> Command {
    Command::new(name, arity, FIRST, Run::Write(run))
}

const fn homed(name: &'static str, arity: i8, run: fn(Write<'_>, Args<'_>) -> Outcome) -> Command {
    write(name, arity, run).homed_if(|_| true)
}

const fn local(name: &'static str, arity: i8, run: OfSession) -> Command {
    Command::new(name, arity, NONE, Run::Local(run))
}

const fn alone(name: &'static str, arity: i8, run: OfSession) -> Command {
    Command::new(name, arity, NONE, Run::Alone(run))
}

impl Command {
    const fn new(name: &'static str, arity: i8, keys: Keys, run: Run) -> Self {
        Self { name, arity, keys, traits: Traits(0), homed: |_| false, run }
    }

    const fn keys(self, keys: Keys) -> Self {
        Self { keys, ..self }
    }

    const fn homed_if(self, homed: fn(Args<'_>) -> bool) -> Self {
        Self { homed, ..self }
    }

    const fn with(mut self, mut traits: &[Traits]) -> Self {
        while let [first, rest @ ..] = traits {
            self.traits.0 |= first.0;
            traits = rest;
        }
        self
    }
}
