//! Metrics in the Prometheus text format.

use std::fmt::Write as _;

use super::snapshot::{self, MetricValues};
use crate::{Node, VERSION};

pub(crate) fn render(node: &Node) -> String {
    let mut text = String::new();
    for metric in snapshot::collect(node) {
        let (name, help) = (metric.name, metric.help);
        let kind = if metric.is_counter {
            "counter"
        } else {
            "gauge"
        };
        // Writing to a `String` cannot fail.
        let _ = writeln!(text, "# HELP {name} {help}\n# TYPE {name} {kind}");
        match metric.values {
            MetricValues::Single(value) => drop(writeln!(text, "{name} {value}")),
            MetricValues::Version => drop(writeln!(text, "{name}{{version=\"{VERSION}\"}} 1")),
            // Node names contain no characters that need escaping.
            MetricValues::PerMember(values) => values.iter().for_each(|(member, value)| {
                let _ = writeln!(text, "{name}{{member=\"{member}\"}} {value}");
            }),
            MetricValues::PerKind(values) => values.iter().for_each(|(kind, value)| {
                let kind = kind
                    .replace('\\', "\\\\")
                    .replace('"', "\\\"")
                    .replace('\n', "\\n");
                let _ = writeln!(text, "{name}{{kind=\"{kind}\"}} {value}");
            }),
        }
    }
    text
}
