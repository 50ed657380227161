//! The entries of a history's stream, and their notifications (version 1).
//!
//! An entry has the fields `epoch`, `previous`, `expires` and `message`, in this order: the epoch of the ownership
//! records, the id of the message before it, a time in milliseconds or nothing, and the payload. A history that
//! was cleared has one *marker*, with only the first two. A notification is the entry's id and the last three
//! values, separated by spaces.

use bytes::Bytes;
use headcount_cluster::WallMs;
use headcount_presence::{HistoryMessage, MessageId};
use redis::Value;

use crate::connections::reply;
use crate::error::RedisFault;

#[derive(Debug)]
pub(super) struct Entry {
    pub(super) id: MessageId,
    pub(super) previous: MessageId,
    expires: Option<WallMs>,
    /// `None` for a marker.
    payload: Option<Bytes>,
}

impl Entry {
    /// Reads the reply to `XRANGE` or `XREVRANGE`.
    pub(super) fn parse_range(range: Value) -> Result<Vec<Self>, RedisFault> {
        let parse = |entry| {
            let [id, fields] = reply::tuple(entry)?;
            let values = reply::pairs(fields)?
                .into_iter()
                .skip(1)
                .map(|(_, value)| value);
            Self::from_values(reply::bulk(id)?.into_iter().chain(values))
                .ok_or_else(|| RedisFault::UnexpectedReply("in the stream of a history".into()))
        };
        reply::array(range)?.into_iter().map(parse).collect()
    }

    pub(super) fn parse_notification(message: &Bytes) -> Option<Self> {
        let values = message.splitn(4, |byte| *byte == b' ');
        Self::from_values(values.map(|it| message.slice_ref(it)))
    }

    fn from_values(mut values: impl Iterator<Item = Bytes>) -> Option<Self> {
        Some(Self {
            id: parse(&values.next()?)?,
            previous: parse(&values.next()?)?,
            expires: values.next().and_then(|it| parse(&it)).map(WallMs),
            payload: values.next(),
        })
    }

    pub(super) fn is_marker(&self) -> bool {
        self.payload.is_none()
    }

    /// Its message, unless that has aged out.
    pub(super) fn message(&self, now: WallMs) -> Option<HistoryMessage> {
        let payload = self
            .payload
            .clone()
            .filter(|_| self.expires.is_none_or(|it| now < it))?;
        Some(HistoryMessage::of_backend(self.id, payload))
    }
}

fn parse<T: std::str::FromStr>(text: &[u8]) -> Option<T> {
    str::from_utf8(text).ok()?.parse().ok()
}
