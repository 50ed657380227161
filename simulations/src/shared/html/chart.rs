//! The timeline chart: a lane for each machine, with its states and faults over time.

use std::fmt::Write as _;
use std::ops::Range;

use super::page::escape;

const WIDTH: f64 = 1000.0;
/// The approximate width of a character of a label.
const CHARACTER_WIDTH: f64 = 7.0;
const LANE_HEIGHT: f64 = 22.0;
/// The most rows of labels, and the most characters of one label.
const LABEL_ROWS: usize = 8;
const LABEL_CHARACTERS: usize = 60;
const LABEL_HEIGHT: f64 = 14.0;
/// The maximum number of faults marked on the chart.
pub(crate) const MAX_FAULT_MARKS: usize = 4_000;

/// A chart with a lane for each machine. Times are in milliseconds.
pub(crate) struct Chart {
    svg: String,
    lanes: usize,
    left: f64,
    end: u64,
}

// Writing to a string cannot fail.
impl Chart {
    pub(crate) fn new(names: &[String], end: u64) -> Self {
        let mut svg = open_svg(WIDTH, top_of(names.len()) + 24.0, "nodes over time");
        for (lane, name) in names.iter().enumerate() {
            let _ = write!(
                svg,
                "<text x=\"4\" y=\"{:.1}\">{}</text>",
                top_of(lane) + 13.0,
                escape(name)
            );
        }
        let longest = names.iter().map(String::len).max().unwrap_or(0);
        Self {
            svg,
            lanes: names.len(),
            left: 26.0 + CHARACTER_WIDTH * longest as f64,
            end: end.max(1),
        }
    }

    fn x(&self, at: u64) -> f64 {
        self.left + (WIDTH - self.left - 10.0) * (at.min(self.end) as f64 / self.end as f64)
    }

    pub(crate) fn shade_from(&mut self, at: u64, title: &str) {
        let (x, height) = (self.x(at), top_of(self.lanes));
        let width = self.x(self.end) - x;
        let _ = write!(
            self.svg,
            "<rect x=\"{x:.1}\" y=\"0\" width=\"{width:.1}\" height=\"{height:.1}\" \
             fill=\"var(--line)\" opacity=\".4\"><title>{title}</title></rect>"
        );
    }

    pub(crate) fn bar(&mut self, lane: usize, time: Range<u64>, colour: &str, title: &str) {
        let (x, y) = (self.x(time.start), top_of(lane));
        let (width, height) = ((self.x(time.end) - x).max(0.5), LANE_HEIGHT - 8.0);
        let _ = write!(
            self.svg,
            "<rect x=\"{x:.1}\" y=\"{y:.1}\" width=\"{width:.1}\" height=\"{height:.1}\" rx=\"2\" \
             fill=\"var({colour})\"><title>{}</title></rect>",
            escape(title)
        );
    }

    /// Marks a moment. With an `anchor`, the mark links to the element with that id.
    pub(crate) fn mark(&mut self, lanes: Range<usize>, at: u64, title: &str, anchor: Option<&str>) {
        let line = format!(
            "<line x1=\"{0:.1}\" x2=\"{0:.1}\" y1=\"{1:.1}\" y2=\"{2:.1}\" \
             stroke=\"var(--fault)\" opacity=\".7\"><title>{3} {4}</title></line>",
            self.x(at),
            top_of(lanes.start) - 3.0,
            top_of(lanes.end) - 5.0,
            format_time(at),
            escape(title)
        );
        let _ = match anchor {
            Some(id) => write!(self.svg, "<a href=\"#{id}\" stroke-width=\"4\">{line}</a>"),
            None => write!(self.svg, "{line}"),
        };
    }

    /// Renders a band of labels to go below the chart. Each has a time, a text and an anchor. Those
    /// that come last are left out if there is no room.
    pub(crate) fn labels<'a>(
        &self,
        labels: impl Iterator<Item = (u64, &'a str, String)>,
    ) -> String {
        let mut rows: [Vec<Range<f64>>; LABEL_ROWS] = Default::default();
        let mut svg = String::new();
        for (at, text, id) in labels {
            let x = self.x(at);
            let short: String = text.chars().take(LABEL_CHARACTERS).collect();
            let width = CHARACTER_WIDTH * (short.chars().count() + 1) as f64;
            let (extent, anchor, offset) = if x + width <= WIDTH {
                (x..x + width, "start", 3)
            } else {
                (x - width..x, "end", -3)
            };
            let is_apart = |it: &Range<f64>| it.end < extent.start || extent.end < it.start;
            let Some(row) = rows.iter().position(|it| it.iter().all(is_apart)) else {
                continue;
            };
            rows[row].push(extent);
            let y = LABEL_HEIGHT * (row + 1) as f64;
            let _ = write!(
                svg,
                "<a href=\"#{id}\"><path d=\"M{x:.1} {y:.1}v-10\" stroke=\"var(--fault)\"/><text \
                 x=\"{x:.1}\" dx=\"{offset}\" y=\"{y:.1}\" text-anchor=\"{anchor}\">{}</text></a>",
                escape(&short)
            );
        }
        let used = rows.iter().filter(|it| !it.is_empty()).count();
        open_svg(WIDTH, LABEL_HEIGHT * used as f64 + 4.0, "faults") + &svg + "</svg>"
    }

    pub(crate) fn finish(mut self) -> String {
        for tenth in 0..=10 {
            let at = self.end * tenth / 10;
            let (x, y) = (self.x(at), top_of(self.lanes) + 18.0);
            let anchor = if tenth < 10 { "middle" } else { "end" };
            let _ = write!(
                self.svg,
                "<text x=\"{x:.1}\" y=\"{y:.1}\" text-anchor=\"{anchor}\">{}</text>",
                &format_time(at)[..5]
            );
        }
        self.svg + "</svg>"
    }
}

fn top_of(lane: usize) -> f64 {
    8.0 + LANE_HEIGHT * lane as f64
}

pub(crate) fn colour_key() -> String {
    let mut legend = String::from("<p class=\"legend\">");
    for (colour, label) in [
        ("--up", "runs"),
        ("--pause", "paused"),
        ("--fault", "a fault begins or ends"),
    ] {
        let _ = write!(
            legend,
            "<span class=\"key\" style=\"background:var({colour})\"></span>{label}"
        );
    }
    legend + "</p>"
}

/// Formats a time as minutes, seconds and milliseconds.
pub fn format_time(ms: u64) -> String {
    format!("{:02}:{:02}.{:03}", ms / 60_000, ms / 1000 % 60, ms % 1000)
}

/// Returns an opening `svg` tag, which the caller must close.
pub(crate) fn open_svg(width: f64, height: f64, label: &str) -> String {
    let mut svg = String::new();
    // Writing to a string cannot fail.
    let _ = write!(
        svg,
        "<svg viewBox=\"0 0 {width:.0} {height:.0}\" role=\"img\" aria-label=\"{}\" \
         preserveAspectRatio=\"none\">",
        escape(label)
    );
    svg
}
