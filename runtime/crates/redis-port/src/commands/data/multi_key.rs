//! Commands that change several keys at once, which only the primary can do.
//!
//! There is no rollback. A command therefore checks its source, then writes its destination, which
//! a limit may refuse, and only then removes from the source, which cannot fail.

use std::time::Duration;

use super::lists::{directed, pop_event, push_event};
use super::pops::{parse_end, parse_timeout};
use super::sets::{SADD, SREM};
use crate::commands::admin::connection::parse_database;
use crate::commands::arguments::Options;
use crate::commands::prelude::*;
use crate::execution::blocking::Blocked;
use crate::store::{Blob, End, Owner, Writer};

#[rustfmt::skip]
pub(in crate::commands) const COMMANDS: &[CommandSpec] = &[
    primary_only("rename", 3, Keys::FIRST_TWO, &[KEYSPACE], rename).with(&[UNBATCHED]),
    primary_only("renamenx", 3, Keys::FIRST_TWO, &[KEYSPACE, FAST], renamenx).with(&[UNBATCHED]),
    primary_only("move", 3, Keys::FIRST, &[KEYSPACE, FAST], move_key).with(&[UNBATCHED]),
    primary_only("copy", -3, Keys::FIRST_TWO, &[KEYSPACE], copy).with(&[UNBATCHED]),
    primary_only("smove", 4, Keys::FIRST_TWO, &[SET, FAST], smove),
    primary_only("lmove", 5, Keys::FIRST_TWO, &[LIST], lmove),
    primary_only("rpoplpush", 3, Keys::FIRST_TWO, &[LIST], |call, args| move_element(call, args, RIGHT_TO_LEFT, None)),
    primary_only("blmove", 6, Keys::FIRST_TWO, &[LIST, BLOCKING], blmove).with(&[UNBATCHED]),
    primary_only("brpoplpush", 4, Keys::FIRST_TWO, &[LIST, BLOCKING], brpoplpush).with(&[UNBATCHED]),
];

/// The end from which an element is popped, and the end to which it is pushed.
type Ends = (End, End);

const RENAME_EVENTS: [&str; 2] = ["rename_from", "rename_to"];

const RIGHT_TO_LEFT: Ends = (End::Right, End::Left);

fn lmove(call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    let ends = (parse_end(args[2])?, parse_end(args[3])?);
    move_element(call, args, ends, None)
}

fn blmove(call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    let ends = (parse_end(args[2])?, parse_end(args[3])?);
    move_element(call, args, ends, Some(parse_timeout(args[4])?))
}

fn brpoplpush(call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    move_element(call, args, RIGHT_TO_LEFT, Some(parse_timeout(args[2])?))
}

/// Moves an element from the list `args[0]` to the list `args[1]`. With a timeout, it blocks while
/// the source is empty.
fn move_element(
    mut call: WriteContext<'_>,
    args: Args<'_>,
    (from, to): Ends,
    timeout: Option<Duration>,
) -> RespResult {
    let element = directed(call.store.elements(args[0])?, from == End::Right).next();
    let Some((name, value)) = element.map(|(name, value)| (name, Blob::from(value))) else {
        return match timeout {
            Some(timeout) => call.block_or(Blocked::new(&args[..1], timeout), None::<()>),
            None => call.out.put(None::<()>),
        };
    };
    call.store
        .beyond_memory_limit(|it| it.push(Owner::SHARED, to, args[1], &[&value]))?;
    call.store.remove_elements(args[0], &[name]);
    call.notify(push_event(to), args[1]);
    call.notify(pop_event(from), args[0]);
    call.out.put(value)
}

fn smove(mut call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    let (source, target, member) = (args[0], args[1], args[2]);
    if call.store.scard(source)? == 0 {
        return call.out.put(false);
    }
    call.store.scard(target)?;
    let is_member = call.store.sismember(source, member)?;
    if is_member && source != target {
        let add = |store: &mut Writer<'_>| store.sadd(Owner::SHARED, target, &[member]);
        let added = call.store.beyond_memory_limit(add)?;
        call.store.srem(source, &[member])?;
        call.notify(&[SREM], source);
        if added > 0 {
            call.notify(&[SADD], target);
        }
    }
    call.out.put(is_member)
}

fn rename(mut call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    rename_key(&mut call, args, true, RENAME_EVENTS)?;
    call.out.put(())
}

fn renamenx(mut call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    let is_renamed = rename_key(&mut call, args, false, RENAME_EVENTS)?;
    call.out.put(is_renamed)
}

/// Returns whether the key has a new name.
fn rename_key(
    call: &mut WriteContext<'_>,
    args: Args<'_>,
    replace: bool,
    events: [&'static str; 2],
) -> RespResult<bool> {
    if !call.store.contains(args[0]) {
        return Err("ERR no such key".into());
    }
    if args[0] == args[1] || !replace && call.store.contains(args[1]) {
        return Ok(false);
    }
    call.store.rename_key(args[0], args[1])?;
    call.notifier.track_replaced(args[1]);
    call.notifier.notify_if_new(&mut call.store, args[1]);
    for (name, key) in events.into_iter().zip(args) {
        call.notify(&[Event::new(Class::GENERIC, name)], key);
    }
    Ok(true)
}

fn move_key(mut call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    let target = parse_database(args[1])?.stored_key(call.database.client_key(args[0]));
    if *target == *args[0] {
        return Err("ERR source and destination objects are the same".into());
    }
    let (keys, events) = ([args[0], &target], ["move_from", "move_to"]);
    let is_moved = call.store.contains(args[0]) && rename_key(&mut call, &keys, false, events)?;
    call.out.put(is_moved)
}

fn copy(mut call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    let mut options = Options(&args[2..]);
    let mut replace = false;
    let mut database = call.database;
    while let Some(option) = options.next() {
        match option.as_str() {
            "replace" => replace = true,
            "db" => database = parse_database(options.value()?)?,
            _ => return Err(ErrorReply::SYNTAX),
        }
    }
    let target = database.stored_key(call.database.client_key(args[1]));
    if *args[0] == *target {
        return Err("ERR source and destination objects are the same".into());
    }
    let is_copied = call.store.contains(args[0]) && (replace || !call.store.contains(&target));
    if is_copied {
        call.notifier.track_replaced(&target);
        call.store.copy_key(args[0], &target)?;
    }
    call.finish_counted(
        is_copied.into(),
        Event::new(Class::GENERIC, "copy_to"),
        &target,
    )
}
