//! Epoch records, which make an id that is created again continue above its earlier epochs.
//!
//! A record outlives its actor, so only actors that read their epoch have one: no other can have
//! used it as a fencing token. Beyond `MAX_RECORDS`, further ids share one *floor*, which is a set
//! because concurrent writes must keep the highest number.
//!
//! A generation that starts without most voters may lack the last claims, whose epochs may have been
//! read. Its time in milliseconds then becomes the floor, which is above any number of restores.

use headcount_presence::Error;
use headcount_presence::types::reserved_keys::{EPOCH_FLOOR_PREFIX, EPOCHS_PREFIX};

use super::kind::ActorKind;

/// The number of ids of one kind that have a record of their own.
const MAX_RECORDS: usize = 100_000;

/// The highest epoch that an actor with this id may have read, or zero.
pub(in crate::actors) fn highest(kind: &ActorKind, id: &str) -> u64 {
    let own = kind.services.store.hget(records_key(kind), id);
    let own = own.ok().flatten().and_then(|text| parse(&text));
    let lost = kind.services.store.lost_writes_at().map(|at| at.0);
    let all = own.into_iter().chain(lost).chain(floors(kind));
    all.max().unwrap_or(0)
}

/// The epoch of the next instance. Epochs are odd.
pub(in crate::actors) fn after(epoch: u64) -> u64 {
    (epoch + 1) | 1
}

/// Stores the floor of a generation that may lack writes, for the hosts that took no part in it.
pub(in crate::actors) fn record_lost_writes(kind: &ActorKind) -> Result<(), Error> {
    let lost_writes_at = kind.services.store.lost_writes_at();
    match lost_writes_at.filter(|_| !kind.is_matchmaker()) {
        Some(at) if floors(kind).iter().all(|floor| *floor < at.0) => raise_floor(kind, at.0),
        Some(_) | None => Ok(()),
    }
}

/// Records that an actor has read its epoch.
pub(crate) fn record(kind: &ActorKind, id: &str, epoch: u64) -> Result<(), Error> {
    if highest(kind, id) >= epoch {
        return Ok(());
    }
    let store = &kind.services.store;
    let key = records_key(kind);
    if store.hlen(&key)? < MAX_RECORDS || store.hget(&key, id)?.is_some() {
        return store.hset_beyond_memory_limit(&key, id, epoch.to_string().as_bytes());
    }
    if floors(kind).is_empty() {
        tracing::warn!(node = %kind.services.me, "over {MAX_RECORDS} actors of kind {:?} have read their epoch, so \
            from now on the first epoch of a new actor can be above 1", kind.name);
    }
    raise_floor(kind, epoch)
}

fn raise_floor(kind: &ActorKind, epoch: u64) -> Result<(), Error> {
    let (store, key) = (&kind.services.store, floor_key(kind));
    let (lower, text) = (floors(kind), epoch.to_string());
    store.write(|writer| {
        writer.beyond_memory_limit(|it| it.sadd(key.as_bytes(), text.as_bytes()))
    })?;
    for floor in lower.into_iter().filter(|floor| *floor < epoch) {
        store.srem(&key, floor)?;
    }
    Ok(())
}

fn floors(kind: &ActorKind) -> Vec<u64> {
    let members = kind.services.store.smembers(floor_key(kind));
    (members
        .unwrap_or_default()
        .iter()
        .filter_map(|it| parse(it)))
    .collect()
}

fn parse(text: &[u8]) -> Option<u64> {
    super::placement_record::parse_epoch(str::from_utf8(text).ok()?)
}

fn records_key(kind: &ActorKind) -> String {
    format!("{EPOCHS_PREFIX}{}", kind.name)
}

fn floor_key(kind: &ActorKind) -> String {
    format!("{EPOCH_FLOOR_PREFIX}{}", kind.name)
}
