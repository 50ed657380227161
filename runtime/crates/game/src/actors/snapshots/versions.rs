//! Versions of snapshots, which keep a deploy from dropping the fields that it has added.
//!
//! Invariant: a host restores no snapshot whose version is above its own. Placement avoids such a
//! host, and one that gets the actor anyway passes it on as unreadable.

use std::error::Error;

use super::snapshot::Header;
use crate::actors::Hosted;
use crate::actors::instance::cell::ActorCell;

/// Fails if a host with this version must not restore a snapshot.
pub(crate) fn check(header: &Header, host_version: u32) -> Result<(), String> {
    if header.version > host_version {
        return Err(format!(
            "its snapshot has the version {}, but this host has only {host_version}; start a host of that version",
            header.version
        ));
    }
    Ok(())
}

/// Decodes or migrates an actor's own JSON.
pub(in crate::actors) fn decode<A: Hosted>(
    cell: &ActorCell,
    header: &Header,
    json: &[u8],
) -> Result<A::Saved, Box<dyn Error>> {
    if header.version < A::SNAPSHOT_VERSION {
        return A::migrate(header.version, str::from_utf8(json)?);
    }
    let mut input = serde_json::Deserializer::from_slice(json);
    let mut dropped = None;
    let saved = serde_ignored::deserialize(&mut input, |path| {
        dropped.get_or_insert_with(|| path.to_string());
    })?;
    input.end()?;
    if let Some(field) = dropped {
        warn_of_dropped_field(cell, &field);
    }
    Ok(saved)
}

fn warn_of_dropped_field(cell: &ActorCell, field: &str) {
    let ActorCell { kind, id, .. } = cell;
    kind.dropped_field_warning.call_once(|| {
        tracing::warn!(node = %kind.services.me, "this host drops the field \"{:.200}\" from the snapshot of the \
            actor {id:?} of kind {:?}; further such actors are not logged. If a newer version of the game has added \
            it, its data is lost: raise `Hosted::SNAPSHOT_VERSION` with each change of the state",
            field.escape_debug().to_string(), kind.name);
    });
}
