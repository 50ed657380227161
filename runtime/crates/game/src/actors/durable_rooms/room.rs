//! One run of a durable room on this node.
//!
//! The room's code runs on another thread, which may be blocked for any time. A task on the node's
//! thread therefore represents it to the host: it passes the host's requests on as events, and
//! reports the exit. Invariant: nothing is written for the room without a valid term. A room that
//! stops without one keeps its final snapshot in memory until the host has reclaimed it, just as an
//! actor pauses.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Poll;

use bytes::Bytes;
use headcount_cluster::platform::executor::sleep;
use headcount_cluster::primitives::backoff::RETRY_BACKOFF;
use parking_lot::Mutex;
use tokio::sync::mpsc::UnboundedSender;
use tokio::time::Instant;

use super::RoomEvent;
use crate::actors::backups::outgoing::Reach;
use crate::actors::instance::cell::{ActorCell, DesiredState, ExitReason};
use crate::actors::instance::supervision::{Failure, PanicCounts, PanicSite};
use crate::actors::instance::task::ActorTask;
use crate::actors::placement::stored_snapshots::ENDED_TOMBSTONE;
use crate::actors::seats::seat_assignment::Seating;
use crate::actors::snapshots::snapshot::Header;
use crate::actors::snapshots::versions;
use crate::actors::{ActorError, Calls, Here, Hosted};

static NEXT_NUMBER: AtomicU64 = AtomicU64::new(1);

/// The actor type of rooms. It has no calls and no values, because no room runs in `actix`.
pub(super) enum Room {}

/// A room that runs on this node. Dropping it restarts the room from its last snapshot.
pub struct DurableRoom {
    number: u64,
    run: Arc<Run>,
}

/// Why a room has stopped on this node.
#[derive(Debug)]
pub enum RoomExit {
    /// It continues from this final snapshot, here or on another host.
    Moved(Vec<u8>),
    /// Its final snapshot could not be taken, for this reason, so the room fails.
    Unsaved(String),
    /// It continues from its last snapshot.
    Aborted,
    /// The game is over.
    Ended,
    /// Its code threw this exception. It restarts as an actor does after a panic in a timer.
    Threw(String),
    /// It could not be restored, for this reason, and is passed to another host.
    Unreadable(String),
}

struct Run {
    cell: Arc<ActorCell>,
    version: u32,
    /// The failures before this run.
    failures: PanicCounts,
    started_at: Instant,
    /// An exit that has not taken effect yet.
    exit: Mutex<Option<RoomExit>>,
}

/// Starts the task that represents a room.
pub(super) fn start(mut task: ActorTask, version: u32, events: UnboundedSender<RoomEvent>) {
    let cell = Arc::clone(&task.cell);
    let startup = task.startup.take().expect("a task starts its actor once");
    if let Some(reason) = cell.kind.restore_obstacle(&cell.claim()) {
        return cell.record_exit(ExitReason::Failed(Box::new(Failure::permanent(reason))));
    }
    let header = Header::parse(&startup.snapshot).unwrap_or_default();
    if let Err(reason) = versions::check(&header, version) {
        return cell.record_exit(ExitReason::Unreadable(reason.into()));
    }
    let number = NEXT_NUMBER.fetch_add(1, Ordering::Relaxed);
    let run = Arc::new(Run {
        cell: Arc::clone(&cell),
        version,
        failures: task.failures,
        started_at: Instant::now(),
        exit: Mutex::default(),
    });
    let room = DurableRoom {
        number,
        run: Arc::clone(&run),
    };
    // Sending fails only while the host is stopping.
    let send = move |event| drop(events.send(event));
    send(RoomEvent::Start(room, without_header(&startup.snapshot)));
    cell.thread.spawner.spawn(async move || {
        run.watch(number, send).await;
        drop(task);
    });
}

/// The first line has only the version, because rooms manage their own seats. It is empty for version
/// zero.
pub(super) fn with_header(version: u32, snapshot: &[u8]) -> Vec<u8> {
    let header = Header {
        version,
        ..Header::default()
    };
    [&header.encode(&Seating::default())[..], b"\n", snapshot].concat()
}

fn without_header(snapshot: &Bytes) -> Bytes {
    let end = snapshot.iter().position(|byte| *byte == b'\n');
    snapshot.slice(end.map_or(0, |end| end + 1)..)
}

impl DurableRoom {
    /// Identifies this run in events.
    pub fn number(&self) -> u64 {
        self.number
    }

    /// The room's id.
    pub fn id(&self) -> &str {
        &self.run.cell.id
    }

    /// Whether the room may run its code and send to its clients. Once this is false, stop it.
    pub fn is_active(&self) -> bool {
        self.run.cell.can_act()
    }

    /// Writes a snapshot. Does nothing unless the room is active.
    ///
    /// # Errors
    /// [`ActorError::Node`] if it cannot be written. That counts as
    /// [`report_unsaved`](Self::report_unsaved).
    pub fn save(&self, snapshot: &[u8]) -> Result<(), ActorError> {
        if self.is_active() {
            self.run.write(snapshot, Reach::Backups)?;
        }
        Ok(())
    }

    /// Records why a snapshot could not be taken. Until the next [`save`](Self::save), the room
    /// fails instead of resuming from an older one.
    pub fn report_unsaved(&self, reason: &str) {
        if self.is_active() {
            self.run.mark_outdated(reason);
        }
    }

    /// Returns whether the other nodes have this room's writes. Its last snapshot must be on the
    /// backup nodes, or else on all nodes. The caller limits the time.
    pub fn confirm(&self, needs_all_nodes: bool) -> impl Future<Output = bool> + Send + use<> {
        let cell = Arc::clone(&self.run.cell);
        let sequence = cell.last_sequence();
        let is_sent = needs_all_nodes && cell.can_act() && cell.replicate_last_snapshot().is_ok();
        async move {
            let store = &cell.kind.services.store;
            if needs_all_nodes {
                // Other confirmations wait for this one's fence.
                let saved = Arc::clone(&cell);
                let confirming = Box::pin(async move { saved.confirm_save().await });
                let confirming = cell.kind.services.threads.node.execute(confirming);
                return is_sent && confirming.await == Some(Ok(()));
            }
            let mut backoff = RETRY_BACKOFF;
            while cell.can_act() && !cell.is_backed_up(sequence) {
                sleep(backoff.next_span()).await;
            }
            // Without a lease, another host may have restored an earlier snapshot.
            store.confirm_replication().await && cell.can_act()
        }
    }

    /// Agrees to a [`RoomEvent::Rebalance`]. [`RoomEvent::Move`] follows, unless it is too late.
    pub fn accept_move(&self) {
        self.run.cell.commit_move();
    }

    /// Reports that the room has stopped.
    pub fn exit(self, exit: RoomExit) {
        *self.run.exit.lock() = Some(exit);
    }
}

impl Drop for DurableRoom {
    fn drop(&mut self) {
        self.run.exit.lock().get_or_insert(RoomExit::Aborted);
        // On this thread, so that the id of an ended room is free when the call returns.
        self.run.complete_exit();
        self.run.cell.wake();
    }
}

impl fmt::Debug for DurableRoom {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DurableRoom")
            .field("id", &self.id())
            .finish_non_exhaustive()
    }
}

impl Run {
    /// Passes on the host's requests until the room has exited.
    async fn watch(&self, number: u64, send: impl Fn(RoomEvent)) {
        let mut saved_epoch = self.cell.claim().epoch;
        let mut is_moving = false;
        let poll = |context: &mut std::task::Context<'_>| {
            let requested = self.cell.poll_desired(context.waker());
            self.cell.reject_queued();
            self.complete_exit();
            if self.cell.exit().is_some() {
                return Poll::Ready(());
            }
            let Some((desired, epoch)) = requested else {
                return Poll::Pending;
            };
            if std::mem::replace(&mut saved_epoch, epoch) != epoch {
                send(RoomEvent::Save(number));
            }
            match desired {
                DesiredState::Run | DesiredState::SleepWhenIdle => {}
                DesiredState::MoveWhenIdle => send(RoomEvent::Rebalance(number)),
                DesiredState::Drain | DesiredState::Move => {
                    if !std::mem::replace(&mut is_moving, true) {
                        send(RoomEvent::Move(number));
                    }
                }
                DesiredState::Abort => return Poll::Ready(()),
            }
            Poll::Pending
        };
        std::future::poll_fn(poll).await;
        // The room's code ignores this if it has stopped by itself.
        send(RoomEvent::Abort(number));
    }

    /// Makes a reported exit take effect, once the room has a valid term.
    fn complete_exit(&self) {
        let mut pending = self.exit.lock();
        let Some(exit) = pending.take_if(|_| self.cell.can_act()) else {
            return;
        };
        self.cell.record_exit(match exit {
            RoomExit::Moved(snapshot) => match self.write(&snapshot, Reach::Final) {
                Ok(()) => ExitReason::Moved,
                Err(_) => ExitReason::Aborted,
            },
            RoomExit::Unsaved(reason) => {
                self.mark_outdated(&reason);
                ExitReason::Aborted
            }
            RoomExit::Aborted => ExitReason::Aborted,
            RoomExit::Ended => return end(&self.cell),
            RoomExit::Threw(error) => ExitReason::Failed(Box::new(Failure::counted::<Room>(
                &format!("it threw {error}"),
                PanicSite::Other,
                self.failures,
                self.started_at.elapsed(),
            ))),
            RoomExit::Unreadable(reason) => ExitReason::Unreadable(reason.into()),
        });
    }

    fn write(&self, snapshot: &[u8], reach: Reach) -> Result<(), ActorError> {
        let snapshot = with_header(self.version, snapshot);
        let bytes = &self.cell.kind.services.snapshot_bytes;
        bytes.fetch_add(snapshot.len() as u64, Ordering::Relaxed);
        let written = self.cell.save(snapshot, reach);
        Ok(written.inspect_err(|error| self.mark_outdated(&error.to_string()))?)
    }

    fn mark_outdated(&self, reason: &str) {
        // This fails only if the node has closed.
        drop(self.cell.kind.mark_outdated(&self.cell.claim(), reason));
    }
}

/// Ends a room that runs on this node.
fn end(cell: &ActorCell) {
    // This may fail: the removal of the claim also signals the end.
    drop(cell.save(ENDED_TOMBSTONE.to_vec(), Reach::Final));
    cell.is_stopping.store(true, Ordering::Release);
    cell.record_exit(ExitReason::Ended);
    cell.wake();
}

impl actix::Actor for Room {
    type Context = actix::Context<Self>;
}

impl Hosted for Room {
    type Saved = ();
    type Event = ();

    fn calls(_: &mut Calls<Self>) {}

    fn begin(_: Here<Self>, _: Option<()>) -> Self {
        unreachable!("the runner of rooms starts no actix task")
    }

    fn save(&self) {}
}
