//! Lifecycle messages, with which a node prepares its state and takes it out of service.
//!
//! They have a mailbox of their own, so they never wait behind an application's messages.

use std::sync::Arc;

use actix::{Addr, Context, Handler, Message};
use tokio::sync::oneshot;

use super::PresenceActor;
use crate::api::handle::Shared;

/// The node's handle to its presence actor. It does not keep the actor running.
#[derive(Debug)]
pub struct ActorHandle {
    /// The address for applications.
    pub address: Addr<PresenceActor>,
    pub(super) lifecycle: Addr<PresenceActor>,
    pub(super) shared: Arc<Shared>,
}

impl ActorHandle {
    /// Returns a test of whether the applications' messages so far have left the mailbox.
    pub fn mark_mailbox(&self) -> impl Fn() -> bool + use<> {
        let (sender, receiver) = oneshot::channel();
        self.address.do_send(Marker { _queued: receiver });
        move || sender.is_closed()
    }

    /// Stops serving requests. Returns the interest version that peers will confirm, unless the actor
    /// has stopped.
    pub async fn withdraw(&self) -> Option<u64> {
        self.lifecycle.send(Withdraw).await.ok()
    }

    /// Rejects new atomic commands. Returns whether no earlier one can still get a reply.
    pub async fn drain(&self) -> bool {
        self.lifecycle.send(Drain).await.unwrap_or(true)
    }

    /// Rejects all commands, also those that wait for readiness, and ends subscriptions and watches.
    pub async fn close(&self) {
        if self.lifecycle.send(Close).await.is_err() {
            self.close_now();
        }
    }

    /// The same without the actor, which must not answer another frame once its node is killed.
    pub fn close_now(&self) {
        drop(self.shared.write(|state, _| state.close()));
        self.shared.release_calls();
    }

    /// Ends the rule by which sorted sets stored by release 0.1.3 are read. The node must be ready.
    pub async fn end_legacy_sorted_sets(&self) {
        _ = self.lifecycle.send(EndLegacySortedSets).await;
    }

    /// Changes `max_memory_bytes`.
    pub async fn set_memory_limit(&self, bytes: usize) {
        _ = self.lifecycle.send(SetMemoryLimit(bytes)).await;
    }
}

/// The only one of these messages that goes through the applications' mailbox.
#[derive(Message)]
#[rtype(result = "()")]
struct Marker {
    _queued: oneshot::Receiver<()>,
}

impl Handler<Marker> for PresenceActor {
    type Result = ();

    fn handle(&mut self, _: Marker, _: &mut Context<Self>) {}
}

#[derive(Message)]
#[rtype(result = "u64")]
struct Withdraw;

impl Handler<Withdraw> for PresenceActor {
    type Result = u64;

    fn handle(&mut self, _: Withdraw, _: &mut Context<Self>) -> u64 {
        (self.driver).drive_topics(|core| core.unregister_all_receivers())
    }
}

#[derive(Message)]
#[rtype(result = "bool")]
struct Drain;

impl Handler<Drain> for PresenceActor {
    type Result = bool;

    fn handle(&mut self, _: Drain, _: &mut Context<Self>) -> bool {
        self.driver.drive(|core| core.drain_calls())
    }
}

#[derive(Message)]
#[rtype(result = "()")]
struct Close;

impl Handler<Close> for PresenceActor {
    type Result = ();

    fn handle(&mut self, _: Close, _: &mut Context<Self>) {
        // Ending the subscriptions takes long, so they are dropped after the lock is released.
        drop(self.driver.drive(|core| core.close()));
        self.shared().release_calls();
    }
}

#[derive(Message)]
#[rtype(result = "()")]
struct EndLegacySortedSets;

impl Handler<EndLegacySortedSets> for PresenceActor {
    type Result = ();

    fn handle(&mut self, _: EndLegacySortedSets, _: &mut Context<Self>) {
        self.driver.drive(|core| core.end_legacy_sorted_sets());
    }
}

#[derive(Message)]
#[rtype(result = "()")]
struct SetMemoryLimit(usize);

impl Handler<SetMemoryLimit> for PresenceActor {
    type Result = ();

    fn handle(&mut self, SetMemoryLimit(bytes): SetMemoryLimit, _: &mut Context<Self>) {
        self.driver.drive(|core| core.set_memory_limit(bytes));
    }
}
