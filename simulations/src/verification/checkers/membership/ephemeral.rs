//! Ephemeral entries that clients added: their owners, and whether they should still exist.
//!
//! Set members and hash values are covered. A member written by one command has one owner, and must
//! be invisible once that owner ends. A member added by several commands has an entry for each, and
//! is visible while any of the owners lives. A value that was written twice is excluded. An owner
//! keeps its entries when it takes a new incarnation, except those of its Redis clients.

use std::collections::BTreeMap;

use bytes::Bytes;
use headcount::Command;
use headcount::membership::MemberState;
use headcount_cluster::Origin;

use crate::shared::plan::commands;
use crate::shared::plan::{ClientRequest, FIRST_REDIS_CLIENT, HandleKind};
use crate::verification::history::{History, KeyContents, Keys, NodeSample, RequestRecord};

/// An entry as readers see it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct VisibleEntry {
    pub(crate) key: String,
    /// The member, or the field.
    pub(crate) name: Bytes,
    /// The field's value.
    pub(crate) value: Option<Bytes>,
}

/// An ephemeral entry and its history.
#[derive(Debug)]
pub(crate) struct EphemeralEntry<'a> {
    pub(crate) entry: VisibleEntry,
    /// The request that added it.
    pub(crate) request: &'a RequestRecord,
    /// The origin that wrote it, and the later origins of the same process.
    pub(super) owners: Vec<Origin>,
    /// For the entry of a Redis client, how long it stays visible after its owner was last Up.
    pub(crate) grace_ms: Option<u64>,
    /// Whether no other request wrote the same data, so that seeing the data means seeing this
    /// entry.
    pub(crate) is_unique: bool,
    /// When the first request that may remove it was issued, if any.
    pub(super) contested_at: Option<u64>,
}

impl VisibleEntry {
    /// Whether readers see it.
    pub(crate) fn is_visible(&self, observed: &NodeSample) -> bool {
        match (observed.keys.get(&self.key), &self.value) {
            (Some(KeyContents::Set(members)), None) => members.binary_search(&self.name).is_ok(),
            (Some(KeyContents::Hash(fields)), Some(value)) => fields
                .binary_search_by(|(name, of)| (name, of).cmp(&(&self.name, value)))
                .is_ok(),
            (
                None
                | Some(
                    KeyContents::Missing
                    | KeyContents::Value(_)
                    | KeyContents::Set(_)
                    | KeyContents::Hash(_)
                    | KeyContents::List(_),
                ),
                _,
            ) => false,
        }
    }
}

/// A cached visibility check for one entry. Most samples of a node share their keys with the
/// previous one, and are examined only once.
pub(crate) struct VisibilityCache<'a> {
    entry: &'a VisibleEntry,
    /// Each node's last keys, and whether they contained the entry.
    last: Vec<Option<(&'a Keys, bool)>>,
}

impl<'a> VisibilityCache<'a> {
    pub(crate) fn new(entry: &'a VisibleEntry) -> Self {
        Self {
            entry,
            last: Vec::new(),
        }
    }

    /// Whether readers see it.
    pub(crate) fn is_visible(&mut self, node: usize, observed: &'a NodeSample) -> bool {
        if self.last.len() <= node {
            self.last.resize(node + 1, None);
        }
        if let Some((keys, is_visible)) = self.last[node]
            && keys.is_shared_with(&observed.keys)
        {
            return is_visible;
        }
        let is_visible = self.entry.is_visible(observed);
        self.last[node] = Some((&observed.keys, is_visible));
        is_visible
    }
}

impl EphemeralEntry<'_> {
    /// Whether the node is one of the owners, or considers one of them Up.
    pub(super) fn has_live_owner(&self, observed: &NodeSample) -> bool {
        let is_live = |owner: &Origin| {
            *owner == observed.origin || observed.members.get(owner) == Some(&MemberState::Up)
        };
        self.owners.iter().any(is_live)
    }
}

/// The ephemeral entries that can be identified unambiguously.
pub(super) fn entries(history: &History) -> Vec<EphemeralEntry<'_>> {
    let mut found: BTreeMap<VisibleEntry, Vec<EphemeralEntry>> = BTreeMap::new();
    let client_grace = history.plan.settings.config().client_grace;
    for request in history
        .requests
        .iter()
        .filter(|request| request.wrote.is_some())
    {
        let Some(process) = request.process else {
            continue;
        };
        for entry in added_entries(request) {
            let grace_ms = is_of_redis_client(request).then_some(client_grace.as_millis() as u64);
            let owners = grace_ms.map_or_else(|| history.lineage(process), |_| vec![process]);
            let owned = EphemeralEntry {
                entry: entry.clone(),
                request,
                owners,
                grace_ms,
                is_unique: false,
                contested_at: None,
            };
            found.entry(entry).or_default().push(owned);
        }
    }
    let mut by_key: BTreeMap<Bytes, Vec<(&RequestRecord, Command)>> = BTreeMap::new();
    for request in &history.requests {
        let Some(command) = commands::parse(&request.ask) else {
            continue;
        };
        for key in commands::keys(&command) {
            by_key
                .entry(key)
                .or_default()
                .push((request, command.clone()));
        }
    }
    let is_owned = |owned: &EphemeralEntry| {
        matches!(
            owned.request.ask,
            ClientRequest::Command {
                via: HandleKind::Node | HandleKind::Session,
                ..
            }
        )
    };
    let mut entries: Vec<EphemeralEntry> = Vec::new();
    for (entry, mut same) in found {
        match &mut same[..] {
            [one] => one.is_unique = true,
            // With two equal hash values, it is unknown whose is visible.
            _ if entry.value.is_some() => continue,
            _ => {}
        }
        entries.extend(same.into_iter().filter(is_owned));
    }
    for owned in &mut entries {
        let requests = by_key
            .get(owned.entry.key.as_bytes())
            .map_or(&[][..], |requests| requests);
        owned.contested_at = contested_at(history, owned, requests);
    }
    entries
}

/// Whether a request writes through the session of a Redis client.
pub(crate) fn is_of_redis_client(request: &RequestRecord) -> bool {
    request.client >= FIRST_REDIS_CLIENT
        && matches!(
            request.ask,
            ClientRequest::Command {
                via: HandleKind::Session,
                ..
            }
        )
}

/// The members and hash values that a request adds.
fn added_entries(request: &RequestRecord) -> Vec<VisibleEntry> {
    let text = |key: &Bytes| String::from_utf8_lossy(key).into_owned();
    match commands::parse(&request.ask) {
        Some(Command::Sadd { key, members }) => members
            .into_iter()
            .map(|name| VisibleEntry {
                key: text(&key),
                name,
                value: None,
            })
            .collect(),
        Some(Command::Hset { key, pairs }) => pairs
            .into_iter()
            .map(|(name, value)| VisibleEntry {
                key: text(&key),
                name,
                value: Some(value),
            })
            .collect(),
        _ => Vec::new(),
    }
}

/// When the first request that may remove the entry was issued. That is any write to its key,
/// except additions of other entries and commands that completed earlier.
fn contested_at(
    history: &History,
    owned: &EphemeralEntry,
    requests: &[(&RequestRecord, Command)],
) -> Option<u64> {
    let removes = |(request, command): &&(&RequestRecord, Command)| {
        !std::ptr::eq(*request, owned.request)
            && may_remove(command, &owned.entry)
            && !ran_before(request, command, owned)
    };
    let others = requests
        .iter()
        .filter(removes)
        .map(|(request, _)| request.at);
    history
        .session_ends(owned.request)
        .map(|end| end.at)
        .chain(others)
        .min()
}

/// Whether a command ran before the entry was written and so cannot affect it. A removal affects
/// only what it has seen, and a write replaces what it has seen.
fn ran_before(
    other: &RequestRecord,
    command: &Command,
    EphemeralEntry { entry, request, .. }: &EphemeralEntry,
) -> bool {
    let is_earlier = other
        .begun
        .is_none_or(|begun| request.begun.is_some_and(|later| begun < later));
    let is_seen = other.wrote.is_none() || request.has_seen(other);
    match command {
        Command::Del { .. } | Command::Srem { .. } | Command::Hdel { .. } => is_earlier,
        // A hash under the same key hides a set's members.
        Command::Hset { .. } => entry.value.is_some() && is_earlier && is_seen,
        _ => false,
    }
}

fn may_remove(command: &Command, entry: &VisibleEntry) -> bool {
    match command {
        // If a key holds two types, one is hidden.
        Command::Sadd { .. } => entry.value.is_some(),
        Command::Hset { .. } | Command::Hincrby { .. } | Command::Hincrbyex { .. }
            if entry.value.is_none() =>
        {
            true
        }
        Command::Smembers { .. }
        | Command::Sismember { .. }
        | Command::Scard { .. }
        | Command::Sinter { .. }
        | Command::Hget { .. }
        | Command::Hgetall { .. }
        | Command::Hexists { .. }
        | Command::Hlen { .. }
        | Command::Exists { .. }
        | Command::Get { .. }
        | Command::Ttl { .. } => false,
        Command::Hset { pairs, .. } => pairs.iter().any(|(field, _)| *field == entry.name),
        Command::Hdel { fields, .. } => fields.contains(&entry.name),
        Command::Srem { members, .. } => members.contains(&entry.name),
        _ => true,
    }
}
