//! Notifications about changed accounts.
//!
//! All listeners of a node share one watch, so following 200 friends does not take 200 of the
//! node's `max_watches`. A listener learns only which accounts have changed, and reads them itself.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

use headcount_presence::{Error, Watch, WatchEvent};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::KEY_PREFIX;
use crate::lease::NodeServices;

/// The queue of the node's watch. After an overflow, all listeners read all their accounts.
const WATCH_QUEUE: usize = 65_536;

/// An interest in some accounts, until it is dropped.
pub(super) struct Listener {
    pub(super) services: Arc<NodeServices>,
    registry: Arc<Mutex<Registry>>,
    number: u64,
    accounts: Vec<Arc<str>>,
    inbox: Arc<Inbox>,
}

struct Inbox {
    /// The accounts that may have changed since the listener last read them.
    changed: Mutex<BTreeSet<Arc<str>>>,
    wakeups: watch::Sender<()>,
}

/// The listeners of a node.
#[derive(Default)]
struct Registry {
    by_account: BTreeMap<Arc<str>, BTreeMap<u64, Arc<Inbox>>>,
    last_number: u64,
    /// Ends the watch with the last listener.
    task: Option<DropGuard>,
}

impl Listener {
    /// Initially, all the accounts count as changed.
    pub(super) fn open(services: &Arc<NodeServices>, accounts: &[String]) -> Result<Self, Error> {
        if services.leaving.is_cancelled() {
            return Err(Error::Closed);
        }
        let shared = services.shared_instance("", Mutex::<Registry>::default);
        let mut registry = shared.lock();
        if registry.task.is_none() {
            let presence = &services.presence;
            let watch = presence.watch_prefix_with_queue(KEY_PREFIX.as_bytes(), WATCH_QUEUE)?;
            let stop = CancellationToken::new();
            registry.task = Some(stop.clone().drop_guard());
            let weak = Arc::downgrade(&shared);
            services.threads.node.spawn(async move || {
                stop.run_until_cancelled(dispatch(watch, weak)).await;
            });
        }
        let accounts: Vec<Arc<str>> = accounts.iter().map(|it| it.as_str().into()).collect();
        let inbox = Arc::new(Inbox {
            changed: Mutex::new(accounts.iter().cloned().collect()),
            wakeups: watch::Sender::new(()),
        });
        registry.last_number += 1;
        let number = registry.last_number;
        for account in &accounts {
            let inboxes = registry.by_account.entry(Arc::clone(account)).or_default();
            inboxes.insert(number, Arc::clone(&inbox));
        }
        drop(registry);
        Ok(Self {
            services: Arc::clone(services),
            registry: shared,
            number,
            accounts,
            inbox,
        })
    }

    /// Takes an account that may have changed.
    pub(super) fn take_changed(&self) -> Option<Arc<str>> {
        self.inbox.changed.lock().pop_first()
    }

    /// Returns a future that completes at the first change after this call, or when the node
    /// leaves or stops.
    pub(super) fn next_change(&self) -> impl Future<Output = ()> {
        let mut wakeups = self.inbox.wakeups.subscribe();
        async move {
            let leaving = &self.services.leaving;
            leaving.run_until_cancelled(wakeups.changed()).await;
        }
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        let by_account = &mut self.registry.lock().by_account;
        for account in &self.accounts {
            if let Some(inboxes) = by_account.get_mut(account) {
                inboxes.remove(&self.number);
                if inboxes.is_empty() {
                    by_account.remove(account);
                }
            }
        }
    }
}

async fn dispatch(mut watch: Watch, registry: Weak<Mutex<Registry>>) {
    while let Some(event) = watch.recv().await
        && let Some(registry) = registry.upgrade()
    {
        let by_account = &registry.lock().by_account;
        if let WatchEvent::Change(change) = event {
            let account = str::from_utf8(&change.key[KEY_PREFIX.len()..]).ok();
            account
                .and_then(|account| by_account.get_key_value(account))
                .into_iter()
                .for_each(notify);
        } else {
            by_account.iter().for_each(notify);
        }
    }
}

fn notify((account, inboxes): (&Arc<str>, &BTreeMap<u64, Arc<Inbox>>)) {
    for inbox in inboxes.values() {
        inbox.changed.lock().insert(Arc::clone(account));
        inbox.wakeups.send_replace(());
    }
}
