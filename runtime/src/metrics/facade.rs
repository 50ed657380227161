//! Metrics export through the facade of the `metrics` crate, for a game server's existing exporter.

use std::collections::BTreeSet;
use std::time::Duration;

use metrics::{counter, describe_counter, describe_gauge, gauge};
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval};

use super::latency::{Latency, buckets};
use super::snapshot::{self, Labels};
use crate::Node;

/// The publishing interval, which is shorter than usual scrape intervals.
const PUBLISH_INTERVAL: Duration = Duration::from_secs(1);

/// Publishes a node's metrics until the returned set is dropped. This has no effect if no recorder
/// is installed.
pub(crate) fn spawn_publisher(node: Node) -> JoinSet<()> {
    let mut task = JoinSet::new();
    task.spawn_local(async move {
        for (name, help, _) in snapshot::OPTIONAL_GAUGES {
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
        for (name, help, _) in Latency::of(&node).into_metrics() {
            describe_counter!(format!("{name}_bucket"), help);
            describe_counter!(format!("{name}_count"), help);
            describe_gauge!(format!("{name}_sum"), help);
        }
        let name = node.me().node.whole().to_owned();
        let mut series = BTreeSet::new();
        let mut ticks = interval(PUBLISH_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            series = publish(&node, &name, &series);
            publish_histograms(&node, &name);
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

/// The facade's histograms take single samples, so the buckets are published as counters, under the
/// names that Prometheus expects. The sum is a gauge, because the facade's counters are integers.
fn publish_histograms(node: &Node, me: &str) {
    for (name, _, totals) in Latency::of(node).into_metrics() {
        if totals.count == 0 {
            continue;
        }
        for (bound, count) in buckets(&totals) {
            let labels = [("node", me.to_owned()), ("le", bound)];
            counter!(format!("{name}_bucket"), &labels).absolute(count);
        }
        let labels = [("node", me.to_owned())];
        counter!(format!("{name}_count"), &labels).absolute(totals.count);
        gauge!(format!("{name}_sum"), &labels).set(totals.sum_seconds);
    }
}
