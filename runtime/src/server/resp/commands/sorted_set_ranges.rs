//! Sorted set queries by rank and by score. Ranks count from the lowest score, as in Redis.

use std::ops::Range;

use bytes::Bytes;
use headcount_presence::integer::parse_integer;

use super::arguments::{Options, index_range, parse_float};
use crate::game::leaderboard::SortedScores;
use crate::server::resp::context::{Args, ReadContext, WriteContext};
use crate::server::resp::error::{ErrorReply, RespResult};
use crate::server::resp::replies::{NullArray, Score};
use crate::server::resp::sorted_index::parse_score;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RangeBy {
    Rank,
    Score,
}

/// A range of members selected by a command.
enum MemberRange {
    Ranks(i64, i64),
    Scores(Range<i128>),
}

impl MemberRange {
    fn parse(by: RangeBy, from: &[u8], to: &[u8], is_reversed: bool) -> RespResult<Self> {
        Ok(match (by, is_reversed) {
            (RangeBy::Rank, _) => Self::Ranks(parse_integer(from)?, parse_integer(to)?),
            (RangeBy::Score, false) => {
                Self::Scores(parse_bound(from, false)?..parse_bound(to, true)?)
            }
            (RangeBy::Score, true) => {
                Self::Scores(parse_bound(to, false)?..parse_bound(from, true)?)
            }
        })
    }

    /// Their ranks, counted from the lowest score or from the highest.
    fn ranks(&self, index: &SortedScores, is_reversed: bool) -> Range<usize> {
        match self {
            Self::Ranks(start, stop) => index_range(*start, *stop, index.len()),
            Self::Scores(scores) => {
                let (start, end) = (
                    index.count_below(scores.start),
                    index.count_below(scores.end.max(scores.start)),
                );
                if is_reversed {
                    index.len() - end..index.len() - start
                } else {
                    start..end
                }
            }
        }
    }
}

/// The lowest integer that satisfies a lower bound, or the lowest that exceeds an upper bound.
fn parse_bound(arg: &[u8], is_upper: bool) -> RespResult<i128> {
    let (number, is_exclusive) = arg
        .strip_prefix(b"(")
        .map_or((arg, false), |number| (number, true));
    let (floor, ceiling) = if let Ok(exact) = parse_integer(number) {
        (exact.into(), exact.into())
    } else {
        let number = parse_float(number).ok_or("ERR min or max is not a float")?;
        (number.floor() as i128, number.ceil() as i128)
    };
    Ok(if is_exclusive == is_upper {
        ceiling
    } else {
        i128::saturating_add(floor, 1)
    })
}

/// `ZRANGE`, or a legacy form whose name determines the range type and direction.
pub(super) fn zrange(
    call: ReadContext<'_>,
    args: Args<'_>,
    form: Option<(RangeBy, bool)>,
) -> RespResult {
    let (mut by, mut is_reversed) = form.unwrap_or((RangeBy::Rank, false));
    let (mut options, mut with_scores, mut offset, mut count) = (Options(&args[3..]), false, 0, -1);
    while let Some(option) = options.next() {
        match option.as_str() {
            "withscores" => with_scores = true,
            "limit" if options.0.len() >= 2 => {
                (offset, count) = (
                    parse_integer(options.value()?)?,
                    parse_integer(options.value()?)?,
                );
            }
            "rev" if form.is_none() && !is_reversed => is_reversed = true,
            "byscore" if form.is_none() && by == RangeBy::Rank => by = RangeBy::Score,
            "bylex" if form.is_none() => {
                return Err(
                    "ERR headcount does not support BYLEX; read by rank or by score".into(),
                );
            }
            _ => return Err(ErrorReply::SYNTAX),
        }
    }
    if by == RangeBy::Rank && count != -1 {
        return Err(
            "ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX"
                .into(),
        );
    }
    let range = MemberRange::parse(by, args[1], args[2], is_reversed)?;
    let or_unlimited = |number: i64| usize::try_from(number).unwrap_or(usize::MAX);
    let found: Vec<(i64, Bytes)> =
        call.server
            .indexes
            .read(call.state, args[0], call.now, |index| {
                let ranks = range
                    .ranks(index, is_reversed)
                    .skip(if by == RangeBy::Score {
                        or_unlimited(offset)
                    } else {
                        0
                    });
                let ascending = |rank| {
                    if is_reversed {
                        index.len() - 1 - rank
                    } else {
                        rank
                    }
                };
                ranks
                    .take(or_unlimited(count))
                    .filter_map(|rank| index.get_ascending(ascending(rank)))
                    .collect()
            })?;
    if with_scores {
        return call.out.put_pairs(
            found
                .into_iter()
                .map(|(score, member)| (member, Score(score))),
        );
    }
    call.out
        .array(found.len())
        .put_all(found.into_iter().map(|(_, member)| member))
}

pub(super) fn zcount(call: ReadContext<'_>, args: Args<'_>) -> RespResult {
    let range = MemberRange::parse(RangeBy::Score, args[1], args[2], false)?;
    call.out.put(
        call.server
            .indexes
            .read(call.state, args[0], call.now, |index| {
                range.ranks(index, false).len()
            })?,
    )
}

pub(super) fn zrank(call: ReadContext<'_>, args: Args<'_>, is_reversed: bool) -> RespResult {
    let with_score = match args {
        [_, _] => false,
        [_, _, option] if option.eq_ignore_ascii_case(b"withscore") => true,
        [_, _, _] => return Err(ErrorReply::SYNTAX),
        _ => return Err(ErrorReply::wrong_arity(call.name)),
    };
    let Some(score) = call
        .state
        .hash(args[0], call.now)?
        .get(args[1])
        .as_deref()
        .map(parse_score)
        .transpose()?
    else {
        return if with_score {
            call.out.put(NullArray)
        } else {
            call.out.put(None::<()>)
        };
    };
    let rank = call
        .server
        .indexes
        .read(call.state, args[0], call.now, |index| {
            let rank = index.rank_ascending(score, args[1]);
            if is_reversed {
                index.len().saturating_sub(rank + 1)
            } else {
                rank
            }
        })?;
    if with_score {
        call.out.put((rank, Score(score)))
    } else {
        call.out.put(rank)
    }
}

pub(super) fn zremrange(call: WriteContext<'_>, args: Args<'_>, by: RangeBy) -> RespResult {
    let range = MemberRange::parse(by, args[1], args[2], false)?;
    let to_remove: Vec<(i64, Bytes)> =
        call.server
            .indexes
            .read(call.state, args[0], call.now, |index| {
                range
                    .ranks(index, false)
                    .filter_map(|rank| index.get_ascending(rank))
                    .collect()
            })?;
    let members: Vec<&[u8]> = to_remove.iter().map(|(_, member)| &**member).collect();
    call.out.put(
        call.state
            .replica
            .drop_fields(args[0], &members, call.now)?,
    )
}
