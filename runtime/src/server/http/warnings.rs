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
const MOST: usize = 200;

/// Process-wide, like the log itself.
static KEPT: Mutex<VecDeque<Kept>> = Mutex::new(VecDeque::new());

/// A tracing layer that keeps headcount's recent warnings for the dashboards of the nodes in this process. The
/// `headcount` CLI installs it. A game server adds it to its own subscriber:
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
struct Kept {
    at: Instant,
    is_error: bool,
    words: Words,
}

#[derive(Debug, Default)]
struct Words {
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
        let about = event.metadata();
        if *about.level() > Level::WARN || !about.target().starts_with("headcount") {
            return;
        }
        let mut words = Words::default();
        event.record(&mut words);
        let mut kept = KEPT.lock();
        if kept.len() == MOST {
            kept.pop_front();
        }
        kept.push_back(Kept { at: Instant::now(), is_error: *about.level() == Level::ERROR, words });
    }
}

impl Visit for Words {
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
pub(super) fn last(node: &str, most: usize) -> Vec<Warning> {
    let kept = KEPT.lock();
    let of_node = kept.iter().rev().filter(|kept| kept.words.node.as_deref().is_none_or(|by| by == node));
    let warnings = of_node.take(most).map(|kept| Warning {
        seconds_ago: kept.at.elapsed().as_secs(),
        is_error: kept.is_error,
        text: kept.words.text.clone(),
    });
    warnings.collect()
}

#[cfg(test)]
mod tests {
    use tracing_subscriber::layer::SubscriberExt as _;

    use super::*;

    fn texts(node: &str) -> Vec<String> {
        last(node, 10).into_iter().map(|warning| warning.text).collect()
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
