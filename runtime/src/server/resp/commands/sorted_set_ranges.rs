//! Sorted set queries by rank and by score. Ranks count from the lowest score, as in Redis.

use std::ops::Range;

use bytes::Bytes;
use headcount_presence::integer::integer;

use super::arguments::{Options, float, span};
use crate::game::leaderboard::Order;
use crate::server::resp::context::{Args, Read, Write};
use crate::server::resp::error::{Outcome, Refusal};
use crate::server::resp::replies::{NoArray, Score};
use crate::server::resp::sorted_index::score_of;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum By {
    Rank,
    Score,
}

/// A range of members selected by a command.
enum Stretch {
    Ranks(i64, i64),
    Scores(Range<i128>),
}

impl Stretch {
    fn parse(by: By, from: &[u8], to: &[u8], is_reversed: bool) -> Outcome<Self> {
        Ok(match (by, is_reversed) {
            (By::Rank, _) => Self::Ranks(integer(from)?, integer(to)?),
            (By::Score, false) => Self::Scores(bound(from, false)?..bound(to, true)?),
            (By::Score, true) => Self::Scores(bound(to, false)?..bound(from, true)?),
        })
    }

    /// Their ranks, counted from the lowest score or from the highest.
    fn ranks(&self, order: &Order, is_reversed: bool) -> Range<usize> {
        match self {
            Self::Ranks(start, stop) => span(*start, *stop, order.len()),
            Self::Scores(scores) => {
                let (start, end) = (order.count_below(scores.start), order.count_below(scores.end.max(scores.start)));
                if is_reversed { order.len() - end..order.len() - start } else { start..end }
            }
        }
    }
}

/// The lowest integer that satisfies a lower bound, or the lowest that exceeds an upper bound.
fn bound(word: &[u8], is_upper: bool) -> Outcome<i128> {
    let (number, is_open) = word.strip_prefix(b"(").map_or((word, false), |number| (number, true));
    let (floor, ceiling) = if let Ok(whole) = integer(number) {
        (whole.into(), whole.into())
    } else {
        let number = float(number).ok_or("ERR min or max is not a float")?;
        (number.floor() as i128, number.ceil() as i128)
    };
    Ok(if is_open == is_upper { ceiling } else { i128::saturating_add(floor, 1) })
}

/// `ZRANGE`, or a legacy form whose name determines the range type and direction.
pub(super) fn zrange(call: Read<'_>, args: Args<'_>, form: Option<(By, bool)>) -> Outcome {
    let (mut by, mut is_reversed) = form.unwrap_or((By::Rank, false));
    let (mut options, mut with_scores, mut offset, mut count) = (Options(&args[3..]), false, 0, -1);
    while let Some(option) = options.next() {
        match option.as_str() {
            "withscores" => with_scores = true,
            "limit" if options.0.len() >= 2 => {
                (offset, count) = (integer(options.value()?)?, integer(options.value()?)?);
            }
            "rev" if form.is_none() && !is_reversed => is_reversed = true,
            "byscore" if form.is_none() && by == By::Rank => by = By::Score,
            "bylex" if form.is_none() => {
                return Err("ERR headcount does not support BYLEX; read by rank or by score".into());
            }
            _ => return Err(Refusal::SYNTAX),
        }
    }
    if by == By::Rank && count != -1 {
        return Err("ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX".into());
    }
    let stretch = Stretch::parse(by, args[1], args[2], is_reversed)?;
    let or_all = |number: i64| usize::try_from(number).unwrap_or(usize::MAX);
    let found: Vec<(i64, Bytes)> = call.door.orders.read(call.state, args[0], call.now, |order| {
        let ranks = stretch.ranks(order, is_reversed).skip(if by == By::Score { or_all(offset) } else { 0 });
        let upwards = |rank| if is_reversed { order.len() - 1 - rank } else { rank };
        ranks.take(or_all(count)).filter_map(|rank| order.upwards(upwards(rank))).collect()
    })?;
    if with_scores {
        return call.out.pairs(found.into_iter().map(|(score, member)| (member, Score(score))));
    }
    call.out.array(found.len()).each(found.into_iter().map(|(_, member)| member))
}

pub(super) fn zcount(call: Read<'_>, args: Args<'_>) -> Outcome {
    let stretch = Stretch::parse(By::Score, args[1], args[2], false)?;
    call.out.put(call.door.orders.read(call.state, args[0], call.now, |order| stretch.ranks(order, false).len())?)
}

pub(super) fn zrank(call: Read<'_>, args: Args<'_>, is_reversed: bool) -> Outcome {
    let with_score = match args {
        [_, _] => false,
        [_, _, option] if option.eq_ignore_ascii_case(b"withscore") => true,
        [_, _, _] => return Err(Refusal::SYNTAX),
        _ => return Err(Refusal::arity(call.name)),
    };
    let Some(score) = call.state.hash(args[0], call.now)?.get(args[1]).as_deref().map(score_of).transpose()? else {
        return if with_score { call.out.put(NoArray) } else { call.out.put(None::<()>) };
    };
    let rank = call.door.orders.read(call.state, args[0], call.now, |order| {
        let rank = order.rank_upwards(score, args[1]);
        if is_reversed { order.len().saturating_sub(rank + 1) } else { rank }
    })?;
    if with_score { call.out.put((rank, Score(score))) } else { call.out.put(rank) }
}

pub(super) fn zremrange(call: Write<'_>, args: Args<'_>, by: By) -> Outcome {
    let stretch = Stretch::parse(by, args[1], args[2], false)?;
    let doomed: Vec<(i64, Bytes)> = call.door.orders.read(call.state, args[0], call.now, |order| {
        stretch.ranks(order, false).filter_map(|rank| order.upwards(rank)).collect()
    })?;
    let members: Vec<&[u8]> = doomed.iter().map(|(_, member)| &**member).collect();
    call.out.put(call.state.replica.drop_fields(args[0], &members, call.now)?)
}
