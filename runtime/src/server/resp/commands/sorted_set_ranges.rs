//! Sorted set queries by rank and by score. Ranks count from the lowest score, as in Redis.

use std::ops::Range;

use headcount_presence::integer::parse_integer;
use headcount_presence::internal::{Blob, Score};

use super::arguments::{Options, index_range};
use crate::game::leaderboard::SortedScores;
use crate::server::resp::context::{Args, ReadContext, WriteContext};
use crate::server::resp::error::{ErrorReply, RespResult};
use crate::server::resp::replies::NullArray;
use crate::server::resp::sorted_index::parse_score;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RangeBy {
    Rank,
    Score,
}

/// A range of members selected by a command.
enum MemberRange {
    Ranks(i64, i64),
    Scores { min: Bound, max: Bound },
}

/// One end of a range of scores.
struct Bound {
    score: Score,
    is_exclusive: bool,
}

impl MemberRange {
    fn parse(by: RangeBy, from: &[u8], to: &[u8], is_reversed: bool) -> RespResult<Self> {
        Ok(match (by, is_reversed) {
            (RangeBy::Rank, _) => Self::Ranks(parse_integer(from)?, parse_integer(to)?),
            (RangeBy::Score, false) => Self::Scores {
                min: Bound::parse(from)?,
                max: Bound::parse(to)?,
            },
            (RangeBy::Score, true) => Self::Scores {
                min: Bound::parse(to)?,
                max: Bound::parse(from)?,
            },
        })
    }

    /// Their ranks, counted from the lowest score or from the highest.
    fn ranks(&self, index: &SortedScores, is_reversed: bool) -> Range<usize> {
        match self {
            Self::Ranks(start, stop) => index_range(*start, *stop, index.len()),
            Self::Scores { min, max } => {
                let start = if min.is_exclusive {
                    index.count_up_to(min.score)
                } else {
                    index.count_below(min.score)
                };
                let end = if max.is_exclusive {
                    index.count_below(max.score)
                } else {
                    index.count_up_to(max.score)
                };
                let end = end.max(start);
                if is_reversed {
                    index.len() - end..index.len() - start
                } else {
                    start..end
                }
            }
        }
    }
}

impl Bound {
    fn parse(arg: &[u8]) -> RespResult<Self> {
        let exclusive = arg.strip_prefix(b"(");
        let score = Score::parse_bound(exclusive.unwrap_or(arg));
        Ok(Self {
            score: score.or(Err("ERR min or max is not a float"))?,
            is_exclusive: exclusive.is_some(),
        })
    }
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
    let skipped = if by == RangeBy::Score {
        or_unlimited(offset)
    } else {
        0
    };
    let out = call.out;
    let reply = |index: &SortedScores| {
        let ranks = range.ranks(index, is_reversed);
        let start = ranks.start.saturating_add(skipped).min(ranks.end);
        let end = start.saturating_add(or_unlimited(count)).min(ranks.end);
        let is_flat = with_scores && !out.is_resp3();
        out.array((end - start) * if is_flat { 2 } else { 1 });
        let put = |(score, member): &(Score, Blob)| match (with_scores, is_flat) {
            (false, _) => out.put(&**member),
            (true, true) => out.put_flat([(&**member, *score)]),
            (true, false) => out.put((&**member, *score)),
        };
        if is_reversed {
            index
                .range(index.len() - end..index.len() - start)
                .rev()
                .try_for_each(put)
        } else {
            index.range(start..end).try_for_each(put)
        }
    };
    call.server
        .indexes
        .read(call.state, args[0], call.now, reply)?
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
            let rank = index.rank(score, args[1]);
            if is_reversed {
                index.len().saturating_sub(rank + 1)
            } else {
                rank
            }
        })?;
    if with_score {
        call.out.put((rank, score))
    } else {
        call.out.put(rank)
    }
}

pub(super) fn zremrange(call: WriteContext<'_>, args: Args<'_>, by: RangeBy) -> RespResult {
    let range = MemberRange::parse(by, args[1], args[2], false)?;
    let hash = call.state.hash(args[0], call.now)?;
    let select = |index: &SortedScores| -> Vec<Blob> {
        let ranks = range.ranks(index, false);
        let is_large = ranks.len() > index.len() / 4;
        let (true, Some(first), Some(last)) = (
            is_large,
            index.get(ranks.start),
            index.get(ranks.end.saturating_sub(1)),
        ) else {
            let entries = index.range(ranks);
            return entries.map(|(_, member)| member.clone()).collect();
        };
        // In the order of the hash table, removals avoid most cache misses.
        let selected = (first.0, &*first.1)..=(last.0, &*last.1);
        hash.iter()
            .filter(|(member, value)| {
                Score::parse(value).is_ok_and(|score| selected.contains(&(score, *member)))
            })
            .map(|(member, _)| hash.share_name(member))
            .collect()
    };
    let to_remove = call
        .server
        .indexes
        .read(call.state, args[0], call.now, select)?;
    let members: Vec<&[u8]> = to_remove.iter().map(|member| &**member).collect();
    call.out.put(
        call.state
            .replica
            .drop_fields(args[0], &members, call.now)?,
    )
}
