//! Notifications about changed keys.
//!
//! All listeners of a prefix share one watch, so following 200 friends does not take 200 of the
//! node's `max_watches`. A listener learns only which names have changed, and reads them itself.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

use headcount_presence::{Error, Watch, WatchEvent};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::lease::NodeServices;

/// The queue of the node's watch. After an overflow, all listeners read all their names.
const WATCH_QUEUE: usize = 65_536;

/// An interest in some keys, each a common prefix and a *name*, until it is dropped.
pub(crate) struct Listener {
    pub(crate) services: Arc<NodeServices>,
    registry: Arc<Mutex<Registry>>,
    number: u64,
    names: Vec<Arc<str>>,
    inbox: Arc<Inbox>,
}

struct Inbox {
    /// The names that may have changed since the listener last read them.
    changed: Mutex<BTreeSet<Arc<str>>>,
    wakeups: watch::Sender<()>,
}

/// The listeners of a node.
#[derive(Default)]
struct Registry {
    by_name: BTreeMap<Arc<str>, BTreeMap<u64, Arc<Inbox>>>,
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
            let store = &services.store;
            let watch = store.watch_prefix_with_queue(prefix.as_bytes(), WATCH_QUEUE)?;
            let stop = CancellationToken::new();
            registry.task = Some(stop.clone().drop_guard());
            let weak = Arc::downgrade(&shared);
            services.threads.node.spawn(async move || {
                stop.run_until_cancelled(dispatch(watch, prefix, weak))
                    .await;
            });
        }
        let names: Vec<Arc<str>> = names.iter().map(|it| it.as_str().into()).collect();
        let inbox = Arc::new(Inbox {
            changed: Mutex::new(names.iter().cloned().collect()),
            wakeups: watch::Sender::new(()),
        });
        registry.last_number += 1;
        let number = registry.last_number;
        for name in &names {
            let inboxes = registry.by_name.entry(Arc::clone(name)).or_default();
            inboxes.insert(number, Arc::clone(&inbox));
        }
        drop(registry);
        Ok(Self {
            services: Arc::clone(services),
            registry: shared,
            number,
            names,
            inbox,
        })
    }

    /// Takes a name that may have changed.
    pub(crate) fn take_changed(&self) -> Option<Arc<str>> {
        self.inbox.changed.lock().pop_first()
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
        let by_name = &mut self.registry.lock().by_name;
        for name in &self.names {
            if let Some(inboxes) = by_name.get_mut(name) {
                inboxes.remove(&self.number);
                if inboxes.is_empty() {
                    by_name.remove(name);
                }
            }
        }
    }
}

async fn dispatch(mut watch: Watch, prefix: &str, registry: Weak<Mutex<Registry>>) {
    while let Some(event) = watch.recv().await
        && let Some(registry) = registry.upgrade()
    {
        let by_name = &registry.lock().by_name;
        if let WatchEvent::Change(change) = event {
            let name = str::from_utf8(&change.key[prefix.len()..]).ok();
            name.and_then(|name| by_name.get_key_value(name))
                .into_iter()
                .for_each(notify);
        } else {
            by_name.iter().for_each(notify);
        }
    }
}

fn notify((name, inboxes): (&Arc<str>, &BTreeMap<u64, Arc<Inbox>>)) {
    for inbox in inboxes.values() {
        inbox.changed.lock().insert(Arc::clone(name));
        inbox.wakeups.send_replace(());
    }
}
