//! Snapshots, and the saves and awards that wait for them.
//!
//! Invariant: an award takes effect only after a snapshot that was taken after the actor made it is
//! [confirmed](super::confirmation). That snapshot lists the award until it is done. A host that restores the actor
//! therefore sees the state that led to the award, and repeats the award, which is idempotent.
//!
//! A snapshot is one line of JSON with the seats and the [`Header`], then the actor's own JSON.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::FutureExt as _;
use headcount_cluster::platform::executor::sleep;
use headcount_cluster::primitives::backoff::RETRY_BACKOFF;
use headcount_presence::Error;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;
use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_64;

use super::replies::HeldReply;
use crate::actors::backups::outgoing::Reach;
use crate::actors::seats::seat_assignment::Seating;
use crate::actors::{ActorError, Here, Hosted, json};
use crate::leaderboard::award::award;

/// The minimum interval between snapshots. Seat changes, alarms, awards, awaited saves and the replies
/// that wait for a snapshot bypass it.
pub(in crate::actors) const SNAPSHOT_INTERVAL: Duration = Duration::from_secs(1);

/// What the first line of a snapshot holds besides the seats.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Header {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(in crate::actors) awards: Vec<Award>,
    /// The number of the next event. Only the final snapshot before a move has it, because any
    /// other restore is a gap.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(in crate::actors) next_event: Option<u16>,
    /// Whether the next host only has to complete the awards.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(in crate::actors) has_stopped: bool,
    /// The time of the next alarm, in Unix milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(in crate::actors) alarm: Option<u64>,
    /// Whether the next host must repeat the delivery of an alarm.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(in crate::actors) is_alarm_running: bool,
    /// Whether the actor is unchanged since its creation.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(in crate::actors) is_blank: bool,
    /// The game's [version](super::versions) of the actor's JSON.
    #[serde(skip_serializing_if = "is_zero")]
    pub(in crate::actors) version: u32,
}

/// Whether an actor has changed since its creation. That matters only if both sides of a partition
/// can create it, so a pool's match always counts as changed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum History {
    /// It is blank, and still in `begin` or `started`.
    Starting,
    /// It is blank while its JSON has this hash.
    Blank(u64),
    #[default]
    Changed,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Award {
    pub(in crate::actors) leaderboard: String,
    pub(crate) player: String,
    pub(in crate::actors) points: i64,
}

/// The saves, awards and replies that an actor has begun. It does not end before they are done.
#[derive(Default)]
pub(crate) struct PendingWrites {
    /// Each receives the result of the next snapshot.
    waiters: Vec<(SaveScope, oneshot::Sender<Result<(), ActorError>>)>,
    awards: Vec<Award>,
    /// While a task sends them, the replies that wait for its next snapshot.
    pub(super) replies: Option<Vec<HeldReply>>,
    pub(super) count: usize,
}

/// The nodes that must get an awaited snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SaveScope {
    Backups,
    AllNodes,
}

#[allow(clippy::trivially_copy_pass_by_ref)] // serde passes a reference
fn is_zero(number: &u32) -> bool {
    *number == 0
}

impl Header {
    pub(crate) fn parse(snapshot: &[u8]) -> serde_json::Result<Self> {
        match snapshot.split(|byte| *byte == b'\n').next() {
            None | Some([]) => Ok(Self::default()),
            Some(line) => serde_json::from_slice(line),
        }
    }

    pub(crate) fn encode(&self, seating: &Seating) -> Vec<u8> {
        #[derive(Serialize)]
        struct Line<'a> {
            #[serde(flatten)]
            seating: Option<&'a Seating>,
            #[serde(flatten)]
            header: &'a Header,
        }

        if *self == Self::default() {
            return seating.encode();
        }
        let line = Line {
            seating: Some(seating).filter(|it| !it.is_unused()),
            header: self,
        };
        serde_json::to_vec(&line).expect("strings and numbers always serialize to JSON")
    }
}

/// Whether a snapshot or a pointer has a state that the actor did not have at its creation.
pub(in crate::actors) fn has_history(stored: &[u8]) -> bool {
    !stored.is_empty() && Header::parse(stored).is_ok_and(|header| !header.is_blank)
}

/// Gives an older snapshot the alarm of a later header, unless it has its own.
pub(in crate::actors) fn keep_alarm(snapshot: &[u8], later: &[u8]) -> serde_json::Result<Vec<u8>> {
    let later = Header::parse(later)?;
    let mut header = Header::parse(snapshot)?;
    let (seating, saved) = Seating::parse(snapshot)?;
    if header.alarm.is_some() || later.alarm.is_none() && !later.is_alarm_running {
        return Ok(snapshot.to_vec());
    }
    header.alarm = later.alarm;
    header.is_alarm_running |= later.is_alarm_running;
    let mut merged = header.encode(&seating);
    if let Some(saved) = saved {
        merged.push(b'\n');
        merged.extend(saved);
    }
    Ok(merged)
}

impl<A: Hosted> Here<A> {
    /// Whether a snapshot must be written now.
    pub(in crate::actors) fn is_snapshot_due(&self) -> bool {
        let inner = &self.0;
        inner.wants_snapshot.get()
            && inner
                .last_snapshot_at
                .get()
                .is_none_or(|at| at.elapsed() >= SNAPSHOT_INTERVAL)
            || inner.seating.borrow().has_changed
    }

    pub(in crate::actors) fn request_snapshot_now(&self) {
        self.0.last_snapshot_at.set(None);
        self.0.wants_snapshot.set(true);
    }

    /// When a requested snapshot will be due.
    pub(in crate::actors) fn next_snapshot_at(&self) -> Option<Instant> {
        let last = self.0.last_snapshot_at.get();
        last.filter(|_| self.0.wants_snapshot.get())
            .map(|at| at + SNAPSHOT_INTERVAL)
    }

    /// Notes the state with which a blank actor has started.
    pub(in crate::actors) fn finish_start(&self, actor: &A) {
        if self.0.history.get() == History::Starting {
            let json = json::encode(&actor.save());
            let history = json.map_or(History::Changed, |json| History::Blank(xxh3_64(&json)));
            self.0.history.set(history);
        }
    }

    /// Returns whether the actor is still blank, given its JSON.
    fn update_history(&self, json: &[u8]) -> bool {
        let is_blank = self.0.seating.borrow().is_unused()
            && match self.0.history.get() {
                History::Starting => true,
                History::Blank(hash) => hash == xxh3_64(json),
                History::Changed => false,
            };
        if !is_blank {
            self.0.history.set(History::Changed);
        }
        is_blank
    }

    /// Writes a snapshot, and returns whether that succeeded.
    pub(in crate::actors) fn write_snapshot(&self, actor: &A) -> bool {
        let inner = &self.0;
        let cell = &inner.cell;
        if !cell.can_act() {
            return false;
        }
        let saved = actor.save();
        let (awards, waiters) = match inner.writes.borrow_mut().as_mut() {
            Some(writes) => (writes.awards.clone(), std::mem::take(&mut writes.waiters)),
            None => Default::default(),
        };
        let next_event = Some(inner.next_event_number.get());
        let next_event = next_event.filter(|number| inner.has_moved.get() && *number > 0);
        let reach = if inner.has_moved.get() {
            Reach::Final
        } else if awards.is_empty() && waiters.iter().all(|it| it.0 == SaveScope::Backups) {
            Reach::Backups
        } else {
            Reach::All
        };
        let json = encode_checked(&saved).map_err(ActorError::invalid);
        let alarm = inner.alarm.get();
        let header = Header {
            awards,
            next_event,
            has_stopped: inner.has_stopped.get(),
            alarm: alarm.time().map(|at| at.0),
            is_alarm_running: alarm.is_running(),
            version: A::SNAPSHOT_VERSION,
            is_blank: json.as_ref().is_ok_and(|json| self.update_history(json)),
        };
        let written = json.and_then(|json| {
            let json = (inner.unknown_fields.borrow_mut()).merge_into(json);
            let snapshot = [&header.encode(&inner.seating.borrow())[..], b"\n", &json].concat();
            let saved_bytes = &cell.kind.services.snapshot_bytes;
            saved_bytes.fetch_add(snapshot.len() as u64, Ordering::Relaxed);
            Ok(cell.save(snapshot, reach)?)
        });
        if let Err(error) = &written {
            // This fails only if the node has closed.
            drop(cell.kind.mark_outdated(&cell.claim(), &error.to_string()));
        }
        // Retry a failed snapshot.
        inner.wants_snapshot.set(written.is_err());
        inner.last_snapshot_at.set(Some(Instant::now()));
        self.warn_once(
            &inner.has_warned_of_snapshot,
            "a snapshot could not be saved",
            written.clone().map_err(|error| error.to_string()),
        );
        for (_, waiter) in waiters {
            drop(waiter.send(written.clone()));
        }
        let mut seating = inner.seating.borrow_mut();
        if let (true, Some(pool)) = (std::mem::take(&mut seating.has_changed), &seating.pool) {
            cell.kind.update_listing(pool, &cell.id, Some(&seating));
        }
        written.is_ok()
    }

    pub(in crate::actors) fn has_pending_writes(&self) -> bool {
        self.0.writes.borrow().is_some()
    }

    /// Fails the saves and awards that wait for a snapshot, because the instance has exited.
    pub(in crate::actors) fn abandon_writes(&self) {
        if let Some(writes) = self.0.writes.borrow_mut().as_mut() {
            writes.waiters.clear();
        }
    }

    /// Begins a save. The receiver gets the result once the snapshot is confirmed.
    pub(in crate::actors) fn begin_save(&self) -> oneshot::Receiver<Result<(), ActorError>> {
        self.begin_write(None, async |here, written| {
            written?;
            here.0.cell.confirm_save().await
        })
    }

    /// Begins an award. The receiver gets the player's new total.
    pub(in crate::actors) fn begin_award(
        &self,
        award: Award,
    ) -> oneshot::Receiver<Result<i64, Error>> {
        self.begin_write(Some(award.clone()), async move |here, written| {
            let outcome = here.apply_award(&award, written).await;
            if let (Err(error), None) = (&outcome, here.0.cell.exit()) {
                let kind = &here.0.cell.kind.name;
                tracing::error!(node = %here.node(), "an award of the actor {:?} of kind {kind:?} failed, so {:?} \
                    does not get {} points on {:?}: {error}", here.id(), award.player, award.points, award.leaderboard);
            }
            outcome
        })
    }

    async fn apply_award(
        &self,
        pending: &Award,
        written: Result<(), ActorError>,
    ) -> Result<i64, Error> {
        let not_saved = |error| match error {
            ActorError::Node(error) => error,
            ActorError::Invalid { reason } => {
                Error::backend("the actor's snapshot could not be saved", reason)
            }
            _ => Error::OutcomeUnknown,
        };
        written.map_err(not_saved)?;
        while let Err(error) = self.0.cell.confirm_save().await {
            if self.0.cell.exit().is_some() {
                return Err(not_saved(error));
            }
        }
        let services = &self.0.cell.kind.services;
        let creation_id = self.0.cell.claim().creation_id;
        let Award {
            leaderboard,
            player,
            points,
        } = pending;
        let mut backoff = RETRY_BACKOFF;
        loop {
            match award(services, leaderboard, player, &creation_id, *points).await {
                Err(Error::TryAgain(_) | Error::OutcomeUnknown | Error::NotConfirmed { .. })
                    if self.0.cell.exit().is_none() =>
                {
                    sleep(backoff.next_span()).await;
                }
                outcome => return outcome,
            }
        }
    }

    /// Requests an immediate snapshot, and then runs `finish` with its result in a task that does
    /// not depend on the caller.
    fn begin_write<T: 'static>(
        &self,
        award: Option<Award>,
        finish: impl AsyncFnOnce(&Self, Result<(), ActorError>) -> T + 'static,
    ) -> oneshot::Receiver<T> {
        let written = self.next_snapshot(SaveScope::AllNodes);
        let mut writes = self.0.writes.borrow_mut();
        let writes = writes.get_or_insert_default();
        writes.count += 1;
        writes.awards.extend(award.clone());
        let (sender, receiver) = oneshot::channel();
        let here = self.clone();
        let task = async move {
            drop(sender.send(finish(&here, written.await).await));
            here.end_write(award.as_ref());
        };
        // Boxed, so that all actor types share the code of one tokio task.
        tokio::task::spawn_local(task.boxed_local());
        receiver
    }

    /// Requests an immediate snapshot, as a part of a pending write. The future has its result.
    pub(super) fn next_snapshot(
        &self,
        scope: SaveScope,
    ) -> impl Future<Output = Result<(), ActorError>> + use<A> {
        let (waiter, written) = oneshot::channel();
        let cell = Arc::clone(&self.0.cell);
        let mut writes = self.0.writes.borrow_mut();
        let waiters = &mut writes.get_or_insert_default().waiters;
        waiters.extend(cell.exit().is_none().then_some((scope, waiter)));
        self.request_snapshot_now();
        cell.wake();
        written.map(move |it| it.unwrap_or_else(|_| Err(cell.exited_unconfirmed())))
    }

    pub(super) fn end_write(&self, award: Option<&Award>) {
        let mut slot = self.0.writes.borrow_mut();
        let Some(writes) = slot.as_mut() else { return };
        if let Some(at) = writes.awards.iter().position(|other| Some(other) == award) {
            writes.awards.remove(at);
            // The stored snapshot still lists the award, and a leaderboard recognizes a repeat only
            // for a limited time.
            if writes.awards.is_empty() {
                self.0.last_snapshot_at.set(None);
            }
            self.0.wants_snapshot.set(true);
            self.0.cell.wake();
        }
        writes.count -= 1;
        if writes.count == 0 {
            *slot = None;
            self.0.cell.wake();
        }
    }
}

/// Returns an actor's JSON if it can be decoded, so that an unreadable snapshot never replaces a
/// valid one.
fn encode_checked<T: Serialize + DeserializeOwned>(saved: &T) -> Result<Vec<u8>, String> {
    let json = json::encode(saved)?;
    serde_json::from_slice::<T>(&json)
        .map_err(|error| format!("it cannot be deserialized: {error}"))?;
    Ok(json)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_that_cannot_be_decoded_is_rejected() {
        #[derive(Serialize, Deserialize)]
        struct Lossy(#[serde(skip_serializing_if = "Vec::is_empty")] Vec<u8>, u8);

        let is_accepted = |list| encode_checked(&Lossy(list, 1)).is_ok();
        assert_eq!([vec![1], vec![]].map(is_accepted), [true, false]);
    }
}
