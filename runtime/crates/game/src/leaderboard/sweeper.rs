//! Garbage collection of the award records and receipts of deleted players and leaderboards.
//!
//! Any client can delete, trim or expire a leaderboard's hash, while no node has it open. Each node
//! that stores awards therefore scans its keys slowly and continuously, and the leader deletes the
//! leftovers. No award depends on the scan, because an award checks its own record in the same way. The scan
//! also reports records that both sides of a partition have changed.
//!
//! A total that is written concurrently with a leaderboard's deletion survives it, and readers see it
//! until its record is deleted. So a node checks its own latest awards ahead of the scan.

use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use headcount_cluster::platform::executor::sleep;
use headcount_cluster::{NodeId, WallMs};
use headcount_locks::store::{Store, View};
use headcount_presence::Error;
use headcount_presence::types::reserved_keys::{AWARD_PREFIX, RECEIPTS_PREFIX};
use parking_lot::Mutex;

use super::record::{Record, record_key, split_key};
use crate::services::NodeServices;

const ROUND_INTERVAL: Duration = Duration::from_secs(1);

/// A round scans this many slices in which it deletes nothing: about 10,000 keys.
const IDLE_SLICES_PER_ROUND: usize = 40;

/// The segments of the key table in a slice. A segment has up to 32 keys.
const SEGMENTS_PER_SLICE: usize = 12;

/// The pause after deletions, which leaves time for replicating them.
const SLICE_INTERVAL: Duration = Duration::from_millis(1);

/// How long after a season's end the scan spares its records. A total that is still on its way could
/// not be told from a direct write without its record.
const SEASON_END_GRACE_MS: u64 = 2_000;

/// The leaderboard and the player of this node's awards since the last round.
#[derive(Default)]
struct LatestAwards(Mutex<Vec<(String, String)>>);

/// Makes the sweeper check soon whether a player's season has ended.
pub(super) fn note_award(services: &NodeServices, leaderboard: String, player: String) {
    let latest = services.shared_instance("", LatestAwards::default);
    latest.0.lock().push((leaderboard, player));
}

/// Whether a record's total is from before the deletion of its leaderboard.
fn is_of_ended_season(view: View<'_>, leaderboard: &str, record: Record<'_>) -> bool {
    record.total.is_some() && record.since.is_some() && record.since < view.season_end(leaderboard)
}

/// Whether a record belongs to a player who was deleted, as far as the local replica shows.
pub(super) fn seems_deleted(
    view: View<'_>,
    (leaderboard, player): (&str, &str),
    record: Record<'_>,
) -> bool {
    let is_missing = matches!(
        view.hexists(leaderboard.as_bytes(), player.as_bytes()),
        Ok(false) | Err(Error::WrongType { .. } | Error::ForeignType { .. })
    );
    record.is_copied && (is_missing || is_of_ended_season(view, leaderboard, record))
}

/// Deletes a record if it still has this value and its player was deleted. Returns whether it did.
pub(super) async fn delete_record(
    store: &Store,
    (leaderboard, player): (&str, &str),
    stored: Option<&[u8]>,
) -> Result<bool, Error> {
    let key = record_key(leaderboard, player);
    let field = (leaderboard, player);
    // If the record is confirmed afterwards, this is not the total of a later one.
    let total = store.hget(leaderboard, player).ok().flatten();
    // The reply to an atomic command arrives after the field that the record's writers wrote.
    Ok(store.compare_and_set(&key, stored, stored).await?
        && store.read(|view| seems_deleted(view, field, Record::parse(stored)))
        && delete_total(store, field, total.as_deref())?
        && store.compare_and_set(&key, stored, None).await?)
}

/// Deletes a player's field if it has this value. Returns whether the field is missing afterwards.
pub(super) fn delete_total(
    store: &Store,
    (leaderboard, player): (&str, &str),
    expected: Option<&[u8]>,
) -> Result<bool, Error> {
    let [key, field] = [leaderboard, player].map(str::as_bytes);
    store.write(|writer| match writer.view().hget(key, field) {
        Ok(Some(total)) if Some(&*total) == expected => writer.hdel(key, field).map(|()| true),
        Ok(Some(_)) => Ok(false),
        Ok(None) | Err(_) => Ok(true),
    })
}

/// Logs that `count` records, including this player's, have hidden a concurrent change.
pub(super) fn warn_of_conflict(node: &NodeId, (leaderboard, player): (&str, &str), count: usize) {
    tracing::warn!(%node, players = count, "scores were changed concurrently, and one side's awards may be lost, \
        for example for {player:?} on the leaderboard {leaderboard:?}. If a side of a partition has proceeded without a \
        majority, correct these scores. Otherwise do not mix awards with direct writes");
}

/// Starts this node's sweeper, which runs until the node leaves.
pub fn start(services: &Arc<NodeServices>) {
    let leaving = services.leaving.clone();
    let mut sweeper = Sweeper {
        node: services.me.clone(),
        store: services.store.clone(),
        cursor: 0,
        latest_awards: services.shared_instance("", LatestAwards::default),
        earlier_awards: Vec::new(),
        unused_receipts: Vec::new(),
        conflicts: None,
        known_conflicts: 0,
    };
    services.threads.node.spawn(async move || {
        let sweep = async {
            loop {
                sleep(ROUND_INTERVAL).await;
                sweeper.round().await;
            }
        };
        leaving.run_until_cancelled(sweep).await;
    });
}

struct Sweeper {
    node: NodeId,
    store: Store,
    cursor: u32,
    latest_awards: Arc<LatestAwards>,
    /// Those of the previous round. By now, a concurrent deletion has usually arrived.
    earlier_awards: Vec<(String, String)>,
    /// Keys of receipts whose leaderboard was missing in the previous round. Waiting a round spares
    /// those of a new leaderboard whose hash has yet to replicate.
    unused_receipts: Vec<Vec<u8>>,
    /// How many records with concurrent values this pass has found, and the last one's leaderboard
    /// and player.
    conflicts: Option<(usize, String, String)>,
    /// How many the previous pass found. They remain until the player's next award.
    known_conflicts: usize,
}

impl Sweeper {
    async fn round(&mut self) {
        let store = self.store.clone();
        if store.read(|view| !view.is_ready()) {
            return;
        }
        self.check_awards().await;
        for key in take(&mut self.unused_receipts) {
            if store.read(|view| is_unused_receipts(view, &key)) {
                // After an error, the next pass finds the key again.
                drop(self.store.del(&key[..]));
                sleep(SLICE_INTERVAL).await;
            }
        }
        if store.read(|view| !view.has_award_keys()) {
            self.cursor = 0;
            return self.report_conflicts();
        }
        let mut idle_slices = 0;
        while idle_slices < IDLE_SLICES_PER_ROUND {
            let now = store.now();
            let records = store.read(|view| self.scan_slice(view, now));
            let deletions = records.iter().map(|(leaderboard, player, stored)| {
                self.delete_leftover((leaderboard, player), stored)
            });
            if join_all(deletions).await.contains(&Ok(true)) {
                sleep(SLICE_INTERVAL).await;
            } else {
                idle_slices += 1;
            }
            if self.cursor == 0 {
                return self.report_conflicts();
            }
        }
    }

    async fn delete_leftover(&self, field: (&str, &str), stored: &[u8]) -> Result<bool, Error> {
        let (leaderboard, player) = field;
        let is_certain = self.store.read(|view| {
            is_of_ended_season(view, leaderboard, Record::parse(Some(stored)))
                && view.hexists(leaderboard.as_bytes(), player.as_bytes()) != Ok(true)
        });
        if !is_certain {
            return delete_record(&self.store, field, Some(stored)).await;
        }
        // Confirming would rewrite the record. It could then survive a command that recreates the
        // player, whose new score would be taken for the old one.
        let key = record_key(leaderboard, player);
        self.store.compare_and_set(key, Some(stored), None).await
    }

    /// Deletes the totals of this node's awards that have survived the end of their season.
    async fn check_awards(&mut self) {
        let latest = take(&mut *self.latest_awards.0.lock());
        let awards = std::mem::replace(&mut self.earlier_awards, latest);
        let store = &self.store;
        let deletions = awards.iter().filter_map(|(leaderboard, player)| {
            store.read(|view| view.season_end(leaderboard))?;
            store.hget(leaderboard, player).ok()??;
            let stored = store.get(record_key(leaderboard, player)).ok()??;
            let field = (&**leaderboard, &**player);
            let is_deleted =
                store.read(|view| seems_deleted(view, field, Record::parse(Some(&stored))));
            is_deleted.then_some(async move { delete_record(store, field, Some(&stored)).await })
        });
        // After an error, the scan finds the record.
        join_all(deletions).await;
    }

    fn report_conflicts(&mut self) {
        let (count, leaderboard, player) = self.conflicts.take().unwrap_or_default();
        if count > std::mem::replace(&mut self.known_conflicts, count) {
            warn_of_conflict(&self.node, (&leaderboard, &player), count);
        }
    }

    /// Returns the leaderboard, player and value of each record that seems to be left over.
    fn scan_slice(&mut self, view: View<'_>, now: WallMs) -> Vec<(String, String, Vec<u8>)> {
        let mut records = Vec::new();
        for _ in 0..SEGMENTS_PER_SLICE {
            self.cursor = view.scan_stored_keys(self.cursor, |key| {
                if let Some((leaderboard, rest)) = split_key(key, AWARD_PREFIX)
                    && let Some(player) = rest.strip_prefix(':')
                    && match view.season_end(leaderboard) {
                        Some(end) => now.0.abs_diff(end.0) >= SEASON_END_GRACE_MS,
                        None => view.hexists(leaderboard.as_bytes(), player.as_bytes()) != Ok(true),
                    }
                    && view.is_leader()
                    && let Ok(Some(stored)) = view.get(key)
                    && seems_deleted(view, (leaderboard, player), Record::parse(Some(&stored)))
                {
                    records.push((leaderboard.to_owned(), player.to_owned(), stored.to_vec()));
                } else if let Some((leaderboard, rest)) = split_key(key, AWARD_PREFIX)
                    && let Some(player) = rest.strip_prefix(':')
                    && view.has_concurrent_values(key)
                {
                    let count = self.conflicts.as_ref().map_or(0, |it| it.0) + 1;
                    self.conflicts = Some((count, leaderboard.to_owned(), player.to_owned()));
                } else if is_unused_receipts(view, key) {
                    self.unused_receipts.push(key.to_vec());
                }
            });
            if self.cursor == 0 {
                break;
            }
        }
        records
    }
}

/// Whether a key holds receipts of a missing leaderboard, and this node is the leader.
fn is_unused_receipts(view: View<'_>, key: &[u8]) -> bool {
    split_key(key, RECEIPTS_PREFIX).is_some_and(|(leaderboard, _)| {
        !view
            .hlen(leaderboard.as_bytes())
            .is_ok_and(|players| players > 0)
            && view.is_leader()
            && !view.is_incomplete()
    })
}
