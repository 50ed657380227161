//! The record of a match on a game server: its players, for backfill and for their status.
//!
//! Only the server changes it. A second key shows that the server still runs the match, so one
//! that was silent for a while can continue.

use std::time::Duration;

use bytes::Bytes;
use headcount_presence::types::reserved_keys::{
    MATCH_PREFIX, RESULT_PREFIX, RUNNING_PREFIX, WANTS_BACKFILL_PREFIX,
};
use headcount_presence::{Error, Ttl};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::actors::error::check_name;
use crate::actors::placement::kind::ActorKind;
use crate::actors::seats::seat_assignment::Seating;
use crate::actors::{ActorError, json};
use crate::matchmaking::callers::status;

/// How long the keys of a match that never ends properly remain.
pub(in crate::matchmaking) const MATCH_TTL: Duration = Duration::from_hours(24);

/// How long a match counts as running after its server has last listed it.
pub(super) const HEARTBEAT_TTL: Duration = Duration::from_secs(30);

/// A heartbeat lasts this much longer, so that a server that lists its matches several times a
/// second does not write each time.
const HEARTBEAT_SLACK: Duration = Duration::from_secs(5);

/// How often the expiry of a running match's record is postponed.
const RECORD_RENEWAL_INTERVAL: Duration = Duration::from_hours(1);

/// Keeps two threads of a server from overwriting each other's change.
static UPDATES: Mutex<()> = Mutex::new(());

#[derive(Serialize, Deserialize)]
pub(crate) struct MatchRecord {
    pub(crate) address: String,
    pub(crate) seating: Seating,
}

impl MatchRecord {
    pub(crate) fn read(kind: &ActorKind, id: &str) -> Option<Self> {
        kind.read_record(&kind.key(MATCH_PREFIX, id))
    }

    pub(crate) fn json(kind: &ActorKind, id: &str) -> Option<Bytes> {
        kind.services.store.get(kind.key(MATCH_PREFIX, id)).ok()?
    }

    pub(crate) fn is_running(kind: &ActorKind, id: &str) -> bool {
        kind.read_record::<bool>(&kind.key(RUNNING_PREFIX, id))
            .is_some()
    }

    pub(super) fn create(
        kind: &ActorKind,
        id: &str,
        address: String,
        mut seating: Seating,
    ) -> Result<(), Error> {
        // The server's offer says whether it wants players.
        seating.set_backfill(true);
        kind.write_record(
            &kind.key(MATCH_PREFIX, id),
            &Self { address, seating },
            MATCH_TTL,
        )?;
        Self::renew(kind, id)
    }

    /// It has a key of its own, because a server may set it before the record exists.
    pub(super) fn stored_backfill(kind: &ActorKind, id: &str) -> Option<bool> {
        kind.read_record(&kind.key(WANTS_BACKFILL_PREFIX, id))
    }

    pub(super) fn store_backfill(kind: &ActorKind, id: &str, is_wanted: bool) {
        if Self::stored_backfill(kind, id) != Some(is_wanted) {
            // A node that is full logs that itself.
            drop(kind.write_record(&kind.key(WANTS_BACKFILL_PREFIX, id), &is_wanted, MATCH_TTL));
        }
    }

    /// How long the match counts as running without another heartbeat.
    pub(in crate::matchmaking) fn heartbeat_left(kind: &ActorKind, id: &str) -> Duration {
        time_left(kind, &kind.key(RUNNING_PREFIX, id)).unwrap_or_default()
    }

    pub(super) fn renew(kind: &ActorKind, id: &str) -> Result<(), Error> {
        if Self::heartbeat_left(kind, id) >= HEARTBEAT_TTL {
            return Ok(());
        }
        let key = kind.key(MATCH_PREFIX, id);
        let Some(left) = time_left(kind, &key) else {
            return Ok(());
        };
        if MATCH_TTL.saturating_sub(left) > RECORD_RENEWAL_INTERVAL {
            for key in [key, kind.key(WANTS_BACKFILL_PREFIX, id)] {
                let store = &kind.services.store;
                store.expire(key, MATCH_TTL.as_secs() as i64)?;
            }
        }
        kind.write_record(
            &kind.key(RUNNING_PREFIX, id),
            &true,
            HEARTBEAT_TTL + HEARTBEAT_SLACK,
        )
    }

    /// Stores the record if `change` returns true. Returns false if the match has ended.
    pub(super) fn update(
        kind: &ActorKind,
        id: &str,
        change: impl FnOnce(&mut Self) -> bool,
    ) -> Result<bool, Error> {
        let _guard = UPDATES.lock();
        let Some(mut record) = Self::read(kind, id) else {
            return Ok(false);
        };
        let has_changed = change(&mut record);
        if has_changed {
            kind.write_record(&kind.key(MATCH_PREFIX, id), &record, MATCH_TTL)?;
        }
        Ok(has_changed)
    }

    pub(crate) fn remove_player(
        kind: &ActorKind,
        id: &str,
        player: &str,
    ) -> Result<bool, ActorError> {
        check_name("the match id", id)?;
        let had_seat = Self::update(kind, id, |it| it.seating.remove(player, false))?;
        status::leave_match(kind, player, id);
        Ok(had_seat)
    }

    /// Like [`end`](Self::end), with a result. Repeating it with the same result is no error.
    pub(crate) fn finish(
        kind: &ActorKind,
        id: &str,
        result: &impl Serialize,
    ) -> Result<bool, ActorError> {
        check_name("the match id", id)?;
        if let Some(record) = Self::read(kind, id) {
            status::set_result(kind, id, &record.seating, result)?;
        } else if json::to_value(result)
            .ok()
            .is_none_or(|it| Some(it) != kind.read_record(&kind.key(RESULT_PREFIX, id)))
        {
            return Err(ActorError::invalid(format!(
                "the match {id:?} is unknown or has already ended, so the result was not stored"
            )));
        }
        Ok(Self::end(kind, id))
    }

    /// Returns false if the match had ended before.
    pub(crate) fn end(kind: &ActorKind, id: &str) -> bool {
        let _guard = UPDATES.lock();
        kind.delete_record(&kind.key(WANTS_BACKFILL_PREFIX, id));
        let Some(record) = Self::read(kind, id) else {
            return false;
        };
        for player in record.seating.players() {
            status::leave_match(kind, &player, id);
        }
        kind.delete_record(&kind.key(RUNNING_PREFIX, id));
        kind.delete_record(&kind.key(MATCH_PREFIX, id));
        true
    }
}

/// `None` if the key is missing. A key without an expiry is due for one.
pub(super) fn time_left(kind: &ActorKind, key: &str) -> Option<Duration> {
    match kind.services.store.ttl(key).ok()? {
        Ttl::Missing => None,
        Ttl::Never => Some(Duration::ZERO),
        Ttl::Remaining(left) => Some(left),
    }
}
