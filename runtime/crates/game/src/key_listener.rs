//! Notifications about changed keys.
//!
//! All listeners of a prefix share one watch, so following 200 friends does not take 200 of the
//! node's `max_watches`. A listener learns only which names have changed, and reads them itself.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

use futures::FutureExt as _;
use futures::future::BoxFuture;
use headcount_locks::store::Store;
use headcount_presence::internal::{Blob, LOGIN_PREFIX};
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
    /// Sorted, without repetitions.
    names: Box<[Blob]>,
    inbox: Arc<Inbox>,
}

struct Inbox {
    /// The names that may have changed since the listener last read them.
    changed: Mutex<BTreeSet<Blob>>,
    wakeups: watch::Sender<()>,
}

/// The listeners of a node.
#[derive(Default)]
struct Registry {
    /// Names and the numbers of their listeners. One set takes less memory than a collection for
    /// each name.
    names: BTreeSet<(Blob, u64)>,
    inboxes: BTreeMap<u64, Arc<Inbox>>,
    last_number: u64,
    /// Ends the watch with the last listener.
    task: Option<DropGuard>,
}

impl Listener {
    /// Initially, all the names count as changed.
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
        let names: BTreeSet<Blob> = names.iter().map(|it| registry.shared_name(it)).collect();
        let inbox = Arc::new(Inbox {
            changed: Mutex::new(names.clone()),
            wakeups: watch::Sender::new(()),
        });
        registry.last_number += 1;
        let number = registry.last_number;
        registry.inboxes.insert(number, Arc::clone(&inbox));
        (registry.names).extend(names.iter().map(|name| (name.clone(), number)));
        drop(registry);
        Ok(Self {
            services: Arc::clone(services),
            registry: shared,
            number,
            names: names.into_iter().collect(),
            inbox,
        })
    }

    /// The number of different names.
    pub(crate) fn len(&self) -> usize {
        self.names.len()
    }

    /// Takes a name that may have changed. Returns it with its position, which is below `len`.
    pub(crate) fn take_changed(&self) -> Option<(usize, String)> {
        let name = self.inbox.changed.lock().pop_first()?;
        let position = self.names.partition_point(|it| *it < name);
        Some((position, String::from_utf8_lossy(&name).into_owned()))
    }

    /// Returns a future that completes at the first change after this call, or when the node
    /// leaves or stops.
    pub(crate) fn next_change(&self) -> impl Future<Output = ()> {
        let mut wakeups = self.inbox.wakeups.subscribe();
        async move {
            let leaving = &self.services.leaving;
            leaving.run_until_cancelled(wakeups.changed()).await;
        }
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        let mut registry = self.registry.lock();
        registry.inboxes.remove(&self.number);
        for name in std::mem::take(&mut self.names) {
            registry.names.remove(&(name, self.number));
        }
    }
}

impl Registry {
    /// A name that shares its memory with that of other listeners.
    fn shared_name(&self, name: &str) -> Blob {
        let name = Blob::from(name.as_bytes());
        let known = self.listeners_of(&name).next();
        known.map_or(name, |(known, _)| known.clone())
    }

    fn listeners_of(&self, name: &Blob) -> impl Iterator<Item = &(Blob, u64)> + use<'_> {
        self.names
            .range((name.clone(), 0)..=(name.clone(), u64::MAX))
    }

    /// Notifies the listeners of a name, or with `None` of all names.
    fn notify(&self, name: Option<&Blob>) {
        let notify = |(name, number): &(Blob, u64)| {
            let inbox = &self.inboxes[number];
            inbox.changed.lock().insert(name.clone());
            inbox.wakeups.send_replace(());
        };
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
) -> Result<BoxFuture<'static, ()>, Error> {
    let notify = move |name: Option<&Blob>| {
        if let Some(registry) = registry.upgrade() {
            registry.lock().notify(name);
        }
    };
    if prefix == LOGIN_PREFIX {
        return Ok(store.watch_logins()?.for_each(notify).boxed());
    }
    let mut watch = store.watch_prefix_with_queue(prefix.as_bytes(), WATCH_QUEUE)?;
    Ok(Box::pin(async move {
        while let Some(event) = watch.recv().await {
            if let WatchEvent::Change(change) = event {
                notify(Some(&change.key[prefix.len()..].into()));
            } else {
                notify(None);
            }
        }
    }))
}
