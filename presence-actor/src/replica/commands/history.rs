//! Topic history: appends and trims on the leader, and reads on any node.
//!
//! Invariant: an id is greater than the last stored id, and not less than the current time. A
//! history's key outlives its newest message by [`HISTORY_LINGER`], so ids also grow after the key
//! has expired.

use headcount_cluster::WallMs;

use crate::collections::borrowed_bytes::{Raw, RawList};
use crate::format::atomic::{AtomicReply, Dot};
use crate::format::dot::Owner;
use crate::format::element::ElementKey;
use crate::format::encoding::EncodedElement;
use crate::format::encoding::history::{Lifetime, StoredMessage};
use crate::format::op::Action;
use crate::replica::{CallContext, Replica};
use crate::types::error::{Error, Result};
use crate::types::limits::{HISTORY_LINGER, MAX_TRIMMED_PER_PUBLISH};
use crate::types::message_id::MessageId;

impl Replica {
    /// Appends a message and trims the history. Returns the message's id.
    pub(super) fn append_message(
        &mut self,
        key: &[u8],
        payload: &[u8],
        max_len: u32,
        max_age_ms: Option<u64>,
        call: Option<CallContext>,
        now: WallMs,
    ) -> Result<AtomicReply> {
        self.check_key_and_memory(key)?;
        let message = self.next_message(key, payload, Lifetime::new(max_age_ms, now), now)?;
        let reply = self.push_message(key, &message, call, now);
        self.trim_history(key, max_len.max(1) as usize, now);
        Ok(reply)
    }

    /// Removes all messages. The key keeps the last id until it expires.
    pub(super) fn clear_history(
        &mut self,
        key: &[u8],
        call: Option<CallContext>,
        now: WallMs,
    ) -> Result<AtomicReply> {
        if self.list(key, now)?.is_none() {
            return Ok(AtomicReply::Nil);
        }
        let marker = self.next_message(key, &[], Lifetime::Cleared, now)?;
        self.remove_observed(key, now);
        Ok(self.push_message(key, &marker, call, now))
    }

    /// Assigns the next id.
    fn next_message<'a>(
        &mut self,
        key: &[u8],
        payload: &'a [u8],
        lifetime: Lifetime,
        now: WallMs,
    ) -> Result<StoredMessage<'a>> {
        self.purge_expired(key, now)?;
        let (last, element) = self.elements(key, now)?.next_back().unzip();
        let last_id = last.map_or(MessageId::ZERO, StoredMessage::id_at);
        // The marker of a cleared history is not a message, so missing it is no gap.
        let previous = element
            .and_then(StoredMessage::decode)
            .filter(|last| last.lifetime == Lifetime::Cleared)
            .map_or(last_id, |marker| marker.previous);
        let id = self.generate_id(last_id, last, now);
        self.write_fence_after(last);
        if !id.is_storable() {
            return Err(Error::Overflow);
        }
        Ok(StoredMessage {
            id,
            previous,
            lifetime,
            payload,
        })
    }

    /// Generates an id above `last_id` for a history or a stream whose last element is `last`.
    pub(super) fn generate_id(
        &self,
        last_id: MessageId,
        last: Option<ElementKey>,
        now: WallMs,
    ) -> MessageId {
        let id = MessageId::first_at(now).max(last_id.next());
        if last.is_some_and(|last| last.origin != self.writer()) {
            // If the last id is ahead of the clock, the predecessor has been counting up from it.
            return id.max(MessageId::first_at(last_id.time().plus_ms(1)));
        }
        id
    }

    /// Ensures that no node applies the next write before `last`, if another node wrote that.
    pub(super) fn write_fence_after(&mut self, last: Option<ElementKey>) {
        if let Some(last) = last.filter(|last| last.origin != self.writer()) {
            self.write_fence(vec![(last.origin, last.seq)]);
        }
    }

    /// Adds one shared element.
    pub(super) fn push_element(
        &mut self,
        key: &[u8],
        element: &EncodedElement,
        reply_to: Option<(CallContext, &AtomicReply)>,
        now: WallMs,
    ) {
        let action = Action::Push {
            key: Raw(key),
            position: element.position,
            values: RawList([Raw(&element.value)].as_slice().into()),
            owner: Owner::SHARED,
        };
        self.commit_with_reply(now, action, reply_to);
    }

    fn push_message(
        &mut self,
        key: &[u8],
        message: &StoredMessage<'_>,
        call: Option<CallContext>,
        now: WallMs,
    ) -> AtomicReply {
        let reply = AtomicReply::Number(message.id.0 as i64);
        self.push_element(key, &message.encode(), call.zip(Some(&reply)), now);
        self.update_history_deadline(key, message, now);
        reply
    }

    /// Makes the key expire between one and two [`HISTORY_LINGER`] after its newest message, so
    /// that most messages need no write for it.
    fn update_history_deadline(&mut self, key: &[u8], newest: &StoredMessage<'_>, now: WallMs) {
        let deadline = self.expires_at(key, now).flatten();
        let needed_until = match newest.lifetime {
            Lifetime::Until(expiry) => expiry.max(newest.id.time()),
            Lifetime::Cleared => newest.id.time(),
            Lifetime::Unlimited if deadline.is_some() => return self.write_expiry(key, None, now),
            Lifetime::Unlimited => return,
        };
        let linger_ms = HISTORY_LINGER.as_millis() as u64;
        let earliest = needed_until.plus_ms(linger_ms);
        let latest = earliest.plus_ms(linger_ms);
        if !deadline.is_some_and(|at| (earliest..=latest).contains(&at)) {
            self.write_expiry(key, Some(latest), now);
        }
    }

    /// Removes the oldest messages while they are expired or too many. The newest always remains.
    fn trim_history(&mut self, key: &[u8], max_len: usize, now: WallMs) {
        for _ in 0..MAX_TRIMMED_PER_PUBLISH {
            let Ok(Some(list)) = self.list(key, now) else {
                return;
            };
            let Some((name, oldest)) = list.elements.first_key_value() else {
                return;
            };
            let len = list.elements.len();
            let is_live =
                StoredMessage::decode(&oldest.value).is_some_and(|it| it.lifetime.is_live(now));
            if len == 1 || len <= max_len && is_live {
                return;
            }
            self.remove_element(key, *name, None, now);
        }
    }

    /// The stored messages of a history, newest first, including expired ones. Each comes with
    /// the operation that wrote it.
    pub(crate) fn messages_newest_first(
        &self,
        key: &[u8],
        now: WallMs,
    ) -> Result<impl Iterator<Item = (Dot, StoredMessage<'_>)> + use<'_>> {
        let elements = self.elements(key, now)?.rev();
        Ok(
            elements.filter_map(|(ElementKey { origin, seq, .. }, element)| {
                Some((Dot { origin, seq }, StoredMessage::decode(element)?))
            }),
        )
    }
}
