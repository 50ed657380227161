//! Keyspace notifications for the commands of Redis clients.
//!
//! A handler reports each change after making it. Only the node that ran the handler publishes, so
//! each event is published once in the cluster. The core publishes `expired` itself.

use std::collections::BTreeSet;

use crate::ServerState;
use crate::commands::prelude::{Args, CommandSpec};
pub(crate) use crate::store::NotificationFlags as Class;
use crate::store::{Blob, Reader, Writer};

/// A kind of change, under its name in Redis.
#[derive(Clone, Copy)]
pub(crate) struct Event {
    class: Class,
    name: &'static str,
    if_deleted: IfDeleted,
}

/// What is published if the change has deleted the key.
#[derive(Clone, Copy, PartialEq, Eq)]
enum IfDeleted {
    Event,
    EventAndDel,
    Del,
}

impl Event {
    pub(crate) const DEL: Self = Self::new(Class::GENERIC, "del");

    /// A new deadline. One in the past deletes the key.
    pub(crate) const EXPIRE: Self = Self {
        if_deleted: IfDeleted::Del,
        ..Self::new(Class::GENERIC, "expire")
    };

    pub(crate) const fn new(class: Class, name: &'static str) -> Self {
        Self {
            class,
            name,
            if_deleted: IfDeleted::Event,
        }
    }

    /// The removal of entries, which `del` follows if they were the last.
    pub(crate) const fn removal(class: Class, name: &'static str) -> Self {
        Self {
            if_deleted: IfDeleted::EventAndDel,
            ..Self::new(class, name)
        }
    }
}

/// Publishes the events of one command, with `new` before the first one on a key that it created.
#[derive(Default)]
pub(crate) struct Notifier {
    /// The keys for which `new` is still due.
    /// `None` is cheaper to drop than an empty set.
    missing: Option<BTreeSet<Blob>>,
}

impl Notifier {
    /// Tracks the keys of a command that is about to run.
    #[inline]
    pub(crate) fn for_command(store: Reader<'_>, command: &CommandSpec, args: Args<'_>) -> Self {
        let mut notifier = Self::default();
        if store.notification_flags().contains(Class::NEW_KEY) {
            notifier.track_keys(store, command, args);
        }
        notifier
    }

    #[cold]
    fn track_keys(&mut self, store: Reader<'_>, command: &CommandSpec, args: Args<'_>) {
        (command.key_indexes(args)).for_each(|index| self.track(store, args[index]));
    }

    /// Must be called for each key that the command may create, before it does so.
    pub(crate) fn track(&mut self, store: Reader<'_>, key: &[u8]) {
        if store.notification_flags().contains(Class::NEW_KEY) && !store.contains(key) {
            self.track_replaced(key);
        }
    }

    #[inline]
    pub(crate) fn notify(&mut self, store: &mut Writer<'_>, events: &[Event], key: &[u8]) {
        if !events.is_empty() && !store.notification_flags().is_empty() {
            self.publish(store, events, key);
        }
    }

    /// Like [`notify`](Self::notify), in the deferred part of a command.
    pub(crate) fn notify_unlocked(&mut self, server: &ServerState, events: &[Event], key: &[u8]) {
        let store = &server.store;
        if !events.is_empty() && !store.read(|store| store.notification_flags().is_empty()) {
            store.write_and_send(|store| self.publish(store, events, key));
        }
    }

    /// Makes a key count as missing. Redis reports one that `RENAME` or `COPY` replaces as new.
    pub(crate) fn track_replaced(&mut self, key: &[u8]) {
        self.missing.get_or_insert_default().insert(key.into());
    }

    /// Publishes `new` if the key was missing. The command must have written to it.
    pub(crate) fn notify_if_new(&mut self, store: &mut Writer<'_>, key: &[u8]) {
        if self
            .missing
            .as_mut()
            .is_some_and(|it| it.remove(&Blob::from(key)))
        {
            store.notify_keyspace_event(Class::NEW_KEY, "new", key);
        }
    }

    #[cold]
    fn publish(&mut self, store: &mut Writer<'_>, events: &[Event], key: &[u8]) {
        self.notify_if_new(store, key);
        for event in events {
            let is_deleted = event.if_deleted != IfDeleted::Event && !store.contains(key);
            if !is_deleted || event.if_deleted == IfDeleted::EventAndDel {
                store.notify_keyspace_event(event.class, event.name, key);
            }
            if is_deleted {
                store.notify_keyspace_event(Event::DEL.class, Event::DEL.name, key);
            }
        }
    }
}

impl ServerState {
    /// Publishes the events of a deferred command that creates no key.
    pub(crate) fn notify(&self, events: &[Event], key: &[u8]) {
        Notifier::default().notify_unlocked(self, events, key);
    }
}
