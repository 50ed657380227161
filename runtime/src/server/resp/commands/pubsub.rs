//! `PUBLISH`, `SUBSCRIBE`, `PUBSUB` and related commands. All counts and lists are cluster-wide.

use std::sync::Arc;

use headcount_presence::door::SHARD_PREFIX;
use headcount_presence::pubsub::Kind;

use super::arguments::{Lower, check_count};
use super::scan::fits;
use crate::server::resp::context::{Args, Read, Write};
use crate::server::resp::error::{Outcome, Refusal};
use crate::server::resp::session::Session;
use crate::server::resp::subscriptions::Sort;

pub(super) fn publish(call: Write<'_>, args: Args<'_>, sort: Sort) -> Outcome {
    sort.check(args[0])?;
    call.out.put(call.state.publish(&sort.topic(args[0]), args[1])?)
}

pub(super) fn subscribe(session: &mut Session, names: Args<'_>, sort: Sort) -> Outcome {
    // A reconnecting client resubscribes to all its channels at once, so allow up to the subscription limit.
    check_count(names, session.door.limits.max_arguments.max(session.door.limits.max_subscriptions))?;
    let version = session.subscriptions.add(sort, names, &mut session.out)?;
    let door = Arc::clone(&session.door);
    session.unconfirmed = Some(Box::pin(async move {
        // Clients do not retry a rejected SUBSCRIBE, so wait while the node is loading.
        if door.node.ready().await.is_ok() {
            door.node.shared.wait_until(door.limits.subscribe_wait, |state| state.interest_noted() >= version).await;
        }
    }));
    Ok(())
}

pub(super) fn unsubscribe(session: &mut Session, names: Args<'_>, sort: Sort) -> Outcome {
    session.subscriptions.remove(sort, names, &mut session.out);
    Ok(())
}

pub(super) fn pubsub(call: Read<'_>, args: Args<'_>) -> Outcome {
    match (Lower::of(args[0]).as_str(), &args[1..]) {
        ("channels", pattern @ ([] | [_])) => channels(call, pattern, Sort::Channel),
        ("shardchannels", pattern @ ([] | [_])) => channels(call, pattern, Sort::Shard),
        ("numsub", names) => numsub(call, names, Sort::Channel),
        ("shardnumsub", names) => numsub(call, names, Sort::Shard),
        ("numpat", []) => call.out.put(call.state.subscribed(Kind::Pattern, |_| true).len()),
        _ => Err(Refusal::subcommand("PUBSUB", args[0], "CHANNELS, NUMSUB, NUMPAT, SHARDCHANNELS and SHARDNUMSUB")),
    }
}

fn channels(call: Read<'_>, pattern: Args<'_>, sort: Sort) -> Outcome {
    let pattern = pattern.first().copied().unwrap_or(b"*");
    call.door.limits.check_topic_bytes(pattern)?;
    let prefix = sort.topic(b"").len();
    let is_listed =
        |topic: &[u8]| topic.starts_with(SHARD_PREFIX) == (sort == Sort::Shard) && fits(pattern, &topic[prefix..]);
    let topics = call.state.subscribed(Kind::Topic, is_listed);
    call.out.array(topics.len()).each(topics.into_iter().map(|topic| &topic[prefix..]))
}

fn numsub(call: Read<'_>, names: Args<'_>, sort: Sort) -> Outcome {
    call.out.array(2 * names.len()).flat(names.iter().map(|name| (*name, call.state.subscribers(&sort.topic(name)))))
}
