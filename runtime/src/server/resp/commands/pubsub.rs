//! `PUBLISH`, `SUBSCRIBE`, `PUBSUB` and related commands. All counts and lists are cluster-wide.

use std::sync::Arc;

use headcount_presence::internal::SHARD_PREFIX;
use headcount_presence::pubsub::SubscriptionKind;

use super::arguments::{Lowercase, check_arg_count};
use super::scan::glob_matches;
use crate::server::resp::context::{Args, ReadContext, WriteContext};
use crate::server::resp::error::{ErrorReply, RespResult};
use crate::server::resp::session::Session;
use crate::server::resp::subscriptions::ChannelKind;

pub(super) fn publish(call: WriteContext<'_>, args: Args<'_>, kind: ChannelKind) -> RespResult {
    kind.check(args[0])?;
    call.out
        .put(call.state.publish(&kind.topic(args[0]), args[1])?)
}

pub(super) fn subscribe(session: &mut Session, names: Args<'_>, kind: ChannelKind) -> RespResult {
    // A reconnecting client resubscribes to all its channels at once, so allow up to the
    // subscription limit.
    check_arg_count(
        names,
        session
            .server
            .limits
            .max_arguments
            .max(session.server.limits.max_subscriptions),
    )?;
    let version = session.subscriptions.add(kind, names, &mut session.out)?;
    let server = Arc::clone(&session.server);
    session.pending_subscribe = Some(Box::pin(async move {
        // Clients do not retry a rejected SUBSCRIBE, so wait while the node is loading.
        if server.node.ready().await.is_ok() {
            server
                .node
                .shared
                .wait_until(server.limits.subscribe_wait, |state| {
                    state.acked_interest_version() >= version
                })
                .await;
        }
    }));
    Ok(())
}

pub(super) fn unsubscribe(session: &mut Session, names: Args<'_>, kind: ChannelKind) -> RespResult {
    session.subscriptions.remove(kind, names, &mut session.out);
    Ok(())
}

pub(super) fn pubsub(call: ReadContext<'_>, args: Args<'_>) -> RespResult {
    match (Lowercase::new(args[0]).as_str(), &args[1..]) {
        ("channels", pattern @ ([] | [_])) => channels(call, pattern, ChannelKind::Channel),
        ("shardchannels", pattern @ ([] | [_])) => channels(call, pattern, ChannelKind::Shard),
        ("numsub", names) => numsub(call, names, ChannelKind::Channel),
        ("shardnumsub", names) => numsub(call, names, ChannelKind::Shard),
        ("numpat", []) => call.out.put(
            call.state
                .subscribed(SubscriptionKind::Pattern, |_| true)
                .len(),
        ),
        _ => Err(ErrorReply::unknown_subcommand(
            "PUBSUB",
            args[0],
            "CHANNELS, NUMSUB, NUMPAT, SHARDCHANNELS and SHARDNUMSUB",
        )),
    }
}

fn channels(call: ReadContext<'_>, pattern: Args<'_>, kind: ChannelKind) -> RespResult {
    let pattern = pattern.first().copied().unwrap_or(b"*");
    call.server.limits.check_topic_bytes(pattern)?;
    let prefix = kind.topic(b"").len();
    let is_listed = |topic: &[u8]| {
        topic.starts_with(SHARD_PREFIX) == (kind == ChannelKind::Shard)
            && glob_matches(pattern, &topic[prefix..])
    };
    let topics = call.state.subscribed(SubscriptionKind::Topic, is_listed);
    call.out
        .array(topics.len())
        .put_all(topics.into_iter().map(|topic| &topic[prefix..]))
}

fn numsub(call: ReadContext<'_>, names: Args<'_>, kind: ChannelKind) -> RespResult {
    call.out.array(2 * names.len()).put_flat(
        names
            .iter()
            .map(|name| (*name, call.state.subscribers(&kind.topic(name)))),
    )
}
