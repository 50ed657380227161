//! Recent log warnings, kept for the dashboard.

use std::collections::VecDeque;
use std::fmt::{Debug, Write as _};

use parking_lot::Mutex;
use serde::Serialize;
use tokio::time::Instant;
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::Context;

/// The number of warnings kept, across all nodes in this process.
const MAX_RECORDS: usize = 200;

/// Process-wide, like the log itself.
static RECORDS: Mutex<VecDeque<WarningRecord>> = Mutex::new(VecDeque::new());

/// A tracing layer that keeps headcount's recent warnings for the dashboards of the nodes in this
/// process. The `headcount` CLI installs it. A game server adds it to its own subscriber:
///
/// ```
/// use tracing_subscriber::layer::SubscriberExt as _;
/// use tracing_subscriber::util::SubscriberInitExt as _;
///
/// tracing_subscriber::registry().with(tracing_subscriber::fmt::layer()).with(headcount::LastWarnings).init();
/// ```
#[derive(Debug, Clone, Copy, Default)]
#[doc(alias = "RecentWarnings")]
pub struct LastWarnings;

#[derive(Debug)]
struct WarningRecord {
    at: Instant,
    is_error: bool,
    fields: EventFields,
}

#[derive(Debug, Default)]
struct EventFields {
    /// The node that logged it, if known.
    node: Option<String>,
    text: String,
}

/// A warning as shown on the dashboard.
#[derive(Debug, Serialize)]
pub(super) struct Warning {
    seconds_ago: u64,
    is_error: bool,
    text: String,
}

impl<S: Subscriber> Layer<S> for LastWarnings {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let metadata = event.metadata();
        if *metadata.level() > Level::WARN || !metadata.target().starts_with("headcount") {
            return;
        }
        let mut fields = EventFields::default();
        event.record(&mut fields);
        let mut records = RECORDS.lock();
        if records.len() == MAX_RECORDS {
            records.pop_front();
        }
        records.push_back(WarningRecord {
            at: Instant::now(),
            is_error: *metadata.level() == Level::ERROR,
            fields,
        });
    }
}

impl Visit for EventFields {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        match field.name() {
            "node" => self.node = Some(format!("{value:?}")),
            "message" => self.text.insert_str(0, &format!("{value:?}")),
            // The message already covers the other fields. Writing to a `String` cannot fail.
            "error" => drop(write!(self.text, ": {value:?}")),
            _ => {}
        }
    }
}

/// A node's last `limit` warnings, newest first, including those that name no node.
pub(super) fn recent(node: &str, limit: usize) -> Vec<Warning> {
    let stored = RECORDS.lock();
    let matching = stored.iter().rev().filter(|stored| {
        stored
            .fields
            .node
            .as_deref()
            .is_none_or(|logged_by| logged_by == node)
    });
    let warnings = matching.take(limit).map(|stored| Warning {
        seconds_ago: stored.at.elapsed().as_secs(),
        is_error: stored.is_error,
        text: stored.fields.text.clone(),
    });
    warnings.collect()
}

#[cfg(test)]
mod tests {
    use tracing_subscriber::layer::SubscriberExt as _;

    use super::*;

    fn texts(node: &str) -> Vec<String> {
        recent(node, 10)
            .into_iter()
            .map(|warning| warning.text)
            .collect()
    }

    #[test]
    fn a_node_reports_its_own_warnings_and_those_without_a_node() {
        let subscriber = tracing_subscriber::registry().with(LastWarnings);
        tracing::subscriber::with_default(subscriber, || {
            let [one, other] = ["the-one", "the-other"];
            tracing::warn!(node = %one, peer = 7, error = 8, "first");
            tracing::info!(node = %one, "nothing to worry about");
            tracing::error!(node = %other, "second");
            tracing::warn!(target: "elsewhere", "not ours");
            tracing::warn!("of nobody");
        });
        assert_eq!(texts("the-one"), ["of nobody", "first: 8"]);
        assert_eq!(texts("the-other"), ["of nobody", "second"]);
    }
}
