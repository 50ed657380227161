//! A subscriber's position in a history. It performs no IO.
//!
//! Invariant: every message after the starting id and up to the position was delivered once, or a gap was
//! reported. While the subscription is unbroken, notifications suffice. Otherwise the stream is read.

use std::collections::VecDeque;

use headcount_cluster::WallMs;
use headcount_presence::{Event, HistoryEvent, MessageId};

use super::entry::Entry;

/// How many entries one read returns.
pub(super) const PAGE_ENTRIES: usize = 100;

#[derive(Debug)]
pub(super) struct Cursor {
    /// The last message that was read or skipped. `None` starts at the oldest that has not aged out.
    position: Option<MessageId>,
    /// The last entry of the previous page, while further pages follow.
    page_end: Option<MessageId>,
    must_read: bool,
    events: VecDeque<HistoryEvent>,
    ends_with_gap: bool,
}

impl Cursor {
    /// No node has issued an id beyond `latest`, and waiting for it would hide all messages.
    pub(super) fn new(after: Option<MessageId>, latest: WallMs) -> Self {
        let mut cursor = Self {
            position: after.filter(|it| it.time() <= latest),
            page_end: None,
            must_read: true,
            events: VecDeque::new(),
            ends_with_gap: false,
        };
        if cursor.position != after {
            cursor.report_gap();
        }
        cursor
    }

    pub(super) fn pop_event(&mut self) -> Option<HistoryEvent> {
        self.events.pop_front()
    }

    /// The first id of the page that it needs.
    pub(super) fn next_read(&self) -> Option<MessageId> {
        self.must_read
            .then(|| self.page_end.or(self.position).unwrap_or_default())
    }

    pub(super) fn handle_page(&mut self, page: &[Entry], now: WallMs) {
        // Redis has lost the message at the position, and possibly later ones.
        if page.is_empty() && self.position > Some(MessageId::default()) {
            self.report_gap();
        }
        for entry in page {
            if self.position.is_none() && entry.message(now).is_some() {
                self.position = Some(entry.previous);
            }
            if self.position.is_some_and(|it| it < entry.id) {
                if self.position != Some(entry.previous) {
                    self.report_gap();
                }
                self.advance(entry, now);
            }
        }
        self.must_read = page.len() == PAGE_ENTRIES;
        self.page_end = page.last().filter(|_| self.must_read).map(|it| it.id);
        if !self.must_read {
            self.position
                .get_or_insert_with(|| page.last().map_or_default(tip));
        }
    }

    pub(super) fn handle_notification(&mut self, event: &Event, now: WallMs) {
        let entry = if let Event::Message { payload, .. } = event {
            Entry::parse_notification(payload)
        } else {
            None
        };
        match entry {
            Some(entry) if Some(entry.id) <= self.position => {}
            // An earlier predecessor means that the stream has expired, after this subscriber had read it.
            Some(entry) if Some(entry.previous) <= self.position => self.advance(&entry, now),
            Some(_) | None => self.must_read = true,
        }
    }

    fn advance(&mut self, entry: &Entry, now: WallMs) {
        self.position = Some(tip(entry));
        if let Some(message) = entry.message(now) {
            self.events.push_back(HistoryEvent::Message(message));
            self.ends_with_gap = false;
        } else if !entry.is_marker() {
            self.report_gap();
        }
    }

    fn report_gap(&mut self) {
        if !std::mem::replace(&mut self.ends_with_gap, true) {
            self.events.push_back(HistoryEvent::Gap);
        }
    }
}

/// The id that an entry's successor names.
fn tip(entry: &Entry) -> MessageId {
    if entry.is_marker() {
        entry.previous
    } else {
        entry.id
    }
}
