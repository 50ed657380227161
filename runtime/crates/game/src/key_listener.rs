//! Notifications about changed keys.
//!
//! All listeners of a prefix share one watch, so 200 waiting players do not take 200 of the node's
//! `max_watches`. A listener learns only that one of its names has changed, and reads them itself.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

use headcount_locks::store::Store;
use headcount_presence::internal::Blob;
use headcount_presence::{Error, WatchEvent};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::services::NodeServices;

/// The queue of the node's watch. After an overflow, all listeners read all their names.
const WATCH_QUEUE: usize = 65_536;

/// An interest in some keys, each a common prefix and a *name*, until it is dropped.
pub(crate) struct Listener {
    pub(crate) services: Arc<NodeServices>,
    registry: Arc<Mutex<Registry>>,
    number: u64,
    names: Box<[Blob]>,
    wakeups: watch::Sender<()>,
}

/// The listeners of a node.
#[derive(Default)]
struct Registry {
    /// Names and the numbers of their listeners. One set takes less memory than a collection for
    /// each name.
    names: BTreeSet<(Blob, u64)>,
    wakeups: BTreeMap<u64, watch::Sender<()>>,
    last_number: u64,
    /// Ends the watch with the last listener.
    task: Option<DropGuard>,
}

impl Listener {
    pub(crate) fn open(
        services: &Arc<NodeServices>,
        prefix: &'static str,
        names: &[String],
    ) -> Result<Self, Error> {
        if services.leaving.is_cancelled() {
            return Err(Error::Closed);
        }
        let shared = services.shared_instance(prefix, Mutex::<Registry>::default);
        let mut registry = shared.lock();
        if registry.task.is_none() {
            let dispatching = dispatch(&services.store, prefix, Arc::downgrade(&shared))?;
            let stop = CancellationToken::new();
            registry.task = Some(stop.clone().drop_guard());
            services.threads.node.spawn(async move || {
                stop.run_until_cancelled(dispatching).await;
            });
        }
        let names: Box<[Blob]> = names.iter().map(|it| it.as_bytes().into()).collect();
        let wakeups = watch::Sender::new(());
        registry.last_number += 1;
        let number = registry.last_number;
        registry.wakeups.insert(number, wakeups.clone());
        (registry.names).extend(names.iter().map(|name| (name.clone(), number)));
        drop(registry);
        Ok(Self {
            services: Arc::clone(services),
            registry: shared,
            number,
            names,
            wakeups,
        })
    }

    /// Returns a future that completes at the first change after this call, or when the node
    /// leaves or stops.
    pub(crate) fn next_change(&self) -> impl Future<Output = ()> {
        let mut wakeups = self.wakeups.subscribe();
        async move {
            let leaving = &self.services.leaving;
            leaving.run_until_cancelled(wakeups.changed()).await;
        }
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        let mut registry = self.registry.lock();
        registry.wakeups.remove(&self.number);
        for name in std::mem::take(&mut self.names) {
            registry.names.remove(&(name, self.number));
        }
    }
}

impl Registry {
    fn listeners_of(&self, name: &Blob) -> impl Iterator<Item = &(Blob, u64)> + use<'_> {
        self.names
            .range((name.clone(), 0)..=(name.clone(), u64::MAX))
    }

    /// Notifies the listeners of a name, or with `None` of all names.
    fn notify(&self, name: Option<&Blob>) {
        let notify = |(_, number): &(Blob, u64)| self.wakeups[number].send_replace(());
        match name {
            Some(name) => self.listeners_of(name).for_each(notify),
            None => self.names.iter().for_each(notify),
        }
    }
}

/// Starts to watch a prefix. Returns the task that notifies its listeners.
fn dispatch(
    store: &Store,
    prefix: &'static str,
    registry: Weak<Mutex<Registry>>,
) -> Result<impl Future<Output = ()> + use<>, Error> {
    let notify = move |name: Option<&Blob>| {
        if let Some(registry) = registry.upgrade() {
            registry.lock().notify(name);
        }
    };
    let mut watch = store.watch_prefix_with_queue(prefix.as_bytes(), WATCH_QUEUE)?;
    Ok(async move {
        while let Some(event) = watch.recv().await {
            if let WatchEvent::Change(change) = event {
                notify(Some(&change.key[prefix.len()..].into()));
            } else {
                notify(None);
            }
        }
    })
}
