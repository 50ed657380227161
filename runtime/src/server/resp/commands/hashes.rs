//! Commands on hashes.

use headcount_presence::Owner;
use headcount_presence::door::{Answer, Edit, HomedCommand, Only};

use super::scan::{draw, draw_options};
use crate::server::resp::context::{Args, Read, Write};
use crate::server::resp::error::{Outcome, Refusal};

pub(super) fn hget(call: Read<'_>, args: Args<'_>) -> Outcome {
    call.out.put(call.state.hash(args[0], call.now)?.get(args[1]))
}

pub(super) fn hmget(call: Read<'_>, args: Args<'_>) -> Outcome {
    let (hash, fields) = (call.state.hash(args[0], call.now)?, &args[1..]);
    call.out.array(fields.len()).each(fields.iter().map(|field| hash.get(field)))
}

pub(super) fn hgetall(call: Read<'_>, args: Args<'_>) -> Outcome {
    let hash = call.state.hash(args[0], call.now)?;
    call.out.map(hash.len()).flat(hash.iter())
}

pub(super) fn hkeys(call: Read<'_>, args: Args<'_>) -> Outcome {
    let hash = call.state.hash(args[0], call.now)?;
    call.out.array(hash.len()).each(hash.iter().map(|(field, _)| field))
}

pub(super) fn hvals(call: Read<'_>, args: Args<'_>) -> Outcome {
    let hash = call.state.hash(args[0], call.now)?;
    call.out.array(hash.len()).each(hash.iter().map(|(_, value)| value))
}

pub(super) fn hlen(call: Read<'_>, args: Args<'_>) -> Outcome {
    call.out.put(call.state.hlen(args[0], call.now)?)
}

pub(super) fn hexists(call: Read<'_>, args: Args<'_>) -> Outcome {
    call.out.put(call.state.hexists(args[0], args[1], call.now)?)
}

pub(super) fn hstrlen(call: Read<'_>, args: Args<'_>) -> Outcome {
    call.out.put(call.state.hash(args[0], call.now)?.get(args[1]).map_or(0, |value| value.len()))
}

pub(super) fn hrandfield(call: Read<'_>, args: Args<'_>) -> Outcome {
    let options = (args.len() > 1).then(|| draw_options(&args[1..], "withvalues")).transpose()?;
    let hash = call.state.hash(args[0], call.now)?;
    let Some((count, with_values)) = options else { return call.out.put(hash.draw(call.rng).map(|(field, _)| field)) };
    let drawn = draw(hash, count, call.rng).into_iter();
    if with_values { call.out.pairs(drawn) } else { call.out.array(drawn.len()).each(drawn.map(|(field, _)| field)) }
}

pub(super) fn hset(mut call: Write<'_>, args: Args<'_>) -> Outcome {
    let added = set_fields(&mut call, args)?;
    call.out.put(added)
}

pub(super) fn hmset(mut call: Write<'_>, args: Args<'_>) -> Outcome {
    set_fields(&mut call, args)?;
    call.out.put(())
}

#[inline]
fn set_fields(call: &mut Write<'_>, args: Args<'_>) -> Outcome<usize> {
    if args.len().is_multiple_of(2) {
        return Err(Refusal::arity(call.name));
    }
    Ok(call.state.replica.hset(Owner::SHARED, args[0], &args[1..], call.now)?)
}

pub(super) fn hdel(call: Write<'_>, args: Args<'_>) -> Outcome {
    call.out.put(call.state.replica.hdel(args[0], &args[1..], call.now)?)
}

pub(super) fn hsetnx(call: Write<'_>, args: Args<'_>) -> Outcome {
    let edit = Edit::SetField { field: args[1].into(), value: Some(args[2].into()), only: Only::IF_MISSING };
    call.at_home(HomedCommand::Edit { key: args[0].into(), edit }, |out, former| out.put(former == Answer::Nil))
}
