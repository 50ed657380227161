//! Rosters and tracked topics on Redis (format 2).
//!
//! A player's sessions are one `record`, so one script decides a seat, replaces a login or ends a window
//! without reading the roster. Each process is the authority on its `own_sessions`. Its `writer` sends their
//! changes in numbered batches, and writes them again whenever Redis may have lost them. `maintenance` ends
//! what other processes have left behind, and `copies` serve the streams.
//!
//! A loss of data begins a new *epoch*, which has to *settle*: for three seconds no seat is decided and
//! nothing is read, while the nodes restore their sessions. An empty Redis cannot be told from one that has
//! lost everything, so it settles too.

mod conversion;
pub(crate) mod copies;
mod crash_detector;
pub(crate) mod keys;
mod maintenance;
mod operation;
mod outbox;
mod own_sessions;
pub(crate) mod reads;
mod record;
pub(crate) mod session;
mod shared_reads;
mod writer;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use headcount_cluster::platform::executor;
use headcount_presence::api::track::Ending;
use headcount_presence::internal::StoredRef;
use headcount_presence::pubsub::SubscriptionKind;
use headcount_presence::{Error, Result};
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot, watch};
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};

use self::copies::Copies;
pub(crate) use self::keys::Subject;
use self::keys::{Channel, Keys};
use self::operation::Reply;
use self::outbox::{Change, Outbox, Write};
pub(crate) use self::own_sessions::SessionRequest;
use self::own_sessions::{Moment, micros};
use self::shared_reads::SharedReads;
use self::writer::Writer;
use crate::backend::Backend;
use crate::background_writes::BackgroundWrites;
use crate::call_order;
use crate::scripts::{PreparedScript, ScriptCall};

/// The timeout for the ends of all sessions at a leave, as a multiple of the command timeout.
const LEAVE_TIMEOUT_FACTOR: u32 = 5;

/// It is well below the shortest patience of the crash detection.
const LEAVE_REPORT_INTERVAL: Duration = Duration::from_millis(200);

/// What a backend's tasks and calls share.
#[derive(Debug)]
pub(crate) struct Rosters {
    keys: Keys,
    process: u64,
    settling_time: Duration,
    write_script: PreparedScript,
    read_script: PreparedScript,
    maintenance_script: PreparedScript,
    move_marks_script: PreparedScript,
    outbox: Mutex<Outbox>,
    has_writes: Notify,
    /// The writes that have not been handed to the connection.
    unsent: BackgroundWrites,
    /// Whether a later call waits for those.
    is_sending_awaited: AtomicBool,
    /// Those without a caller who waits, until Redis has answered them.
    pub(crate) unanswered: BackgroundWrites,
    registration: watch::Sender<Registration>,
    needs_maintenance: Notify,
    /// Whether other nodes have missed a notification, and have not been told.
    is_gap_due: AtomicBool,
    /// The origin whose name this process has taken over.
    predecessor: Mutex<Option<String>>,
    copies: Copies,
    shared_reads: SharedReads,
    is_leaving: AtomicBool,
    /// Until then, a sweep could remove the sessions of release 0.1 unconverted.
    pub(crate) is_converted: AtomicBool,
    /// It ends the writer, which outlasts the node's other tasks during a leave.
    ended: CancellationToken,
}

/// Whether Redis accepts this process's writes on the connection with this `generation`.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Registration {
    Pending,
    /// It may still serve reads.
    Refused {
        generation: u64,
    },
    Done {
        epoch: Arc<str>,
        generation: u64,
    },
}

/// Registers this process, converts the data of release 0.1, and runs the tasks until the guard is dropped.
pub(crate) async fn start(backend: &Arc<Backend>) -> Result<DropGuard> {
    let (rosters, weak) = (&backend.rosters, Arc::downgrade(backend));
    backend
        .topics
        .call_on_rosters(Box::new(move |channel, message| {
            if let Some((backend, channel)) = weak.upgrade().zip(Channel::parse(channel)) {
                backend.handle_message(channel, message);
            }
        }));
    let subscribe = |it: Channel| {
        backend.await_subscribed(
            backend
                .topics
                .subscribe(SubscriptionKind::Topic, &it.name()),
        )
    };
    // A full Redis may refuse them. They are then repeated, and a node must be able to start and free memory.
    join_all([Channel::Events, Channel::Notices(backend.id)].map(subscribe)).await;
    let writer = Writer::start(backend)
        .await
        .map_err(|fault| backend.error(fault))?;
    let (guard, closing) = (rosters.ended.clone().drop_guard(), Arc::clone(backend));
    backend.runtime.spawn(async move {
        closing
            .rosters
            .ended
            .run_until_cancelled(writer.run())
            .await;
        closing.rosters.outbox.lock().close();
    });
    conversion::convert(backend).await?;
    rosters.is_converted.store(true, Ordering::Relaxed);
    let maintenance = backend
        .stopped
        .clone()
        .run_until_cancelled_owned(maintenance::run(Arc::clone(backend)));
    (backend.runtime).spawn(rosters.ended.clone().run_until_cancelled_owned(maintenance));
    Ok(guard)
}

/// Makes this node's sessions away, or ends them. If that takes too long, the others sweep the rest, as after
/// a crash.
pub(crate) async fn leave(backend: &Backend) {
    let rosters = &backend.rosters;
    let references: Vec<StoredRef> = rosters.outbox.lock().sessions.references().collect();
    for reference in references {
        backend.finish_session(reference, Ending::NodeLeft, None);
    }
    let leaving = async {
        if let Some(answered) = rosters.unanswered.all_finished() {
            drop(answered.await);
        }
        if rosters.outbox.lock().sessions.have_all_departed() {
            drop(backend.maintain("leave", backend.id, &[]).await);
        }
    };
    // Its subscriptions have ended, which the others would take for a crash.
    let reporting = async {
        loop {
            executor::sleep(LEAVE_REPORT_INTERVAL).await;
            drop(backend.maintain("unsubscribed", backend.id, &[]).await);
        }
    };
    tokio::select! {
        biased;
        _ = executor::timeout(LEAVE_TIMEOUT_FACTOR * backend.timeouts.command, leaving) => {}
        () = reporting => {}
    }
    rosters.ended.cancel();
}

impl Rosters {
    pub(crate) fn new(key_prefix: &[u8], process: u64, settling_time: Duration) -> Self {
        macro_rules! script {
            ($($file:literal),*) => {
                PreparedScript::new(concat!(include_str!("lua/part.lua"), $("\n", include_str!($file)),*))
            };
        }
        Self {
            keys: Keys::new(key_prefix),
            process,
            settling_time,
            write_script: script!("lua/records.lua", "lua/info.lua", "lua/write.lua"),
            read_script: script!("lua/read.lua"),
            maintenance_script: script!("lua/maintain.lua"),
            move_marks_script: PreparedScript::new(include_str!("lua/move_marks.lua")),
            outbox: Mutex::default(),
            has_writes: Notify::new(),
            unsent: BackgroundWrites::default(),
            is_sending_awaited: AtomicBool::new(false),
            unanswered: BackgroundWrites::default(),
            registration: watch::Sender::new(Registration::Pending),
            needs_maintenance: Notify::new(),
            is_gap_due: AtomicBool::new(false),
            predecessor: Mutex::default(),
            copies: Copies::default(),
            shared_reads: SharedReads::default(),
            is_leaving: AtomicBool::new(false),
            is_converted: AtomicBool::new(false),
            ended: CancellationToken::new(),
        }
    }

    /// Lets sessions depart after the node has stopped, which those of a killed node do not.
    pub(crate) fn begin_leaving(&self) {
        self.is_leaving.store(true, Ordering::Release);
    }

    pub(crate) fn stop(&self) {
        self.copies.close();
        if !self.is_leaving.load(Ordering::Acquire) {
            self.ended.cancel();
            self.outbox.lock().close();
        }
    }

    /// Records the origin that a new lease has ended, unless it is empty. Later ones are this process's own.
    pub(crate) fn set_predecessor(&self, origin: String) {
        if !origin.is_empty() {
            self.predecessor.lock().get_or_insert(origin);
        }
    }

    /// Notifies when the writes so far have been handed to the connection. `None` if they already are.
    pub(crate) fn all_sent(&self) -> Option<oneshot::Receiver<()>> {
        let sent = self.unsent.all_finished()?;
        self.is_sending_awaited.store(true, Ordering::Release);
        self.has_writes.notify_one();
        Some(sent)
    }

    pub(crate) fn wake_maintenance(&self) {
        self.needs_maintenance.notify_one();
    }

    pub(crate) fn connected_count(&self) -> usize {
        self.outbox.lock().sessions.connected_count()
    }

    fn announce_gap(&self) {
        self.is_gap_due.store(true, Ordering::Relaxed);
    }

    /// Queues a write in the order of the calls. Later calls wait for it, unless a caller does.
    fn enqueue(&self, outbox: &mut Outbox, change: Change, caller: Option<outbox::Caller>) {
        let is_end = matches!(change, Change::Synchronize(_));
        outbox.push(Write {
            unsent: Some(self.unsent.begin()),
            unanswered: (caller.is_none() || is_end).then(|| self.unanswered.begin()),
            caller,
            ..Write::new(change)
        });
        self.has_writes.notify_one();
    }

    fn write_in_background(&self, change: Change) {
        self.enqueue(&mut self.outbox.lock(), change, None);
    }

    /// Queues a write at once. The result is `None` if nothing had to be sent.
    fn write(&self, change: Change) -> impl Future<Output = Result<Option<Reply>>> + use<> {
        let (caller, reply) = oneshot::channel();
        self.enqueue(&mut self.outbox.lock(), change, Some(caller));
        call_order::mark_sent();
        async { reply.await.unwrap_or(Err(Error::Closed)) }
    }

    /// A call with the keys and arguments of `part.lua`, and these further keys.
    fn call(
        &self,
        script: &PreparedScript,
        epoch: &str,
        keys: impl IntoIterator<Item = Vec<u8>>,
    ) -> ScriptCall {
        let mut call = script.call([]);
        let shared = ["state", "counts", "names"].map(|it| self.keys.named(it));
        for key in shared.into_iter().chain(keys) {
            call.add_key(key);
        }
        (call.arg(self.keys.channels()).arg(epoch)).arg(micros(self.settling_time).to_string())
    }

    fn process_keys(&self, process: u64) -> [Vec<u8>; 3] {
        [
            self.keys.named("processes"),
            self.keys.named("deadlines"),
            self.keys.index(process),
        ]
    }

    fn write_call(&self, epoch: &str) -> ScriptCall {
        let orders = ["orders", "quits", "reasons"].map(|it| self.keys.named(it));
        self.call(
            &self.write_script,
            epoch,
            self.process_keys(self.process).into_iter().chain(orders),
        )
    }

    fn maintenance_call(&self, epoch: &str, action: &str, process: u64) -> ScriptCall {
        (self.call(&self.maintenance_script, epoch, self.process_keys(process))).arg(action)
    }
}

impl Backend {
    fn moment(&self, instant: Instant) -> Moment {
        let time = self
            .clock
            .upper_bound_us()
            .saturating_sub(micros(instant.elapsed()));
        Moment { instant, time }
    }

    /// Gives up a session, unless that has happened. A caller then gets the reply to its last write.
    fn finish_session(&self, reference: StoredRef, ending: Ending, caller: Option<outbox::Caller>) {
        let (rosters, since) = (&self.rosters, self.moment(call_order::called_at()));
        let mut outbox = rosters.outbox.lock();
        let Some(ended) = outbox.sessions.finish(reference, ending, since) else {
            return caller.map_or((), |it| drop(it.send(Ok(None))));
        };
        if let Some(subject) = ended.quits {
            rosters.enqueue(&mut outbox, Change::Quit(subject, None), None);
        }
        rosters.enqueue(&mut outbox, Change::Synchronize(reference), caller);
    }

    /// Handles a message on a channel of rosters, or with `None` a gap.
    fn handle_message(self: &Arc<Self>, channel: Channel, message: Option<Bytes>) {
        let rosters = &self.rosters;
        match (channel, message) {
            (Channel::Events, _) => rosters.wake_maintenance(),
            (Channel::Notices(_), notice) => {
                let mut outbox = rosters.outbox.lock();
                match notice {
                    Some(notice) => outbox.handle_notice(&notice, self.moment(Instant::now())),
                    None => outbox.restore_all(),
                }
                rosters.has_writes.notify_one();
            }
            (
                channel @ (Channel::Roster(_)
                | Channel::Player(_)
                | Channel::Marks(_)
                | Channel::Counts(_)),
                message,
            ) => {
                rosters
                    .copies
                    .handle_message(self, &channel, message.as_ref());
            }
        }
    }
}
