//! Metrics export through the facade of the `metrics` crate, for a game server's existing exporter.

use std::collections::BTreeSet;
use std::time::Duration;

use metrics::{counter, describe_counter, describe_gauge, gauge};
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval};

use super::snapshot::{self, Labels};
use crate::Node;

/// The publishing interval, which is shorter than usual scrape intervals.
const PUBLISH_INTERVAL: Duration = Duration::from_secs(1);

/// Publishes a node's metrics until the returned set is dropped. This has no effect if no recorder
/// is installed.
pub(crate) fn spawn_publisher(node: Node) -> JoinSet<()> {
    let mut task = JoinSet::new();
    task.spawn_local(async move {
        for (name, help, _) in snapshot::SYSTEM_GAUGES {
            // They may have no value yet.
            describe_gauge!(*name, *help);
        }
        for metric in snapshot::collect(&node) {
            if metric.is_counter() {
                describe_counter!(metric.name, metric.help);
            } else {
                describe_gauge!(metric.name, metric.help);
            }
        }
        let name = node.me().node.whole().to_owned();
        let mut series = BTreeSet::new();
        let mut ticks = interval(PUBLISH_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            series = publish(&node, &name, &series);
        }
    });
    task
}

/// Gauges, each as its name and its labels.
type LabelledSeries = BTreeSet<(&'static str, Labels)>;

/// Publishes the metrics and returns the labelled gauges that were set. One in `before` that no
/// longer has a value is set to NaN, because the facade cannot remove a series.
fn publish(node: &Node, me: &str, before: &LabelledSeries) -> LabelledSeries {
    let mut series = LabelledSeries::new();
    for metric in snapshot::collect(node) {
        for (own, value) in &metric.series {
            let labels = [&[("node", me.to_owned())], &own[..]].concat();
            if metric.is_counter() {
                counter!(metric.name, &labels).absolute(*value as u64);
            } else {
                gauge!(metric.name, &labels).set(*value);
                series.extend((!own.is_empty()).then_some((metric.name, labels)));
            }
        }
    }
    for (name, labels) in before.difference(&series) {
        gauge!(*name, labels).set(f64::NAN);
    }
    series
}
