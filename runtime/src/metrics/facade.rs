//! Metrics export through the facade of the `metrics` crate, for a game server's existing exporter.

use std::collections::BTreeSet;
use std::time::Duration;

use metrics::{counter, describe_counter, describe_gauge, gauge};
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval};

use super::snapshot::{self, Metric, MetricValues};
use crate::{Node, VERSION};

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
        for Metric {
            name,
            help,
            is_counter,
            ..
        } in snapshot::collect(&node)
        {
            if is_counter {
                describe_counter!(name, help);
            } else {
                describe_gauge!(name, help);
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

/// Gauges, each as its name, a label and that label's value.
type LabelledSeries = BTreeSet<(&'static str, &'static str, String)>;

/// Publishes the metrics and returns the labelled gauges that were set. One in `before` that no
/// longer has a value is set to NaN, because the facade cannot remove a series.
fn publish(node: &Node, me: &str, before: &LabelledSeries) -> LabelledSeries {
    let mut series = LabelledSeries::new();
    for Metric {
        name,
        is_counter,
        values,
        ..
    } in snapshot::collect(node)
    {
        match values {
            MetricValues::Single(value) if is_counter => {
                counter!(name, "node" => me.to_owned()).absolute(value as u64);
            }
            MetricValues::Single(value) => gauge!(name, "node" => me.to_owned()).set(value),
            MetricValues::Version => {
                gauge!(name, "node" => me.to_owned(), "version" => VERSION).set(1.0);
            }
            MetricValues::PerMember(values) => {
                for (member, value) in values {
                    gauge!(name, "node" => me.to_owned(), "member" => member.clone()).set(value);
                    series.insert((name, "member", member));
                }
            }
            MetricValues::PerKind(values) => {
                for (kind, value) in values {
                    let labels = [("node", me.to_owned()), ("kind", kind.clone())];
                    if is_counter {
                        counter!(name, &labels).absolute(value);
                    } else {
                        gauge!(name, &labels).set(value as f64);
                        series.insert((name, "kind", kind));
                    }
                }
            }
        }
    }
    for (name, label, value) in before.difference(&series) {
        gauge!(*name, "node" => me.to_owned(), *label => value.clone()).set(f64::NAN);
    }
    series
}
