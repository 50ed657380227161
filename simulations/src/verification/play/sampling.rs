//! Node sampling: the state that a node reports, and the visible contents of the plan's keys.
//!
//! Sampling takes no virtual time and changes nothing.

use std::collections::BTreeSet;

use futures::FutureExt;
use headcount::node::Stats;
use headcount::presence::Type;
use headcount::{ClusterPresence, Error, Presence};
use headcount_cluster::WallMs;
use headcount_presence::protocol::State;
use headcount_presence::types::reserved_keys::{IDENTITY_KEY, PERSISTENT_NODES_KEY};

use super::final_requests;
use crate::shared::plan::commands;
use crate::shared::plan::{ClientRequest, Event, HandleKind, Plan};
use crate::shared::stage::NodeProbe;
use crate::verification::history::{
    KeyContents, Keys as ByKey, NodeSample, PRESENCE_PREFIX, Vector,
};

/// The keys that a plan's clients use.
pub(super) struct PlanKeys {
    /// The keys that receive ephemeral entries.
    pub(super) owned: BTreeSet<String>,
    /// All keys.
    pub(super) all: BTreeSet<String>,
}

impl PlanKeys {
    pub(super) fn of(plan: &Plan) -> Self {
        let mut keys = Self {
            owned: BTreeSet::new(),
            all: BTreeSet::new(),
        };
        let planned = plan.steps.iter().filter_map(|step| match &step.event {
            Event::Ask { ask: request, .. } => Some(request.clone()),
            Event::Fault(_) => None,
        });
        let closing = (0..plan.nodes)
            .flat_map(final_requests::for_node)
            .map(|(_, _, request)| request);
        for request in planned.chain(closing) {
            match &request {
                ClientRequest::CompareAndSet { key, .. } | ClientRequest::Watch { key } => {
                    keys.all.insert(key.clone());
                }
                ClientRequest::Track { topic, .. } | ClientRequest::Follow { topic } => {
                    keys.all.insert(presence_key(topic));
                }
                ClientRequest::Command { .. }
                | ClientRequest::Untrack
                | ClientRequest::Subscribe { .. }
                | ClientRequest::Unsubscribe { .. }
                | ClientRequest::SubscribePattern { .. }
                | ClientRequest::UnsubscribePattern { .. }
                | ClientRequest::Dawdle
                | ClientRequest::Listen
                | ClientRequest::EndSession
                | ClientRequest::GiveUp => {}
            }
            let (ClientRequest::Command { via, .. }, Some(command)) =
                (&request, commands::parse(&request))
            else {
                continue;
            };
            for key in commands::keys(&command) {
                let key = String::from_utf8_lossy(&key).into_owned();
                if let HandleKind::Node | HandleKind::Session = via {
                    keys.owned.insert(key.clone());
                }
                keys.all.insert(key);
            }
        }
        keys
    }
}

/// The key that stores a topic's presences.
pub(super) fn presence_key(topic: &str) -> String {
    format!("{PRESENCE_PREFIX}{topic}")
}

/// A node's version vector.
fn vector(state: &State) -> Vector {
    state.vector().dots
}

/// The last sequence numbers of the origins that a node has forgotten.
fn forgotten(state: &State) -> Vector {
    state.forgotten().dots
}

/// A node's version vector, including forgotten origins.
pub(super) fn full_vector(state: &State) -> Vector {
    let mut known = vector(state);
    known.extend(forgotten(state));
    known
}

/// Samples a node. Unchanged parts are shared with `before`.
pub(super) fn sample_node(
    probe: &NodeProbe,
    keys: &BTreeSet<String>,
    before: Option<&NodeSample>,
) -> NodeSample {
    let mut linked: Vec<_> = probe
        .linked
        .iter()
        .map(headcount::membership::Member::origin)
        .collect();
    linked.sort_unstable();
    let keys = read_keys(&probe.presence, keys, before.map(|before| &before.keys));
    let topics = poll_ready(probe.presence.channels(None)).unwrap_or_default();
    probe.presence.shared().read(|state, _| NodeSample {
        origin: probe.me.origin(),
        ready: probe.ready,
        paused: probe.paused,
        loading: state.is_loading(),
        members: probe
            .members
            .iter()
            .map(|(member, state)| (member.origin(), *state))
            .collect(),
        suspicions: state.suspicions(),
        linked,
        digest: digest(state, before),
        changes: state.changes(),
        vector: vector(state),
        forgotten: forgotten(state),
        held: state.is_gc_held(),
        expects_strangers: state.has_unknown_nodes(),
        stats: stats(state),
        dropped_for: state
            .messages_dropped_for_peers()
            .filter(|(_, dropped)| *dropped > 0)
            .collect(),
        dropped_of: state.messages_dropped_from_peers().collect(),
        keys,
        topics,
    })
}

/// A node's statistics, excluding the internal keys that no client wrote.
fn stats(state: &State) -> Stats {
    let mut counts = state.stats();
    counts.keys -= state
        .exists(&[PERSISTENT_NODES_KEY, IDENTITY_KEY], WallMs(0))
        .unwrap_or(0);
    counts
}

/// A hash of the node's entries. Computing it visits every entry, so the previous hash is reused if
/// nothing changed.
fn digest(state: &State, before: Option<&NodeSample>) -> u64 {
    let same = before
        .filter(|before| before.origin == state.origin() && before.changes == state.changes());
    same.map_or_else(|| state.digest(), |before| before.digest)
}

/// Reads the visible contents of some keys.
fn read_keys(presence: &ClusterPresence, keys: &BTreeSet<String>, before: Option<&ByKey>) -> ByKey {
    let same = before.filter(|before| {
        before.len() == keys.len()
            && before
                .iter()
                .zip(keys)
                .all(|((of, contents), key)| of == key && *contents == read_key(presence, key))
    });
    same.cloned().unwrap_or_else(|| {
        keys.iter()
            .map(|key| (key.clone(), read_key(presence, key)))
            .collect()
    })
}

/// Reads the visible contents of a key.
fn read_key(presence: &ClusterPresence, key: &str) -> KeyContents {
    match poll_ready(presence.get(key)) {
        Ok(Some(value)) => KeyContents::Value(value),
        Err(Error::WrongType { found, .. }) => read_collection(presence, key, found),
        // A closed node has no visible keys.
        Ok(None) | Err(_) => KeyContents::Missing,
    }
}

fn read_collection(presence: &ClusterPresence, key: &str, found: Type) -> KeyContents {
    match found {
        Type::String => KeyContents::Missing,
        Type::Set => KeyContents::Set(sorted(
            poll_ready(presence.smembers(key)).map(|members| members.iter().cloned().collect()),
        )),
        Type::Hash => KeyContents::Hash(sorted(poll_ready(presence.hgetall(key)))),
        Type::List => {
            KeyContents::List(poll_ready(presence.lrange(key, 0, -1)).unwrap_or_default())
        }
    }
}

fn sorted<T: Ord>(found: Result<Vec<T>, Error>) -> Vec<T> {
    let mut found = found.unwrap_or_default();
    found.sort_unstable();
    found
}

fn poll_ready<T>(future: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    future
        .now_or_never()
        .expect("local reads complete immediately")
}
