//! Ephemeral entries and presence tracking: `OWNED`, `RECLAIM`, `TRACK`, `UNTRACK`.
//!
//! These commands run on the client's own node in both modes, because the session that owns the
//! entries is there.

use std::collections::BTreeSet;

use crate::commands::arguments::{Lowercase, check_arg_count};
use crate::commands::prelude::*;
use crate::connection::session::Session;
use crate::protocol::error::excerpt;
use crate::store::{ClientSlot, Error, Owner, Score, Writer, client_presence_location};

#[rustfmt::skip]
pub(in crate::commands) const COMMANDS: &[CommandSpec] = &[
    standalone("owned", -2, Keys::NONE, &[WRITE, FAST], owned).with(&[NEEDS_CONNECTION]).resource(Resource::Wrapped),
    standalone("reclaim", -2, Keys::NONE, &[WRITE, FAST], reclaim).with(&[NEEDS_CONNECTION]).resource(Resource::Wrapped),
    standalone("track", -4, Keys::NONE, &[WRITE, FAST], track).with(&[NEEDS_CONNECTION, ANY_DATABASE])
        .resource(Resource::Name(0)),
    standalone("untrack", -3, Keys::NONE, &[WRITE, FAST], untrack).with(&[NEEDS_CONNECTION, ANY_DATABASE])
        .resource(Resource::Name(0)),
];

/// The entries that a command writes to one key.
#[derive(Clone, Copy)]
enum Entries<'a> {
    String(&'a [u8]),
    Members(Args<'a>),
    /// Alternating names and values.
    Fields(Args<'a>),
}

/// What a write does with a value that differs from its own.
#[derive(Clone, Copy)]
enum OnConflict {
    Overwrite,
    Keep,
}

fn owned(session: &mut Session, args: Args<'_>) -> RespResult {
    let name = Lowercase::new(args[0]);
    match name.as_str() {
        "sadd" | "hset" | "set" | "zadd" => {
            let added = write_key(session, name.as_str(), &args[1..], OnConflict::Overwrite)?;
            if name.as_str() == "set" {
                session.out.put(())
            } else {
                session.out.put(added)
            }
        }
        "srem" | "hdel" | "zrem" | "del" => remove_from_key(session, name.as_str(), &args[1..]),
        _ => Err(unsupported(
            "OWNED",
            args[0],
            "SADD, HSET, SET, ZADD, SREM, HDEL, DEL and ZREM",
        )),
    }
}

fn reclaim(session: &mut Session, args: Args<'_>) -> RespResult {
    let reclaimed = match Lowercase::new(args[0]).as_str() {
        name @ ("sadd" | "hset" | "set" | "zadd") => {
            write_key(session, name, &args[1..], OnConflict::Keep)
        }
        "track" => write_presence(session, &args[1..], OnConflict::Keep),
        _ => Err(unsupported(
            "RECLAIM",
            args[0],
            "SADD, HSET, SET, ZADD and TRACK",
        )),
    }?;
    session.out.put(reclaimed)
}

fn track(session: &mut Session, args: Args<'_>) -> RespResult {
    let added = write_presence(session, args, OnConflict::Overwrite)?;
    session.out.put(added)
}

fn untrack(session: &mut Session, args: Args<'_>) -> RespResult {
    let (key, field) = client_presence_location(args[0], args[1], parse_id(&args[2..])?);
    session.server.settings.limits.check_topic_key(&key)?;
    remove(session, &key, &[ClientSlot::Field(&field)])
}

fn unsupported(prefix: &str, command: &[u8], supported: &str) -> ErrorReply {
    let reason = match Lowercase::new(command).as_str() {
        "incr" | "decr" | "incrby" | "decrby" | "incrbyfloat" | "hincrby" | "hincrbyfloat"
        | "zincrby" | "lpush" | "rpush" | "lpushx" | "rpushx" | "linsert" => {
            "a connection cannot own counters or list elements, because after a reconnect the old \
             and the new would both count. Add members to a set, and count them with SCARD"
                .to_owned()
        }
        _ => format!("it applies only to {supported}"),
    };
    let command = excerpt(command);
    format!("ERR {prefix} cannot be used with '{command}': {reason}").into()
}

/// Parses the optional `ID id` that distinguishes several presences of one key.
fn parse_id(options: Args<'_>) -> RespResult<&[u8]> {
    match options {
        [] => Ok(b""),
        [option, id] if option.eq_ignore_ascii_case(b"id") => Ok(id),
        _ => Err(ErrorReply::SYNTAX),
    }
}

fn write_presence(
    session: &mut Session,
    args: Args<'_>,
    on_conflict: OnConflict,
) -> RespResult<usize> {
    let [topic, key, meta, options @ ..] = args else {
        return Err(ErrorReply::wrong_arity("track"));
    };
    let (key, field) = client_presence_location(topic, key, parse_id(options)?);
    session.server.settings.limits.check_topic_key(&key)?;
    write_entries(session, &key, Entries::Fields(&[&field, meta]), on_conflict)
}

/// Executes `SADD`, `HSET`, `SET` or `ZADD`.
fn write_key(
    session: &mut Session,
    name: &str,
    args: Args<'_>,
    on_conflict: OnConflict,
) -> RespResult<usize> {
    let [key, rest @ ..] = args else {
        return Err(ErrorReply::wrong_arity(name));
    };
    let key = &*session.database.stored_key(key);
    session.server.settings.limits.check_key(key)?;
    let is_zadd_option = |arg: &[u8]| {
        let option = Lowercase::new(arg);
        matches!(option.as_str(), "nx" | "xx" | "gt" | "lt" | "ch" | "incr")
    };
    let has_options = match (name, rest) {
        ("set", [_, _, ..]) => true,
        ("zadd", [first, ..]) => is_zadd_option(first),
        _ => false,
    };
    if has_options {
        return Err(format!(
            "ERR '{name}' takes no options when it writes an ephemeral entry, which lasts as long \
             as its connection and is not written atomically"
        )
        .into());
    }
    match (name, rest, rest.as_chunks()) {
        ("set", [value], _) => write_entries(session, key, Entries::String(value), on_conflict),
        ("sadd", [_, ..], _) => write_entries(session, key, Entries::Members(rest), on_conflict),
        ("hset", _, ([_, ..], [])) => {
            write_entries(session, key, Entries::Fields(rest), on_conflict)
        }
        ("zadd", _, (pairs @ [_, ..], [])) => {
            check_arg_count(rest, session.server.settings.limits.max_arguments)?;
            let members = pairs.iter().map(|[_, member]| ClientSlot::Field(member));
            distinct_slots(members, session.server.settings.max_owned_entries)?;
            let scores = pairs
                .iter()
                .map(|[score, _]| Score::parse(score).map(|score| score.to_string()))
                .collect::<Result<Vec<String>, _>>()
                .map_err(|_| "ERR value is not a valid float")?;
            let fields: Vec<&[u8]> = pairs
                .iter()
                .zip(&scores)
                .flat_map(|([_, member], score)| [member, score.as_bytes()])
                .collect();
            let written = write_entries(session, key, Entries::Fields(&fields), on_conflict)?;
            session
                .server
                .store
                .write(|store| store.mark_sorted_set(key));
            Ok(written)
        }
        _ => Err(ErrorReply::wrong_arity(name)),
    }
}

/// Returns how many entries are new or, with [`OnConflict::Keep`], how many the connection now
/// owns.
fn write_entries(
    session: &mut Session,
    key: &[u8],
    entries: Entries<'_>,
    on_conflict: OnConflict,
) -> RespResult<usize> {
    if let Entries::Members(values) | Entries::Fields(values) = entries {
        session
            .server
            .settings
            .limits
            .check_values("owned", values)?;
    }
    let limit = session.server.settings.max_owned_entries;
    let slots = entries.slots(limit)?;
    session.ownership.write(|store, owner| {
        *session.client.owner.lock() = Some(owner);
        let new = slots.iter().filter(|slot| !store.owns(owner, key, **slot));
        let count = store.count_owned(owner) + new.count();
        if count > limit {
            return Err(too_many_entries(count, limit));
        }
        Ok(match on_conflict {
            OnConflict::Overwrite => entries.overwrite(store, owner, key),
            OnConflict::Keep => entries.reclaim(store, owner, key, slots.len()),
        }?)
    })
}

/// Fails as soon as there are more than a connection may own.
fn distinct_slots<'a>(
    given: impl ExactSizeIterator<Item = ClientSlot<'a>>,
    limit: usize,
) -> RespResult<BTreeSet<ClientSlot<'a>>> {
    let count = given.len();
    let mut slots = BTreeSet::new();
    for slot in given {
        if slots.insert(slot) && slots.len() > limit {
            return Err(too_many_entries(count, limit));
        }
    }
    Ok(slots)
}

fn too_many_entries(count: usize, limit: usize) -> ErrorReply {
    Error::TooMany {
        what: "ephemeral entries of one connection",
        count,
        limit,
        name: "resp.max_owned_entries",
    }
    .into()
}

/// Executes `SREM`, `HDEL`, `ZREM` or `DEL`.
fn remove_from_key(session: &mut Session, name: &str, args: Args<'_>) -> RespResult {
    let limit = session.server.settings.limits.max_arguments;
    check_arg_count(args.get(1..).unwrap_or_default(), limit)?;
    let slots: Vec<ClientSlot<'_>> = match (name, args) {
        ("del", [_]) => vec![ClientSlot::String],
        ("srem", [_, names @ ..]) => names.iter().copied().map(ClientSlot::Member).collect(),
        ("hdel" | "zrem", [_, names @ ..]) => {
            names.iter().copied().map(ClientSlot::Field).collect()
        }
        _ => Vec::new(),
    };
    if slots.is_empty() {
        return Err(ErrorReply::wrong_arity(name));
    }
    let key = session.database.stored_key(args[0]);
    remove(session, &key, &slots)
}

/// Removes those slots that the connection owns, and replies with their number.
fn remove(session: &mut Session, key: &[u8], slots: &[ClientSlot<'_>]) -> RespResult {
    let removed = session.ownership.write(|store, owner| {
        let mut removed = 0;
        for slot in slots {
            removed += usize::from(store.remove_owned(owner, key, *slot)?);
        }
        Ok(removed)
    })?;
    session.out.put(removed)
}

impl<'a> Entries<'a> {
    fn slots(self, limit: usize) -> RespResult<BTreeSet<ClientSlot<'a>>> {
        match self {
            Self::String(_) => Ok([ClientSlot::String].into()),
            Self::Members(members) => {
                distinct_slots(members.iter().copied().map(ClientSlot::Member), limit)
            }
            Self::Fields(pairs) => {
                let names = pairs.iter().copied().step_by(2);
                distinct_slots(names.map(ClientSlot::Field), limit)
            }
        }
    }

    fn overwrite(self, store: &mut Writer<'_>, owner: Owner, key: &[u8]) -> Result<usize, Error> {
        match self {
            Self::String(value) => store.set(owner, key, value, None).map(|()| 1),
            Self::Members(members) => store.sadd(owner, key, members),
            Self::Fields(pairs) => store.hset(owner, key, pairs),
        }
    }

    fn reclaim(
        self,
        store: &mut Writer<'_>,
        owner: Owner,
        key: &[u8],
        distinct: usize,
    ) -> Result<usize, Error> {
        match self {
            Self::String(value) => store.reclaim(owner, key, None, value).map(usize::from),
            // A member has no value that could differ.
            Self::Members(members) => {
                store.reclaim_members(owner, key, members)?;
                Ok(distinct)
            }
            Self::Fields(pairs) => {
                let mut seen = BTreeSet::new();
                let mut reclaimed = 0;
                // As in `HSET`, a field that is given twice has its last value.
                for [field, value] in pairs.as_chunks().0.iter().rev() {
                    if seen.insert(field) && store.reclaim(owner, key, Some(field), value)? {
                        reclaimed += 1;
                    }
                }
                Ok(reclaimed)
            }
        }
    }
}
