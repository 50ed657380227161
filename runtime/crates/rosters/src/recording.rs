//! A roster's lines in the report of a simulation.

use std::fmt;

use bytes::Bytes;
use headcount_presence::Error;
use headcount_presence::api::simulated_call::Outcome;
use headcount_presence::api::track::{ListingChanges, PlayerChange, PlayerChanges};
use headcount_presence::simulation::{self, RecordKind, Simulator, record};

use super::results::Decoding;

impl<M> Decoding<M> {
    pub(crate) fn record_read<'a>(
        &'a self,
        method: &str,
        keys: impl IntoIterator<Item = &'a [u8]>,
        outcome: &dyn Outcome,
    ) {
        if self.is_recorded() {
            let mut args = vec![self.name.as_bytes()];
            args.extend(keys);
            let outcome = fmt::from_fn(|f| outcome.describe(f));
            record(RecordKind::Call, method, &args, format_args!("{outcome}"));
        }
    }

    /// The outcome is the session's metadata, or why it was not resumed.
    pub(crate) fn record_resume(&self, key: &str, outcome: Result<&Bytes, &Error>) {
        if self.is_recorded() {
            let text = match outcome {
                Ok(meta) => format!("resumed {}", String::from_utf8_lossy(meta)),
                Err(error) => error.to_string(),
            };
            let args = [self.name.as_bytes(), key.as_bytes()];
            record(RecordKind::Call, "resume", &args, format_args!("{text}"));
        }
    }

    pub(crate) fn record_listings(&self, changes: &ListingChanges) {
        if !self.is_recorded() {
            return;
        }
        for (roster, _, listing) in &changes.topics {
            let mut args = vec![&roster[..]];
            args.extend(listing.as_ref().and_then(|it| it.info.as_deref()));
            let count = listing.as_ref().map_or(0, |it| it.players);
            record(
                RecordKind::Delivery,
                "listing",
                &args,
                format_args!("count {count}"),
            );
        }
    }

    pub(crate) fn record_update(&self, changes: &PlayerChanges) {
        if self.is_recorded() {
            record_update(self.name.as_bytes(), changes);
        }
    }

    fn is_recorded(&self) -> bool {
        self.is_simulated && simulation::current().is_some_and(Simulator::is_recording)
    }
}

/// Each player has a line of their own, so that the report can follow one through a large update.
fn record_update(roster: &[u8], changes: &PlayerChanges) {
    let deliver = |action, args: &[&[u8]]| {
        let count = format_args!("count {}", changes.count);
        record(RecordKind::Delivery, action, args, count);
    };
    if changes.is_snapshot {
        deliver("snapshot", &[roster]);
    }
    for PlayerChange {
        player,
        has_arrived,
    } in &changes.players
    {
        let mut args = vec![roster, &player.key];
        args.extend(player.sessions.iter().map(|it| &it.meta[..]));
        deliver(if *has_arrived { "arrived" } else { "changed" }, &args);
    }
    for key in &changes.gone {
        deliver("gone", &[roster, key]);
    }
}
