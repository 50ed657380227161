//! `SCAN`, `SSCAN`, `HSCAN`, `ZSCAN`, and random sampling of members.
//!
//! Each node stores its entries in a different order. A cursor therefore identifies its node, so a
//! client that has reconnected to another node gets an error instead of silently missing keys.

use std::collections::BTreeMap;

use rand::rngs::SmallRng;
use rand::seq::SliceRandom as _;

use crate::commands::arguments::Options;
use crate::commands::prelude::*;
use crate::store::{NamedValue, Table, matches, parse_integer};

#[rustfmt::skip]
pub(in crate::commands) const COMMANDS: &[CommandSpec] = &[
    read("scan", -2, Keys::NONE, &[KEYSPACE], scan_keys).with(&[UNBATCHED]),
    read("sscan", -3, Keys::FIRST, &[SET], sscan).with(&[UNBATCHED]),
    read("hscan", -3, Keys::FIRST, &[HASH], hscan).with(&[UNBATCHED]),
    read("zscan", -3, Keys::FIRST, &[SORTEDSET], hscan).with(&[UNBATCHED]),
];

/// The cursor bits that identify the node. With the 32 position bits, a cursor fits in a JavaScript
/// number.
const NODE_BITS: u32 = 20;

/// The maximum number of members that one command may sample with replacement.
const MAX_SAMPLE_COUNT: u64 = 1_000_000;

fn scan_keys(call: ReadContext<'_>, args: Args<'_>) -> RespResult {
    let (cursor, found) = scan(&call, call.store.keys_in(call.database), args, true)?;
    call.out.put((
        cursor,
        found.into_iter().map(|(key, _)| key).collect::<Vec<_>>(),
    ))
}

fn sscan(call: ReadContext<'_>, args: Args<'_>) -> RespResult {
    let (cursor, found) = scan(&call, call.store.members_of(args[0])?, &args[1..], false)?;
    call.out.put((
        cursor,
        found
            .into_iter()
            .map(|(member, _)| member)
            .collect::<Vec<_>>(),
    ))
}

fn hscan(call: ReadContext<'_>, args: Args<'_>) -> RespResult {
    let (cursor, found) = scan(&call, call.store.hash(args[0])?, &args[1..], false)?;
    call.out.array(2).put(cursor)?;
    call.out.array(2 * found.len()).put_flat(found)
}

fn scan<'a>(
    call: &ReadContext<'_>,
    table: Table<'a>,
    args: Args<'_>,
    is_keyspace: bool,
) -> RespResult<(String, Vec<NamedValue<'a>>)> {
    let cursor = std::str::from_utf8(args[0])
        .ok()
        .and_then(|cursor| cursor.parse::<u64>().ok());
    let (cursor, node) = (
        cursor.ok_or("ERR invalid cursor")?,
        call.store.origin().0 % (1 << NODE_BITS),
    );
    let (mut options, mut pattern, mut count, mut key_type) =
        (Options(&args[1..]), &b"*"[..], 10, None);
    while let Some(option) = options.next() {
        match option.as_str() {
            "match" => pattern = options.value()?,
            "count" => count = usize::try_from(parse_integer(options.value()?)?).unwrap_or(0),
            "type" if is_keyspace => key_type = Some(options.value()?),
            _ => return Err(ErrorReply::SYNTAX),
        }
    }
    if count == 0 {
        return Err(ErrorReply::SYNTAX);
    }
    if cursor != 0 && cursor >> u32::BITS != node {
        return Err(
            "ERR invalid cursor: it is from another node, or from before a restart; start again \
             with 0"
                .into(),
        );
    }
    call.server.settings.limits.check_key(pattern)?;
    let (mut found, next) = table.scan(cursor as u32, count);
    if let Some(wanted) = key_type {
        found.retain(|(key, _)| {
            call.store
                .type_name(key)
                .is_some_and(|it| wanted.eq_ignore_ascii_case(it.as_bytes()))
        });
    }
    if is_keyspace {
        for (key, _) in &mut found {
            *key = call.database.client_key(key);
        }
    }
    found.retain(|(name, _)| glob_matches(pattern, name));
    Ok((
        (if next == 0 {
            0
        } else {
            node << u32::BITS | u64::from(next)
        })
        .to_string(),
        found,
    ))
}

/// As in Redis, a lone star also matches the empty name.
pub(in crate::commands) fn glob_matches(pattern: &[u8], name: &[u8]) -> bool {
    pattern == b"*" || matches(pattern, name)
}

/// Parses the `count [WITH..]` arguments of a sampling command.
pub(in crate::commands) fn parse_sample_args(
    args: Args<'_>,
    with_option: &str,
) -> RespResult<(i64, bool)> {
    let count = parse_integer(args[0])?;
    if count < 0 && count.unsigned_abs() > MAX_SAMPLE_COUNT {
        return Err(ErrorReply::limit(format!(
            "ERR value is out of range: a negative count can return at most {MAX_SAMPLE_COUNT} \
             elements"
        )));
    }
    match args {
        [_] => Ok((count, false)),
        [_, option]
            if !with_option.is_empty() && option.eq_ignore_ascii_case(with_option.as_bytes()) =>
        {
            Ok((count, true))
        }
        _ => Err(ErrorReply::SYNTAX),
    }
}

/// Samples up to `count` distinct entries. A negative count samples with replacement.
pub(in crate::commands) fn sample<'a>(
    table: Table<'a>,
    count: i64,
    rng: &mut SmallRng,
) -> Vec<NamedValue<'a>> {
    let wanted = usize::try_from(count.unsigned_abs()).unwrap_or(usize::MAX);
    if count < 0 {
        return std::iter::from_fn(|| table.random(rng))
            .take(wanted)
            .collect();
    }
    let mut sampled: Vec<NamedValue<'a>> = if wanted > table.len() / 8 {
        table.iter().collect()
    } else {
        let mut distinct = BTreeMap::new();
        while distinct.len() < wanted {
            distinct.extend(table.random(rng));
        }
        distinct.into_iter().collect()
    };
    sampled.shuffle(rng);
    sampled.truncate(wanted);
    sampled
}
