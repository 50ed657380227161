//! Score commands of sorted sets, which are stored as hashes of numbers. Commands that need the
//! members in sorted order are in `sorted_set_ranges`.

pub(super) mod sorted_set_operations;
pub(super) mod sorted_set_ranges;

use std::borrow::Cow;
use std::collections::BTreeMap;

use smallvec::SmallVec;

use super::arguments::Lowercase;
use super::data::hashes::{hrandfield, remove_fields};
use super::data::scan::{parse_sample_args, sample};
use super::prelude::*;
use crate::execution::sorted_index::parse_score;
use crate::protocol::replies::ReplyWriter;
use crate::store::{
    AtomicCommand, AtomicReply, Blob, Edit, Error, Owner, ReplaceScore, Score, ScoreUpdate,
};

#[rustfmt::skip]
pub(super) const COMMANDS: &[CommandSpec] = &[
    read("zscore", 3, Keys::FIRST, &[SORTEDSET, FAST], zscore),
    read("zmscore", -3, Keys::FIRST, &[SORTEDSET, FAST], zmscore),
    read("zcard", 2, Keys::FIRST, &[SORTEDSET, FAST], |call, args| call.out.put(call.store.hlen(args[0])?)),
    read("zrandmember", -2, Keys::FIRST, &[SORTEDSET], zrandmember).with(&[UNBATCHED]),
    write("zadd", -4, Keys::FIRST, &[SORTEDSET, FAST], zadd).atomic_if(is_conditional),
    write("zrem", -3, Keys::FIRST, &[SORTEDSET, FAST], |call, args| remove_fields(call, args, Class::SORTED_SET)),
    atomic("zincrby", 4, Keys::FIRST, &[SORTEDSET, FAST], zincrby).with(&[ONE_WRITE]),
];

const ZADD: Events = &[Event::new(Class::SORTED_SET, "zadd")];
const ZINCR: Events = &[Event::new(Class::SORTED_SET, "zincr")];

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
        } else {
            return Ok(());
        };
        Err(message.into())
    }

    fn update(&self, score: Score) -> ScoreUpdate {
        let replace = match self {
            Self { nx: true, .. } => ReplaceScore::Never,
            Self { gt: true, .. } => ReplaceScore::IfHigher,
            Self { lt: true, .. } => ReplaceScore::IfLower,
            Self { .. } => ReplaceScore::Always,
        };
        ScoreUpdate {
            score,
            is_increment: self.incr,
            if_missing: !self.xx,
            replace,
        }
    }
}

/// Whether the options of a `ZADD` make it depend on existing scores.
fn is_conditional(args: Args<'_>) -> bool {
    let (flags, _) = ZaddFlags::parse(args.get(1..).unwrap_or_default());
    flags.has_condition() || flags.incr
}

fn zadd(mut call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    let (key, (flags, pairs)) = (args[0], ZaddFlags::parse(&args[1..]));
    let (pairs @ [_, ..], []) = pairs.as_chunks() else {
        return Err(ErrorReply::SYNTAX);
    };
    flags.check(pairs.len())?;
    if flags.incr {
        let [score, member] = pairs[0];
        return increment(call, key, member, flags.update(parse_score_arg(score)?));
    }
    let scores = pairs
        .iter()
        .map(|[score, _]| parse_score_arg(score))
        .collect::<RespResult<SmallVec<Score, 1>>>()?;
    let texts: SmallVec<String, 1> = scores.iter().map(Score::to_string).collect();
    let fields: SmallVec<&[u8], 2> = pairs
        .iter()
        .zip(&texts)
        .flat_map(|([_, member], text)| [member, text.as_bytes()])
        .collect();
    call.server.settings.limits.check_values("zadd", &fields)?;
    if flags.has_condition() && call.is_primary {
        return zadd_at_primary(call, key, &flags, fields.as_chunks().0, &scores);
    }
    if flags.has_condition() {
        let members = pairs
            .iter()
            .map(|[_, member]| Blob::from(*member))
            .zip(scores)
            .collect();
        return zadd_atomic(call, key.into(), flags, members);
    }
    let (hash, mut written, mut counted) = (call.store.hash(key)?, BTreeMap::new(), 0);
    let compares = flags.ch || !call.store.notification_flags().is_empty();
    let mut has_changed = false;
    for [member, score] in fields.as_chunks().0 {
        let previous = written
            .insert(member, *score)
            .map(Cow::Borrowed)
            .or_else(|| hash.get(member));
        let differs =
            |previous: &[u8]| previous != *score && Score::parse(previous) != Score::parse(score);
        let is_changed = previous.as_deref().is_none_or(|it| compares && differs(it));
        counted += usize::from(previous.is_none() || flags.ch && is_changed);
        has_changed |= is_changed;
    }
    call.store.hset(Owner::SHARED, key, &fields)?;
    call.store.mark_sorted_set(key);
    if has_changed {
        call.notify(ZADD, key);
    }
    call.out.put(counted)
}

/// A conditional `ZADD` as one write. `pairs` has each member with the text of its score.
fn zadd_at_primary(
    mut call: WriteContext<'_>,
    key: &[u8],
    flags: &ZaddFlags,
    pairs: &[[&[u8]; 2]],
    scores: &[Score],
) -> RespResult {
    let hash = call.store.hash(key)?;
    let mut written = BTreeMap::new();
    let mut fields = Vec::new();
    let mut counted = 0_usize;
    for ([member, text], score) in pairs.iter().zip(scores) {
        let previous = match written.get(member) {
            Some(previous) => Some(*previous),
            None => hash.get(member).as_deref().map(parse_score).transpose()?,
        };
        if flags.update(*score).apply(previous)?.is_some() && previous != Some(*score) {
            counted += usize::from(flags.ch || previous.is_none());
            written.insert(member, *score);
            fields.extend([*member, *text]);
        }
    }
    if !fields.is_empty() {
        call.store.hset(Owner::SHARED, key, &fields)?;
        call.store.mark_sorted_set(key);
        call.notify(ZADD, key);
    }
    call.out.put(counted)
}

fn zadd_atomic(
    call: WriteContext<'_>,
    key: Blob,
    flags: ZaddFlags,
    members: Vec<(Blob, Score)>,
) -> RespResult {
    call.deferred_write(&key.clone(), async move |server, out| {
        let (mut added, mut changed) = (0_usize, 0);
        for (done, (field, score)) in members.into_iter().enumerate() {
            let update = flags.update(score);
            let edit = Edit::UpdateScore { field, update };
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
            server.store.write(|store| store.mark_sorted_set(&key));
            let previous = previous_score(&previous)?;
            match update.apply(previous)? {
                Some(_) if previous.is_none() => added += 1,
                new => changed += usize::from(new.is_some() && new != previous),
            }
            tokio::task::coop::consume_budget().await;
        }
        out.put(added + if flags.ch { changed } else { 0 })?;
        Ok(if added + changed > 0 { ZADD } else { &[] })
    })
}

fn zincrby(call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    let flags = ZaddFlags {
        incr: true,
        ..ZaddFlags::default()
    };
    increment(
        call,
        args[0],
        args[2],
        flags.update(parse_score_arg(args[1])?),
    )
}

/// Adds to a score. An integer is added to an integer as a counter's increment, which merges with
/// concurrent ones. Any other sum replaces the score.
fn increment(
    mut call: WriteContext<'_>,
    key: &[u8],
    member: &[u8],
    update: ScoreUpdate,
) -> RespResult {
    let is_unconditional = update.if_missing && update.replace == ReplaceScore::Always;
    let by = update.score.to_integer().filter(|_| is_unconditional);
    let count = by.map(|by| AtomicCommand::Increment {
        key: key.into(),
        field: Some(member.into()),
        by,
        seconds: None,
    });
    let replace = AtomicCommand::Edit {
        key: key.into(),
        edit: Edit::UpdateScore {
            field: member.into(),
            update,
        },
    };
    let is_noop = by == Some(0) && call.store.hexists(key, member)?;
    let finish = move |out: &mut ReplyWriter, reply: AtomicReply| -> RespResult<Events> {
        let (sum, is_changed) = if let AtomicReply::Number(sum) = reply {
            (Some(Score::from(sum)), !is_noop)
        } else {
            let previous = previous_score(&reply)?;
            let sum = update
                .apply(previous)
                .or(Err("ERR resulting score is not a number (NaN)"))?;
            (sum, sum.is_some() && sum != previous)
        };
        out.put(sum)?;
        Ok(if is_changed { ZINCR } else { &[] })
    };
    // An increment that fails writes nothing. The replacement then succeeds, or fails too.
    let (first, result) = match count.map(|count| (call.try_now(&count), count)) {
        Some((Err(Error::HashValueNotAnInteger | Error::Overflow), _)) | None => {
            (replace.clone(), call.try_now(&replace))
        }
        Some((result, count)) => (count, result),
    };
    if let Some(reply) = result? {
        let events = finish(call.out, reply)?;
        call.store.mark_sorted_set(key);
        call.notify(events, key);
        return Ok(());
    }
    call.deferred_write(key, async move |server, out| {
        let key = first.key().clone();
        let result = match server.presence.execute_atomic(first).await {
            Err(Error::HashValueNotAnInteger | Error::Overflow) => {
                server.presence.execute_atomic(replace).await
            }
            result => result,
        };
        let events = finish(out, result?)?;
        server.store.write(|store| store.mark_sorted_set(&key));
        Ok(events)
    })
}

fn zscore(call: ReadContext<'_>, args: Args<'_>) -> RespResult {
    call.out.put(
        call.store
            .hash(args[0])?
            .get(args[1])
            .as_deref()
            .map(parse_score)
            .transpose()?,
    )
}

fn zmscore(call: ReadContext<'_>, args: Args<'_>) -> RespResult {
    let hash = call.store.hash(args[0])?;
    let scores = args[1..]
        .iter()
        .map(|member| hash.get(member).as_deref().map(parse_score).transpose());
    call.out.put(scores.collect::<RespResult<Vec<_>>>()?)
}

fn zrandmember(call: ReadContext<'_>, args: Args<'_>) -> RespResult {
    let options = (args.len() > 1)
        .then(|| parse_sample_args(&args[1..], "withscores"))
        .transpose()?;
    let Some((count, true)) = options else {
        return hrandfield(call, args);
    };
    let sampled = sample(call.store.hash(args[0])?, count, call.rng).into_iter();
    call.out.put_pairs(
        sampled
            .map(|(member, value)| Ok((member, parse_score(&value)?)))
            .collect::<RespResult<Vec<_>>>()?
            .into_iter(),
    )
}

/// The score that a field had before an edit.
fn previous_score(reply: &AtomicReply) -> RespResult<Option<Score>> {
    reply.value().map(|value| parse_score(value)).transpose()
}

fn parse_score_arg(arg: &[u8]) -> RespResult<Score> {
    Score::parse(arg).map_err(|_| "ERR value is not a valid float".into())
}
