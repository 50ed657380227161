//! Presence queries: lists, pages, counts, and one player's sessions and topics.
//!
//! They read the client's own node in both modes. Most are deferred, because a node's first query
//! builds its index, during which the thread serves other clients.

use bytes::Bytes;
use futures::FutureExt as _;

use crate::commands::prelude::*;
use crate::connection::session::Session;
use crate::protocol::replies::ReplyWriter;
use crate::store::{Presences, Tracking as _, parse_integer};

#[rustfmt::skip]
pub(in crate::commands) const COMMANDS: &[CommandSpec] = &[
    standalone("presences", 2, Keys::NONE, &[READ], presences).with(&[ANY_DATABASE])
        .resource(Resource::Name(0)),
    standalone("presencecount", 2, Keys::NONE, &[READ, FAST], count).with(&[ANY_DATABASE])
        .resource(Resource::Name(0)),
    standalone("presenceof", 3, Keys::NONE, &[READ, FAST], sessions_of).with(&[ANY_DATABASE])
        .resource(Resource::Name(0)),
    standalone("presencepage", -3, Keys::NONE, &[READ], page).with(&[ANY_DATABASE])
        .resource(Resource::Name(0)),
    standalone("presencetopics", 2, Keys::NONE, &[READ], topics_of).with(&[ANY_DATABASE]),
    standalone("presencecounts", 2, Keys::NONE, &[READ], counts).with(&[ANY_DATABASE]),
];

fn presences(session: &mut Session, args: Args<'_>) -> RespResult {
    let presences = session.server.presence.presences(args[0]).now_or_never();
    let presences = presences.expect("reading the local replica waits for nothing")?;
    put_sessions(&mut session.out, &presences)
}

fn count(session: &mut Session, args: Args<'_>) -> RespResult {
    let topic = Bytes::copy_from_slice(args[0]);
    session.defer(async move |server, out| {
        let count = server.presence.presence_count(topic).await?;
        out.array(2).put_all([count.players, count.sessions])
    });
    Ok(())
}

fn sessions_of(session: &mut Session, args: Args<'_>) -> RespResult {
    let [topic, key] = [args[0], args[1]].map(Bytes::copy_from_slice);
    session.defer(async move |server, out| {
        let sessions = server.presence.presences_of(topic, &key).await?;
        put_sessions(out, &[(key, sessions)].into())
    });
    Ok(())
}

fn page(session: &mut Session, args: Args<'_>) -> RespResult {
    let topic = Bytes::copy_from_slice(args[0]);
    // A negative size is refused like zero.
    let size = usize::try_from(parse_integer(args[1])?).unwrap_or(0);
    let after = match &args[2..] {
        [] => None,
        [option, key] if option.eq_ignore_ascii_case(b"after") => Some(key.to_vec()),
        _ => return Err(ErrorReply::SYNTAX),
    };
    session.defer(async move |server, out| {
        let page = server.presence.presence_page(topic, after.as_deref(), size);
        let page = page.await?;
        out.array(2).put(page.next.as_deref())?;
        put_sessions(out, &page.presences)
    });
    Ok(())
}

fn topics_of(session: &mut Session, args: Args<'_>) -> RespResult {
    let (key, may_read) = (Bytes::copy_from_slice(args[0]), topic_filter(session));
    session.defer(async move |server, out| {
        let mut topics = server.presence.topics_of(key).await?;
        topics.retain(|topic| may_read(topic));
        out.array(topics.len())
            .put_all(topics.iter().map(|topic| &topic[..]))
    });
    Ok(())
}

fn counts(session: &mut Session, args: Args<'_>) -> RespResult {
    let (prefix, may_read) = (Bytes::copy_from_slice(args[0]), topic_filter(session));
    session.defer(async move |server, out| {
        let mut counts = server.presence.presence_counts(prefix).await?;
        counts.retain(|count| may_read(&count.topic));
        out.array(counts.len());
        for count in counts {
            out.array(3).put(&count.topic[..])?;
            out.put_all([count.players, count.sessions])?;
        }
        Ok(())
    });
    Ok(())
}

/// Selects the topics that the client's user may list with `PRESENCES`.
fn topic_filter(session: &Session) -> impl Fn(&[u8]) -> bool + use<> {
    let permissions = session.permissions.clone();
    move |topic| permissions.as_ref().is_none_or(|it| it.may_read(topic))
}

fn put_sessions(out: &mut ReplyWriter, presences: &Presences) -> RespResult {
    out.array(presences.values().map(Vec::len).sum());
    for (key, sessions) in presences {
        for present in sessions {
            let reference = present.reference.to_string();
            out.array(3)
                .put_all([&key[..], &present.meta[..], reference.as_bytes()])?;
        }
    }
    Ok(())
}
