//! Score commands of sorted sets, which are stored as hashes of integers. Commands that need the order are in
//! `sorted_set_ranges`.

use std::borrow::Cow;
use std::collections::BTreeMap;

use headcount_presence::Owner;
use headcount_presence::door::{Answer, Blob, Edit, HomedCommand, Only, Replaces};

use super::arguments::{Lower, float};
use super::scan::{draw, draw_options};
use crate::server::resp::context::{Args, Read, Write};
use crate::server::resp::error::{Outcome, Refusal};
use crate::server::resp::replies::Score;
use crate::server::resp::sorted_index::score_of;

/// The options of `ZADD`.
#[derive(Default)]
#[allow(clippy::struct_excessive_bools)] // a client may give any of them
struct Flags {
    nx: bool,
    xx: bool,
    gt: bool,
    lt: bool,
    incr: bool,
    /// Whether changed members count like new ones.
    ch: bool,
}

impl Flags {
    /// Parses the leading options, and returns them with the remaining arguments.
    fn take(mut args: Args<'_>) -> (Self, Args<'_>) {
        let mut flags = Self::default();
        while let Some((word, rest)) = args.split_first() {
            *match Lower::of(word).as_str() {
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

    fn check(&self, members: usize) -> Outcome {
        let refusal = if self.nx && self.xx {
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
        Err(refusal.into())
    }

    fn only(&self, score: i64) -> Only {
        let replaces = match self {
            Self { nx: true, .. } => Replaces::Nothing,
            Self { gt: true, .. } => Replaces::NumbersBelow(score),
            Self { lt: true, .. } => Replaces::NumbersAbove(score),
            Self { .. } => Replaces::Anything,
        };
        Only { adds: !self.xx, replaces }
    }

    /// Whether the reply counts a member that was written.
    fn counts(&self, former: Option<&[u8]>, new: &[u8]) -> bool {
        former.is_none_or(|former| self.ch && former != new)
    }
}

/// Whether the options of a `ZADD` make it depend on existing scores.
pub(super) fn is_conditional(args: Args<'_>) -> bool {
    let (flags, _) = Flags::take(args.get(1..).unwrap_or_default());
    flags.has_condition() || flags.incr
}

pub(super) fn zadd(call: Write<'_>, args: Args<'_>) -> Outcome {
    let (key, (flags, pairs)) = (args[0], Flags::take(&args[1..]));
    let (pairs @ [_, ..], []) = pairs.as_chunks() else { return Err(Refusal::SYNTAX) };
    flags.check(pairs.len())?;
    if flags.incr {
        return zincrby(call, &[key, pairs[0][0], pairs[0][1]]);
    }
    let scores = pairs.iter().map(|[score, _]| whole(score)).collect::<Outcome<Vec<i64>>>()?;
    let texts: Vec<String> = scores.iter().map(i64::to_string).collect();
    let fields: Vec<&[u8]> =
        pairs.iter().zip(&texts).flat_map(|([_, member], text)| [member, text.as_bytes()]).collect();
    call.door.limits.check_values("zadd", &fields)?;
    if flags.has_condition() {
        let members = pairs.iter().map(|[_, member]| Blob::from(*member)).zip(scores).collect();
        return add_at_home(call, key.into(), flags, members);
    }
    let (hash, mut written, mut counted) = (call.state.hash(key, call.now)?, BTreeMap::new(), 0);
    for [member, score] in fields.as_chunks().0 {
        let former = written.insert(member, *score).map(Cow::Borrowed).or_else(|| hash.get(member));
        counted += usize::from(flags.counts(former.as_deref(), score));
    }
    call.state.replica.hset(Owner::SHARED, key, &fields, call.now)?;
    call.out.put(counted)
}

fn add_at_home(call: Write<'_>, key: Blob, flags: Flags, members: Vec<(Blob, i64)>) -> Outcome {
    call.later(async move |door, out| {
        let mut counted = 0;
        for (done, (field, score)) in members.into_iter().enumerate() {
            let (only, value) = (flags.only(score), Blob::from(score.to_string().as_bytes()));
            let edit = Edit::SetField { field, value: Some(value.clone()), only: only.clone() };
            let former = match door.presence.at_home(HomedCommand::Edit { key: key.clone(), edit }).await {
                Ok(former) => former,
                Err(error) if done == 0 => return Err(error.into()),
                Err(error) => return Err(format!("ERR ZADD processed only its first {done} members: {error}").into()),
            };
            let former = former.value().map(|former| &**former);
            counted += usize::from(only.admits(former) && flags.counts(former, &value));
            tokio::task::coop::consume_budget().await;
        }
        out.put(counted)
    })
}

pub(super) fn zincrby(call: Write<'_>, args: Args<'_>) -> Outcome {
    let count =
        HomedCommand::Count { key: args[0].into(), field: Some(args[2].into()), by: whole(args[1])?, seconds: None };
    call.at_home(count, |out, sum| out.put(if let Answer::Number(sum) = sum { Some(Score(sum)) } else { None }))
}

pub(super) fn zscore(call: Read<'_>, args: Args<'_>) -> Outcome {
    call.out.put(call.state.hash(args[0], call.now)?.get(args[1]).as_deref().map(score).transpose()?)
}

pub(super) fn zmscore(call: Read<'_>, args: Args<'_>) -> Outcome {
    let hash = call.state.hash(args[0], call.now)?;
    let scores = args[1..].iter().map(|member| hash.get(member).as_deref().map(score).transpose());
    call.out.put(scores.collect::<Outcome<Vec<_>>>()?)
}

pub(super) fn zrandmember(call: Read<'_>, args: Args<'_>) -> Outcome {
    let options = (args.len() > 1).then(|| draw_options(&args[1..], "withscores")).transpose()?;
    let Some((count, true)) = options else { return super::hashes::hrandfield(call, args) };
    let drawn = draw(call.state.hash(args[0], call.now)?, count, call.rng).into_iter();
    call.out.pairs(drawn.map(|(member, value)| Ok((member, score(&value)?))).collect::<Outcome<Vec<_>>>()?.into_iter())
}

fn score(value: &[u8]) -> Outcome<Score> {
    score_of(value).map(Score)
}

/// Parses an integer score, written as `5`, `5.0` or `5e3`.
fn whole(word: &[u8]) -> Outcome<i64> {
    if let Some(score) = std::str::from_utf8(word).ok().and_then(|text| text.parse().ok()) {
        return Ok(score);
    }
    let score = float(word).ok_or("ERR value is not a valid float")?;
    if score.fract() != 0.0 || score.abs() >= i64::MAX as f64 {
        return Err("ERR scores are 64-bit integers in headcount; use a smaller unit, such as milliseconds".into());
    }
    Ok(score as i64)
}
