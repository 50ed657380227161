//! `PUBLISH`, `SUBSCRIBE`, `PUBSUB` and related commands. All counts and lists are cluster-wide.

use std::sync::Arc;

use super::arguments::{Lowercase, check_arg_count};
use super::data::scan::glob_matches;
use super::prelude::*;
use crate::channels::subscriptions::ChannelKind::{self, Channel, Pattern, Shard};
use crate::channels::{reserved, status_channels};
use crate::connection::session::Session;
use crate::store::{SHARD_PREFIX, SubscriptionKind};

#[rustfmt::skip]
pub(super) const COMMANDS: &[CommandSpec] = &[
    write("publish", 3, Keys::NONE, &[PUBSUB, FAST], |call, args| publish(call, args, Channel))
        .with(&[ANY_DATABASE, ONE_WRITE]).role(Role::Publish).resource(Resource::Channels(1)),
    write("spublish", 3, Keys::NONE, &[PUBSUB, FAST], |call, args| publish(call, args, Shard))
        .with(&[ANY_DATABASE]).role(Role::Publish).resource(Resource::Channels(1)),
    read("pubsub", -2, Keys::NONE, &[PUBSUB], pubsub).with(&[ANY_DATABASE, UNBATCHED])
        .subcommands("channels numsub numpat shardchannels shardnumsub", ""),
    standalone("subscribe", -2, Keys::NONE, &[PUBSUB], |it, args| subscribe(it, args, Channel))
        .with(SUBSCRIBING).resource(Resource::Channels(usize::MAX)),
    standalone("psubscribe", -2, Keys::NONE, &[PUBSUB], |it, args| subscribe(it, args, Pattern))
        .with(SUBSCRIBING).resource(Resource::ChannelPatterns),
    standalone("ssubscribe", -2, Keys::NONE, &[PUBSUB], |it, args| subscribe(it, args, Shard))
        .with(SUBSCRIBING).resource(Resource::Channels(usize::MAX)),
    standalone("unsubscribe", -1, Keys::NONE, &[PUBSUB], |it, args| unsubscribe(it, args, Channel)).with(SUBSCRIBING),
    standalone("punsubscribe", -1, Keys::NONE, &[PUBSUB], |it, args| unsubscribe(it, args, Pattern)).with(SUBSCRIBING),
    standalone("sunsubscribe", -1, Keys::NONE, &[PUBSUB], |it, args| unsubscribe(it, args, Shard)).with(SUBSCRIBING),
];

const SUBSCRIBING: &[Flags] = &[WHILE_LOADING, WHILE_SUBSCRIBED, UNMUTED, NEEDS_CONNECTION];

fn publish(mut call: WriteContext<'_>, args: Args<'_>, kind: ChannelKind) -> RespResult {
    kind.check(args[0])?;
    reserved::check_publish(args[0])?;
    call.out
        .put(call.store.publish(&kind.topic(args[0]), args[1])?)
}

fn subscribe(session: &mut Session, names: Args<'_>, kind: ChannelKind) -> RespResult {
    // A reconnecting client resubscribes to all its channels at once, so allow up to the
    // subscription limit.
    check_arg_count(
        names,
        session
            .server
            .settings
            .limits
            .max_arguments
            .max(session.server.settings.limits.max_subscriptions),
    )?;
    let limits = &session.server.settings.limits;
    (names.iter()).try_for_each(|name| limits.check_topic_bytes(name))?;
    if let Some(permissions) = session.permissions.as_ref().filter(|_| kind == Channel) {
        status_channels::check_permissions(permissions, names)?;
    }
    session.subscriptions.add(kind, names, &mut session.out)?;
    session.recheck_subscriptions();
    let topics: Vec<Vec<u8>> = names.iter().map(|name| kind.topic(name).into()).collect();
    let server = Arc::clone(&session.server);
    session.pending_subscribe = Some(Box::pin(async move {
        // Clients do not retry a rejected SUBSCRIBE, so wait while the node is loading.
        if server.node.ready().await {
            server
                .store
                .confirm_subscriptions(kind.subscription_kind(), &topics)
                .await;
        }
    }));
    Ok(())
}

fn unsubscribe(session: &mut Session, names: Args<'_>, kind: ChannelKind) -> RespResult {
    session.subscriptions.remove(kind, names, &mut session.out);
    Ok(())
}

fn pubsub(call: ReadContext<'_>, args: Args<'_>) -> RespResult {
    match (Lowercase::new(args[0]).as_str(), &args[1..]) {
        ("channels", pattern @ ([] | [_])) => channels(call, pattern, Channel),
        ("shardchannels", pattern @ ([] | [_])) => channels(call, pattern, Shard),
        ("numsub", names) => numsub(call, names, Channel),
        ("shardnumsub", names) => numsub(call, names, Shard),
        ("numpat", []) => call.out.put(
            call.store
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
    call.server.settings.limits.check_topic_bytes(pattern)?;
    let prefix = kind.topic(b"").len();
    let is_listed = |topic: &[u8]| {
        topic.starts_with(SHARD_PREFIX) == (kind == Shard)
            && glob_matches(pattern, &topic[prefix..])
    };
    let topics = call.store.subscribed(SubscriptionKind::Topic, is_listed);
    call.out
        .array(topics.len())
        .put_all(topics.into_iter().map(|topic| &topic[prefix..]))
}

fn numsub(call: ReadContext<'_>, names: Args<'_>, kind: ChannelKind) -> RespResult {
    call.out.array(2 * names.len()).put_flat(
        names
            .iter()
            .map(|name| (*name, call.store.subscribers(&kind.topic(name)))),
    )
}
