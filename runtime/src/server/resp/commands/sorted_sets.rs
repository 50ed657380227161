//! Score commands of sorted sets, which are stored as hashes of integers. Commands that need the
//! members in sorted order are in `sorted_set_ranges`.

use std::borrow::Cow;
use std::collections::BTreeMap;

use headcount_presence::Owner;
use headcount_presence::internal::{
    AtomicCommand, AtomicReply, Blob, Edit, ReplacePolicy, WriteCondition,
};

use super::arguments::{Lowercase, parse_float};
use super::scan::{parse_sample_args, sample};
use crate::server::resp::context::{Args, ReadContext, WriteContext};
use crate::server::resp::error::{ErrorReply, RespResult};
use crate::server::resp::replies::Score;
use crate::server::resp::sorted_index::parse_score;

/// The options of `ZADD`.
#[derive(Default)]
#[allow(clippy::struct_excessive_bools)] // a client may give any of them
struct ZaddFlags {
    nx: bool,
    xx: bool,
    gt: bool,
    lt: bool,
    incr: bool,
    /// Whether changed members count like new ones.
    ch: bool,
}

impl ZaddFlags {
    /// Parses the leading options, and returns them with the remaining arguments.
    fn parse(mut args: Args<'_>) -> (Self, Args<'_>) {
        let mut flags = Self::default();
        while let Some((arg, rest)) = args.split_first() {
            *match Lowercase::new(arg).as_str() {
                "nx" => &mut flags.nx,
                "xx" => &mut flags.xx,
                "gt" => &mut flags.gt,
                "lt" => &mut flags.lt,
                "incr" => &mut flags.incr,
                "ch" => &mut flags.ch,
                _ => break,
            } = true;
            args = rest;
        }
        (flags, args)
    }

    fn has_condition(&self) -> bool {
        self.nx || self.xx || self.gt || self.lt
    }

    fn check(&self, members: usize) -> RespResult {
        let message = if self.nx && self.xx {
            "ERR XX and NX options at the same time are not compatible"
        } else if u8::from(self.nx) + u8::from(self.gt) + u8::from(self.lt) > 1 {
            "ERR GT, LT, and/or NX options at the same time are not compatible"
        } else if self.incr && members > 1 {
            "ERR INCR option supports a single increment-element pair"
        } else if self.incr && self.has_condition() {
            "ERR headcount does not support ZADD INCR with NX, XX, GT or LT; use ZINCRBY"
        } else {
            return Ok(());
        };
        Err(message.into())
    }

    fn condition(&self, score: i64) -> WriteCondition {
        let replace = match self {
            Self { nx: true, .. } => ReplacePolicy::Never,
            Self { gt: true, .. } => ReplacePolicy::IfBelow(score),
            Self { lt: true, .. } => ReplacePolicy::IfAbove(score),
            Self { .. } => ReplacePolicy::Always,
        };
        WriteCondition {
            if_missing: !self.xx,
            replace,
        }
    }

    /// Whether the reply counts a member that was written.
    fn is_counted(&self, previous: Option<&[u8]>, new: &[u8]) -> bool {
        previous.is_none_or(|previous| self.ch && previous != new)
    }
}

/// Whether the options of a `ZADD` make it depend on existing scores.
pub(super) fn is_conditional(args: Args<'_>) -> bool {
    let (flags, _) = ZaddFlags::parse(args.get(1..).unwrap_or_default());
    flags.has_condition() || flags.incr
}

pub(super) fn zadd(call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    let (key, (flags, pairs)) = (args[0], ZaddFlags::parse(&args[1..]));
    let (pairs @ [_, ..], []) = pairs.as_chunks() else {
        return Err(ErrorReply::SYNTAX);
    };
    flags.check(pairs.len())?;
    if flags.incr {
        return zincrby(call, &[key, pairs[0][0], pairs[0][1]]);
    }
    let scores = pairs
        .iter()
        .map(|[score, _]| parse_score_arg(score))
        .collect::<RespResult<Vec<i64>>>()?;
    let texts: Vec<String> = scores.iter().map(i64::to_string).collect();
    let fields: Vec<&[u8]> = pairs
        .iter()
        .zip(&texts)
        .flat_map(|([_, member], text)| [member, text.as_bytes()])
        .collect();
    call.server.limits.check_values("zadd", &fields)?;
    if flags.has_condition() {
        let members = pairs
            .iter()
            .map(|[_, member]| Blob::from(*member))
            .zip(scores)
            .collect();
        return zadd_atomic(call, key.into(), flags, members);
    }
    let (hash, mut written, mut counted) = (call.state.hash(key, call.now)?, BTreeMap::new(), 0);
    for [member, score] in fields.as_chunks().0 {
        let previous = written
            .insert(member, *score)
            .map(Cow::Borrowed)
            .or_else(|| hash.get(member));
        counted += usize::from(flags.is_counted(previous.as_deref(), score));
    }
    call.state
        .replica
        .hset(Owner::SHARED, key, &fields, call.now)?;
    call.out.put(counted)
}

fn zadd_atomic(
    call: WriteContext<'_>,
    key: Blob,
    flags: ZaddFlags,
    members: Vec<(Blob, i64)>,
) -> RespResult {
    call.deferred(async move |server, out| {
        let mut counted = 0;
        for (done, (field, score)) in members.into_iter().enumerate() {
            let (condition, value) = (
                flags.condition(score),
                Blob::from(score.to_string().as_bytes()),
            );
            let edit = Edit::SetField {
                field,
                value: Some(value.clone()),
                condition: condition.clone(),
            };
            let previous = match server
                .presence
                .execute_atomic(AtomicCommand::Edit {
                    key: key.clone(),
                    edit,
                })
                .await
            {
                Ok(previous) => previous,
                Err(error) if done == 0 => return Err(error.into()),
                Err(error) => {
                    return Err(format!(
                        "ERR ZADD processed only its first {done} members: {error}"
                    )
                    .into());
                }
            };
            let previous = previous.value().map(|previous| &**previous);
            counted +=
                usize::from(condition.allows(previous) && flags.is_counted(previous, &value));
            tokio::task::coop::consume_budget().await;
        }
        out.put(counted)
    })
}

pub(super) fn zincrby(call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    let increment = AtomicCommand::Increment {
        key: args[0].into(),
        field: Some(args[2].into()),
        by: parse_score_arg(args[1])?,
        seconds: None,
    };
    call.execute_atomic(increment, |out, sum| {
        out.put(if let AtomicReply::Number(sum) = sum {
            Some(Score(sum))
        } else {
            None
        })
    })
}

pub(super) fn zscore(call: ReadContext<'_>, args: Args<'_>) -> RespResult {
    call.out.put(
        call.state
            .hash(args[0], call.now)?
            .get(args[1])
            .as_deref()
            .map(stored_score)
            .transpose()?,
    )
}

pub(super) fn zmscore(call: ReadContext<'_>, args: Args<'_>) -> RespResult {
    let hash = call.state.hash(args[0], call.now)?;
    let scores = args[1..]
        .iter()
        .map(|member| hash.get(member).as_deref().map(stored_score).transpose());
    call.out.put(scores.collect::<RespResult<Vec<_>>>()?)
}

pub(super) fn zrandmember(call: ReadContext<'_>, args: Args<'_>) -> RespResult {
    let options = (args.len() > 1)
        .then(|| parse_sample_args(&args[1..], "withscores"))
        .transpose()?;
    let Some((count, true)) = options else {
        return super::hashes::hrandfield(call, args);
    };
    let sampled = sample(call.state.hash(args[0], call.now)?, count, call.rng).into_iter();
    call.out.put_pairs(
        sampled
            .map(|(member, value)| Ok((member, stored_score(&value)?)))
            .collect::<RespResult<Vec<_>>>()?
            .into_iter(),
    )
}

fn stored_score(value: &[u8]) -> RespResult<Score> {
    parse_score(value).map(Score)
}

/// Parses an integer score, written as `5`, `5.0` or `5e3`.
fn parse_score_arg(arg: &[u8]) -> RespResult<i64> {
    if let Some(score) = std::str::from_utf8(arg)
        .ok()
        .and_then(|text| text.parse().ok())
    {
        return Ok(score);
    }
    let score = parse_float(arg).ok_or("ERR value is not a valid float")?;
    if score.fract() != 0.0 || score.abs() >= i64::MAX as f64 {
        return Err(
            "ERR scores are 64-bit integers in headcount; use a smaller unit, such as milliseconds"
                .into(),
        );
    }
    Ok(score as i64)
}
