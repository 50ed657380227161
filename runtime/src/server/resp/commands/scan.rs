//! `SCAN`, `SSCAN`, `HSCAN`, `ZSCAN`, and random sampling of members.
//!
//! Each node stores its entries in a different order. A cursor therefore identifies its node, so a client that has
//! reconnected to another node gets an error instead of silently missing keys.

use std::collections::BTreeMap;

use headcount_presence::door::{Named, Table, matches};
use headcount_presence::integer::integer;
use rand::rngs::SmallRng;
use rand::seq::SliceRandom as _;

use super::arguments::Options;
use crate::server::resp::context::{Args, Read};
use crate::server::resp::error::{Outcome, Refusal};

/// The cursor bits that identify the node. With the 32 position bits, a cursor fits in a JavaScript number.
const NODE_BITS: u32 = 20;

/// The maximum number of members that one command may sample with replacement.
const MAX_DRAWN: u64 = 1_000_000;

pub(super) fn keys(call: Read<'_>, args: Args<'_>) -> Outcome {
    let (cursor, found) = scan(&call, call.state.keys(call.now), args)?;
    call.out.put((cursor, found.into_iter().map(|(key, _)| key).collect::<Vec<_>>()))
}

pub(super) fn members(call: Read<'_>, args: Args<'_>) -> Outcome {
    let (cursor, found) = scan(&call, call.state.members_of(args[0], call.now)?, &args[1..])?;
    call.out.put((cursor, found.into_iter().map(|(member, _)| member).collect::<Vec<_>>()))
}

pub(super) fn fields(call: Read<'_>, args: Args<'_>) -> Outcome {
    let (cursor, found) = scan(&call, call.state.hash(args[0], call.now)?, &args[1..])?;
    call.out.array(2).put(cursor)?;
    call.out.array(2 * found.len()).flat(found)
}

fn scan<'a>(call: &Read<'_>, table: Table<'a>, args: Args<'_>) -> Outcome<(String, Vec<Named<'a>>)> {
    let cursor = std::str::from_utf8(args[0]).ok().and_then(|cursor| cursor.parse::<u64>().ok());
    let (cursor, node) = (cursor.ok_or("ERR invalid cursor")?, call.state.origin().0 % (1 << NODE_BITS));
    let (mut options, mut pattern, mut count, mut shape) = (Options(&args[1..]), &b"*"[..], 10, None);
    while let Some(option) = options.next() {
        match option.as_str() {
            "match" => pattern = options.value()?,
            "count" => count = usize::try_from(integer(options.value()?)?).unwrap_or(0),
            "type" if call.name == "scan" => shape = Some(options.value()?),
            _ => return Err(Refusal::SYNTAX),
        }
    }
    if count == 0 {
        return Err(Refusal::SYNTAX);
    }
    if shape.is_some_and(|shape| shape.eq_ignore_ascii_case(b"zset")) {
        return Err("ERR a sorted set is a hash in headcount; use TYPE hash".into());
    }
    if cursor != 0 && cursor >> u32::BITS != node {
        return Err("ERR invalid cursor: it is from another node, or from before a restart; start again with 0".into());
    }
    call.door.limits.check_key(pattern)?;
    let (mut found, next) = table.scan(cursor as u32, count);
    found.retain(|(name, of)| fits(pattern, name) && shape.is_none_or(|shape| shape.eq_ignore_ascii_case(of)));
    Ok(((if next == 0 { 0 } else { node << u32::BITS | u64::from(next) }).to_string(), found))
}

/// As in Redis, a lone star also matches the empty name.
pub(super) fn fits(pattern: &[u8], name: &[u8]) -> bool {
    pattern == b"*" || matches(pattern, name)
}

/// Parses the `count [WITH..]` arguments of a sampling command.
pub(super) fn draw_options(args: Args<'_>, with: &str) -> Outcome<(i64, bool)> {
    let count = integer(args[0])?;
    if count < 0 && count.unsigned_abs() > MAX_DRAWN {
        return Err(
            format!("ERR value is out of range: a negative count can return at most {MAX_DRAWN} elements").into()
        );
    }
    match args {
        [_] => Ok((count, false)),
        [_, option] if !with.is_empty() && option.eq_ignore_ascii_case(with.as_bytes()) => Ok((count, true)),
        _ => Err(Refusal::SYNTAX),
    }
}

/// Samples up to `count` distinct entries. A negative count samples with replacement.
pub(super) fn draw<'a>(table: Table<'a>, count: i64, rng: &mut SmallRng) -> Vec<Named<'a>> {
    let wanted = usize::try_from(count.unsigned_abs()).unwrap_or(usize::MAX);
    if count < 0 {
        return std::iter::from_fn(|| table.draw(rng)).take(wanted).collect();
    }
    let mut drawn: Vec<Named<'a>> = if wanted > table.len() / 8 {
        table.iter().collect()
    } else {
        let mut different = BTreeMap::new();
        while different.len() < wanted {
            different.extend(table.draw(rng));
        }
        different.into_iter().collect()
    };
    drawn.shuffle(rng);
    drawn.truncate(wanted);
    drawn
}
