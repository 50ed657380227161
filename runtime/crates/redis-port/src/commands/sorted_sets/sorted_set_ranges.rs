//! Sorted set queries by rank, by score and by name. Ranks count from the lowest score, as in Redis.

use std::ops::Range;

use super::sorted_set_operations::stored_field;
use crate::commands::arguments::{Options, index_range};
use crate::commands::prelude::*;
use crate::commands::spec::ReadHandler;
use crate::execution::sorted_index::parse_score;
use crate::protocol::replies::NullArray;
use crate::store::{Blob, Score, SortedScores, parse_integer};

#[rustfmt::skip]
pub(in crate::commands) const COMMANDS: &[CommandSpec] = &[
    indexed("zcount", 4, &[SORTEDSET, FAST], |call, args| zcount(call, args, RangeBy::Score)),
    indexed("zlexcount", 4, &[SORTEDSET, FAST], |call, args| zcount(call, args, RangeBy::Lex)),
    indexed("zrank", -3, &[SORTEDSET, FAST], |call, args| zrank(call, args, false)),
    indexed("zrevrank", -3, &[SORTEDSET, FAST], |call, args| zrank(call, args, true)),
    indexed("zrange", -4, &[SORTEDSET], |call, args| zrange(call, args, None)),
    indexed("zrevrange", -4, &[SORTEDSET], |call, args| zrange(call, args, Some((RangeBy::Rank, true)))),
    indexed("zrangebyscore", -4, &[SORTEDSET], |call, args| zrange(call, args, Some((RangeBy::Score, false)))),
    indexed("zrevrangebyscore", -4, &[SORTEDSET], |call, args| zrange(call, args, Some((RangeBy::Score, true)))),
    indexed("zrangebylex", -4, &[SORTEDSET], |call, args| zrange(call, args, Some((RangeBy::Lex, false)))),
    indexed("zrevrangebylex", -4, &[SORTEDSET], |call, args| zrange(call, args, Some((RangeBy::Lex, true)))),
    write("zremrangebyrank", 4, Keys::FIRST, &[SORTEDSET], |call, args| zremrange(call, args, RangeBy::Rank))
        .with(&[USES_INDEX]),
    write("zremrangebyscore", 4, Keys::FIRST, &[SORTEDSET], |call, args| zremrange(call, args, RangeBy::Score))
        .with(&[USES_INDEX]),
    primary_only("zremrangebylex", 4, Keys::FIRST, &[SORTEDSET], |call, args| zremrange(call, args, RangeBy::Lex))
        .with(&[USES_INDEX]),
    primary_only("zrangestore", -5, Keys::FIRST_TWO, &[SORTEDSET], zrangestore).with(&[UNBATCHED]),
];

const fn indexed(
    name: &'static str,
    arity: i8,
    acl: &[Categories],
    handler: ReadHandler,
) -> CommandSpec {
    read(name, arity, Keys::FIRST, acl, handler).with(&[USES_INDEX])
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RangeBy {
    Rank,
    Score,
    /// By name. As in Redis, the result is unspecified unless all scores are equal.
    Lex,
}

/// A range of members selected by a command.
enum MemberRange<'a> {
    Ranks(i64, i64),
    Scores {
        min: Bound,
        max: Bound,
    },
    Names {
        min: NameBound<'a>,
        max: NameBound<'a>,
    },
}

/// One end of a range of scores.
struct Bound {
    score: Score,
    is_exclusive: bool,
}

/// One end of a range of names.
enum NameBound<'a> {
    Lowest,
    Highest,
    Inclusive(&'a [u8]),
    Exclusive(&'a [u8]),
}

/// The arguments of `ZRANGE` after its key.
struct RangeQuery<'a> {
    range: MemberRange<'a>,
    is_reversed: bool,
    with_scores: bool,
    offset: usize,
    count: usize,
}

impl<'a> MemberRange<'a> {
    fn parse(by: RangeBy, from: &'a [u8], to: &'a [u8], is_reversed: bool) -> RespResult<Self> {
        let (min, max) = if is_reversed { (to, from) } else { (from, to) };
        Ok(match by {
            RangeBy::Rank => Self::Ranks(parse_integer(from)?, parse_integer(to)?),
            RangeBy::Score => Self::Scores {
                min: Bound::parse(min)?,
                max: Bound::parse(max)?,
            },
            RangeBy::Lex => Self::Names {
                min: NameBound::parse(min)?,
                max: NameBound::parse(max)?,
            },
        })
    }

    /// Their ranks, counted from the lowest score or from the highest.
    fn ranks(&self, index: &SortedScores, is_reversed: bool) -> Range<usize> {
        let (start, end) = match self {
            Self::Ranks(start, stop) => return index_range(*start, *stop, index.len()),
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
                (start, end)
            }
            Self::Names { min, max } => (
                index.count_while(|(_, name)| !min.admits_as_min(name)),
                index.count_while(|(_, name)| max.admits_as_max(name)),
            ),
        };
        let end = end.max(start);
        if is_reversed {
            index.len() - end..index.len() - start
        } else {
            start..end
        }
    }
}

impl Bound {
    fn parse(arg: &[u8]) -> RespResult<Self> {
        let exclusive = arg.strip_prefix(b"(");
        // Redis reads an empty number as zero.
        let number = Some(exclusive.unwrap_or(arg)).filter(|number| !number.is_empty());
        let score = Score::parse_bound(number.unwrap_or(b"0"));
        Ok(Self {
            score: score.or(Err("ERR min or max is not a float"))?,
            is_exclusive: exclusive.is_some(),
        })
    }
}

impl<'a> NameBound<'a> {
    fn parse(arg: &'a [u8]) -> RespResult<Self> {
        match arg {
            b"-" => Ok(Self::Lowest),
            b"+" => Ok(Self::Highest),
            [b'[', name @ ..] => Ok(Self::Inclusive(name)),
            [b'(', name @ ..] => Ok(Self::Exclusive(name)),
            _ => Err("ERR min or max not valid string range item".into()),
        }
    }

    fn admits_as_min(&self, name: &[u8]) -> bool {
        match *self {
            Self::Lowest => true,
            Self::Highest => false,
            Self::Inclusive(min) => name >= min,
            Self::Exclusive(min) => name > min,
        }
    }

    fn admits_as_max(&self, name: &[u8]) -> bool {
        match *self {
            Self::Lowest => false,
            Self::Highest => true,
            Self::Inclusive(max) => name <= max,
            Self::Exclusive(max) => name < max,
        }
    }
}

impl<'a> RangeQuery<'a> {
    /// Parses `from to [option..]`. The name of a legacy command determines the `form`: the range
    /// type and the direction.
    fn parse(args: Args<'a>, form: Option<(RangeBy, bool)>, is_stored: bool) -> RespResult<Self> {
        let (mut by, mut is_reversed) = form.unwrap_or((RangeBy::Rank, false));
        let mut options = Options(&args[2..]);
        let mut with_scores = false;
        let mut offset = 0;
        let mut count = -1;
        while let Some(option) = options.next() {
            match option.as_str() {
                "withscores" if !is_stored => with_scores = true,
                "limit" if options.0.len() >= 2 => {
                    offset = parse_integer(options.value()?)?;
                    count = parse_integer(options.value()?)?;
                }
                "rev" if form.is_none() && !is_reversed => is_reversed = true,
                "byscore" if form.is_none() && by == RangeBy::Rank => by = RangeBy::Score,
                "bylex" if form.is_none() && by == RangeBy::Rank => by = RangeBy::Lex,
                _ => return Err(ErrorReply::SYNTAX),
            }
        }
        if by == RangeBy::Rank && count != -1 {
            return Err(
                "ERR syntax error, LIMIT is only supported in combination with either BYSCORE or \
                 BYLEX"
                    .into(),
            );
        }
        if by == RangeBy::Lex && with_scores {
            return Err(
                "ERR syntax error, WITHSCORES not supported in combination with BYLEX".into(),
            );
        }
        let or_unlimited = |number: i64| usize::try_from(number).unwrap_or(usize::MAX);
        Ok(Self {
            range: MemberRange::parse(by, args[0], args[1], is_reversed)?,
            is_reversed,
            with_scores,
            offset: if by == RangeBy::Rank {
                0
            } else {
                or_unlimited(offset)
            },
            count: or_unlimited(count),
        })
    }

    /// The ranks of the selected members, counted from the lowest score.
    fn select(&self, index: &SortedScores) -> Range<usize> {
        let ranks = self.range.ranks(index, self.is_reversed);
        let start = ranks.start.saturating_add(self.offset).min(ranks.end);
        let end = start.saturating_add(self.count).min(ranks.end);
        if self.is_reversed {
            index.len() - end..index.len() - start
        } else {
            start..end
        }
    }
}

/// `ZRANGE`, or a legacy form whose name determines the range type and direction.
fn zrange(call: ReadContext<'_>, args: Args<'_>, form: Option<(RangeBy, bool)>) -> RespResult {
    let query = RangeQuery::parse(&args[1..], form, false)?;
    let out = call.out;
    let reply = |index: &SortedScores| {
        let ranks = query.select(index);
        let is_flat = query.with_scores && !out.is_resp3();
        out.array(ranks.len() * if is_flat { 2 } else { 1 });
        let put = |(score, member): &(Score, Blob)| match (query.with_scores, is_flat) {
            (false, _) => out.put(&**member),
            (true, true) => out.put_flat([(&**member, *score)]),
            (true, false) => out.put((&**member, *score)),
        };
        if query.is_reversed {
            index.range(ranks).rev().try_for_each(put)
        } else {
            index.range(ranks).try_for_each(put)
        }
    };
    call.server
        .indexes
        .read(call.store.reader(), args[0], reply)?
}

fn zrangestore(call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    let query = RangeQuery::parse(&args[2..], None, true)?;
    let select = |index: &SortedScores| {
        let entries = index.range(query.select(index));
        entries
            .map(|(score, member)| stored_field(member.clone(), *score))
            .collect::<Vec<_>>()
    };
    let indexes = &call.server.indexes;
    let fields = indexes.read(call.store.reader(), args[1], select)?;
    call.store_result(Class::SORTED_SET, args[0], fields.len(), |store| {
        store.store_sorted_set(args[0], &fields)
    })
}

/// `ZCOUNT` and `ZLEXCOUNT`.
fn zcount(call: ReadContext<'_>, args: Args<'_>, by: RangeBy) -> RespResult {
    let range = MemberRange::parse(by, args[1], args[2], false)?;
    call.out.put(
        call.server
            .indexes
            .read(call.store.reader(), args[0], |index| {
                range.ranks(index, false).len()
            })?,
    )
}

fn zrank(call: ReadContext<'_>, args: Args<'_>, is_reversed: bool) -> RespResult {
    let with_score = match args {
        [_, _] => false,
        [_, _, option] if option.eq_ignore_ascii_case(b"withscore") => true,
        [_, _, _] => return Err(ErrorReply::SYNTAX),
        _ => return Err(ErrorReply::wrong_arity(call.name())),
    };
    let Some(score) = call
        .store
        .hash(args[0])?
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
        .read(call.store.reader(), args[0], |index| {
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

fn zremrange(mut call: WriteContext<'_>, args: Args<'_>, by: RangeBy) -> RespResult {
    let range = MemberRange::parse(by, args[1], args[2], false)?;
    let hash = call.store.hash(args[0])?;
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
        .read(call.store.reader(), args[0], select)?;
    let members: Vec<&[u8]> = to_remove.iter().map(|member| &**member).collect();
    let (removed, name) = (call.store.drop_fields(args[0], &members)?, call.name());
    call.finish_counted(removed, Event::removal(Class::SORTED_SET, name), args[0])
}
