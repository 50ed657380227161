//! The demo's final consistency checks and summary.
//!
//! All players are stopped first. The nodes get a bounded time to converge, because messages may
//! still be in flight. Any remaining difference is reported as a failure.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Instant;

use headcount::Presence as _;
use indicatif::HumanCount;

use super::DemoError;
use super::display::delay;
use super::players::{LOBBIES, lobby_key};
use super::runner::Demo;
use super::scenario::CrashReport;

/// The demo's measurements and check results.
#[derive(Debug)]
pub(super) struct Summary {
    title: String,
    measurements: Vec<String>,
    checks: Vec<Check>,
}

/// One comparison.
#[derive(Debug)]
struct Check {
    description: String,
    /// What differs; empty when the check holds.
    differences: Vec<String>,
}

impl Summary {
    /// Stops the players, waits until the nodes agree, and compares.
    ///
    /// # Errors
    /// [`DemoError::Command`] only; a difference is part of the summary.
    pub(super) async fn collect(demo: &mut Demo, crash: CrashReport) -> Result<Self, DemoError> {
        demo.players.pause_all();
        demo.narrate("the players stop; checking every node's data against their actions");
        let stopped = Instant::now();
        // After a timeout, the checks below report the differences.
        let converged = demo
            .wait_until("all nodes converge", async |demo| Ok(has_converged(demo)))
            .await;
        let took = stopped.elapsed().as_secs_f64();
        if let Err(failure @ (DemoError::Command(_) | DemoError::Start { .. })) = converged {
            return Err(failure);
        }
        let checks = vec![
            check_state(demo),
            check_counters(demo).await?,
            check_lobbies(demo).await?,
            check_chat(demo),
        ];
        let (nodes, players) = (demo.cluster.len(), demo.players.count());
        let title = format!(
            "{nodes} nodes, {players} players at the end, {:.0} s",
            demo.elapsed().as_secs_f64()
        );
        Ok(Self {
            title,
            measurements: format_measurements(demo, &crash, took),
            checks,
        })
    }

    /// Whether every check passed.
    pub(super) fn has_passed(&self) -> bool {
        self.checks.iter().all(|check| check.differences.is_empty())
    }
}

/// Whether all nodes hold the same entries, and all messages between the surviving nodes have
/// arrived.
fn has_converged(demo: &Demo) -> bool {
    let digests: BTreeSet<u64> = demo
        .cluster
        .digests()
        .into_iter()
        .map(|(_, digest)| digest)
        .collect();
    digests.len() == 1 && message_mismatches(demo).is_empty()
}

fn check_state(demo: &Demo) -> Check {
    let digests = demo.cluster.digests();
    let differences = match digests.first() {
        Some((_, first)) if digests.iter().all(|(_, digest)| digest == first) => Vec::new(),
        Some(_) | None => digests
            .iter()
            .map(|(name, digest)| format!("{name} has {digest:016x}"))
            .collect(),
    };
    let digest = digests.first().map_or(0, |(_, digest)| *digest);
    Check {
        description: format!("all nodes hold the same state, digest {digest:016x}"),
        differences,
    }
}

async fn check_counters(demo: &Demo) -> Result<Check, DemoError> {
    let mut differences = Vec::new();
    let mut added = 0;
    for (counter, sum) in demo.players.totals().sums() {
        added += sum;
        for (name, presence) in demo.cluster.named_presences() {
            let actual = counter.read(presence).await?;
            if actual != sum {
                differences.push(format!(
                    "{counter} is {actual} on {name}, but {sum} was added"
                ));
            }
        }
    }
    let count = demo.players.totals().len();
    Ok(Check {
        description: format!(
            "all {count} counters have the expected value on every node, {added} in total"
        ),
        differences,
    })
}

async fn check_lobbies(demo: &Demo) -> Result<Check, DemoError> {
    let mut differences = Vec::new();
    for (lobby, lobby_name) in LOBBIES.iter().enumerate() {
        let expected = demo.players.in_lobby(lobby);
        for (name, presence) in demo.cluster.named_presences() {
            let members = presence.smembers(lobby_key(lobby)).await?;
            let actual: BTreeSet<&[u8]> = members.iter().map(AsRef::as_ref).collect();
            if actual != expected {
                let (missing, extra) = (
                    expected.difference(&actual).count(),
                    actual.difference(&expected).count(),
                );
                differences.push(format!(
                    "{lobby_name} on {name} lacks {missing} players and has {extra} too many"
                ));
            }
        }
    }
    let (count, players) = (LOBBIES.len(), demo.players.count());
    Ok(Check {
        description: format!(
            "the {count} lobbies on every node list exactly the {players} live players"
        ),
        differences,
    })
}

fn check_chat(demo: &Demo) -> Check {
    let survivors = demo.cluster.last();
    let sent: u64 = (0..survivors).map(|sender| demo.players.sent(sender)).sum();
    let description = format!(
        "each of {} messages between the surviving nodes was received once on each",
        HumanCount(sent)
    );
    Check {
        description,
        differences: message_mismatches(demo),
    }
}

/// Compares the messages sent and received between each pair of surviving nodes. The killed node is
/// excluded, because it is expected to miss messages while down and to lose those it had not sent.
fn message_mismatches(demo: &Demo) -> Vec<String> {
    let survivors = 0..demo.cluster.last();
    let mut differences = Vec::new();
    for receiver in survivors.clone() {
        let Some(counts) = demo.cluster.received(receiver) else {
            continue;
        };
        for sender in survivors.clone() {
            let (name, sent) = (demo.cluster.name(sender), demo.players.sent(sender));
            let arrived = counts.count_from(name);
            if arrived != sent {
                let missed = counts.missed;
                differences.push(format!(
                    "{} received {arrived} of {sent} messages from {name}, and counted {missed} \
                     as missed",
                    demo.cluster.name(receiver)
                ));
            }
        }
    }
    differences
}

fn format_measurements(demo: &Demo, crash: &CrashReport, took: f64) -> Vec<String> {
    let CrashReport {
        node,
        players,
        after,
    } = crash;
    let mut lines = vec![
        format!(
            "{node} was killed; its {players} players disappeared from the other nodes in {:.1} s",
            after.as_secs_f64()
        ),
        format!("{node} rejoined; all nodes converged {took:.2} s after the last write"),
    ];
    if let Some((median, longest, count)) = demo.probe.summary() {
        lines.push(format!(
            "a write is visible on another node after {} (median of {count}, longest {})",
            delay(Some(median)),
            delay(Some(longest))
        ));
    }
    lines
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        /// The maximum number of differences printed per check, so that the summary fits on one
        /// screen.
        const MAX_PRINTED: usize = 5;
        writeln!(f, "\n{}", self.title)?;
        for line in &self.measurements {
            writeln!(f, "       {line}")?;
        }
        for check in &self.checks {
            writeln!(
                f,
                "{} {}",
                if check.differences.is_empty() {
                    "  ok  "
                } else {
                    " FAIL "
                },
                check.description
            )?;
            for line in check.differences.iter().take(MAX_PRINTED) {
                writeln!(f, "         {line}")?;
            }
            if check.differences.len() > MAX_PRINTED {
                writeln!(
                    f,
                    "         and {} more",
                    check.differences.len() - MAX_PRINTED
                )?;
            }
        }
        f.write_str(if self.has_passed() {
            "all checks passed"
        } else {
            "a check FAILED"
        })
    }
}
