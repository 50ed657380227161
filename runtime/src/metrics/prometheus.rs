//! Metrics in the Prometheus text format.

use std::fmt::Write as _;

use super::latency::{Latency, buckets};
use super::snapshot;
use crate::Node;

pub(crate) fn render(node: &Node) -> String {
    let mut text = String::new();
    for metric in snapshot::collect(node) {
        let (name, help) = (metric.name, metric.help);
        let kind = if metric.is_counter() {
            "counter"
        } else {
            "gauge"
        };
        // Writing to a `String` cannot fail.
        let _ = writeln!(text, "# HELP {name} {help}\n# TYPE {name} {kind}");
        for (labels, value) in metric.series {
            let labels: Vec<_> = labels
                .iter()
                .map(|(label, value)| format!("{label}=\"{}\"", escape(value)))
                .collect();
            let _ = if labels.is_empty() {
                writeln!(text, "{name} {value}")
            } else {
                writeln!(text, "{name}{{{}}} {value}", labels.join(","))
            };
        }
    }
    for (name, help, totals) in Latency::of(node).into_metrics() {
        let _ = writeln!(text, "# HELP {name} {help}\n# TYPE {name} histogram");
        for (bound, count) in buckets(&totals) {
            let _ = writeln!(text, "{name}_bucket{{le=\"{bound}\"}} {count}");
        }
        let _ = writeln!(text, "{name}_sum {}", totals.sum_seconds);
        let _ = writeln!(text, "{name}_count {}", totals.count);
    }
    text
}

fn escape(label: &str) -> String {
    label
        .replace('\\', "\\\\")
        .replace('"', "\\\"")
        .replace('\n', "\\n")
}
