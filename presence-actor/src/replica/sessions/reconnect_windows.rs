//! Reconnect windows: a roster's sessions stay listed for a while after their node is lost.
//!
//! Such a session is an ephemeral entry whose [`Owner`] encodes the window. Each node shows it until
//! its author has been lost for that long, so a loss writes nothing for each session, needs no
//! majority, and leaves nothing to repair if the author returns.
//!
//! A node that joins later must count from the same moment. The witnesses of a loss therefore store its
//! time in [`LOSSES_KEY`]. That record is kept until the origin is forgotten, because until then a log
//! or a data file can bring its sessions back.

use std::collections::BTreeMap;
use std::time::Duration;

use headcount_cluster::{Origin, WallMs};

use crate::format::dot::{OriginIx, Owner};
use crate::replica::Replica;
use crate::replica::presences::login::SessionOptions;
use crate::replica::store::authors::{OriginStatus, RETENTION_AFTER_WINDOW};
use crate::types::reserved_keys::LOSSES_KEY;

/// How long the loss of a dormant origin is known, whose entries may be the marks of unreported players.
const DORMANT_LOSS_RETENTION: Duration = Duration::from_hours(24);

/// The origins that are not Up. A node keeps them only once it is ready, and so trusts its clock.
pub(crate) type Losses = BTreeMap<Origin, Loss>;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Loss {
    at: WallMs,
    /// Whether this node saw the origin Up until then. Otherwise it may have been lost earlier.
    is_witnessed: bool,
    /// Whether this node has stored the time.
    is_recorded: bool,
}

impl Replica {
    /// Starts an origin's windows if it is Up. Call it right before its status changes.
    pub(crate) fn witness_loss(&mut self, ix: OriginIx, now: WallMs) {
        if self.origins.status(ix) == OriginStatus::Up {
            let loss = Loss {
                at: now,
                is_witnessed: true,
                is_recorded: false,
            };
            self.losses.insert(self.origins.name(ix), loss);
        }
    }

    /// When an origin that is not Up was lost, at the latest.
    pub(crate) fn lost_at(&self, origin: Origin) -> Option<WallMs> {
        let seen = self.losses.get(&origin).map(|it| it.at);
        if let Some(ix) = self.origins.find(origin) {
            return seen.filter(|_| self.origins.status(ix) != OriginStatus::Up);
        }
        // It may have been dormant when this node joined.
        seen.or_else(|| {
            let stored = self.stored_field(LOSSES_KEY, &loss_field(origin))?;
            parse_time(&stored.view(&self.origins)?.as_bytes())
        })
    }

    /// Ends the windows whose time has passed, and keeps the records of losses up to date.
    pub(crate) fn advance_windows(&mut self, now: WallMs) {
        for ix in self.origins.indices() {
            let origin = self.origins.name(ix);
            if self.origins.status(ix) != OriginStatus::Up {
                let lost_for = now.since_ms(self.update_loss(ix, now));
                self.set_lost_for(ix, Duration::from_millis(lost_for), now);
            } else if (self.losses.remove(&origin)).is_some_and(|it| it.is_recorded) {
                drop(self.hdel(LOSSES_KEY, &[&loss_field(origin)], now));
            }
        }
        self.forget_losses(now);
    }

    /// Ends all windows of a Gone origin, whose entries every node has dropped.
    pub(crate) fn end_windows(&mut self, origin: Origin, now: WallMs) {
        let ix = self.origins.find(origin);
        if let Some(ix) = ix.filter(|_| self.origins.is_gone(origin)) {
            self.set_lost_for(ix, Duration::MAX, now);
        }
    }

    /// Returns the time of the loss.
    fn update_loss(&mut self, ix: OriginIx, now: WallMs) -> WallMs {
        let origin = self.origins.name(ix);
        let mut loss = self.losses.get(&origin).copied().unwrap_or(Loss {
            at: now,
            is_witnessed: false,
            is_recorded: false,
        });
        let field = loss_field(origin);
        let stored = self.hget(LOSSES_KEY, &field, now).ok().flatten();
        let stored = stored.and_then(|it| parse_time(&it));
        if let Some(stored) = stored.filter(|_| !loss.is_witnessed) {
            loss.at = loss.at.min(stored);
        } else if !loss.is_recorded
            && !self.is_tool()
            && (self.keyspace.ledger.owned().window_owners(ix).next()).is_some()
        {
            let time = loss.at.0.to_string();
            let written = self.hset(Owner::SHARED, LOSSES_KEY, &[&field, time.as_bytes()], now);
            loss.is_recorded = written.is_ok();
        }
        self.losses.insert(origin, loss);
        loss.at
    }

    fn set_lost_for(&mut self, ix: OriginIx, lost_for: Duration, now: WallMs) {
        let before = self.origins.lost_for(ix);
        // A clock that is set back must not show a session again.
        let lost_for = lost_for.max(before);
        let ends = |owner: Owner| {
            owner
                .window()
                .is_some_and(|it| before < it && it <= lost_for)
        };
        let hides_entries = self.keyspace.ledger.owned().window_owners(ix).any(ends);
        if hides_entries {
            self.touch_owned_entries(ix, ends, now);
        }
        self.origins.set_lost_for(ix, lost_for, hides_entries);
        self.notify_watchers(None, now);
        if self.is_purge_due(ix) && !self.pending_purge.contains(&ix) {
            self.pending_purge.push_back(ix);
        }
    }

    /// Whether a Gone origin has entries to drop, or has lost its last retained ones.
    fn is_purge_due(&self, ix: OriginIx) -> bool {
        let (authors, ledger) = (&self.origins, &self.keyspace.ledger);
        authors.status(ix) == OriginStatus::Gone
            && !authors.is_purged(ix)
            && (ledger.any_owner(ix).is_none()
                || (ledger.owned().window_owners(ix)).any(|owner| !authors.retains(ix, owner)))
    }

    /// A record may arrive before its origin is known here, so it must also be old.
    fn forget_losses(&mut self, now: WallMs) {
        let is_obsolete = |origin: Origin, at: WallMs| {
            let max_age = if self.origins.find_author(origin).is_some() {
                DORMANT_LOSS_RETENTION
            } else {
                SessionOptions::MAX_WINDOW + RETENTION_AFTER_WINDOW
            };
            self.origins.find(origin).is_none() && now.since_ms(at) > max_age.as_millis() as u64
        };
        self.losses
            .retain(|origin, it| !is_obsolete(*origin, it.at));
        let mut records = self.hgetall(LOSSES_KEY, now).unwrap_or_default();
        records.retain(|(field, time)| {
            let record = parse_origin(field).zip(parse_time(time));
            record.is_none_or(|(origin, at)| is_obsolete(origin, at))
        });
        for (field, _) in records {
            drop(self.hdel(LOSSES_KEY, &[&field], now));
        }
    }
}

fn loss_field(origin: Origin) -> Vec<u8> {
    format!("{:016x}", origin.0).into_bytes()
}

fn parse_origin(field: &[u8]) -> Option<Origin> {
    u64::from_str_radix(str::from_utf8(field).ok()?, 16)
        .ok()
        .map(Origin)
}

fn parse_time(value: &[u8]) -> Option<WallMs> {
    str::from_utf8(value).ok()?.parse().ok().map(WallMs)
}
