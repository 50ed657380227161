//! Presence tracking: writes a session's entry and lists who is present.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use headcount_cluster::{NodeId, WallMs};

use crate::crdts::register::VisibleValue;
use crate::format::dot::{OriginIx, Owner};
use crate::replica::Replica;
use crate::replica::presences::Presences;
use crate::replica::presences::keys::{parse_field, session_field};
use crate::replica::presences::{PresenceRef, Present, TopicCopy};
use crate::replica::store::containers::register::Register;
use crate::types::error::Result;
use crate::types::reply::Type;

impl Replica {
    /// Writes the entry of a new session. Returns its reference and its field.
    pub(crate) fn track(
        &mut self,
        owner: Owner,
        topic_key: &[u8],
        key: &[u8],
        meta: &[u8],
        now: WallMs,
    ) -> Result<(PresenceRef, Bytes)> {
        self.limits.check_topic_key(topic_key)?;
        // The write consumes this sequence number, so the reference is unique.
        let reference = PresenceRef::new(self.origin(), self.last_seq() + 1);
        let field = session_field(reference, key);
        self.hset(owner, topic_key, &[&field, meta], now)?;
        Ok((reference, field))
    }

    /// The cache for a topic's list of sessions, which readers share until the list changes.
    pub(crate) fn presence_cache(
        &self,
        topic_key: &[u8],
        now: WallMs,
    ) -> Result<Arc<OnceLock<Arc<Presences>>>> {
        Ok(self
            .fields(topic_key, now)?
            .map(|hash| hash.cache(&self.origins))
            .unwrap_or_default())
    }

    /// Copies the entries of all present sessions, so that the remaining work needs no lock.
    pub(crate) fn copy_presences(&self, topic_key: &[u8], now: WallMs) -> Result<TopicCopy> {
        let Some(hash) = self.fields(topic_key, now)? else {
            return Ok(TopicCopy::default());
        };
        let mut copied = TopicCopy::with_capacity(hash.registers.len());
        for (field, register) in hash.registers.iter() {
            if let Some((author, meta)) = self.visible_meta(register) {
                copied.add(field, &meta.as_bytes(), author, || self.node_of(author));
            }
        }
        Ok(copied)
    }

    /// The session of a field and its key, when it is present.
    pub(crate) fn presence_at(
        &self,
        topic_key: &[u8],
        field: &[u8],
        now: WallMs,
    ) -> Option<(Bytes, Present)> {
        let key_state = self.lookup_typed(topic_key, Type::Hash, now).ok()??;
        self.read_presence(field, key_state.hash()?.registers.get(field)?)
    }

    /// Whether the session of a field is present.
    pub(in crate::replica) fn is_present(
        &self,
        topic_key: &[u8],
        field: &[u8],
        now: WallMs,
    ) -> bool {
        let hash = self.fields(topic_key, now).ok().flatten();
        let register = hash.and_then(|hash| hash.registers.get(field));
        register.is_some_and(|register| self.visible_meta(register).is_some())
    }

    fn read_presence(&self, field: &[u8], register: &Register) -> Option<(Bytes, Present)> {
        let (reference, key) = parse_field(field)?;
        let session = self.read_session(reference, register)?;
        Some((Bytes::copy_from_slice(key), session))
    }

    pub(in crate::replica) fn read_session(
        &self,
        reference: PresenceRef,
        register: &Register,
    ) -> Option<Present> {
        let (author, meta) = self.visible_meta(register)?;
        Some(Present {
            reference,
            node: self.node_of(author),
            meta: meta.to_bytes(),
        })
    }

    /// The author and visible metadata of a session's entry. A client's presence has no author, so
    /// that it does not change when the client reconnects to another node. A lingering session, which
    /// is a shared entry, has none either.
    fn visible_meta<'a>(
        &'a self,
        register: &'a Register,
    ) -> Option<(Option<OriginIx>, VisibleValue<'a>)> {
        let (tag, ..) = register.winner(&self.origins, |tag| self.origins.is_visible(tag))?;
        let author = (!tag.owner.is_client() && !tag.owner.is_shared()).then_some(tag.origin);
        Some((author, register.view(&self.origins)?))
    }

    fn node_of(&self, author: Option<OriginIx>) -> Option<NodeId> {
        self.author(self.origins.name(author?)).node
    }
}
