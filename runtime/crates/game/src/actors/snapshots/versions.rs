//! Versions of snapshots, with which a deploy changes or removes fields.
//!
//! Invariant: a host restores no snapshot whose version is above its own. Placement avoids such a
//! host, and one that gets the actor anyway passes it on as unreadable.

use std::error::Error;

use super::snapshot::Header;
use super::unknown_fields::UnknownFields;
use crate::actors::Hosted;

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

/// Decodes or migrates an actor's own JSON. Only a migration drops the fields that it does not read.
pub(in crate::actors) fn decode<A: Hosted>(
    header: &Header,
    json: &[u8],
) -> Result<(A::Saved, UnknownFields), Box<dyn Error>> {
    let json = str::from_utf8(json)?;
    if header.version < A::SNAPSHOT_VERSION {
        return Ok((A::migrate(header.version, json)?, UnknownFields::default()));
    }
    let saved = serde_json::from_str(json)?;
    let unknown = UnknownFields::find(json, &saved)?;
    Ok((saved, unknown))
}
