//! The demo's display: on a terminal, a table and a progress bar at the bottom; otherwise, one
//! plain line per second.
//!
//! Narration is printed above the table. The display does not affect the demo, which runs the same
//! whether or not its output is read.

use std::io::{IsTerminal as _, Write as _};
use std::time::{Duration, Instant};

use indicatif::{HumanCount, MultiProgress, ProgressBar, ProgressDrawTarget, ProgressStyle};

use super::cluster::NodeCounts;

/// How often the table is drawn; plain lines come every [`PLAIN_INTERVAL`].
const TABLE_INTERVAL: Duration = Duration::from_millis(250);
const PLAIN_INTERVAL: Duration = Duration::from_secs(1);

const HEADER: &str = "  node  members     keys  entries    owned  messages/s  delay";

/// One node's line.
#[derive(Debug)]
pub(super) struct Row {
    pub(super) name: String,
    /// `None` while the node is dead.
    pub(super) counts: Option<NodeCounts>,
    pub(super) delay: Option<Duration>,
}

/// The screen.
#[derive(Debug)]
pub(super) struct View {
    table: Option<Table>,
    interval: Duration,
    refreshed_at: Option<Instant>,
    /// Each node's received message count at the last refresh.
    received: Vec<u64>,
}

/// The lines at the bottom of a terminal.
#[derive(Debug)]
struct Table {
    all: MultiProgress,
    header: ProgressBar,
    rows: Vec<ProgressBar>,
    bar: ProgressBar,
}

impl View {
    /// A screen for `nodes` nodes and a demo of `length`.
    pub(super) fn new(nodes: usize, length: Duration) -> Self {
        let table = std::io::stdout()
            .is_terminal()
            .then(|| Table::new(nodes, length));
        let interval = if table.is_some() {
            TABLE_INTERVAL
        } else {
            PLAIN_INTERVAL
        };
        Self {
            table,
            interval,
            refreshed_at: None,
            received: vec![0; nodes],
        }
    }

    /// Prints a line of narration.
    pub(super) fn print_line(&self, text: &str) {
        match &self.table {
            Some(table) => table.all.suspend(|| print(text)),
            None => print(text),
        }
    }

    /// Whether a refresh is due.
    pub(super) fn is_due(&self) -> bool {
        self.refreshed_at
            .is_none_or(|refreshed_at| refreshed_at.elapsed() >= self.interval)
    }

    /// Refreshes the statistics.
    pub(super) fn show(&mut self, elapsed: Duration, rows: &[Row]) {
        let rates = self.rates(rows);
        match &self.table {
            Some(table) => table.show(elapsed, rows, &rates),
            None => print(&plain_line(elapsed, rows, &rates)),
        }
    }

    /// Removes the table, so that later output is printed without it.
    pub(super) fn finish(&mut self) {
        if let Some(table) = self.table.take() {
            let _ = table.all.clear();
        }
    }

    /// Each node's messages per second since the last refresh.
    fn rates(&mut self, rows: &[Row]) -> Vec<u64> {
        let now = Instant::now();
        let span = self
            .refreshed_at
            .replace(now)
            .map_or(self.interval, |refreshed_at| now - refreshed_at)
            .as_secs_f64();
        let mut rates = Vec::new();
        for (before, row) in self.received.iter_mut().zip(rows) {
            let received = row.counts.map_or(0, |counts| counts.received);
            rates.push((received.saturating_sub(*before) as f64 / span) as u64);
            *before = received;
        }
        rates
    }
}

impl Table {
    fn new(nodes: usize, length: Duration) -> Self {
        let all = MultiProgress::with_draw_target(ProgressDrawTarget::stdout());
        let line = || all.add(ProgressBar::new_spinner().with_style(style("{msg}")));
        let header = line();
        let rows = (0..nodes).map(|_| line()).collect();
        let bar = all.add(
            ProgressBar::new(length.as_millis() as u64).with_style(style("  [{bar:50}] {msg}")),
        );
        Self {
            all,
            header,
            rows,
            bar,
        }
    }

    fn show(&self, elapsed: Duration, rows: &[Row], rates: &[u64]) {
        self.header.set_message(HEADER);
        for ((line, row), rate) in self.rows.iter().zip(rows).zip(rates) {
            line.set_message(table_line(row, *rate));
        }
        let length = self.bar.length().unwrap_or(0);
        self.bar
            .set_position((elapsed.as_millis() as u64).min(length));
        self.bar.set_message(format!(
            "{:.0} s of {:.0} s",
            elapsed.as_secs_f64(),
            length as f64 / 1000.0
        ));
    }
}

fn table_line(row: &Row, rate: u64) -> String {
    match row.counts {
        Some(counts) => format!(
            "  {:<4}  {:>7}  {:>7}  {:>7}  {:>7}  {:>10}  {}",
            row.name,
            counts.members,
            HumanCount(counts.keys as u64).to_string(),
            HumanCount(counts.entries as u64).to_string(),
            HumanCount(counts.owned as u64).to_string(),
            HumanCount(rate).to_string(),
            delay(row.delay),
        ),
        None => format!("  {:<4}  dead", row.name),
    }
}

/// Formats the cluster totals as seen by the first running node, followed by the per-node values.
fn plain_line(elapsed: Duration, rows: &[Row], rates: &[u64]) -> String {
    let counts = rows.iter().find_map(|row| row.counts);
    let (members, keys, entries) = counts.map_or((0, 0, 0), |counts| {
        (counts.members, counts.keys, counts.entries)
    });
    let owned: Vec<String> = rows
        .iter()
        .map(|row| match row.counts {
            Some(counts) => format!("{} {}", row.name, counts.owned),
            None => format!("{} dead", row.name),
        })
        .collect();
    let slowest = rows.iter().filter_map(|row| row.delay).max();
    format!(
        "{:5.1} s  members {members}  keys {keys}  entries {entries}  delay {}  messages {}/s  \
         owned {}",
        elapsed.as_secs_f64(),
        delay(slowest),
        HumanCount(rates.iter().sum()),
        owned.join(", "),
    )
}

/// A delay in milliseconds.
pub(super) fn delay(delay: Option<Duration>) -> String {
    delay.map_or_else(
        || "-".to_owned(),
        |delay| format!("{:.2} ms", delay.as_secs_f64() * 1000.0),
    )
}

fn style(template: &str) -> ProgressStyle {
    ProgressStyle::with_template(template)
        .expect("the templates are fixed and well-formed")
        .progress_chars("=> ")
}

/// Prints a line without panicking if standard output is closed, since the checks and the exit code
/// still matter.
fn print(text: &str) {
    let _ = writeln!(std::io::stdout(), "{text}");
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rows() -> Vec<Row> {
        let counts = NodeCounts {
            members: 2,
            keys: 1234,
            entries: 56789,
            owned: 120,
            received: 0,
        };
        vec![
            Row {
                name: "a".to_owned(),
                counts: Some(counts),
                delay: Some(Duration::from_micros(214)),
            },
            Row {
                name: "b".to_owned(),
                counts: None,
                delay: None,
            },
        ]
    }

    #[test]
    fn columns_align_with_their_headers() {
        let rows = rows();
        assert_eq!(
            table_line(&rows[0], 4567),
            "  a           2    1,234   56,789      120       4,567  0.21 ms"
        );
        assert_eq!(table_line(&rows[1], 0), "  b     dead");
        assert_eq!(
            HEADER.find("  delay"),
            table_line(&rows[0], 4567).find("  0.21 ms")
        );
    }

    #[test]
    fn the_plain_line_shows_the_same_statistics() {
        assert_eq!(
            plain_line(Duration::from_secs(12), &rows(), &[4000, 567]),
            " 12.0 s  members 2  keys 1234  entries 56789  delay 0.21 ms  messages 4,567/s  owned \
             a 120, b dead"
        );
    }
}
