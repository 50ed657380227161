//! `CLIENT`: the connections of this node, not those of the cluster.

use std::sync::Arc;

use super::arguments::{Lower, Options};
use crate::server::resp::clients::{About, Client, End};
use crate::server::resp::context::Args;
use crate::server::resp::error::{Outcome, Refusal, shown};
use crate::server::resp::replies::Text;
use crate::server::resp::session::{ReplyMode, Session};

const MAX_LABEL_BYTES: usize = 1024;

pub(super) fn client(session: &mut Session, args: Args<'_>) -> Outcome {
    let Session { out, client, reply_mode, .. } = session;
    match (Lower::of(args[0]).as_str(), &args[1..]) {
        ("id", []) => out.put(client.id as usize),
        ("getname", []) => out.put(Some(client.about.lock().name.as_str()).filter(|name| !name.is_empty())),
        ("setname", [name]) => out.put(client.about.lock().name = label("Client names", name)?),
        ("setinfo", [what, value]) => match Lower::of(what).as_str() {
            "lib-name" => out.put(client.about.lock().library = label("lib-name", value)?),
            "lib-ver" => out.put(client.about.lock().library_version = label("lib-ver", value)?),
            _ => Err(format!("ERR Unrecognized option '{}'", shown(what)).into()),
        },
        // A node evicts neither clients nor keys.
        ("no-evict" | "no-touch", [_]) => out.put(()),
        ("reply", [mode]) => out.put(
            *reply_mode = match (Lower::of(mode).as_str(), *reply_mode) {
                ("on", _) => ReplyMode::On,
                ("off", _) | ("skip", ReplyMode::Off) => ReplyMode::Off,
                ("skip", _) => ReplyMode::SkipTwo,
                _ => return Err(Refusal::SYNTAX),
            },
        ),
        ("info", []) => out.put(Text(line(client))),
        ("list", filters) => {
            let lines = select(session, filters, false)?.iter().map(|client| line(client)).collect();
            session.out.put(Text(lines))
        }
        ("kill", [address]) => match kill(session, &[b"addr", address, b"skipme", b"no"])? {
            0 => Err("ERR No such client".into()),
            _ => session.out.put(()),
        },
        ("kill", filters @ [_, _, ..]) => kill(session, filters).and_then(|killed| session.out.put(killed)),
        _ => Err(Refusal::subcommand("CLIENT", args[0], "ID, GETNAME, SETNAME, SETINFO, REPLY, INFO, LIST and KILL")),
    }
}

/// Validates a label, so that it cannot inject a field or a line into `CLIENT LIST`.
pub(super) fn label(what: &str, word: &[u8]) -> Outcome<String> {
    if !word.iter().all(u8::is_ascii_graphic) {
        return Err(format!("ERR {what} cannot contain spaces, newlines or special characters.").into());
    }
    if word.len() > MAX_LABEL_BYTES {
        return Err(format!("ERR {what} cannot be longer than {MAX_LABEL_BYTES} bytes").into());
    }
    Ok(String::from_utf8_lossy(word).into_owned())
}

fn kill(session: &mut Session, filters: Args<'_>) -> Outcome<usize> {
    let doomed = select(session, filters, true)?;
    for client in &doomed {
        if client.id == session.client.id {
            session.is_over = true;
        } else {
            client.end(End::Killed);
        }
    }
    Ok(doomed.len())
}

/// The clients that pass all filters.
fn select(session: &Session, filters: Args<'_>, mut skips_me: bool) -> Outcome<Vec<Arc<Client>>> {
    let (mut clients, mut options) = (session.door.clients.all(), Options(filters));
    while let Some(filter) = options.next() {
        let value = options.value()?;
        match (filter.as_str(), Lower::of(value).as_str()) {
            ("id", _) => clients.retain(|client| client.id.to_string().as_bytes() == value),
            ("addr", _) => clients.retain(|client| client.from().as_bytes() == value),
            ("user", _) => clients.retain(|client| client.about.lock().user.as_bytes() == value),
            ("type", kind @ ("normal" | "pubsub")) => {
                clients.retain(|client| is_subscriber(&client.about.lock()) == (kind == "pubsub"));
            }
            ("skipme", answer @ ("yes" | "no")) => skips_me = answer == "yes",
            _ => return Err(Refusal::SYNTAX),
        }
    }
    clients.retain(|client| !skips_me || client.id != session.client.id);
    Ok(clients)
}

pub(super) fn is_subscriber(about: &About) -> bool {
    about.subscriptions != [0; 3]
}

fn line(client: &Client) -> String {
    let about = client.about.lock().clone();
    let flags = match (client.is_blocked(), is_subscriber(&about)) {
        (true, _) => 'b',
        (false, true) => 'P',
        (false, false) => 'N',
    };
    let About { name, user, library, library_version, subscriptions: [channels, patterns, shards] } = about;
    format!(
        "id={} addr={} laddr={} name={name} age={} flags={flags} db=0 sub={channels} psub={patterns} \
         ssub={shards} user={user} resp={} lib-name={library} lib-ver={library_version}\n",
        client.id,
        client.from(),
        client.to.map_or_else(|| "unix:0".to_owned(), |to| to.to_string()),
        client.since.elapsed().as_secs(),
        client.protocol().number(),
    )
}
