//! The demo's scenario.
//!
//! Each step announces an action, performs it, and waits for its effect. `Demo` keeps the players running during
//! waits.

use std::time::Duration;

use super::Failure;
use super::checks::Summary;
use super::stage::Stage;
use crate::args::DemoTask;

/// How long to pause after the players have disappeared, so that the viewer can read the table.
const PAUSE: Duration = Duration::from_secs(1);

/// Runs the scenario.
///
/// # Errors
/// [`Failure`].
pub(super) async fn play(mut stage: Stage, task: &DemoTask) -> Result<Summary, Failure> {
    let length = Duration::from_secs(u64::from(task.seconds));
    stage.play_until_time(length / 2).await?;
    let victim = stage.fleet.last();
    let vanishing = crash(&mut stage, victim).await?;
    stage.play_on(PAUSE).await?;
    restart(&mut stage, victim).await?;
    stage.play_until_time(length).await?;
    let summary = Summary::gather(&mut stage, vanishing).await?;
    stage.fleet.leave().await;
    stage.view.finish();
    stage.view.say(&summary.to_string());
    Ok(summary)
}

/// Measurements of the crash.
#[derive(Debug)]
pub(super) struct Vanishing {
    /// The node that was killed.
    pub(super) node: String,
    /// Its number of players at that moment.
    pub(super) players: usize,
    /// The time from the kill until no other node showed any of those players.
    pub(super) after: Duration,
}

/// Kills a node and waits until its players disappear from every other node.
///
/// A crash loses writes that the node has acknowledged locally but not yet replicated. To keep the final totals exact,
/// the node first stops writing and waits until its peers have acknowledged everything.
async fn crash(stage: &mut Stage, victim: usize) -> Result<Vanishing, Failure> {
    let name = stage.fleet.name(victim).to_owned();
    stage.tell(&format!("{name} stops writing until its peers have confirmed all its writes"));
    stage.players.pause(victim);
    let what = format!("the peers of {name} have confirmed its writes");
    stage.wait_until(&what, async |stage| Ok(stage.fleet.unconfirmed(victim) == 0)).await?;
    let lost = stage.players.of(victim);
    stage.wait_until("every node shows its players", async |stage| stage.shown_everywhere(&lost).await).await?;
    stage.tell(&format!("{name} is killed, with {} players on it", lost.len()));
    stage.fleet.kill(victim);
    let killed = stage.clock();
    stage.players.forget(victim);
    stage.wait_until("no other node shows its players", async |stage| stage.shown_nowhere(&lost).await).await?;
    let after = stage.clock().saturating_sub(killed);
    stage.tell(&format!(
        "its {} players have disappeared from every other node, {:.1} s later",
        lost.len(),
        after.as_secs_f64()
    ));
    Ok(Vanishing { node: name, players: lost.len(), after })
}

/// Restarts the killed node under the same name and resumes its players.
async fn restart(stage: &mut Stage, victim: usize) -> Result<(), Failure> {
    let name = stage.fleet.name(victim).to_owned();
    stage.tell(&format!("{name} is restarted with the same name"));
    let begun = stage.clock();
    let starting = stage.fleet.restart(victim);
    stage.wait_until("it is ready", async |_| Ok(starting.is_finished())).await?;
    stage.fleet.welcome(victim, starting).await?;
    let took = stage.clock().saturating_sub(begun);
    stage.tell(&format!("{name} has rejoined and caught up, after {:.1} s", took.as_secs_f64()));
    stage.wait_until("every node sees all others", async |stage| Ok(stage.fleet.is_complete())).await?;
    stage.players.resume(victim);
    Ok(())
}
