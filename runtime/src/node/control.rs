//! Stopping a node from its handles, by a command or by dropping the last one.
//!
//! A process usually exits right after that drop, which ends the node's thread. So the drop blocks
//! until the thread has flushed.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, ThreadId};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use tokio::sync::{mpsc, oneshot};

use super::LeaveReport;

/// How long dropping the last handle waits for the node to flush.
pub(crate) const DROP_TIMEOUT: Duration = Duration::from_secs(1);

/// A command from a handle to the node's thread. The thread exits when the channel closes.
#[derive(Debug)]
pub(crate) enum NodeCommand {
    Leave(oneshot::Sender<LeaveReport>),
    FlushAndStop,
    Stop,
}

/// The part of a node's handles that can stop it. Clones of a handle share it.
#[derive(Debug)]
pub(crate) struct Control {
    commands: mpsc::Sender<NodeCommand>,
    /// `None` if a drop does not flush.
    thread: Option<(ThreadId, Arc<Progress>)>,
    is_killed: AtomicBool,
}

/// The node's side of a [`Control`]. Dropping it reports that the node has stopped.
#[derive(Debug, Default)]
pub(crate) struct StopReporter(Arc<Progress>);

#[derive(Debug, Default)]
struct Progress {
    phase: Mutex<Phase>,
    changed: Condvar,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum Phase {
    #[default]
    Running,
    /// The node is writing the only copy of the data, which a drop awaits without a timeout.
    Saving,
    Stopped,
}

impl Control {
    /// For a node that runs on the current thread, and flushes when its last handle is dropped.
    pub(crate) fn flushing(commands: mpsc::Sender<NodeCommand>, reporter: &StopReporter) -> Self {
        let mut control = Self::without_flush(commands);
        control.thread = Some((thread::current().id(), Arc::clone(&reporter.0)));
        control
    }

    /// For a simulated node, which crashes when its last handle is dropped.
    pub(crate) fn without_flush(commands: mpsc::Sender<NodeCommand>) -> Self {
        Self {
            commands,
            thread: None,
            is_killed: AtomicBool::new(false),
        }
    }

    /// For the node's own handles, which neither keep it running nor can stop it.
    pub(crate) fn detached() -> Self {
        Self::without_flush(mpsc::channel(1).0)
    }

    pub(super) async fn leave(&self) -> LeaveReport {
        let (report, reported) = oneshot::channel();
        // If the node has stopped, this drops `report`.
        drop(self.commands.send(NodeCommand::Leave(report)).await);
        reported.await.unwrap_or_default()
    }

    pub(super) fn kill(&self) {
        self.is_killed.store(true, Ordering::Relaxed);
        self.send(NodeCommand::Stop);
    }

    /// Blocks until the node has flushed and stopped. A leave in progress gets the same time.
    pub(super) fn flush_and_stop(&self) {
        let Some((node_thread, progress)) = &self.thread else {
            return;
        };
        if self.is_killed.load(Ordering::Relaxed) {
            return;
        }
        self.send(NodeCommand::FlushAndStop);
        if *node_thread != thread::current().id() {
            let Progress { phase, changed } = &**progress;
            let mut phase = phase.lock();
            changed.wait_while_for(&mut phase, |it| *it != Phase::Stopped, DROP_TIMEOUT);
            changed.wait_while(&mut phase, |it| *it == Phase::Saving);
        }
    }

    fn send(&self, command: NodeCommand) {
        // If the channel is full, the node is about to stop. If it is closed, it already has.
        let _ = self.commands.try_send(command);
    }
}

impl Drop for Control {
    fn drop(&mut self) {
        self.flush_and_stop();
    }
}

impl StopReporter {
    /// Makes a drop of the last handle wait for `saving`, however long it takes.
    pub(crate) async fn while_saving<T>(&self, saving: impl Future<Output = T>) -> T {
        self.report(Phase::Saving);
        let saved = saving.await;
        self.report(Phase::Running);
        saved
    }

    fn report(&self, phase: Phase) {
        *self.0.phase.lock() = phase;
        self.0.changed.notify_all();
    }
}

impl Drop for StopReporter {
    fn drop(&mut self) {
        self.report(Phase::Stopped);
    }
}
