//! Presence tracking: writes a session's entry and lists who is present.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use headcount_cluster::{NodeId, WallMs};

use crate::crdts::register::VisibleValue;
use crate::format::dot::{Owner, Tag};
use crate::replica::Replica;
use crate::replica::presences::Presences;
use crate::replica::presences::keys::{parse_field, session_field};
use crate::replica::presences::login::Login;
use crate::replica::presences::mark::Mark;
use crate::replica::presences::visit::VisitId;
use crate::replica::presences::{Present, SessionSource, StoredRef, TopicCopy};
use crate::replica::store::containers::register::Register;
use crate::types::error::Result;
use crate::types::reply::Type;
use crate::types::reserved_keys::KICKS_KEY;

impl Replica {
    /// Writes the entry of a new session. Returns its reference and its field.
    pub(crate) fn track(
        &mut self,
        owner: Owner,
        topic_key: &[u8],
        key: &[u8],
        meta: &[u8],
        now: WallMs,
    ) -> Result<(StoredRef, Bytes)> {
        // The write consumes this sequence number, so the reference is unique.
        let reference = StoredRef::new(self.origin(), self.last_seq() + 1);
        self.limits.check_topic_key(topic_key)?;
        let field = session_field(reference, key);
        self.hset(owner, topic_key, &[&field, meta], now)?;
        Ok((reference, field))
    }

    /// The same for a roster's session, with its mark if it has one.
    pub(crate) fn track_login(
        &mut self,
        login: Login,
        topic_key: &[u8],
        key: &[u8],
        meta: &[u8],
        now: WallMs,
    ) -> Result<(StoredRef, Bytes)> {
        self.limits.check_topic_key(topic_key)?;
        let reference = login.reference(self.origin());
        let field = session_field(reference, key);
        let pair = [&field[..], meta];
        if login.options.is_marked {
            // A refused login leaves the mark as it is.
            self.check_key_and_memory(topic_key)?;
            self.limits.check_values("hset", &pair)?;
            self.fields(topic_key, now)?;
            self.write_mark(topic_key, key, &Mark::Login(reference), now)?;
            self.write_fields(login.owner(), topic_key, &pair, now)?;
        } else {
            self.hset(login.owner(), topic_key, &pair, now)?;
        }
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
            .map_or_default(|hash| hash.cache(&self.origins)))
    }

    /// Copies the entries of all present sessions, so that the remaining work needs no lock.
    pub(crate) fn copy_presences(&self, topic_key: &[u8], now: WallMs) -> Result<TopicCopy> {
        let Some(hash) = self.fields(topic_key, now)? else {
            return Ok(TopicCopy::default());
        };
        let mut copied = TopicCopy::with_capacity(hash.registers.len());
        for (field, register) in hash.registers.iter() {
            if let Some((source, meta)) = self.visible_meta(register)
                && !self.is_replaced(field)
            {
                copied.add(field, &meta.as_bytes(), source, || self.node_of(source));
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

    /// The entry that readers see of the session of a field, if it is present.
    pub(crate) fn visible_entry(&self, topic_key: &[u8], field: &[u8], now: WallMs) -> Option<Tag> {
        let register = self.fields(topic_key, now).ok()??.registers.get(field)?;
        let (tag, ..) = register.winner(&self.origins, |tag| self.origins.is_visible(tag))?;
        (!self.is_replaced(field)).then_some(*tag)
    }

    /// Whether an order has replaced a session, given by its field or its digits. Its node may have written it
    /// again before it knew that.
    pub(crate) fn is_replaced(&self, field: &[u8]) -> bool {
        let is_ordered = |digits| self.stored_field(KICKS_KEY, digits).is_some();
        self.keyspace.ledger.has_kick_orders()
            && field.get(..StoredRef::DIGITS).is_some_and(is_ordered)
    }

    fn read_presence(&self, field: &[u8], register: &Register) -> Option<(Bytes, Present)> {
        let (reference, key) = parse_field(field)?;
        let session = self.read_session(reference, register)?;
        Some((Bytes::copy_from_slice(key), session))
    }

    pub(in crate::replica) fn read_session(
        &self,
        reference: StoredRef,
        register: &Register,
    ) -> Option<Present> {
        if self.keyspace.ledger.has_kick_orders() && self.is_replaced(&reference.digits()) {
            return None;
        }
        let (source, meta) = self.visible_meta(register)?;
        Some(Present {
            reference: reference.into(),
            node: self.node_of(source),
            meta: VisitId::meta_in(reference, meta.to_bytes()),
            is_away: source.is_away,
        })
    }

    /// The source and visible metadata of a session's entry. A client's presence has no author, so
    /// that it does not change when the client reconnects to another node.
    fn visible_meta<'a>(
        &'a self,
        register: &'a Register,
    ) -> Option<(SessionSource, VisibleValue<'a>)> {
        let (tag, ..) = register.winner(&self.origins, |tag| self.origins.is_visible(tag))?;
        let is_away = self.origins.is_away(tag.origin, tag.owner);
        let author = (!tag.owner.is_client() && !is_away).then_some(tag.origin);
        let source = SessionSource { author, is_away };
        Some((source, register.view(&self.origins)?))
    }

    fn node_of(&self, source: SessionSource) -> Option<NodeId> {
        self.author(self.origins.name(source.author?)).node
    }
}
