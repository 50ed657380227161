//! The presence actor: the owner of a node's state, and its I/O and timer shell.
//!
//! It makes no decisions. Cluster events and frames are passed to the core in arrival order, and
//! frames are sent whenever the core may have output and a link has capacity. Work that would block
//! readers is done in slices, yielding to the thread's other tasks in between. Nothing here is
//! `Send`: it runs on the cluster's thread, with or without an actix system, and therefore also in
//! a simulation.
//!
//! - `driver`: its exclusive right to run the protocols
//! - `inbox`: the cluster's events
//! - `lifecycle`: the node's messages to it
//! - `messages`, `mailbox`: the applications' messages, and how it handles them
//! - `disk`: what the disk writers take from the state

#![allow(clippy::redundant_closure_for_method_calls)] // `Protocol::method` fixes the lifetime

mod disk;
mod driver;
mod inbox;
mod lifecycle;
mod mailbox;
mod messages;

use std::cell::{Cell, OnceCell};
use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix::dev::channel::{AddressReceiver, channel};
use actix::{
    Actor, ActorFutureExt as _, Addr, AsyncContext, Context, StreamHandler, WrapFuture as _,
};
use bytes::Bytes;
use headcount_cluster::primitives::codec::CodecError;
use headcount_cluster::{
    Class, ClusterEvent, GoneReason, Link, LinkSendError, Member, MemberState, Origin,
};
use tokio::sync::mpsc;
use tracing::{debug, error, warn};

pub use self::disk::{DiskBudget, DiskSources, FileSink, JournalSource, LogSource};
pub use self::driver::{Driver, Protocol};
pub use self::lifecycle::ActorHandle;
pub use self::mailbox::start_now;
pub use self::messages::{
    Forwarding, Subscribe, Track, WatchPresenceCounts, WatchPresences, execute_and_reply,
};
use crate::api::handle::{ClusterPresence, Shared};
use crate::format::wire;
use crate::protocol::monitoring::log;
use crate::protocol::replication::readiness::ReadyBy;
use crate::protocol::{StateEvent, TICK_INTERVAL};
use crate::pubsub::direct::DirectEvent;

/// How long the leader asks only its fastest followers to confirm reads. It is the longest delay that
/// one of them can cause.
pub const READ_QUORUM_LIFETIME: Duration = Duration::from_millis(4);

/// A frame below this size typically holds one call or a few operations.
const SMALL_FRAME_BYTES: usize = 256;

/// Events that the actor reports to its owner.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PresenceEvent {
    /// This node has loaded the data that the cluster had when it joined.
    Ready(ReadyBy),
    /// A member's state has changed.
    Member {
        /// The affected member.
        member: Member,
        /// Its new state.
        state: MemberState,
        /// Why, when it is Gone.
        reason: Option<GoneReason>,
    },
    /// The membership layer should also declare this origin Gone.
    DeclareGone(Origin, GoneReason),
    /// This node has no peer to compare its clock with, and trusts its own from now on.
    ClockAssumed,
    /// This node continues under a new incarnation.
    Reincarnated(Member),
    /// Another running process has this node's name. No further events follow.
    Superseded(Member),
    /// This node cannot join its cluster, whose release is incompatible, and must stop.
    Incompatible,
}

/// Polls the core for the next frame to send to a peer.
type PollFrame = fn(&mut Protocol<'_>, Origin) -> Option<Bytes>;

/// The actor that owns a node's state. It applies peers' writes, membership changes and timers to
/// that state, and sends local writes and messages to the peers.
///
/// Each node runs one on its own thread. `Node::presence_actor` returns its address, which takes
/// [`Command`](crate::Command), [`Track`], [`Subscribe`], [`WatchPresences`] and
/// [`WatchPresenceCounts`].
pub struct PresenceActor {
    driver: Driver,
    /// The applications' mailbox, until the actor has started.
    mailbox: Option<AddressReceiver<Self>>,
    /// The handle that executes their messages.
    presence: OnceCell<ClusterPresence>,
    /// This node's name, for log lines: several nodes may share one log.
    node: String,
    links: BTreeMap<Origin, Link>,
    cluster: Option<mpsc::Receiver<ClusterEvent>>,
    /// Whether frames arrive faster than they are applied. The inbox sets it.
    has_unread_frames: Rc<Cell<bool>>,
    notify: mpsc::UnboundedSender<PresenceEvent>,
    /// Callback for messages on direct topics.
    on_direct: Box<dyn Fn(DirectEvent)>,
    /// The sender of the last frame. It may be waiting for a reply, so it is served first.
    last_sender: Option<Origin>,
    working: bool,
    /// Whether a timer will reset the read quorum.
    has_quorum_timer: bool,
}

impl fmt::Debug for PresenceActor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PresenceActor")
            .field("links", &self.links.len())
            .finish_non_exhaustive()
    }
}

impl PresenceActor {
    /// Starts the actor in this `LocalSet`, until `cluster` ends. `notify` receives events for the
    /// owner. `on_direct` is called synchronously and in order for messages on direct topics; it
    /// blocks the node, so it must be fast.
    #[doc(hidden)] // for the node
    pub fn spawn(
        driver: Driver,
        cluster: mpsc::Receiver<ClusterEvent>,
        notify: mpsc::UnboundedSender<PresenceEvent>,
        on_direct: impl Fn(DirectEvent) + 'static,
    ) -> ActorHandle {
        let shared = Arc::clone(driver.shared());
        let node = shared.read(|state, _| state.name().to_owned());
        let on_direct = Box::new(on_direct);
        let (sender, mailbox) = channel(mailbox::CAPACITY);
        let actor = Self {
            driver,
            mailbox: Some(mailbox),
            presence: OnceCell::new(),
            node,
            links: BTreeMap::new(),
            cluster: Some(cluster),
            has_unread_frames: Rc::default(),
            notify,
            on_direct,
            last_sender: None,
            working: false,
            has_quorum_timer: false,
        };
        ActorHandle {
            address: Addr::new(sender),
            lifecycle: actor.start(),
            shared,
        }
    }

    fn shared(&self) -> &Arc<Shared> {
        self.driver.shared()
    }

    fn presence(&self) -> ClusterPresence {
        let create = || ClusterPresence::new(self.shared());
        self.presence.get_or_init(create).clone()
    }

    fn notify(&self, event: PresenceEvent) {
        // The owner may have stopped already.
        let _ = self.notify.send(event);
    }

    /// Runs a step, the background work and a flush. That is cheaper than if the step woke the actor.
    fn step(
        &mut self,
        context: &mut Context<Self>,
        step: impl FnOnce(&mut Self, &mut Context<Self>),
    ) {
        Arc::clone(self.shared()).without_wake(|| {
            step(self, context);
            self.start_work(context);
        });
        self.flush(context);
    }

    /// Sends pending frames on every link that has capacity.
    fn flush(&mut self, context: &mut Context<Self>) {
        self.shared().yield_to_loops();
        let (writers_wait, mut pending_peers, hold, has_read_quorum) = self.driver.drive(|core| {
            for (origin, link) in &self.links {
                if link.take_has_received() {
                    core.record_bytes(*origin);
                }
            }
            (
                core.update_backpressure(self.has_unread_frames.get()),
                core.peers_with_output(),
                core.begin_hold(),
                core.has_read_quorum(),
            )
        });
        self.shared().write_gate.set_shut(writers_wait);
        if let Some(hold) = hold {
            context.run_later(hold, |actor, context| {
                actor.driver.drive_topics(|core| core.end_hold());
                actor.flush(context);
            });
        }
        if has_read_quorum && !std::mem::replace(&mut self.has_quorum_timer, true) {
            context.run_later(READ_QUORUM_LIFETIME, |actor, _| {
                actor.has_quorum_timer = false;
                actor.driver.drive(|core| core.reset_read_quorum());
            });
        }
        pending_peers.sort_by_key(|origin| Some(*origin) != self.last_sender);
        for origin in pending_peers {
            let Some(link) = self.links.get(&origin) else {
                continue;
            };
            link.disable_direct_writes();
            // Usually only a few small frames are pending, and one lock acquisition collects them
            // all.
            if link.is_below_low_watermark() {
                let (frames, has_more) = self.driver.drive_topics(|core| {
                    (core.poll_direct_write(origin), core.has_output_for(origin))
                });
                if !(frames
                    .into_iter()
                    .all(|frame| self.send(link, Class::Stream, frame))
                    && has_more)
                {
                    continue;
                }
            }
            self.flush_class(origin, link, Class::Stream, |core, to| core.poll_stream(to));
            // One part at a time, so that small frames are not delayed for long.
            let poll_part: PollFrame = |core, to| core.poll_part(to);
            while link.is_below_low_watermark()
                && self.send_next(origin, link, Class::Stream, poll_part)
            {}
            self.flush_class(origin, link, Class::Bulk, |core, to| core.poll_bulk(to));
            if self
                .shared()
                .read(|state, _| state.is_peer_overflowing(origin))
            {
                warn!(node = %self.node, peer = %link.peer().node, "{} is not reading from its link; closing the \
                    link", link.peer().node);
                link.close("the peer is not reading");
            }
        }
        self.shared().notify_progress();
        self.report_events();
    }

    fn flush_class(&self, origin: Origin, link: &Link, class: Class, poll: PollFrame) {
        while link.has_capacity(class) && self.send_next(origin, link, class, poll) {}
    }

    /// Sends the next frame. Returns whether there was one and the link is still usable.
    fn send_next(&self, origin: Origin, link: &Link, class: Class, poll: PollFrame) -> bool {
        self.driver
            .drive_fair(|core| poll(core, origin))
            .is_some_and(|frame| self.send(link, class, frame))
    }

    fn send(&self, link: &Link, class: Class, frame: Bytes) -> bool {
        match link.try_send(class, frame) {
            Ok(()) => true,
            Err(LinkSendError::Closed) => false,
            Err(refused) => {
                // Capacity was checked and every command limit is below the frame limit, so this is
                // a bug.
                error!(node = %self.node, peer = %link.peer().node, ?class, "a frame was refused by its link: {refused}");
                link.close("a frame could not be sent");
                false
            }
        }
    }

    /// Reports the core's pending notices.
    fn report_events(&self) {
        while let Some(event) = self.driver.drive(|core| core.poll_event()) {
            match event {
                StateEvent::Ready(by) => self.notify(PresenceEvent::Ready(by)),
                StateEvent::DeclareGone(origin, reason) => {
                    self.notify(PresenceEvent::DeclareGone(origin, reason));
                }
                StateEvent::ClockTrusted => self.notify(PresenceEvent::ClockAssumed),
                StateEvent::ClockAhead { peer, ahead_ms } => {
                    let peer = self
                        .links
                        .get(&peer)
                        .map_or_else(|| peer.to_string(), |link| link.peer().node.to_string());
                    log::clock_ahead(&self.node, &peer, ahead_ms);
                }
                event => log::event(&self.node, &event),
            }
        }
    }

    /// Delivers the messages received on direct topics.
    fn deliver_direct(&self) {
        self.driver
            .drive_topics(|core| core.take_arrivals())
            .into_iter()
            .for_each(&self.on_direct);
    }

    /// Does a slice of background work and asks for the next.
    fn work(&mut self, context: &mut Context<Self>) {
        // The leftovers of a snapshot load are large, so they are dropped after the lock is
        // released.
        let (working, _deferred_drop) = self
            .driver
            .drive_fair(|core| (core.work(), core.take_deferred_drop()));
        self.deliver_direct();
        self.working = working;
        if self.working {
            // A message to itself would be handled in the same turn, and gossip and links would
            // wait for all slices.
            context.spawn(
                tokio::task::yield_now()
                    .into_actor(self)
                    .map(|(), actor, context| actor.work(context)),
            );
        } else {
            self.shared().wake();
        }
    }

    /// Schedules the next gossip round one interval from now. Rounds missed during a pause are not
    /// made up, because rounds measure how long peers have had to respond.
    fn schedule_gossip(&mut self, context: &mut Context<Self>) {
        let gossip_interval = self
            .shared()
            .read(|state, _| state.limits().gossip_interval);
        context.run_later(gossip_interval, |actor, context| {
            actor.step(context, |actor, _| {
                actor.driver.drive(|core| core.handle_gossip());
            });
            actor.schedule_gossip(context);
        });
    }

    fn apply_events(&mut self, events: Vec<ClusterEvent>, context: &mut Context<Self>) {
        let mut events = events.into_iter().peekable();
        while let Some(event) = events.next() {
            if let ClusterEvent::Frame { from, payload, .. } = event {
                let mut frames = vec![payload];
                while let Some(ClusterEvent::Frame { payload, .. }) =
                    events.next_if(|next| is_small_frame(next, from))
                {
                    frames.push(payload);
                }
                self.apply_frames(from, &frames);
                self.last_sender = Some(from);
            } else {
                self.driver.drive(|core| core.handle_cluster(&event));
                self.apply_cluster_event(event, context);
            }
        }
        self.deliver_direct();
    }

    /// Applies a cluster event to the links and reports it to the owner.
    fn apply_cluster_event(&mut self, event: ClusterEvent, context: &mut Context<Self>) {
        match event {
            ClusterEvent::MemberUp(member) => {
                self.notify(PresenceEvent::Member {
                    member,
                    state: MemberState::Up,
                    reason: None,
                });
            }
            ClusterEvent::MemberDown(member) => {
                self.notify(PresenceEvent::Member {
                    member,
                    state: MemberState::Down,
                    reason: None,
                });
            }
            ClusterEvent::MemberGone(member, reason) => self.remove_member(member, reason, context),
            ClusterEvent::MemberSuspended(member) => {
                self.remove_member(member, GoneReason::GraceOver, context);
            }
            ClusterEvent::LinkUp { peer, link } => {
                debug!(node = %self.node, peer = %peer.node, "link up");
                self.shared()
                    .direct_writers
                    .lock()
                    .insert(peer.origin(), Arc::clone(link.direct_writer()));
                self.links.insert(peer.origin(), link);
            }
            ClusterEvent::LinkDown { peer, reason, .. } => {
                debug!(node = %self.node, peer = %peer.node, reason, "link down");
                self.remove_link(peer.origin());
            }
            ClusterEvent::Reincarnated { old, new } => {
                warn!(node = %self.node, old = %old.incarnation, new = %new.incarnation, "peers had declared this node \
                    Gone; it is rejoining with a new incarnation and rewriting its ephemeral entries");
                self.links.clear();
                self.shared().direct_writers.lock().clear();
                self.start_work(context);
                self.notify(PresenceEvent::Reincarnated(new));
            }
            ClusterEvent::Superseded { by } => self.notify(PresenceEvent::Superseded(by)),
            ClusterEvent::Incompatible => self.notify(PresenceEvent::Incompatible),
            // The core has handled these, and the wake-up after every event resumes sending.
            ClusterEvent::LinkWritable { .. }
            | ClusterEvent::Frame { .. }
            | ClusterEvent::Excluded(_)
            | ClusterEvent::PartlyLinked(_)
            | ClusterEvent::SeedsTried { .. }
            | ClusterEvent::MemberCrashed(_)
            | ClusterEvent::MemberExited(_)
            | ClusterEvent::MemberFenced(..)
            | ClusterEvent::ClockCompared
            | ClusterEvent::StrangerIgnored
            | ClusterEvent::Refused
            | ClusterEvent::Founding(_)
            | ClusterEvent::Identified(_)
            | ClusterEvent::Alone { .. } => {}
        }
    }

    fn remove_member(&mut self, member: Member, reason: GoneReason, context: &mut Context<Self>) {
        self.remove_link(member.origin());
        self.start_work(context);
        self.notify(PresenceEvent::Member {
            member,
            state: MemberState::Gone,
            reason: Some(reason),
        });
    }

    fn remove_link(&mut self, peer: Origin) {
        self.links.remove(&peer);
        self.shared().direct_writers.lock().remove(&peer);
    }

    /// Applies small frames under one lock acquisition: handing the lock over after each costs more
    /// than the frame.
    fn apply_frames(&self, from: Origin, frames: &[Bytes]) {
        let (mut frames, mut handled) = (frames.iter(), Ok::<_, CodecError>(true));
        let hook = self.shared().after_messages.get();
        while let Ok(true) = handled {
            handled = self.driver.drive_fair(|core| {
                let had_backlog = core.has_backlog();
                core.handle_backlog()?;
                while !(core.has_backlog() || had_backlog && hook.is_some())
                    && let Some(frame) = frames.next()
                {
                    core.handle_frame(from, frame)?;
                    core.drive_atomic();
                    if core.has_atomic_work() || hook.is_some() && wire::is_messages(frame) {
                        break;
                    }
                }
                Ok(core.has_backlog() || frames.len() > 0)
            });
            if let Some(hook) = hook {
                hook.0();
            }
        }
        if let Err(garbage) = handled
            && let Some(link) = self.links.get(&from)
        {
            let peer = link.peer();
            warn!(node = %self.node, peer = %peer.node, addr = %peer.addr, "closing the link with {}, which sent a frame that \
                cannot be decoded: {garbage}", peer.node);
            link.close(format!("a frame could not be decoded: {garbage}"));
        }
    }

    fn start_work(&mut self, context: &mut Context<Self>) {
        if !self.working {
            self.work(context);
        }
    }
}

impl Actor for PresenceActor {
    type Context = Context<Self>;

    fn started(&mut self, context: &mut Self::Context) {
        if let Some(events) = self.cluster.take() {
            let inbox = inbox::Inbox::new(events, Rc::clone(&self.has_unread_frames));
            context.add_stream(inbox.into_batches());
        }
        if let Some(mailbox) = self.mailbox.take() {
            context.add_stream(mailbox);
        }
        context.add_stream(futures::stream::unfold(
            Arc::clone(self.shared()),
            |shared| async {
                shared.wait_for_wake().await;
                Some((Woken, shared))
            },
        ));
        context.run_interval(TICK_INTERVAL, |actor, context| {
            actor.step(context, |actor, _| actor.shared().tick.notify_waiters());
        });
        self.schedule_gossip(context);
    }
}

/// The core may have something to send.
#[derive(Debug)]
struct Woken;

impl StreamHandler<Woken> for PresenceActor {
    fn handle(&mut self, _: Woken, context: &mut Self::Context) {
        self.flush(context);
    }
}

#[doc(hidden)]
impl StreamHandler<Vec<ClusterEvent>> for PresenceActor {
    fn handle(&mut self, events: Vec<ClusterEvent>, context: &mut Self::Context) {
        if events.iter().all(is_messages) {
            self.apply_events(events, context);
        } else {
            self.step(context, |actor, context| {
                actor.apply_events(events, context);
            });
        }
    }
}

fn is_messages(event: &ClusterEvent) -> bool {
    matches!(event, ClusterEvent::Frame { payload, .. } if wire::is_messages(payload))
}

fn is_small_frame(event: &ClusterEvent, peer: Origin) -> bool {
    matches!(event, ClusterEvent::Frame { from, payload, .. } if *from == peer && payload.len() < SMALL_FRAME_BYTES)
}
