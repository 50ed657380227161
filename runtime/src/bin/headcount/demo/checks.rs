//! The demo's final consistency checks and summary.
//!
//! All players are stopped first. The nodes get a bounded time to converge, because messages may still be in flight.
//! Any remaining difference is reported as a failure.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Instant;

use headcount::Presence as _;
use indicatif::HumanCount;

use super::Failure;
use super::players::{LOBBIES, lobby_key};
use super::script::Vanishing;
use super::stage::Stage;
use super::view::delay;

/// The demo's measurements and check results.
#[derive(Debug)]
pub(super) struct Summary {
    title: String,
    shown: Vec<String>,
    checks: Vec<Check>,
}

/// One comparison.
#[derive(Debug)]
struct Check {
    what: String,
    /// What differs; empty when the check holds.
    differs: Vec<String>,
}

impl Summary {
    /// Stops the players, waits until the nodes agree, and compares.
    ///
    /// # Errors
    /// [`Failure::Command`] only; a difference is part of the summary.
    pub(super) async fn gather(stage: &mut Stage, vanishing: Vanishing) -> Result<Self, Failure> {
        stage.players.pause_all();
        stage.tell("the players stop; checking every node's data against their actions");
        let stopped = Instant::now();
        // After a timeout, the checks below report the differences.
        let agreed = stage.wait_until("all nodes converge", async |stage| Ok(agree(stage))).await;
        let took = stopped.elapsed().as_secs_f64();
        if let Err(failure @ (Failure::Command(_) | Failure::Start { .. })) = agreed {
            return Err(failure);
        }
        let checks = vec![state(stage), counters(stage).await?, lobbies(stage).await?, chat(stage)];
        let (nodes, players) = (stage.fleet.len(), stage.players.count());
        let title = format!("{nodes} nodes, {players} players at the end, {:.0} s", stage.clock().as_secs_f64());
        Ok(Self { title, shown: shown(stage, &vanishing, took), checks })
    }

    /// Whether every check passed.
    pub(super) fn all_held(&self) -> bool {
        self.checks.iter().all(|check| check.differs.is_empty())
    }
}

/// Whether all nodes hold the same entries, and all messages between the surviving nodes have arrived.
fn agree(stage: &Stage) -> bool {
    let digests: BTreeSet<u64> = stage.fleet.digests().into_iter().map(|(_, digest)| digest).collect();
    digests.len() == 1 && unheard(stage).is_empty()
}

fn state(stage: &Stage) -> Check {
    let digests = stage.fleet.digests();
    let differs = match digests.first() {
        Some((_, first)) if digests.iter().all(|(_, digest)| digest == first) => Vec::new(),
        Some(_) | None => digests.iter().map(|(name, digest)| format!("{name} has {digest:016x}")).collect(),
    };
    let digest = digests.first().map_or(0, |(_, digest)| *digest);
    Check { what: format!("all nodes hold the same state, digest {digest:016x}"), differs }
}

async fn counters(stage: &Stage) -> Result<Check, Failure> {
    let mut differs = Vec::new();
    let mut added = 0;
    for (counter, sum) in stage.players.books().sums() {
        added += sum;
        for (name, presence) in stage.fleet.named_presences() {
            let shown = counter.read(presence).await?;
            if shown != sum {
                differs.push(format!("{counter} is {shown} on {name}, but {sum} was added"));
            }
        }
    }
    let count = stage.players.books().len();
    Ok(Check { what: format!("all {count} counters have the expected value on every node, {added} in total"), differs })
}

async fn lobbies(stage: &Stage) -> Result<Check, Failure> {
    let mut differs = Vec::new();
    for (lobby, lobby_name) in LOBBIES.iter().enumerate() {
        let expected = stage.players.in_lobby(lobby);
        for (name, presence) in stage.fleet.named_presences() {
            let members = presence.smembers(lobby_key(lobby)).await?;
            let shown: BTreeSet<&[u8]> = members.iter().map(AsRef::as_ref).collect();
            if shown != expected {
                let (missing, extra) = (expected.difference(&shown).count(), shown.difference(&expected).count());
                differs.push(format!("{lobby_name} on {name} lacks {missing} players and has {extra} too many"));
            }
        }
    }
    let (count, players) = (LOBBIES.len(), stage.players.count());
    Ok(Check { what: format!("the {count} lobbies on every node list exactly the {players} live players"), differs })
}

fn chat(stage: &Stage) -> Check {
    let survivors = stage.fleet.last();
    let said: u64 = (0..survivors).map(|speaker| stage.players.said(speaker)).sum();
    let what = format!("each of {} messages between the surviving nodes was received once on each", HumanCount(said));
    Check { what, differs: unheard(stage) }
}

/// Compares the messages sent and received between each pair of surviving nodes. The killed node is excluded, because
/// it is expected to miss messages while down and to lose those it had not sent.
fn unheard(stage: &Stage) -> Vec<String> {
    let survivors = 0..stage.fleet.last();
    let mut differs = Vec::new();
    for listener in survivors.clone() {
        let Some(heard) = stage.fleet.heard(listener) else { continue };
        for speaker in survivors.clone() {
            let (name, said) = (stage.fleet.name(speaker), stage.players.said(speaker));
            let arrived = heard.from(name);
            if arrived != said {
                let missed = heard.missed;
                differs.push(format!(
                    "{} received {arrived} of {said} messages from {name}, and counted {missed} as missed",
                    stage.fleet.name(listener)
                ));
            }
        }
    }
    differs
}

fn shown(stage: &Stage, vanishing: &Vanishing, took: f64) -> Vec<String> {
    let Vanishing { node, players, after } = vanishing;
    let mut shown = vec![
        format!(
            "{node} was killed; its {players} players disappeared from the other nodes in {:.1} s",
            after.as_secs_f64()
        ),
        format!("{node} rejoined; all nodes converged {took:.2} s after the last write"),
    ];
    if let Some((median, longest, count)) = stage.probe.summary() {
        shown.push(format!(
            "a write is visible on another node after {} (median of {count}, longest {})",
            delay(Some(median)),
            delay(Some(longest))
        ));
    }
    shown
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        /// The maximum number of differences printed per check, so that the summary fits on one screen.
        const TOLD: usize = 5;
        writeln!(f, "\n{}", self.title)?;
        for line in &self.shown {
            writeln!(f, "       {line}")?;
        }
        for check in &self.checks {
            writeln!(f, "{} {}", if check.differs.is_empty() { "  ok  " } else { " FAIL " }, check.what)?;
            for line in check.differs.iter().take(TOLD) {
                writeln!(f, "         {line}")?;
            }
            if check.differs.len() > TOLD {
                writeln!(f, "         and {} more", check.differs.len() - TOLD)?;
            }
        }
        f.write_str(if self.all_held() { "all checks passed" } else { "a check FAILED" })
    }
}
