//! The demo's output and its pace.
//!
//! Lines are only appended, and are the same with and without a terminal. Pauses give the viewer
//! time to read, and no check depends on them.

use std::collections::BTreeSet;
use std::time::Duration;

use super::checks::View;
use super::cluster::Observed;
use crate::console::Output;

/// About how long the scenario waits for the nodes, mostly to detect the partition and to reconnect.
const EXPECTED_WAITS: Duration = Duration::from_secs(8);

/// About how often the scenario pauses.
const PAUSES: u32 = 20;

/// The longest pause. It keeps the partition shorter than the 30 s for which messages are held.
const MAX_PAUSE: Duration = Duration::from_secs(2);

/// Longer lists are abbreviated, so that a line fits 100 columns with any number of nodes.
const MAX_LISTED_NAMES: usize = 5;
const MAX_LISTED_NODES: usize = 3;

/// Prints the demo.
pub(super) struct Narrator {
    output: Output,
    /// The time to spend in addition to waiting for the nodes.
    reading_time: Duration,
}

impl Narrator {
    /// Creates a narrator for a demo that should take about `length`.
    pub(super) fn new(output: Output, length: Duration) -> Self {
        Self {
            output,
            reading_time: length.saturating_sub(EXPECTED_WAITS),
        }
    }

    /// The part of the demo's length that the pauses do not fill.
    pub(super) fn spare_time(&self) -> Duration {
        self.reading_time.saturating_sub(MAX_PAUSE * PAUSES)
    }

    /// Gives the viewer time to read.
    pub(super) async fn pause(&self) {
        tokio::time::sleep(MAX_PAUSE.min(self.reading_time / PAUSES)).await;
    }

    /// Prints a line without indentation.
    pub(super) async fn line(&self, text: &str) {
        self.output.print(format!("{}\n", text.trim_end())).await;
    }

    /// Begins a step.
    pub(super) async fn heading(&self, text: &str) {
        self.line(&format!("\n{text}")).await;
    }

    /// Prints a line of a step.
    pub(super) async fn detail(&self, text: &str) {
        self.line(&format!("   {text}")).await;
    }

    /// Prints a console command, and what it means.
    pub(super) async fn command(&self, node: char, command: &str, comment: &str) {
        self.detail(&format!("{node}> {command:<46} {comment}"))
            .await;
    }

    /// Prints a claim that was checked, and pauses.
    pub(super) async fn verified(&self, claim: &str) {
        self.detail(&format!("ok: {claim}")).await;
        self.pause().await;
    }

    /// Prints a table with one row for each group of nodes that show the same data, and pauses.
    pub(super) async fn views(&self, views: &Observed<View>) {
        let row = |nodes: &str, lobby: &str, maps: &str, gold: &str| {
            format!("      {nodes:<12}{lobby:<37}{maps:<26}{gold}\n")
        };
        let mut table = format!("\n{}", row("read on", "lobby", "maps", "gold"));
        for group in views.chunk_by(|(_, one), (_, other)| one == other) {
            let nodes: Vec<char> = group.iter().map(|(node, _)| *node).collect();
            let (_, view) = &group[0];
            table += &row(
                &node_list(&nodes),
                &name_list(&view.lobby),
                &name_list(&view.maps),
                &view.gold.to_string(),
            );
        }
        self.output.print(table + "\n").await;
        self.pause().await;
    }
}

/// Formats names of nodes, such as "a, b", or "a to f" for many consecutive ones.
pub(super) fn node_list(nodes: &[char]) -> String {
    match nodes {
        [] => "no node".to_owned(),
        [first, .., last] if nodes.len() > MAX_LISTED_NODES => {
            if (*first..=*last).count() == nodes.len() {
                format!("{first} to {last}")
            } else {
                format!("{} nodes", nodes.len())
            }
        }
        _ => {
            let names: Vec<String> = nodes.iter().map(char::to_string).collect();
            names.join(", ")
        }
    }
}

fn name_list(names: &BTreeSet<String>) -> String {
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    match &names[..] {
        [first, second, .., last] if names.len() > MAX_LISTED_NAMES => {
            format!("{first} {second} .. {last} ({} in all)", names.len())
        }
        _ => names.join(" "),
    }
}
