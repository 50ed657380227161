//! The event queue: one bounded channel that delivers events to the layer above in a total order.
//!
//! Link readers wait while the channel is full, which applies TCP backpressure to the sender. The
//! tasks that maintain the cluster must not wait for the layer above, so their events go into a
//! backlog in front of the channel. Invariant: no event overtakes the backlog, so events are
//! delivered in the order in which they occurred. The backlog stays short because the tasks that
//! could fill it wait for [`EventSender::drained`] first.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;

use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{Notify, mpsc};

use crate::event::ClusterEvent;
use crate::primitives::knobs::Knob;
use crate::primitives::limits::MAX_QUEUED_EVENTS;

#[derive(Debug)]
pub(crate) struct EventSender {
    events: mpsc::Sender<ClusterEvent>,
    backlog: RefCell<VecDeque<ClusterEvent>>,
    backlog_filled: Notify,
    backlog_drained: Notify,
    is_muted: Cell<bool>,
    muted: Notify,
}

impl EventSender {
    pub(crate) fn new() -> (Self, mpsc::Receiver<ClusterEvent>) {
        let (events, receiver) = mpsc::channel(Knob::QueuedEvents.cap(MAX_QUEUED_EVENTS));
        let sender = Self {
            events,
            backlog: RefCell::default(),
            backlog_filled: Notify::new(),
            backlog_drained: Notify::new(),
            is_muted: Cell::new(false),
            muted: Notify::new(),
        };
        (sender, receiver)
    }

    /// Emits an event without waiting.
    pub(crate) fn emit(&self, event: ClusterEvent) {
        if self.is_muted.get() {
            return;
        }
        let mut backlog = self.backlog.borrow_mut();
        if !backlog.is_empty() {
            backlog.push_back(event);
            return;
        }
        match self.events.try_send(event) {
            Ok(()) | Err(TrySendError::Closed(_)) => {}
            Err(TrySendError::Full(event)) => {
                backlog.push_back(event);
                self.backlog_filled.notify_one();
            }
        }
    }

    /// Emits an event, waiting for capacity.
    pub(crate) async fn send(&self, mut event: ClusterEvent) {
        loop {
            if !self.backlog.borrow().is_empty() {
                self.drained().await;
            }
            if self.is_muted.get() {
                return;
            }
            match self.events.try_send(event) {
                Ok(()) | Err(TrySendError::Closed(_)) => return,
                Err(TrySendError::Full(refused)) => event = refused,
            }
            let muted = self.muted.notified();
            tokio::select! {
                biased;
                () = muted => return,
                permit = self.events.reserve() => match permit {
                    Ok(permit) if self.backlog.borrow().is_empty() => {
                        permit.send(event);
                        return;
                    }
                    Ok(_) => {}
                    Err(_) => return,
                },
            }
        }
    }

    /// Moves the backlog into the channel. Never returns.
    pub(crate) async fn pump(&self) {
        loop {
            self.backlog_filled.notified().await;
            while !self.backlog.borrow().is_empty() {
                let permit = self.events.reserve().await;
                let event = self.backlog.borrow_mut().pop_front();
                if let (Ok(permit), Some(event)) = (permit, event) {
                    permit.send(event);
                }
            }
            self.backlog_drained.notify_waiters();
        }
    }

    /// Resolves once there is no backlog.
    pub(crate) async fn drained(&self) {
        loop {
            let drained = self.backlog_drained.notified();
            if self.backlog.borrow().is_empty() {
                return;
            }
            drained.await;
        }
    }

    /// Discards the backlog and all later events, so that a graceful leave can finish without a
    /// consumer.
    pub(crate) fn mute(&self) {
        self.is_muted.set(true);
        self.backlog.borrow_mut().clear();
        self.muted.notify_waiters();
        self.backlog_drained.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use bytes::Bytes;

    use super::*;
    use crate::link::Class;
    use crate::primitives::id::Origin;

    fn frame(n: usize) -> ClusterEvent {
        ClusterEvent::Frame {
            from: Origin(0),
            class: Class::Stream,
            payload: Bytes::from(n.to_string()),
        }
    }

    #[tokio::test]
    async fn nothing_overtakes_the_backlog_and_nothing_is_lost() {
        let (sender, mut receiver) = EventSender::new();
        let sender = Rc::new(sender);
        let local = tokio::task::LocalSet::new();
        local
            .run_until(async move {
                let pump = Rc::clone(&sender);
                tokio::task::spawn_local(async move { pump.pump().await });
                let count = MAX_QUEUED_EVENTS + 100;
                let producer = Rc::clone(&sender);
                tokio::task::spawn_local(async move {
                    for n in 0..count {
                        producer.emit(frame(n));
                    }
                    for n in count..2 * count {
                        producer.send(frame(n)).await;
                    }
                });
                for n in 0..2 * count {
                    let Some(ClusterEvent::Frame { payload, .. }) = receiver.recv().await else {
                        panic!("only frames were sent");
                    };
                    assert_eq!(payload, n.to_string());
                }
            })
            .await;
    }

    #[tokio::test]
    async fn muting_releases_a_waiting_sender() {
        let (sender, _receiver) = EventSender::new();
        for n in 0..MAX_QUEUED_EVENTS {
            sender.send(frame(n)).await;
        }
        let ((), ()) = tokio::join!(biased; sender.send(frame(0)), async { sender.mute() });
    }
}
