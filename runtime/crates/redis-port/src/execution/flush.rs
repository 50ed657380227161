//! `FLUSHDB` and `FLUSHALL`.
//!
//! Before anything is deleted, each node keeps a copy of its data file, and notes which of its Redis
//! clients have ephemeral entries. Afterwards it disconnects those, which then write their entries
//! again. An embedding program would not notice the deletion, so its ephemeral entries stay.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use headcount_rpc::Asked;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tracing::warn;

use crate::ServerState;
use crate::commands::prelude::*;
use crate::connection::clients::DisconnectReason;
use crate::connection::session::Session;
use crate::store::reserved_keys::FLUSH_REQUEST;
use crate::store::{Database, Owner, SLICE_ENTRIES, Writer};

#[rustfmt::skip]
pub(crate) const COMMANDS: &[CommandSpec] = &[
    standalone("flushdb", -1, Keys::NONE, &[KEYSPACE, DANGEROUS], flushdb).with(&[ON_PRIMARY, LOGGED]).in_console(no_flush),
    standalone("flushall", -1, Keys::NONE, &[KEYSPACE, DANGEROUS], flushall).with(&[ON_PRIMARY, LOGGED]).in_console(no_flush),
];

/// How long a slow node can delay the deletion.
const COPY_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Serialize, Deserialize)]
enum Phase {
    Before(Vec<Database>),
    After,
}

/// The console keeps no state between commands, so it could not stop a script that ignores a refused
/// `SELECT` from flushing database 0.
#[allow(clippy::unnecessary_wraps)] // it is a callback
fn no_flush(_: Args<'_>) -> Option<&'static str> {
    Some("is not available in the console, so nothing was deleted; use the Redis port")
}

fn flushdb(session: &mut Session, args: Args<'_>) -> RespResult {
    flush(session, args, vec![session.database])
}

fn flushall(session: &mut Session, args: Args<'_>) -> RespResult {
    flush(session, args, Database::all().collect())
}

fn flush(session: &mut Session, args: Args<'_>, databases: Vec<Database>) -> RespResult {
    let is_mode =
        |it: &&[u8]| it.eq_ignore_ascii_case(b"sync") || it.eq_ignore_ascii_case(b"async");
    if args.len() > 1 || !args.iter().all(is_mode) {
        return Err(ErrorReply::SYNTAX);
    }
    let as_primary = session.is_primary;
    session.defer(async move |server, out| {
        announce(server, &Phase::Before(databases.clone())).await;
        let deleted = delete_all(server, &databases, as_primary).await;
        announce(server, &Phase::After).await;
        deleted.and_then(|()| out.put(()))
    });
    Ok(())
}

async fn announce(server: &ServerState, phase: &Phase) {
    server.store.wait_for_full_replication().await;
    let requests = server.requests.clone().timeout(COPY_TIMEOUT);
    // This fails only if the node is stopping or overloaded.
    let failures = match requests.ask_all::<()>(FLUSH_REQUEST, phase) {
        Ok(mut replies) => {
            let mut failures = Vec::new();
            while let Some((_, reply)) = replies.recv().await {
                failures.extend(reply.err());
            }
            failures
        }
        Err(error) => vec![error],
    };
    for error in failures {
        warn!(node = %server.node.me().node, "a node has not confirmed a flush, and may have kept no copy of its file: {error}");
    }
}

/// Removes the keys in batches, because a node that stalled to remove them all would be declared
/// Down.
async fn delete_all(server: &ServerState, databases: &[Database], as_primary: bool) -> RespResult {
    for &database in databases {
        let mut cursor = 0;
        loop {
            cursor = server
                .write_slice(as_primary, move |store| {
                    delete_slice(store, database, cursor)
                })
                .await??;
            if cursor == 0 {
                break;
            }
            tokio::task::yield_now().await;
        }
    }
    Ok(())
}

/// Deletes the keys that one step of a scan finds. Returns the next cursor.
fn delete_slice(store: &mut Writer<'_>, database: Database, cursor: u32) -> RespResult<u32> {
    let (found, next) = store.keys_in(database).scan(cursor, SLICE_ENTRIES);
    let keys: Vec<Bytes> = found
        .into_iter()
        .map(|(key, _)| Bytes::copy_from_slice(key))
        .collect();
    for key in keys {
        store.flush_key(&key)?;
    }
    Ok(next)
}

/// Takes part in the flushes of all nodes, until this one stops.
pub(crate) async fn serve(server: Arc<ServerState>) {
    let owners = Arc::new(Mutex::new(BTreeSet::new()));
    let requests = server.requests.clone();
    let handle = move |request: Asked<Phase>| {
        let (server, owners) = (Arc::clone(&server), Arc::clone(&owners));
        async move {
            let Phase::Before(databases) = request.value else {
                return notify_owners(&server, &std::mem::take(&mut owners.lock()));
            };
            let keys = server
                .store
                .read(|store| databases.iter().map(|it| store.stored_keys(*it).0).sum());
            if keys > 0 {
                server.node.keep_data_file(keys).await;
            }
            let affected = server.store.read(|store| store.owners_in(&databases));
            owners.lock().extend(affected);
        }
    };
    if let Ok(_serving) = requests.serve(FLUSH_REQUEST, handle).await {
        std::future::pending::<()>().await;
    }
}

fn notify_owners(server: &ServerState, owners: &BTreeSet<Owner>) {
    let mut clients = server.clients.all();
    clients.retain(|client| client.owner.lock().is_some_and(|it| owners.contains(&it)));
    for client in &clients {
        client.close(DisconnectReason::Reconnect);
    }
    if !clients.is_empty() {
        warn!(node = %server.node.me().node, "a flush has deleted the ephemeral entries of {} Redis clients on this node, \
            which are disconnected so that they write them again", clients.len());
    }
}
