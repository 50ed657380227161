//! Registry of a node's open namespaces.
//!
//! Invariant: a name has at most one [`Namespace`], until that one's request handlers are
//! unregistered. No caller holds a lock while it waits, so one that stops polling delays nobody.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use headcount_cluster::NodeId;
use headcount_rpc::Dispatcher;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::directory::DirectoryStore;
use super::namespace::{Namespace, normalize_name};
use super::{Rooms, RoomsError};
use crate::application::Application;

/// A node's namespaces, by qualified name.
#[derive(Debug, Default)]
pub struct Namespaces(Mutex<BTreeMap<String, Entry>>);

#[derive(Debug)]
struct Entry {
    namespace: Weak<Namespace>,
    /// Closes when the namespace's destructor has run, which is later than `namespace` dies.
    dropped: watch::Receiver<()>,
}

impl Namespaces {
    /// Returns a handle to a namespace, opening the namespace unless an earlier handle still
    /// exists.
    pub async fn open(
        &self,
        application: &Application,
        name: &str,
        me: NodeId,
        store: DirectoryStore,
        dispatcher: &Arc<Dispatcher>,
    ) -> Result<Rooms, RoomsError> {
        let name = application.qualify(&normalize_name(name)?);
        let namespace = loop {
            let mut dropped = {
                let mut entries = self.0.lock();
                entries.retain(|_, entry| entry.dropped.has_changed().is_ok());
                let Some(entry) = entries.get(&name) else {
                    let (on_drop, dropped) = watch::channel(());
                    let created = Namespace::new(&name, me, store, dispatcher, on_drop);
                    let namespace = Arc::downgrade(&created);
                    entries.insert(name, Entry { namespace, dropped });
                    break created;
                };
                match entry.namespace.upgrade() {
                    Some(namespace) => break namespace,
                    None => entry.dropped.clone(),
                }
            };
            let _ = dropped.changed().await;
        };
        namespace.serve().await?;
        Ok(Rooms::new(namespace))
    }
}
