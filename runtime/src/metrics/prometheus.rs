//! Metrics in the Prometheus text format.

use std::fmt::Write as _;

use super::snapshot::{self, Values};
use crate::{Node, VERSION};

pub(crate) fn of(node: &Node) -> String {
    let mut text = String::new();
    for figure in snapshot::of(node) {
        let (name, help) = (figure.name, figure.help);
        let kind = if figure.is_counter { "counter" } else { "gauge" };
        // Writing to a `String` cannot fail.
        let _ = writeln!(text, "# HELP {name} {help}\n# TYPE {name} {kind}");
        match figure.values {
            Values::OfNode(value) => drop(writeln!(text, "{name} {value}")),
            Values::Version => drop(writeln!(text, "{name}{{version=\"{VERSION}\"}} 1")),
            // Node names contain no characters that need escaping.
            Values::OfMembers(values) => values.iter().for_each(|(member, value)| {
                let _ = writeln!(text, "{name}{{member=\"{member}\"}} {value}");
            }),
        }
    }
    text
}
