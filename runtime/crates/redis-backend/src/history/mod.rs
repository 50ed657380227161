//! Topic history on Redis: a capped stream, whose new entries are also published.
//!
//! A subscriber reads the stream when it starts, and after a gap in its notifications. In between, a message
//! costs Redis one delivery for each process, however many of its subscribers get it.

mod cursor;
mod entry;

use std::time::Duration;

use futures::Stream;
use headcount_cluster::platform::executor::sleep;
use headcount_presence::internal::{Retention, check_history_topic};
use headcount_presence::types::limits::HISTORY_LINGER;
use headcount_presence::types::reserved_keys::{HISTORY_PREFIX, HISTORY_STREAM_PREFIX};
use headcount_presence::{
    Error, HistoryEvent, HistoryMessage, MessageId, Presence as _, Result, Subscription,
};

use self::cursor::{Cursor, PAGE_ENTRIES};
use self::entry::Entry;
use crate::connections::reply;
use crate::presence::RedisPresence;
use crate::scripts::PreparedScript;

/// How soon a subscriber reads again after a failure.
const RETRY_DELAY: Duration = Duration::from_millis(500);

pub(crate) fn append_script() -> PreparedScript {
    PreparedScript::new(include_str!("append.lua"))
}

/// Drives a cursor with the notifications and the stream.
struct Reader {
    presence: RedisPresence,
    key: Vec<u8>,
    notifications: Subscription,
    cursor: Cursor,
}

#[doc(hidden)] // for the node's `history`
#[allow(clippy::missing_errors_doc)]
impl RedisPresence {
    /// Appends a message, or without one clears the history.
    pub async fn append_to_history(
        &self,
        topic: &[u8],
        message: Option<&[u8]>,
        retention: Retention,
    ) -> Result<MessageId> {
        let (backend, key) = (self.backend(), self.history_key(topic)?);
        if let Some(message) = message {
            retention.check()?;
            backend.limits.check_value(message)?;
        }
        let epoch_key = [&backend.meta_prefix[..], b"run"].concat();
        let call = (backend.append_script).call([&backend.prefixed(&key)[..], &epoch_key]);
        let call = call
            .arg(retention.max_len.to_string())
            .arg(
                retention
                    .max_age
                    .map_or_default(|it| it.as_millis().to_string()),
            )
            .arg(HISTORY_LINGER.as_millis().to_string())
            .args(message);
        self.await_earlier_writes().await?;
        let id = backend.write(&call).await.and_then(reply::text);
        id.map_err(|fault| backend.error(fault))?.parse()
    }

    /// The last messages, oldest first.
    pub async fn recent_history(&self, topic: &[u8], count: usize) -> Result<Vec<HistoryMessage>> {
        let key = self.history_key(topic)?;
        // The oldest entry can be a marker, which then leaves the messages complete.
        let entries = self.read_range(
            "XREVRANGE",
            &key,
            ["+", "-"],
            count.clamp(1, i32::MAX as usize),
        );
        let (entries, now) = (entries.await?, self.now());
        let messages = entries.iter().take(count).rev();
        Ok(messages.filter_map(|it| it.message(now)).collect())
    }

    /// The messages after an id, both stored and future ones.
    pub async fn subscribe_to_history(
        &self,
        topic: &[u8],
        after: Option<MessageId>,
    ) -> Result<impl Stream<Item = HistoryEvent> + Send + use<>> {
        let key = self.history_key(topic)?;
        let skew_ms = self.backend().limits.max_clock_skew.as_millis() as u64;
        let mut reader = Reader {
            notifications: self.subscribe(&key).await?,
            presence: self.clone(),
            key,
            cursor: Cursor::new(after, self.now().plus_ms(skew_ms)),
        };
        reader.read_page().await?;
        Ok(futures::stream::unfold(reader, async |mut reader| {
            Some((reader.next().await?, reader))
        }))
    }

    /// Its key and its channel, without the key prefix.
    fn history_key(&self, topic: &[u8]) -> Result<Vec<u8>> {
        self.check_open()?;
        let longer_by = HISTORY_STREAM_PREFIX.len() - HISTORY_PREFIX.len();
        check_history_topic(
            topic,
            self.backend()
                .limits
                .max_key_bytes
                .saturating_sub(longer_by),
        )?;
        Ok([HISTORY_STREAM_PREFIX, topic].concat())
    }

    async fn read_range(
        &self,
        name: &str,
        key: &[u8],
        bounds: [&str; 2],
        count: usize,
    ) -> Result<Vec<Entry>> {
        let (backend, mut range) = (self.backend(), redis::cmd(name));
        range
            .arg(backend.prefixed(key))
            .arg(&bounds)
            .arg("COUNT")
            .arg(count);
        self.await_earlier_writes().await?;
        let entries = backend
            .link
            .query(&range)
            .await
            .and_then(Entry::parse_range);
        entries.map_err(|fault| backend.error(fault))
    }
}

impl Reader {
    /// `None` once the node has stopped.
    async fn next(&mut self) -> Option<HistoryEvent> {
        loop {
            if let Some(event) = self.cursor.pop_event() {
                return Some(event);
            }
            if self.cursor.next_read().is_none() {
                let event = self.notifications.recv().await?;
                self.cursor.handle_notification(&event, self.presence.now());
            }
            match self.read_page().await {
                Ok(()) => {}
                Err(Error::Closed) => return None,
                Err(_) => sleep(RETRY_DELAY).await,
            }
        }
    }

    /// Reads the page that the cursor needs, if any.
    async fn read_page(&mut self) -> Result<()> {
        if let Some(first) = self.cursor.next_read() {
            let (presence, first) = (&self.presence, first.to_string());
            presence.check_open()?;
            let page = presence
                .read_range("XRANGE", &self.key, [&first, "+"], PAGE_ENTRIES)
                .await?;
            self.cursor.handle_page(&page, presence.now());
        }
        Ok(())
    }
}
