//! Unions, intersections and differences of sorted sets. As in Redis, a set is also accepted as an
//! input, and its members have the score 1.

use std::collections::BTreeMap;

use crate::commands::arguments::{Lowercase, Options, check_arg_count, parse_at_least};
use crate::commands::data::sets::SetOp::{self, Difference, Intersection, Union};
use crate::commands::prelude::*;
use crate::execution::sorted_index::parse_score;
use crate::store::{Blob, Reader, Score, Table, Type, parse_integer};

#[rustfmt::skip]
pub(in crate::commands) const COMMANDS: &[CommandSpec] = &[
    read("zunion", -3, Keys::counted(1), &[SORTEDSET], |it, args| combine(it, args, Union)).with(&[UNBATCHED]),
    read("zinter", -3, Keys::counted(1), &[SORTEDSET], |it, args| combine(it, args, Intersection)).with(&[UNBATCHED]),
    read("zdiff", -3, Keys::counted(1), &[SORTEDSET], |it, args| combine(it, args, Difference)).with(&[UNBATCHED]),
    read("zintercard", -3, Keys::counted(1), &[SORTEDSET], zintercard).with(&[UNBATCHED]),
    primary_only("zunionstore", -4, STORED, &[SORTEDSET], |it, args| store(it, args, Union)).with(&[UNBATCHED]),
    primary_only("zinterstore", -4, STORED, &[SORTEDSET], |it, args| store(it, args, Intersection)).with(&[UNBATCHED]),
    primary_only("zdiffstore", -4, STORED, &[SORTEDSET], |it, args| store(it, args, Difference)).with(&[UNBATCHED]),
];

const STORED: Keys = Keys::FIRST.and_counted(2);

/// The parsed arguments of a command, from `numkeys` on.
struct Operation<'a> {
    op: SetOp,
    inputs: Vec<Input<'a>>,
    aggregate: Aggregate,
    with_scores: bool,
    /// The number of members at which an intersection stops.
    limit: usize,
}

struct Input<'a> {
    members: Table<'a>,
    is_set: bool,
    weight: Score,
}

#[derive(Clone, Copy)]
enum Aggregate {
    Sum,
    Min,
    Max,
}

/// What a command does with its result. This determines the options that it accepts.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Output {
    Reply,
    Store,
    Count,
}

/// `ZUNION`, `ZINTER` and `ZDIFF`.
fn combine(call: ReadContext<'_>, args: Args<'_>, op: SetOp) -> RespResult {
    let operation = Operation::parse(&call.store, call.name(), args, op, Output::Reply)?;
    let mut members = operation.apply()?;
    members.sort_unstable_by_key(|(member, score)| (*score, *member));
    if operation.with_scores {
        return call.out.put_pairs(members.into_iter());
    }
    call.out
        .array(members.len())
        .put_all(members.into_iter().map(|(member, _)| member))
}

/// `ZUNIONSTORE`, `ZINTERSTORE` and `ZDIFFSTORE`.
fn store(call: WriteContext<'_>, args: Args<'_>, op: SetOp) -> RespResult {
    let reader = call.store.reader();
    let operation = Operation::parse(&reader, call.name(), &args[1..], op, Output::Store)?;
    let members = operation.apply()?.into_iter();
    let fields: Vec<_> = members
        .map(|(member, score)| stored_field(member.into(), score))
        .collect();
    call.store_result(Class::SORTED_SET, args[0], fields.len(), |store| {
        store.store_sorted_set(args[0], &fields)
    })
}

fn zintercard(call: ReadContext<'_>, args: Args<'_>) -> RespResult {
    let op = Intersection;
    let operation = Operation::parse(&call.store, call.name(), args, op, Output::Count)?;
    call.out.put(operation.apply()?.len())
}

/// The hash field in which a member is stored.
pub(super) fn stored_field(member: Blob, score: Score) -> (Blob, Blob) {
    (member, score.to_string().as_bytes().into())
}

impl<'a> Operation<'a> {
    fn parse(
        store: &'a Reader<'_>,
        command: &str,
        args: Args<'_>,
        op: SetOp,
        output: Output,
    ) -> RespResult<Self> {
        let count @ 1.. = usize::try_from(parse_integer(args[0])?).unwrap_or(0) else {
            return Err(
                format!("ERR at least 1 input key is needed for '{command}' command").into(),
            );
        };
        let (keys, rest) = args[1..]
            .split_at_checked(count)
            .ok_or(ErrorReply::SYNTAX)?;
        check_arg_count(keys, store.limits().max_arguments)?;
        let inputs = keys.iter().map(|key| Input::open(store, key));
        let mut operation = Self {
            op,
            inputs: inputs.collect::<RespResult<_>>()?,
            aggregate: Aggregate::Sum,
            with_scores: false,
            limit: usize::MAX,
        };
        operation.parse_options(Options(rest), output)?;
        if !matches!(op, Difference) {
            // An intersection then traverses the smallest input. Redis adds scores in this order
            // too, which affects their rounding.
            operation
                .inputs
                .sort_by_cached_key(|input| input.members.len());
        }
        Ok(operation)
    }

    fn parse_options(&mut self, mut options: Options<'_>, output: Output) -> RespResult {
        let combines_scores = output != Output::Count && !matches!(self.op, Difference);
        while let Some(option) = options.next() {
            match option.as_str() {
                "weights" if combines_scores && options.0.len() >= self.inputs.len() => {
                    for input in &mut self.inputs {
                        input.weight = Score::parse(options.value()?)
                            .or(Err("ERR weight value is not a float"))?;
                    }
                }
                "aggregate" if combines_scores => {
                    self.aggregate = match Lowercase::new(options.value()?).as_str() {
                        "sum" => Aggregate::Sum,
                        "min" => Aggregate::Min,
                        "max" => Aggregate::Max,
                        _ => return Err(ErrorReply::SYNTAX),
                    };
                }
                "withscores" if output == Output::Reply => self.with_scores = true,
                "limit" if output == Output::Count => {
                    let limit = parse_at_least(0, options.value()?, "ERR LIMIT can't be negative")?;
                    self.limit = if limit == 0 { usize::MAX } else { limit };
                }
                _ => return Err(ErrorReply::SYNTAX),
            }
        }
        Ok(())
    }

    /// The members of the result with their scores, in no particular order.
    fn apply(&self) -> RespResult<Vec<(&'a [u8], Score)>> {
        match self.op {
            Union => self.union(),
            Intersection => self.intersection(),
            Difference => self.difference(),
        }
    }

    fn union(&self) -> RespResult<Vec<(&'a [u8], Score)>> {
        let mut scores = BTreeMap::new();
        for input in &self.inputs {
            for (member, value) in input.members.iter() {
                let score = input.weighted(&value)?.unwrap_or_default();
                scores
                    .entry(member)
                    .and_modify(|total| *total = self.aggregate.apply(*total, Some(score)))
                    .or_insert(score);
            }
        }
        Ok(scores.into_iter().collect())
    }

    fn intersection(&self) -> RespResult<Vec<(&'a [u8], Score)>> {
        let mut found = Vec::new();
        'members: for (member, value) in self.inputs[0].members.iter() {
            let mut total = self.inputs[0].weighted(&value)?.unwrap_or_default();
            for input in &self.inputs[1..] {
                let Some(value) = input.members.get(member) else {
                    continue 'members;
                };
                total = self.aggregate.apply(total, input.weighted(&value)?);
            }
            found.push((member, total));
            if found.len() == self.limit {
                break;
            }
        }
        Ok(found)
    }

    fn difference(&self) -> RespResult<Vec<(&'a [u8], Score)>> {
        let first = &self.inputs[0];
        let mut remaining: Vec<_> = first.members.iter().collect();
        for other in &self.inputs[1..] {
            if !other.members.is_empty() {
                remaining.retain(|(member, _)| other.members.get(member).is_none());
            }
        }
        remaining
            .into_iter()
            .map(|(member, value)| Ok((member, first.weighted(&value)?.unwrap_or_default())))
            .collect()
    }
}

impl<'a> Input<'a> {
    fn open(store: &'a Reader<'_>, key: &[u8]) -> RespResult<Self> {
        let is_set = store.type_of(key) == Some(Type::Set);
        Ok(Self {
            members: if is_set {
                store.members_of(key)?
            } else {
                store.hash(key)?
            },
            is_set,
            weight: 1.into(),
        })
    }

    /// A member's score times the weight. `None` stands for NaN, the product of zero and infinity.
    fn weighted(&self, value: &[u8]) -> RespResult<Option<Score>> {
        let score = if self.is_set {
            1.into()
        } else {
            parse_score(value)?
        };
        let integers = score.to_integer().zip(self.weight.to_integer());
        let exact = integers.and_then(|(score, weight)| score.checked_mul(weight));
        Ok(exact
            .map(Score::from)
            .or_else(|| Score::from_f64(score.to_f64() * self.weight.to_f64()).ok()))
    }
}

impl Aggregate {
    /// As in Redis, a sum that is NaN becomes zero, and a NaN is neither a minimum nor a maximum.
    fn apply(self, total: Score, score: Option<Score>) -> Score {
        match self {
            Self::Sum => score
                .and_then(|score| total.plus(score).ok())
                .unwrap_or_default(),
            Self::Min => total.min(score.unwrap_or(total)),
            Self::Max => total.max(score.unwrap_or(total)),
        }
    }
}
