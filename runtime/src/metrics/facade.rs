//! Metrics export through the facade of the `metrics` crate, for a game server's existing exporter.

use std::collections::BTreeSet;
use std::time::Duration;

use metrics::{counter, describe_counter, describe_gauge, gauge};
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval};

use super::snapshot::{self, Figure, Values};
use crate::{Node, VERSION};

/// The publishing interval, which is shorter than usual scrape intervals.
const EVERY: Duration = Duration::from_secs(1);

/// Publishes a node's metrics until the returned set is dropped. This has no effect if no recorder is installed.
pub(crate) fn tell(node: Node) -> JoinSet<()> {
    let mut task = JoinSet::new();
    task.spawn_local(async move {
        for (name, help, _) in snapshot::OF_SYSTEM {
            // They may have no value yet.
            describe_gauge!(*name, *help);
        }
        for Figure { name, help, is_counter, .. } in snapshot::of(&node) {
            if is_counter {
                describe_counter!(name, help);
            } else {
                describe_gauge!(name, help);
            }
        }
        let name = node.me().node.whole().to_owned();
        let mut told = BTreeSet::new();
        let mut ticks = interval(EVERY);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            told = tell_once(&node, &name, &told);
        }
    });
    task
}

/// Pairs of metric name and member name.
type Told = BTreeSet<(&'static str, String)>;

/// Publishes the metrics and returns the per-member series that were set. A series in `before` that no longer has a
/// value is set to NaN, because the facade cannot remove a series.
fn tell_once(node: &Node, me: &str, before: &Told) -> Told {
    let mut told = Told::new();
    for Figure { name, is_counter, values, .. } in snapshot::of(node) {
        match values {
            Values::OfNode(value) if is_counter => counter!(name, "node" => me.to_owned()).absolute(value as u64),
            Values::OfNode(value) => gauge!(name, "node" => me.to_owned()).set(value),
            Values::Version => gauge!(name, "node" => me.to_owned(), "version" => VERSION).set(1.0),
            Values::OfMembers(values) => {
                for (member, value) in values {
                    gauge!(name, "node" => me.to_owned(), "member" => member.clone()).set(value);
                    told.insert((name, member));
                }
            }
        }
    }
    for (name, member) in before.difference(&told) {
        gauge!(*name, "node" => me.to_owned(), "member" => member.clone()).set(f64::NAN);
    }
    told
}
