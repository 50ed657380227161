//! Epoch records, which make an id that is created again continue above its earlier epochs.
//!
//! A record outlives its actor, so only actors that read their epoch have one: no other can have
//! used it as a fencing token. Beyond `MAX_RECORDS`, further ids share one *floor*, which is a set
//! because concurrent writes must keep the highest number.

use headcount_presence::Error;
use headcount_presence::types::reserved_keys::{EPOCH_FLOOR_PREFIX, EPOCHS_PREFIX};

use super::kind::ActorKind;

/// The number of ids of one kind that have a record of their own.
const MAX_RECORDS: usize = 100_000;

/// The highest epoch that an actor with this id may have read, or zero.
pub(in crate::actors) fn highest(kind: &ActorKind, id: &str) -> u64 {
    let own = kind.services.store.hget(records_key(kind), id);
    let own = own.ok().flatten().and_then(|text| parse(&text));
    own.into_iter().chain(floors(kind)).max().unwrap_or(0)
}

/// Records that an actor has read its epoch.
pub(crate) fn record(kind: &ActorKind, id: &str, epoch: u64) -> Result<(), Error> {
    if highest(kind, id) >= epoch {
        return Ok(());
    }
    let store = &kind.services.store;
    let key = records_key(kind);
    let has_room = store.hlen(&key)? < MAX_RECORDS || store.hget(&key, id)?.is_some();
    let lower = if has_room { Vec::new() } else { floors(kind) };
    let text = epoch.to_string();
    store.write(|writer| {
        writer.beyond_memory_limit(|it| {
            if has_room {
                let pair = [id.as_bytes(), text.as_bytes()];
                it.hset(key.as_bytes(), pair)
            } else {
                let key = floor_key(kind);
                it.sadd(key.as_bytes(), text.as_bytes())
            }
        })
    })?;
    if !has_room && lower.is_empty() {
        tracing::warn!(node = %kind.services.me, "over {MAX_RECORDS} actors of kind {:?} have read their epoch, so \
            from now on the first epoch of a new actor can be above 1", kind.name);
    }
    for floor in lower.into_iter().filter(|floor| *floor < epoch) {
        store.srem(floor_key(kind), floor)?;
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
