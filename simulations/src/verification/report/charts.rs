//! Line charts over time, and over the number of nodes.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use crate::shared::html::chart::open_svg;
use crate::shared::html::page::escape;
use crate::verification::history::{History, KeyContents, Sample};

const WIDTH: f64 = 1000.0;
const HEIGHT: f64 = 220.0;
const LEFT: f64 = 60.0;
const BOTTOM: f64 = 24.0;
const COLOURS: [&str; 5] = ["--a", "--b", "--c", "--d", "--e"];

/// A named data series.
struct Series {
    name: String,
    points: Vec<(f64, f64)>,
}

/// Plots how many seconds the replicas have differed. Nodes that are paused or not ready are
/// ignored.
pub(super) fn convergence(history: &History) -> String {
    let mut agreed_at = 0;
    let points = history.samples.iter().map(|sample| {
        let digests: BTreeSet<u64> = sample
            .nodes
            .iter()
            .flatten()
            .filter(|seen| seen.ready && !seen.paused)
            .map(|seen| seen.digest)
            .collect();
        if digests.len() <= 1 {
            agreed_at = sample.at;
        }
        (seconds(sample), (sample.at - agreed_at) as f64 / 1000.0)
    });
    let line = Series {
        name: "seconds since all nodes agreed".to_owned(),
        points: points.collect(),
    };
    plot("convergence delay", &[line])
}

/// Plots how many entries each node shows under the keys that hold ephemeral entries.
pub(super) fn owned_entries(history: &History) -> String {
    let lines: Vec<Series> = (0..history.plan.nodes)
        .map(|node| {
            let points = history.samples.iter().filter_map(|sample| {
                let seen = sample.nodes.get(node)?.as_ref()?;
                let keys = seen.keys.iter().filter(|(key, _)| key.starts_with("own:"));
                Some((
                    seconds(sample),
                    keys.map(|(_, contents)| entry_count(contents))
                        .sum::<usize>() as f64,
                ))
            });
            Series {
                name: format!("n{node}"),
                points: points.collect(),
            }
        })
        .collect();
    plot("ephemeral entries by node", &lines)
}

/// Plots gossip and link traffic, in bytes per second.
pub(super) fn traffic(history: &History) -> String {
    let rate = |of: fn(&Sample) -> u64| {
        let pairs = history
            .samples
            .windows(2)
            .filter(|pair| pair[1].at > pair[0].at);
        pairs
            .map(|pair| {
                let delta = of(&pair[1]).saturating_sub(of(&pair[0])) as f64;
                (
                    seconds(&pair[1]),
                    delta * 1000.0 / (pair[1].at - pair[0].at) as f64,
                )
            })
            .collect()
    };
    let lines = [
        Series {
            name: "links, bytes per second".to_owned(),
            points: rate(|sample| sample.traffic.frame_bytes),
        },
        Series {
            name: "gossip, bytes per second".to_owned(),
            points: rate(|sample| sample.traffic.datagram_bytes),
        },
    ];
    let traffic = &history.traffic;
    let sum = format!(
        "<p class=\"legend\">In total: {} frames ({} bytes) and {} datagrams ({} bytes).</p>",
        traffic.frames, traffic.frame_bytes, traffic.datagrams, traffic.datagram_bytes
    );
    plot("bytes between nodes", &lines) + &sum
}

/// Plots values against the number of nodes, on logarithmic axes.
pub(super) fn growth(points: &[(f64, f64)]) -> String {
    let logs = |(x, y): &(f64, f64)| (x.max(1e-9).log10(), y.max(1e-9).log10());
    let line = Series {
        name: "log10 of the value over log10 of the nodes".to_owned(),
        points: points.iter().map(logs).collect(),
    };
    plot("growth with the number of nodes", &[line])
}

fn seconds(sample: &Sample) -> f64 {
    sample.at as f64 / 1000.0
}

fn entry_count(contents: &KeyContents) -> usize {
    match contents {
        KeyContents::Missing => 0,
        KeyContents::Value(_) => 1,
        KeyContents::Set(members) => members.len(),
        KeyContents::Hash(fields) => fields.len(),
        KeyContents::List(elements) => elements.len(),
    }
}

fn plot(label: &str, lines: &[Series]) -> String {
    let points = || lines.iter().flat_map(|line| &line.points);
    let (min_x, max_x) = bounds(points().map(|point| point.0));
    let (min_y, max_y) = bounds(points().map(|point| point.1).chain([0.0]));
    let x = |value: f64| LEFT + (WIDTH - LEFT - 10.0) * (value - min_x) / (max_x - min_x);
    let y = |value: f64| {
        (HEIGHT - BOTTOM) - (HEIGHT - BOTTOM - 10.0) * (value - min_y) / (max_y - min_y)
    };
    let mut svg = open_svg(WIDTH, HEIGHT, label);
    for quarter in 0..=4 {
        let part = f64::from(quarter) / 4.0;
        let (value, time) = (
            min_y + (max_y - min_y) * part,
            min_x + (max_x - min_x) * part,
        );
        // Writing to a string cannot fail.
        let _ = write!(
            svg,
            "<line x1=\"{LEFT}\" x2=\"{WIDTH}\" y1=\"{0:.1}\" y2=\"{0:.1}\" \
             stroke=\"var(--line)\"/><text x=\"{1:.1}\" y=\"{2:.1}\" \
             text-anchor=\"end\">{3}</text><text x=\"{4:.1}\" y=\"{5:.1}\" \
             text-anchor=\"middle\">{6}</text>",
            y(value),
            LEFT - 6.0,
            y(value) + 4.0,
            format_number(value),
            x(time),
            HEIGHT - 6.0,
            format_number(time)
        );
    }
    for (line, colour) in lines.iter().zip(COLOURS.iter().cycle()) {
        let path: Vec<String> = line
            .points
            .iter()
            .map(|(at, value)| format!("{:.1},{:.1}", x(*at), y(*value)))
            .collect();
        let _ = write!(
            svg,
            "<polyline points=\"{}\" fill=\"none\" stroke=\"var({colour})\" stroke-width=\"1.5\"/>",
            path.join(" ")
        );
    }
    svg.push_str("</svg><p class=\"legend\">");
    for (line, colour) in lines.iter().zip(COLOURS.iter().cycle()) {
        let name = escape(&line.name);
        let _ = write!(
            svg,
            "<span class=\"key\" style=\"background:var({colour})\"></span>{name}"
        );
    }
    svg.push_str("</p>");
    svg
}

/// The minimum and maximum, widened if necessary so that they differ.
fn bounds(values: impl Iterator<Item = f64>) -> (f64, f64) {
    let (min, max) = values.fold((f64::MAX, f64::MIN), |(min, max), value| {
        (min.min(value), max.max(value))
    });
    if min > max {
        (0.0, 1.0)
    } else if max - min < 1e-9 {
        (min, min + 1.0)
    } else {
        (min, max)
    }
}

fn format_number(value: f64) -> String {
    match value.abs() {
        large if large >= 1e6 => format!("{:.1}M", value / 1e6),
        large if large >= 1e4 => format!("{:.0}k", value / 1e3),
        large if large >= 10.0 => format!("{value:.0}"),
        _ => format!("{value:.1}"),
    }
}
