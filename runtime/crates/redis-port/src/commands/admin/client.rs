//! `CLIENT`: the connections of this node, not those of the cluster.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::commands::SETUP;
use crate::commands::arguments::{Lowercase, Options};
use crate::commands::prelude::*;
use crate::connection::clients::{Client, ClientInfo, DisconnectReason};
use crate::connection::session::{ReplyMode, Session};
use crate::protocol::error::excerpt;
use crate::protocol::replies::VerbatimText;

#[rustfmt::skip]
pub(in crate::commands) const COMMANDS: &[CommandSpec] = &[
    unlocked("client", -2, &[CONNECTION], client).with(SETUP)
        .subcommands("id getname setname setinfo reply info no-touch", "list kill no-evict"),
];

const MAX_LABEL_BYTES: usize = 1024;

fn client(session: &mut Session, args: Args<'_>) -> RespResult {
    let Session {
        out,
        client,
        reply_mode,
        ..
    } = session;
    match (Lowercase::new(args[0]).as_str(), &args[1..]) {
        ("id", []) => out.put(client.id as usize),
        ("getname", []) => {
            out.put(Some(client.info.lock().name.as_str()).filter(|name| !name.is_empty()))
        }
        ("setname", [name]) => {
            out.put(client.info.lock().name = parse_label("Client names", name)?)
        }
        ("setinfo", [what, value]) => match Lowercase::new(what).as_str() {
            "lib-name" => out.put(client.info.lock().library = parse_label("lib-name", value)?),
            "lib-ver" => {
                out.put(client.info.lock().library_version = parse_label("lib-ver", value)?)
            }
            _ => Err(format!("ERR Unrecognized option '{}'", excerpt(what)).into()),
        },
        ("no-evict", [mode]) => match Lowercase::new(mode).as_str() {
            mode @ ("on" | "off") => out.put(client.usage.set_evicted_last(mode == "on")),
            _ => Err(ErrorReply::SYNTAX),
        },
        // A node evicts no keys.
        ("no-touch", [_]) => out.put(()),
        // Some libraries try this on every connection.
        ("maint_notifications", _) => Err(unknown_subcommand(args[0]).into_probe()),
        ("reply", [mode]) => out.put(
            *reply_mode = match (Lowercase::new(mode).as_str(), *reply_mode) {
                ("on", _) => ReplyMode::On,
                ("off", _) | ("skip", ReplyMode::Off) => ReplyMode::Off,
                ("skip", _) => ReplyMode::SkipTwo,
                _ => return Err(ErrorReply::SYNTAX),
            },
        ),
        ("info", []) => out.put(VerbatimText(info_line(client, client.id))),
        ("list", filters) => {
            let lines = filter_clients(session, filters, false)?
                .iter()
                .map(|client| info_line(client, session.client.id))
                .collect();
            session.out.put(VerbatimText(lines))
        }
        ("kill", [address]) => match kill(session, &[b"addr", address, b"skipme", b"no"])? {
            0 => Err("ERR No such client".into()),
            _ => session.out.put(()),
        },
        ("kill", filters @ [_, _, ..]) => {
            kill(session, filters).and_then(|killed| session.out.put(killed))
        }
        _ => Err(unknown_subcommand(args[0])),
    }
}

fn unknown_subcommand(name: &[u8]) -> ErrorReply {
    let supported = "ID, GETNAME, SETNAME, SETINFO, REPLY, NO-EVICT, NO-TOUCH, INFO, LIST and KILL";
    ErrorReply::unknown_subcommand("CLIENT", name, supported)
}

/// Validates a label, so that it cannot inject a field or a line into `CLIENT LIST`.
pub(super) fn parse_label(what: &str, arg: &[u8]) -> RespResult<String> {
    if !arg.iter().all(u8::is_ascii_graphic) {
        return Err(
            format!("ERR {what} cannot contain spaces, newlines or special characters.").into(),
        );
    }
    if arg.len() > MAX_LABEL_BYTES {
        return Err(format!("ERR {what} cannot be longer than {MAX_LABEL_BYTES} bytes").into());
    }
    Ok(String::from_utf8_lossy(arg).into_owned())
}

fn kill(session: &mut Session, filters: Args<'_>) -> RespResult<usize> {
    let targets = filter_clients(session, filters, true)?;
    for client in &targets {
        if client.id == session.client.id {
            session.is_closed = true;
        } else {
            client.close(DisconnectReason::Killed);
        }
    }
    Ok(targets.len())
}

/// The clients that pass all filters.
fn filter_clients(
    session: &Session,
    filters: Args<'_>,
    mut skips_me: bool,
) -> RespResult<Vec<Arc<Client>>> {
    let (mut clients, mut options) = (session.server.clients.all(), Options(filters));
    while let Some(filter) = options.next() {
        let value = options.value()?;
        match (filter.as_str(), Lowercase::new(value).as_str()) {
            ("id", _) => clients.retain(|client| client.id.to_string().as_bytes() == value),
            ("addr", _) => clients.retain(|client| client.peer_addr().as_bytes() == value),
            ("user", _) => clients.retain(|client| client.info.lock().user.as_bytes() == value),
            ("type", kind @ ("normal" | "pubsub")) => {
                clients.retain(|client| is_subscriber(&client.info.lock()) == (kind == "pubsub"));
            }
            ("skipme", choice @ ("yes" | "no")) => skips_me = choice == "yes",
            _ => return Err(ErrorReply::SYNTAX),
        }
    }
    clients.retain(|client| !skips_me || client.id != session.client.id);
    Ok(clients)
}

pub(super) fn is_subscriber(info: &ClientInfo) -> bool {
    info.subscriptions != [0; 3]
}

/// valkey-py fails without any of Redis' numeric fields, so those for buffers that do not exist here
/// are zero.
fn info_line(client: &Client, caller_id: u64) -> String {
    let (info, activity) = (client.info.lock().clone(), *client.activity.lock());
    let flags = if client.is_blocked() {
        'b'
    } else if is_subscriber(&info) {
        'P'
    } else if activity.queued.is_some() {
        'x'
    } else {
        'N'
    };
    let idle = if client.id == caller_id {
        0
    } else {
        activity
            .at
            .unwrap_or(client.connected_at)
            .elapsed()
            .as_secs()
    };
    let multi = activity.queued.map_or(-1, |count| count as i64);
    let command = match activity.command {
        Some((name, Some(subcommand))) => format!("{name}|{subcommand}"),
        Some((name, None)) => name.to_owned(),
        None => "NULL".to_owned(),
    };
    let ClientInfo {
        name,
        user,
        library,
        library_version,
        subscriptions: [channels, patterns, shards],
        forwarded_for: _,
    } = info;
    format!(
        "id={} addr={} laddr={} name={name} age={} idle={idle} flags={flags} db={} sub={channels} \
         psub={patterns} ssub={shards} multi={multi} qbuf={} qbuf-free=0 argv-mem=0 obl=0 oll=0 \
         omem={} cmd={command} user={user} resp={} lib-name={library} \
         lib-ver={library_version} tot-mem={} tot-net-in={} tot-net-out={} tot-cmds={}\n",
        client.id,
        client.peer_addr(),
        client
            .local_addr
            .map_or_else(|| "unix:0".to_owned(), |to| to.to_string()),
        client.connected_at.elapsed().as_secs(),
        client.database.load(Ordering::Relaxed),
        activity.input_bytes,
        activity.output_bytes,
        client.protocol().version(),
        client.usage.bytes(),
        client.bytes_in.load(Ordering::Relaxed),
        client.bytes_out.load(Ordering::Relaxed),
        client.commands.load(Ordering::Relaxed),
    )
}
