//! The timeline of a history: when each node was running, paused or stopped, and when faults occurred.

use std::fmt::Write as _;

use crate::shared::html::chart::{Chart, MAX_FAULT_MARKS, colour_key, format_time};
use crate::shared::html::page::escape;
use crate::shared::plan::FaultKind;
use crate::verification::history::{History, ProcessEnd};

/// Renders the chart and its legend.
pub(super) fn svg(history: &History) -> String {
    let plan = &history.plan;
    let end = (plan.storm_ms + plan.calm_ms).max(1);
    let names: Vec<String> = (0..plan.nodes).map(|node| format!("n{node}")).collect();
    let mut chart = Chart::new(&names, end);
    chart.shade_from(history.calm_at, "no faults");
    for process in &history.processes {
        let until = process.until.map_or(end, |(at, _)| at);
        let ended = match process.until {
            None => "ran to the end",
            Some((_, ProcessEnd::Died)) => "died",
            Some((_, ProcessEnd::Left)) => "left",
            Some((_, ProcessEnd::Reincarnated)) => "continued with a new incarnation",
        };
        let title = format!(
            "n{} {} to {}: {ended}",
            process.node,
            format_time(process.from),
            format_time(until)
        );
        chart.bar(process.node, process.from..until, "--up", &title);
    }
    for (node, from, until) in pauses(history, end) {
        let title = format!(
            "n{node} was paused from {} to {}",
            format_time(from),
            format_time(until)
        );
        chart.bar(node, from..until, "--pause", &title);
    }
    for (at, fault) in plan.faults().take(MAX_FAULT_MARKS) {
        let node = fault.ends().1;
        chart.mark(node..node + 1, at, &fault.to_string(), None);
    }
    chart.finish() + &legend(history)
}

/// The node, start and end of each pause, according to the samples.
fn pauses(history: &History, end: u64) -> Vec<(usize, u64, u64)> {
    let mut spans = Vec::new();
    for node in 0..history.plan.nodes {
        let mut since = None;
        for sample in &history.samples {
            let paused = sample
                .nodes
                .get(node)
                .is_some_and(|seen| seen.as_ref().is_some_and(|seen| seen.paused));
            match (since, paused) {
                (None, true) => since = Some(sample.at),
                (Some(from), false) => {
                    spans.push((node, from, sample.at));
                    since = None;
                }
                (None, false) | (Some(_), true) => {}
            }
        }
        spans.extend(since.map(|from| (node, from, end)));
    }
    spans
}

fn legend(history: &History) -> String {
    let mut legend = colour_key();
    for (title, per_message) in [
        ("Faults that had an effect", false),
        ("Messages affected by a fault", true),
    ] {
        let counts = format_counts(history, |kind| kind.is_met_by_messages() == per_message);
        let _ = write!(
            legend,
            "<p class=\"legend\">{title}: {}</p>",
            escape(&counts)
        );
    }
    legend
}

/// Formats how often the selected kinds of fault took effect.
fn format_counts(history: &History, is_selected: impl Fn(FaultKind) -> bool) -> String {
    let counts = FaultKind::ALL
        .into_iter()
        .filter(|kind| is_selected(*kind))
        .filter_map(|kind| {
            let count = history.occurred.get(&kind).filter(|count| **count > 0)?;
            Some(format!("{} {count}", kind.name()))
        });
    let counts: Vec<String> = counts.collect();
    if counts.is_empty() {
        "none".to_owned()
    } else {
        counts.join(", ")
    }
}
