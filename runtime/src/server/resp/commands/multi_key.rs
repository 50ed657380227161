//! Commands that change several keys at once, which only the primary can do.
//!
//! There is no rollback. A command therefore checks its source, then writes its destination, which
//! a limit may refuse, and only then removes from the source, which cannot fail.

use std::time::Duration;

use headcount_presence::Owner;
use headcount_presence::internal::{Blob, End};

use super::arguments::{Options, check_arg_count};
use super::connection::parse_database;
use super::lists::directed;
use super::pops::{parse_end, parse_timeout};
use crate::server::resp::blocking::Blocked;
use crate::server::resp::context::{Args, WriteContext};
use crate::server::resp::error::{ErrorReply, RespResult};

/// The end from which an element is popped, and the end to which it is pushed.
type Ends = (End, End);

const RIGHT_TO_LEFT: Ends = (End::Right, End::Left);

pub(super) fn lmove(call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    let ends = (parse_end(args[2])?, parse_end(args[3])?);
    move_element(call, args, ends, None)
}

pub(super) fn blmove(call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    let ends = (parse_end(args[2])?, parse_end(args[3])?);
    move_element(call, args, ends, Some(parse_timeout(args[4])?))
}

pub(super) fn rpoplpush(call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    move_element(call, args, RIGHT_TO_LEFT, None)
}

pub(super) fn brpoplpush(call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    move_element(call, args, RIGHT_TO_LEFT, Some(parse_timeout(args[2])?))
}

/// Moves an element from the list `args[0]` to the list `args[1]`. With a timeout, it blocks while
/// the source is empty.
fn move_element(
    call: WriteContext<'_>,
    args: Args<'_>,
    (from, to): Ends,
    timeout: Option<Duration>,
) -> RespResult {
    let element = directed(call.state.elements(args[0], call.now)?, from == End::Right).next();
    let Some((name, value)) = element.map(|(name, value)| (name, Blob::from(value))) else {
        return match timeout {
            Some(timeout) => call.block_or(Blocked::new(&args[..1], timeout), None::<()>),
            None => call.out.put(None::<()>),
        };
    };
    let replica = &mut call.state.replica;
    replica.beyond_memory_limit(|it| it.push(Owner::SHARED, to, args[1], &[&value], call.now))?;
    call.state.remove_elements(args[0], &[name], call.now);
    call.out.put(value)
}

pub(super) fn smove(call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    let (source, target, member) = (args[0], args[1], args[2]);
    if call.state.scard(source, call.now)? == 0 {
        return call.out.put(false);
    }
    call.state.scard(target, call.now)?;
    let is_member = call.state.sismember(source, member, call.now)?;
    if is_member && source != target {
        let replica = &mut call.state.replica;
        replica.beyond_memory_limit(|it| it.sadd(Owner::SHARED, target, &[member], call.now))?;
        replica.srem(source, &[member], call.now)?;
    }
    call.out.put(is_member)
}

pub(super) fn rename(mut call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    rename_key(&mut call, args, true)?;
    call.out.put(())
}

pub(super) fn renamenx(mut call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    let is_renamed = rename_key(&mut call, args, false)?;
    call.out.put(is_renamed)
}

/// Returns whether the key has a new name.
fn rename_key(call: &mut WriteContext<'_>, args: Args<'_>, replace: bool) -> RespResult<bool> {
    if !exists(call, args[0]) {
        return Err("ERR no such key".into());
    }
    if args[0] == args[1] || !replace && exists(call, args[1]) {
        return Ok(false);
    }
    call.state.replica.rename_key(args[0], args[1], call.now)?;
    Ok(true)
}

pub(super) fn move_key(mut call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    let target = parse_database(args[1])?.stored_key(call.database.client_key(args[0]));
    if *target == *args[0] {
        return Err("ERR source and destination objects are the same".into());
    }
    let is_moved = exists(&call, args[0]) && rename_key(&mut call, &[args[0], &target], false)?;
    call.out.put(is_moved)
}

pub(super) fn copy(call: WriteContext<'_>, args: Args<'_>) -> RespResult {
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
    let is_copied = exists(&call, args[0]) && (replace || !exists(&call, &target));
    if is_copied {
        call.state.replica.copy_key(args[0], &target, call.now)?;
    }
    call.out.put(is_copied)
}

pub(super) fn msetnx(call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    let (pairs, []) = args.as_chunks() else {
        return Err(ErrorReply::wrong_arity(call.name));
    };
    check_arg_count(args, call.server.limits.max_arguments)?;
    let is_set = !pairs.iter().any(|[key, _]| exists(&call, key));
    if is_set {
        call.state.replica.set_all(pairs, call.now)?;
    }
    call.out.put(is_set)
}

fn exists(call: &WriteContext<'_>, key: &[u8]) -> bool {
    call.state.type_of(key, call.now).is_some()
}
