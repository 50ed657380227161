//! Idempotent leaderboard awards: points are added at most once for each player and match.
//!
//! No operation writes two keys atomically, so an award is committed by one `compare_and_set` on
//! the player's [record](super::record), which holds both the total and the latest matches. The
//! leaderboard's hash holds only a copy of the total, until a command writes the field directly.
//! Repeating an award adds no points, but repairs that copy.
//!
//! Invariant: a match is evicted from the record only after its [receipt](super::receipts) was
//! written. A node that has confirmed the record with an atomic command therefore finds every
//! recently counted match in one of the two.
//!
//! A record is marked as copied once the player's field has been written. A marked record without a
//! field belongs to a deleted player or season, and is [deleted](super::sweeper) before the award.
//! So is one that is older than the leaderboard's last deletion, together with its field.
//!
//! A node commits a player's pending awards in batches, from one task on the node's thread, where
//! neither a cancelled nor a blocked caller can hold up the others. Nodes that conflict take turns:
//! otherwise the leader, which needs no round trip, would always win.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use headcount_cluster::WallMs;
use headcount_cluster::platform::executor::sleep;
use headcount_cluster::primitives::backoff::RETRY_BACKOFF;
use headcount_locks::wait_queue::{HeadProbe, WaitQueue, Wakeups};
use headcount_presence::internal::Score;
use headcount_presence::types::reserved_keys::TURNS_PREFIX;
use headcount_presence::{Error, TryAgain};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::task::yield_now;
use tokio::time::Instant;

use super::receipts::Receipts;
use super::record::{MAX_OVERHEAD_BYTES, MatchHash, Record, match_hash, record_key, rounded};
use super::sweeper::{delete_record, delete_total, note_award, seems_deleted, warn_of_conflict};
use crate::services::NodeServices;

/// The most awards in one commit. It bounds the size of a record to about 8 KiB.
const MAX_BATCH: usize = 1023;

/// How long a node waits for one other node to finish its turn.
const TURN_TIMEOUT: Duration = Duration::from_secs(1);

/// A node's awards that are in no batch yet, by record key. Each entry has a [`Committer`].
#[derive(Default)]
struct PendingAwards(Mutex<BTreeMap<String, VecDeque<Award>>>);

struct Award {
    for_match: MatchHash,
    operator: Operator,
    deadline: Instant,
    status: Status,
    reply: oneshot::Sender<Result<Score, Error>>,
}

/// How an award changes the player's score.
#[derive(Clone, Copy)]
pub(super) enum Operator {
    /// Like `Add`, but an integer total that overflows is an error.
    AddPoints(i64),
    Add(Score),
    Set(Score),
    KeepHighest(Score),
    KeepLowest(Score),
}

#[derive(PartialEq, Eq)]
enum Status {
    Pending,
    /// The latest attempt left it out, because the total would overflow or be NaN.
    Rejected(Error),
    Committed,
}

/// Like [`Leaderboard::award`](super::Leaderboard::award), without building the sorted index.
#[doc(hidden)] // for the Redis port
pub async fn award(
    services: &Arc<NodeServices>,
    leaderboard: &str,
    player: &str,
    for_match: &str,
    points: i64,
) -> Result<i64, Error> {
    let operator = Operator::AddPoints(points);
    let total = commit(services, leaderboard, player, for_match, operator);
    total.await.map(rounded)
}

/// Applies an operator once for the player and match, and returns the player's score.
pub(super) async fn commit(
    services: &Arc<NodeServices>,
    leaderboard: &str,
    player: &str,
    for_match: &str,
    operator: Operator,
) -> Result<Score, Error> {
    for (what, name) in [("player name", player), ("match id", for_match)] {
        if name.is_empty() {
            return Err(Error::EmptyName { what });
        }
    }
    // The record's key contains both names.
    let limits = services.dispatcher.limits();
    limits.check_key(leaderboard.as_bytes())?;
    limits.check_key(player.as_bytes())?;
    let (reply, total) = oneshot::channel();
    let award = Award {
        for_match: match_hash(for_match),
        operator,
        deadline: Instant::now() + limits.home_wait,
        status: Status::Pending,
        reply,
    };
    submit(services, leaderboard, player, award);
    // The sender is dropped when the node stops.
    total.await.unwrap_or(Err(Error::Closed))
}

fn submit(services: &Arc<NodeServices>, leaderboard: &str, player: &str, award: Award) {
    let key = record_key(leaderboard, player);
    let pending = services.shared_instance("", PendingAwards::default);
    {
        let mut pending = pending.0.lock();
        if let Some(awards) = pending.get_mut(&key) {
            return awards.push_back(award);
        }
        pending.insert(key.clone(), [award].into());
    }
    let committer = Committer {
        services: Arc::clone(services),
        pending,
        queue_key: format!("{TURNS_PREFIX}{}:{leaderboard}:{player}", leaderboard.len()),
        key,
        leaderboard: leaderboard.to_owned(),
        player: player.to_owned(),
        batch: Vec::new(),
        is_copy_unconfirmed: false,
        last_copy: None,
    };
    services.threads.node.spawn(move || committer.run());
}

/// Commits this node's awards for one player, until there are no more.
struct Committer {
    services: Arc<NodeServices>,
    pending: Arc<PendingAwards>,
    key: String,
    queue_key: String,
    leaderboard: String,
    player: String,
    batch: Vec<Award>,
    /// Whether this task may have left a wrong total in the hash. It then continues even without
    /// awards.
    is_copy_unconfirmed: bool,
    /// The total that this task has written to the hash, until its record is confirmed.
    last_copy: Option<String>,
}

impl Committer {
    async fn run(mut self) {
        let mut backoff = RETRY_BACKOFF;
        let mut turn: Option<Turn> = None;
        while self.has_work() {
            let mut waiting = WaitQueue::waiting(&self.services, &self.queue_key);
            if turn.is_none() && waiting.next().is_some() {
                turn = Some(Turn::enqueue(&self.services, &self.queue_key));
            }
            if let Some(turn) = &mut turn {
                turn.wait().await;
            }
            self.fill_batch();
            match self.attempt().await {
                Ok(Some(total)) => {
                    self.finish_batch(&Ok(total));
                    turn = None;
                    backoff.reset();
                    // An attempt can complete without yielding.
                    yield_now().await;
                    continue;
                }
                Ok(None) => {
                    turn.get_or_insert_with(|| Turn::enqueue(&self.services, &self.queue_key));
                }
                Err(error) => {
                    self.is_copy_unconfirmed &= matches!(
                        error,
                        Error::TryAgain(_) | Error::OutcomeUnknown | Error::NotConfirmed { .. }
                    );
                    self.finish_batch(&Err(error));
                    turn = None;
                }
            }
            sleep(backoff.next_span()).await;
        }
        note_award(&self.services, self.leaderboard, self.player);
    }

    /// Whether anything is left to do. If not, the player's next award starts a new task.
    fn has_work(&self) -> bool {
        let mut pending = self.pending.0.lock();
        let has_work = self.is_copy_unconfirmed
            || !self.batch.is_empty()
            || pending.get(&self.key).is_some_and(|it| !it.is_empty());
        if !has_work {
            pending.remove(&self.key);
        }
        has_work
    }

    /// Adds pending awards to the batch, and removes those that were cancelled or have timed out.
    fn fill_batch(&mut self) {
        let store = &self.services.store;
        let max_bytes = store.read(|view| view.limits().max_value_bytes);
        let max_batch = (max_bytes.saturating_sub(MAX_OVERHEAD_BYTES) / 8).clamp(1, MAX_BATCH);
        let mut pending = self.pending.0.lock();
        let awards = pending.entry(self.key.clone()).or_default();
        let mut previous = std::mem::take(&mut self.batch).into_iter();
        let now = Instant::now();
        while self.batch.len() < max_batch
            && let Some(award) = previous.next().or_else(|| awards.pop_front())
        {
            if award.deadline <= now {
                award.finish(Err(Error::TryAgain(TryAgain::Overloaded)));
            } else if !award.reply.is_closed() {
                self.batch.push(award);
            }
        }
    }

    fn finish_batch(&mut self, outcome: &Result<Score, Error>) {
        for award in self.batch.drain(..) {
            award.finish(outcome.clone());
        }
    }

    /// Commits the batch and copies the total to the hash. Returns the total, or `None` if another
    /// node changed the record in the meantime.
    async fn attempt(&mut self) -> Result<Option<Score>, Error> {
        let services = Arc::clone(&self.services);
        let store = &services.store;
        let season_start = store.read(|view| view.season_end(&self.leaderboard));
        let mut visible = store.hget(&self.leaderboard, &self.player)?;
        let mut stored = store.get(&self.key)?;
        let field = (&*self.leaderboard, &*self.player);
        let record = Record::parse(stored.as_deref());
        if store.read(|view| seems_deleted(view, field, record)) {
            if !delete_record(store, field, stored.as_deref()).await? {
                return Ok(None);
            }
            stored = None;
            visible = None;
        }
        // The record was deleted before this task's copy of its total arrived.
        if stored.is_none()
            && visible.is_some()
            && visible.as_deref() == self.last_copy.as_deref().map(str::as_bytes)
        {
            if !(self.confirm(None).await? && delete_total(store, field, visible.as_deref())?) {
                return Ok(None);
            }
            visible = None;
        }
        let mut record = Record::parse(stored.as_deref());
        if stored.is_none() {
            let [salt @ .., _, _, _] = match_hash(&services.unique_token());
            record.salt = salt;
        }
        // The reply to an atomic command arrives after the receipts of all evicted matches.
        if record.is_full() && !self.confirm(stored.as_deref()).await? {
            return Ok(None);
        }
        let base = match (record.total, visible) {
            (None, Some(visible)) => Some(Score::parse(&visible).or(Err(Error::NotAnInteger))?),
            (total, _) => total,
        };
        // A score that is continued is only known to be newer than the last deletion.
        let began_at = if base.is_none() {
            store.now()
        } else {
            record.since.unwrap_or(WallMs(0))
        };
        record.since = season_start.max(Some(began_at));
        let receipts = Receipts::new(store, &self.leaderboard, &self.player, record.salt);
        let (total, added) = self.add_up(base, record, &receipts)?;
        if added.is_empty() {
            return self.copy_total(stored.as_deref(), total).await;
        }

        if store.read(|view| view.has_concurrent_values(self.key.as_bytes())) {
            warn_of_conflict(&services.me, (&self.leaderboard, &self.player), 1);
        }
        let (new, evicted) = record.extended(total, &added);
        receipts.add(evicted)?;
        let is_committed = store
            .compare_and_set(&self.key, stored.as_deref(), Some(&new))
            .await;
        self.is_copy_unconfirmed |= matches!(is_committed, Ok(true) | Err(Error::OutcomeUnknown));
        if !is_committed? {
            return Ok(None);
        }
        for award in &mut self.batch {
            if award.status == Status::Pending {
                award.status = Status::Committed;
            }
        }
        // These are written at once, because a `DEL` recognises a leaderboard by its receipts.
        match receipts.add(&added) {
            Ok(()) | Err(Error::OutOfMemory { .. } | Error::DiskFull { .. }) => {}
            Err(error) => return Err(error),
        }
        self.copy_total(Some(&new), total).await
    }

    /// Returns the total with the batch's awards that were not counted before, and their matches.
    fn add_up(
        &mut self,
        mut total: Option<Score>,
        record: Record<'_>,
        receipts: &Receipts<'_>,
    ) -> Result<(Score, Vec<MatchHash>), Error> {
        let mut counted: BTreeSet<MatchHash> = record.matches.iter().copied().collect();
        if record.is_full() {
            let matches: Vec<_> = self.batch.iter().map(|award| award.for_match).collect();
            counted.extend(receipts.find(&matches)?);
        }
        let mut added = Vec::new();
        for award in &mut self.batch {
            if award.status == Status::Committed {
                continue;
            }
            award.status = Status::Pending;
            if counted.contains(&award.for_match) {
                continue;
            }
            match award.operator.apply(total) {
                Ok(new) => {
                    total = Some(new);
                    counted.insert(award.for_match);
                    added.push(award.for_match);
                }
                Err(error) => award.status = Status::Rejected(error),
            }
        }
        Ok((total.unwrap_or_default(), added))
    }

    /// Copies a record's total to the hash. Returns `None` if the record has changed, because the
    /// copy may then have overwritten a newer one.
    async fn copy_total(
        &mut self,
        stored: Option<&[u8]>,
        total: Score,
    ) -> Result<Option<Score>, Error> {
        let store = &self.services.store;
        let record = Record::parse(stored);
        let key = self.leaderboard.as_bytes();
        let text = total.to_string();
        let pair = [self.player.as_bytes(), text.as_bytes()];
        // One lock covers the check and the write, so that the copy cannot undo a deletion.
        let has_written = store.write(|writer| {
            let is_visible = writer.view().hget(key, pair[0])?.as_deref() == Some(pair[1]);
            // A node that marks a record must write the field itself: later callers are sure to see
            // this node's writes, but not those that it has read.
            let must_write = record.total.is_some()
                && !(is_visible && record.is_copied)
                && !seems_deleted(writer.view(), (&self.leaderboard, &self.player), record);
            if must_write {
                // The award is committed, so it is too late to refuse it.
                writer.beyond_memory_limit(|it| it.copy_award_total(key, pair))?;
            }
            Ok::<_, Error>(must_write)
        })?;
        if has_written {
            self.is_copy_unconfirmed = true;
            self.last_copy = Some(text);
        }
        let is_current = if stored.is_some() && !record.is_copied {
            let is_copied = true;
            let marked = Record {
                is_copied,
                ..record
            }
            .encode();
            store
                .compare_and_set(&self.key, stored, Some(&marked))
                .await?
        } else {
            self.confirm(stored).await?
        };
        if is_current {
            self.is_copy_unconfirmed = false;
            self.last_copy = None;
        }
        Ok(is_current.then_some(total))
    }

    /// Whether the record has this value on the leader.
    async fn confirm(&self, record: Option<&[u8]>) -> Result<bool, Error> {
        let store = &self.services.store;
        store.compare_and_set(&self.key, record, record).await
    }
}

impl Operator {
    fn apply(self, previous: Option<Score>) -> Result<Score, Error> {
        match self {
            Self::AddPoints(points) => {
                let previous = previous.unwrap_or_default();
                match previous.to_integer() {
                    Some(total) => Ok(total.checked_add(points).ok_or(Error::Overflow)?.into()),
                    None => previous.plus(points.into()),
                }
            }
            Self::Add(score) => previous.unwrap_or_default().plus(score),
            Self::Set(score) => Ok(score),
            Self::KeepHighest(score) => Ok(previous.map_or(score, |best| best.max(score))),
            Self::KeepLowest(score) => Ok(previous.map_or(score, |best| best.min(score))),
        }
    }
}

impl Award {
    fn finish(self, outcome: Result<Score, Error>) {
        let outcome = match (self.status, outcome) {
            (Status::Rejected(error), Ok(_)) => Err(error),
            // `TryAgain` would claim that the award had no effect.
            (Status::Committed, Err(Error::TryAgain(_))) => Err(Error::OutcomeUnknown),
            (_, outcome) => outcome,
        };
        // Sending fails only if the caller has cancelled the award.
        drop(self.reply.send(outcome));
    }
}

/// This node's place among the nodes that award points to one player.
struct Turn {
    queue: WaitQueue,
    ticket: u64,
    wakeups: Wakeups,
}

impl Turn {
    fn enqueue(services: &Arc<NodeServices>, key: &str) -> Self {
        let queue = WaitQueue::new(services, key.to_owned());
        let ticket = queue.next_ticket();
        queue.publish(ticket, ticket, "");
        Self {
            queue,
            ticket,
            wakeups: Wakeups::new(&services.store, &[key]),
        }
    }

    /// Waits until this node is first, or the same other node has been for [`TURN_TIMEOUT`].
    async fn wait(&mut self) {
        let mut probe = HeadProbe::default();
        while let Some(first) = self.queue.ahead_of(self.ticket).min() {
            let deadline = Instant::now() + TURN_TIMEOUT;
            while self.queue.ahead_of(self.ticket).any(|entry| entry == first) {
                if Instant::now() >= deadline {
                    return;
                }
                probe.observe(&self.queue, first.clone());
                self.wakeups.wait().await;
            }
        }
    }
}
