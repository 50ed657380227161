//! Cancellations that survive the ticket's node and its matchmaker.
//!
//! A ticket leaves its players' status with its node, but it can come back: the node returns, or
//! another resumes it. So each player also has a shared index of *open tickets*, through which any
//! node can cancel them. The matchmaker stores a cancellation before it confirms it, and its
//! successors refuse the ticket.

use std::time::Duration;

use headcount_presence::Error;
use headcount_presence::types::reserved_keys::{
    CANCELLED_PREFIX, OFFER_PREFIX, OPEN_TICKETS_PREFIX,
};

use crate::actors::json;
use crate::actors::placement::kind::ActorKind;
use crate::matchmaking::Found;
use crate::matchmaking::protocol::{Enqueue, OFFER_TTL, Offer};

/// How long a ticket's node can be away without missing a cancellation.
const TTL_SECS: i64 = 3600;

/// How often a waiting ticket renews its players' indexes.
pub(super) const RENEWAL_INTERVAL: Duration = Duration::from_mins(1);

fn index_key(kind: &ActorKind, player: &str) -> String {
    kind.key(OPEN_TICKETS_PREFIX, player)
}

fn record_key(kind: &ActorKind, ticket: &str) -> String {
    kind.key(CANCELLED_PREFIX, ticket)
}

pub(super) fn open_ticket(kind: &ActorKind, request: &Enqueue, pool: &str) -> Result<(), Error> {
    let store = &kind.services.store;
    for player in &request.ticket.players {
        let key = index_key(kind, player);
        store.hset(&key, &request.id, pool)?;
        store.expire(&key, TTL_SECS)?;
    }
    Ok(())
}

pub(in crate::matchmaking) fn close_ticket(kind: &ActorKind, player: &str, ticket: &str) {
    // This fails only if the node has stopped.
    drop(kind.services.store.hdel(index_key(kind, player), ticket));
}

/// The id and the pool of each open ticket. Some may have ended with their nodes.
pub(in crate::matchmaking) fn open_tickets(
    kind: &ActorKind,
    player: &str,
) -> Result<Vec<(String, String)>, Error> {
    let mut fields = kind.services.store.hgetall(index_key(kind, player))?;
    fields.sort();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    Ok(fields
        .iter()
        .map(|(id, pool)| (text(id), text(pool)))
        .collect())
}

/// The final offer of a ticket that was cancelled.
pub(in crate::matchmaking) fn read(kind: &ActorKind, ticket: &str) -> Option<Offer> {
    kind.read_record(&record_key(kind, ticket))
}

/// Lets a client use a ticket's id again. Returns whether it had been cancelled.
pub(super) fn forget(kind: &ActorKind, ticket: &str) -> bool {
    kind.services.store.del(record_key(kind, ticket)) == Ok(1)
}

/// Stores a cancellation, and returns whether the next matchmaker will have it.
pub(in crate::matchmaking) async fn commit(kind: &ActorKind, ticket: &str, offer: &Offer) -> bool {
    let store = &kind.services.store;
    let key = record_key(kind, ticket);
    let record = json::record(offer);
    let written = store.write(|writer| {
        writer.beyond_memory_limit(|it| {
            // A predecessor's uncommitted offer may still arrive. It loses against this later
            // write, whereas a deletion removes only what this node has received.
            it.setex(
                kind.key(OFFER_PREFIX, ticket).as_bytes(),
                json::record(&None::<Found>).as_bytes(),
                OFFER_TTL.as_secs() as i64,
            )?;
            it.setex(key.as_bytes(), record.as_bytes(), TTL_SECS)
        })
    });
    if written.is_err() {
        return false;
    }
    // Only the log decides, because all reachable nodes may be a minority.
    let swap = store.compare_and_set_ex(&key, Some(record.as_bytes()), &record, TTL_SECS);
    swap.await == Ok(true)
}
