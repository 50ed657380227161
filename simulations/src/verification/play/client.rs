//! Simulated clients, which send one request at a time to a node and read their subscriptions.
//!
//! A client's work runs inside the node's process, so it pauses and ends with that process. The
//! node's version vector and its own writes are recorded around a command's first poll, because a
//! local command executes entirely within that poll and nothing else runs meanwhile.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use futures::future::{AbortHandle, Abortable, LocalBoxFuture};
use futures::{FutureExt, StreamExt};
use headcount::membership::MemberState;
use headcount::pubsub::Subscription;
use headcount::{
    Ack, ClusterPresence, Command, Error, Event, Presence, Reply, Tracked, Tracking, Watching,
};
use headcount_cluster::Origin;
use headcount_presence::api::handle::Shared;

use super::sampling::{full_vector, presence_key};
use super::watcher::Watcher;
use crate::shared::plan::commands;
use crate::shared::plan::{ClientRequest, FIRST_REDIS_CLIENT, HandleKind};
use crate::shared::stage::{NodeProbe, Stage};
use crate::verification::history::{
    KeyContents, ReadyRecord, ReceivedEvent, RequestRecord, WatchedCopy,
};

/// How long a write waits for acknowledgements.
const ACK_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) type Clock = Rc<dyn Fn() -> u64>;

/// The requests and events recorded so far.
#[derive(Default)]
pub(super) struct Recorder {
    pub(super) requests: Vec<RequestRecord>,
    pub(super) received: Vec<ReceivedEvent>,
    pub(super) copies: Vec<WatchedCopy>,
    pub(super) ready: Vec<ReadyRecord>,
    /// How many subscriptions each client has made to each topic or pattern.
    subscriptions: BTreeMap<(u32, String, bool), u32>,
    /// The states of the running processes.
    pub(super) running: Vec<Arc<Shared>>,
}

impl Recorder {
    /// Records a reply. For an acknowledged write, also records how many nodes have the write.
    fn record_reply(&mut self, index: usize, at: u64, result: Result<Reply, Error>) {
        let running = &self.running;
        let record = &mut self.requests[index];
        if let (
            ClientRequest::Command {
                via: HandleKind::Peer | HandleKind::Majority | HandleKind::All,
                ..
            },
            Some(author),
            Some((_, last)),
        ) = (&record.ask, record.process, record.wrote)
        {
            let has_it = |shared: &&Arc<Shared>| {
                shared.read(|state, _| full_vector(state).get(&author) >= Some(&last))
            };
            record.had_by = Some(running.iter().filter(has_it).count());
        }
        record.answer = Some((at, result));
    }
}

/// A client of one node.
pub(super) struct Client {
    id: u32,
    node: usize,
    base: ClusterPresence,
    session: Rc<RefCell<Option<ClusterPresence>>>,
    tracked: Rc<RefCell<Option<Tracked>>>,
    pending: Option<Pending>,
    gate: Rc<ReadGate>,
    /// The topics that it has subscribed to.
    topics: Vec<String>,
    /// The patterns that it has subscribed to, each with a handle that stops its reader.
    patterns: Vec<(String, AbortHandle)>,
    clock: Clock,
    recorder: Rc<RefCell<Recorder>>,
}

/// A client's pending request.
struct Pending {
    index: usize,
    is_done: Rc<Cell<bool>>,
    abort: AbortHandle,
}

impl Client {
    pub(super) fn new(
        id: u32,
        node: usize,
        probe: &NodeProbe,
        clock: Clock,
        recorder: Rc<RefCell<Recorder>>,
    ) -> Self {
        Self {
            id,
            node,
            // A separate handle family, so that unsubscribing does not end other clients'
            // subscriptions.
            base: ClusterPresence::new(probe.presence.shared()).before_ready(),
            session: Rc::default(),
            tracked: Rc::default(),
            pending: None,
            gate: Rc::default(),
            topics: Vec::new(),
            patterns: Vec::new(),
            clock,
            recorder,
        }
    }

    /// Whether the client is attached to this process.
    pub(super) fn is_attached_to(&self, node: usize, probe: &NodeProbe) -> bool {
        self.node == node && Arc::ptr_eq(self.base.shared(), probe.presence.shared())
    }

    /// Sends a request to the node. Most requests are skipped if another is still pending.
    pub(super) fn send(
        &mut self,
        request: &ClientRequest,
        probe: &NodeProbe,
        stage: &mut dyn Stage,
    ) {
        match request {
            ClientRequest::Dawdle | ClientRequest::Listen | ClientRequest::GiveUp => {
                let index = self.record_request(request, probe);
                match request {
                    ClientRequest::Dawdle => self.gate.is_closed.set(true),
                    ClientRequest::Listen => self.resume_reading(),
                    _ => self.cancel_pending(),
                }
                let now = (self.clock)();
                self.recorder.borrow_mut().requests[index].answer = Some((now, Ok(Reply::Ok)));
            }
            ClientRequest::EndSession => {
                self.cancel_pending();
                let index = self.record_request(request, probe);
                let future = self.prepare(request);
                self.spawn(index, future, stage);
            }
            ClientRequest::Command { .. }
            | ClientRequest::CompareAndSet { .. }
            | ClientRequest::Watch { .. }
            | ClientRequest::Follow { .. }
            | ClientRequest::Track { .. }
            | ClientRequest::Untrack
            | ClientRequest::Subscribe { .. }
            | ClientRequest::Unsubscribe { .. }
            | ClientRequest::SubscribePattern { .. }
            | ClientRequest::UnsubscribePattern { .. } => {
                if self.is_busy() {
                    return;
                }
                let index = self.record_request(request, probe);
                let future = self.prepare(request);
                self.spawn(index, future, stage);
            }
        }
    }

    /// Disconnects from a running process, ending the client's session and subscriptions.
    pub(super) fn disconnect(&mut self, stage: &mut dyn Stage) {
        self.cancel_pending();
        let Some(probe) = stage
            .probe(self.node)
            .filter(|probe| self.is_attached_to(self.node, probe))
        else {
            return;
        };
        self.send(&ClientRequest::EndSession, &probe, stage);
        let topics = self.topics.iter().map(|topic| ClientRequest::Unsubscribe {
            topic: topic.clone(),
        });
        let patterns = self
            .patterns
            .iter()
            .map(|(pattern, _)| ClientRequest::UnsubscribePattern {
                pattern: pattern.clone(),
            });
        for request in topics.chain(patterns).collect::<Vec<_>>() {
            let index = self.record_request(&request, &probe);
            let future = self.prepare(&request);
            self.spawn(index, future, stage);
        }
    }

    /// Resumes reading from subscriptions and watches.
    pub(super) fn resume_reading(&self) {
        self.gate.is_closed.set(false);
        self.gate.wakers.take().into_iter().for_each(Waker::wake);
    }

    /// Cancels the pending request, if any.
    pub(super) fn cancel_pending(&mut self) {
        let Some(pending) = self.pending.take().filter(|pending| !pending.is_done.get()) else {
            return;
        };
        pending.abort.abort();
        let now = (self.clock)();
        self.recorder.borrow_mut().requests[pending.index].given_up = Some(now);
    }

    fn is_busy(&self) -> bool {
        self.pending
            .as_ref()
            .is_some_and(|pending| !pending.is_done.get())
    }

    /// Records a request and returns its index.
    fn record_request(&self, request: &ClientRequest, probe: &NodeProbe) -> usize {
        let mut record = RequestRecord::of_nobody(self.id, self.node, request, (self.clock)());
        record.process = Some(probe.me.origin());
        record.holders = required_replicas(request, probe);
        let mut recorder = self.recorder.borrow_mut();
        recorder.requests.push(record);
        recorder.requests.len() - 1
    }

    fn prepare(&mut self, request: &ClientRequest) -> RequestFuture {
        match request {
            ClientRequest::Command { via, words } => Box::pin(execute(
                self.base.clone(),
                Rc::clone(&self.session),
                self.id >= FIRST_REDIS_CLIENT,
                *via,
                words.clone(),
            )),
            ClientRequest::CompareAndSet {
                key,
                expected,
                new,
                seconds,
            } => {
                let (base, key, new, seconds) =
                    (self.base.clone(), key.clone(), new.clone(), *seconds);
                let expected = expected
                    .as_ref()
                    .map(|expected| Bytes::from(expected.clone()));
                Box::pin(async move {
                    Ok((
                        compare_and_set(base, key, expected, new, seconds).await?,
                        None,
                    ))
                })
            }
            ClientRequest::Subscribe { topic } => {
                self.topics.push(topic.clone());
                let (base, reader, topic) =
                    (self.base.clone(), self.reader(topic, false), topic.clone());
                Box::pin(async move {
                    let subscription = base.subscribe(topic).await?;
                    Ok((Reply::Ok, Some(reader.read(subscription).boxed_local())))
                })
            }
            ClientRequest::SubscribePattern { pattern } => {
                let (end, registration) = AbortHandle::new_pair();
                self.patterns.push((pattern.clone(), end));
                let (base, reader, pattern) = (
                    self.base.clone(),
                    self.reader(pattern, true),
                    pattern.clone(),
                );
                Box::pin(async move {
                    let subscription = base.psubscribe(pattern).await?;
                    let read_loop =
                        Abortable::new(reader.read(subscription), registration).map(drop);
                    Ok((Reply::Ok, Some(read_loop.boxed_local())))
                })
            }
            ClientRequest::UnsubscribePattern { pattern } => {
                let (ended, others): (Vec<_>, Vec<_>) = std::mem::take(&mut self.patterns)
                    .into_iter()
                    .partition(|(of, _)| of == pattern);
                self.patterns = others;
                // Dropping the reader ends the pattern subscription.
                for (_, end) in &ended {
                    end.abort();
                }
                Box::pin(async move { Ok((Reply::Integer(ended.len() as i64), None)) })
            }
            ClientRequest::Watch { key } => {
                let (base, key, watcher) =
                    (self.base.clone(), key.clone(), self.watcher(key.clone()));
                Box::pin(async move {
                    let watch = base.watch(key).await?;
                    Ok((Reply::Ok, Some(watcher().watch(watch).boxed_local())))
                })
            }
            ClientRequest::Follow { topic } => {
                let (base, topic, watcher) = (
                    self.base.clone(),
                    topic.clone(),
                    self.watcher(presence_key(topic)),
                );
                Box::pin(async move {
                    let diffs = base.watch_presences(topic).await?;
                    Ok((
                        Reply::Ok,
                        Some(watcher().watch_presences(diffs).boxed_local()),
                    ))
                })
            }
            ClientRequest::Track { topic, meta } => {
                let (base, topic, meta, tracked) = (
                    self.base.clone(),
                    topic.clone(),
                    meta.clone(),
                    Rc::clone(&self.tracked),
                );
                let key = self.id.to_string();
                Box::pin(async move {
                    drop(tracked.borrow_mut().take());
                    let guard = base.track(topic, key, meta).await?;
                    *tracked.borrow_mut() = Some(guard);
                    Ok((Reply::Ok, None))
                })
            }
            ClientRequest::Untrack => {
                let tracked = Rc::clone(&self.tracked);
                Box::pin(async move {
                    drop(tracked.borrow_mut().take());
                    Ok((Reply::Ok, None))
                })
            }
            ClientRequest::Unsubscribe { topic } => {
                self.topics.retain(|of| of != topic);
                let (base, topic) = (self.base.clone(), topic.clone());
                Box::pin(async move {
                    Ok((Reply::Integer(base.unsubscribe(topic).await? as i64), None))
                })
            }
            ClientRequest::EndSession => {
                let session = Rc::clone(&self.session);
                Box::pin(async move {
                    drop(session.borrow_mut().take());
                    Ok((Reply::Ok, None))
                })
            }
            ClientRequest::Dawdle | ClientRequest::Listen | ClientRequest::GiveUp => {
                Box::pin(async { Ok((Reply::Ok, None)) })
            }
        }
    }

    /// Returns a closure that creates a key's watcher once the watch has started.
    fn watcher(&self, key: String) -> impl FnOnce() -> Watcher + 'static {
        let (client, node, shared) = (self.id, self.node, Arc::clone(self.base.shared()));
        let (gate, clock, recorder) = (
            Rc::clone(&self.gate),
            Rc::clone(&self.clock),
            Rc::clone(&self.recorder),
        );
        move || {
            let process = shared.read(|state, _| state.origin());
            let copy = WatchedCopy {
                client,
                node,
                process,
                key,
                known: KeyContents::Missing,
                gaps: 0,
                misfit: None,
            };
            Watcher::new(copy, gate, clock, recorder)
        }
    }

    /// Creates the reader for the next subscription to a topic or pattern.
    fn reader(&self, topic: &str, is_pattern: bool) -> Reader {
        let mut recorder = self.recorder.borrow_mut();
        let count = recorder
            .subscriptions
            .entry((self.id, topic.to_owned(), is_pattern))
            .or_default();
        *count += 1;
        Reader {
            client: self.id,
            node: self.node,
            topic: topic.to_owned(),
            is_pattern,
            subscription: *count - 1,
            process: self.base.shared().read(|state, _| state.origin()),
            shared: Arc::clone(self.base.shared()),
            gate: Rc::clone(&self.gate),
            turn: Cell::new(0),
            clock: Rc::clone(&self.clock),
            recorder: Rc::clone(&self.recorder),
        }
    }

    /// Spawns a request in the node's process.
    fn spawn(&mut self, index: usize, future: RequestFuture, stage: &mut dyn Stage) {
        let is_done = Rc::new(Cell::new(false));
        let (abort, registration) = AbortHandle::new_pair();
        self.pending = Some(Pending {
            index,
            is_done: Rc::clone(&is_done),
            abort,
        });
        let (shared, recorder) = (Arc::clone(self.base.shared()), Rc::clone(&self.recorder));
        let running = run_recorded(shared, Rc::clone(&self.clock), recorder, index, future);
        let (recorder, clock) = (Rc::clone(&self.recorder), Rc::clone(&self.clock));
        let job = async move {
            let Ok(outcome) = Abortable::new(running, registration).await else {
                return;
            };
            is_done.set(true);
            let (result, read_loop) = match outcome {
                Ok((reply, read_loop)) => (Ok(reply), read_loop),
                Err(error) => (Err(error), None),
            };
            recorder.borrow_mut().record_reply(index, clock(), result);
            if let Some(read_loop) = read_loop {
                read_loop.await;
            }
        };
        // A process that is just ending never replies. The client notices at its next request.
        stage.run(self.node, Box::pin(job));
    }
}

/// A request's future. It yields the reply and, optionally, a future that reads the resulting
/// subscription or watch.
type RequestFuture = LocalBoxFuture<'static, RequestResult>;
type RequestResult = Result<(Reply, Option<LocalBoxFuture<'static, ()>>), Error>;

/// How many nodes must have a write before the reply.
fn required_replicas(request: &ClientRequest, probe: &NodeProbe) -> usize {
    let ClientRequest::Command { via, .. } = request else {
        return 1;
    };
    let up = probe
        .members
        .iter()
        .filter(|(_, state)| *state == MemberState::Up)
        .count();
    match *via {
        HandleKind::Shared | HandleKind::Node | HandleKind::Session | HandleKind::Atomic => 1,
        HandleKind::Peer => 2,
        HandleKind::Majority => 1 + probe.members.len().div_ceil(2),
        HandleKind::All => 1 + up,
    }
}

/// Runs `future`, recording the node's state before the first poll and the operations written
/// during it.
async fn run_recorded<T>(
    shared: Arc<Shared>,
    clock: Clock,
    recorder: Rc<RefCell<Recorder>>,
    index: usize,
    mut future: LocalBoxFuture<'static, T>,
) -> T {
    // The first write would also perform any work of the leader that has become due. Flush that now, so
    // that it is not attributed to this command.
    shared.batch(|_| ());
    let (origin, saw, loading) =
        shared.read(|state, _| (state.origin(), full_vector(state), state.is_loading()));
    let ready = shared.read(|state, _| state.ready().is_some());
    let memory_bytes = shared.read(|state, _| state.stats().memory_bytes);
    let first: Poll<T> = poll_fn(|context| Poll::Ready(future.as_mut().poll(context))).await;
    let (before, after) = (
        saw.get(&origin).copied().unwrap_or(0),
        shared.read(|state, _| state.last_seq()),
    );
    {
        let record = &mut recorder.borrow_mut().requests[index];
        record.process = Some(origin);
        record.begun = Some(clock());
        record.saw = saw;
        record.loading = loading;
        record.ready = ready;
        record.memory_bytes = memory_bytes;
        record.wrote = (after > before).then_some((before + 1, after));
    }
    match first {
        Poll::Ready(outcome) => outcome,
        Poll::Pending => future.await,
    }
}

/// Executes a command through the requested kind of handle.
async fn execute(
    base: ClusterPresence,
    session: Rc<RefCell<Option<ClusterPresence>>>,
    is_redis_client: bool,
    via: HandleKind,
    args: String,
) -> RequestResult {
    let command = Command::parse(&commands::split_args(&args))?;
    let handle = match via {
        HandleKind::Shared => base,
        HandleKind::Node => base.owned(),
        HandleKind::Session => session
            .borrow_mut()
            .get_or_insert_with(|| {
                if is_redis_client {
                    base.client_session()
                } else {
                    base.session()
                }
            })
            .clone(),
        HandleKind::Atomic => base.atomic(),
        HandleKind::Peer => base.acknowledged(Ack::Peers(1), ACK_TIMEOUT),
        HandleKind::Majority => base.acknowledged(Ack::Majority, ACK_TIMEOUT),
        HandleKind::All => base.acknowledged(Ack::All, ACK_TIMEOUT),
    };
    Ok((command.execute(&handle).await?, None))
}

/// Runs a compare-and-set against `expected`, or against the node's current value. Replies with the
/// replaced value.
async fn compare_and_set(
    presence: ClusterPresence,
    key: String,
    expected: Option<Bytes>,
    new: Option<String>,
    seconds: Option<i64>,
) -> Result<Reply, Error> {
    let expected = if expected.is_some() {
        expected
    } else {
        presence.get(&*key).await?
    };
    let (old, new) = (expected.as_deref(), new.as_deref());
    let is_done = match (new, seconds) {
        (Some(new), Some(seconds)) => {
            presence
                .compare_and_set_ex(&*key, old, new, seconds)
                .await?
        }
        (new, _) => {
            presence
                .compare_and_set(&*key, old, new.map(str::as_bytes))
                .await?
        }
    };
    Ok(if is_done {
        expected.map_or(Reply::Nil, Reply::Bulk)
    } else {
        Reply::Integer(0)
    })
}

/// Pauses and resumes a client's reading of its subscriptions and watches.
#[derive(Default)]
pub(super) struct ReadGate {
    is_closed: Cell<bool>,
    wakers: RefCell<Vec<Waker>>,
}

impl ReadGate {
    /// Whether the client is reading. If not, the task is woken when it resumes.
    fn is_reading(&self, context: &Context<'_>) -> bool {
        if self.is_closed.get() {
            self.wakers.borrow_mut().push(context.waker().clone());
        }
        !self.is_closed.get()
    }

    /// Waits until the client is reading.
    pub(super) async fn wait_until_open(&self) {
        poll_fn(|context| {
            if self.is_reading(context) {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        })
        .await;
    }
}

/// The reader of one subscription.
struct Reader {
    client: u32,
    node: usize,
    topic: String,
    is_pattern: bool,
    subscription: u32,
    /// The origin of the process when the client subscribed.
    process: Origin,
    shared: Arc<Shared>,
    gate: Rc<ReadGate>,
    /// How often the reader has drained its queue.
    turn: Cell<u64>,
    clock: Clock,
    recorder: Rc<RefCell<Recorder>>,
}

impl Reader {
    /// Records received events until the subscription ends.
    async fn read(self, mut subscription: Subscription) {
        while let Some(event) = poll_fn(|context| self.poll(&mut subscription, context)).await {
            let received = ReceivedEvent {
                client: self.client,
                node: self.node,
                process: self.process,
                topic: self.topic.clone(),
                is_pattern: self.is_pattern,
                subscription: self.subscription,
                at: (self.clock)(),
                saw: self.shared.read(|state, _| full_vector(state)),
                turn: self.turn.get(),
                event,
            };
            self.recorder.borrow_mut().received.push(received);
        }
    }

    fn poll(
        &self,
        subscription: &mut Subscription,
        context: &mut Context<'_>,
    ) -> Poll<Option<Event>> {
        if !self.gate.is_reading(context) {
            return Poll::Pending;
        }
        let event = subscription.poll_next_unpin(context);
        self.turn
            .set(self.turn.get() + u64::from(event.is_pending()));
        event
    }
}
