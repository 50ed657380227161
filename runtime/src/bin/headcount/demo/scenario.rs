//! The demo's scenario.
//!
//! Each step announces an action, performs it, and waits for its effect. `Demo` keeps the players
//! running during waits.

use std::time::Duration;

use super::DemoError;
use super::checks::Summary;
use super::runner::Demo;
use crate::args::DemoArgs;

/// How long to pause after the players have disappeared, so that the viewer can read the table.
const PAUSE: Duration = Duration::from_secs(1);

/// Runs the scenario.
///
/// # Errors
/// [`DemoError`].
pub(super) async fn run(mut demo: Demo, args: &DemoArgs) -> Result<Summary, DemoError> {
    let length = Duration::from_secs(u64::from(args.seconds));
    demo.run_until(length / 2).await?;
    let victim = demo.cluster.last();
    let report = crash(&mut demo, victim).await?;
    demo.run_for(PAUSE).await?;
    restart(&mut demo, victim).await?;
    demo.run_until(length).await?;
    let summary = Summary::collect(&mut demo, report).await?;
    demo.cluster.leave().await;
    demo.view.finish();
    demo.view.print_line(&summary.to_string());
    Ok(summary)
}

/// Measurements of the crash.
#[derive(Debug)]
pub(super) struct CrashReport {
    /// The node that was killed.
    pub(super) node: String,
    /// Its number of players at that moment.
    pub(super) players: usize,
    /// The time from the kill until no other node showed any of those players.
    pub(super) after: Duration,
}

/// Kills a node and waits until its players disappear from every other node.
///
/// A crash loses writes that the node has acknowledged locally but not yet replicated. To keep the
/// final totals exact, the node first stops writing and waits until its peers have acknowledged
/// everything.
async fn crash(demo: &mut Demo, victim: usize) -> Result<CrashReport, DemoError> {
    let name = demo.cluster.name(victim).to_owned();
    demo.narrate(&format!(
        "{name} stops writing until its peers have confirmed all its writes"
    ));
    demo.players.pause(victim);
    let what = format!("the peers of {name} have confirmed its writes");
    demo.wait_until(
        &what,
        async |demo| Ok(demo.cluster.unconfirmed(victim) == 0),
    )
    .await?;
    let lost = demo.players.on_node(victim);
    demo.wait_until("every node shows its players", async |demo| {
        demo.is_visible_everywhere(&lost).await
    })
    .await?;
    demo.narrate(&format!(
        "{name} is killed, with {} players on it",
        lost.len()
    ));
    demo.cluster.kill(victim);
    let killed = demo.elapsed();
    demo.players.remove_node(victim);
    demo.wait_until("no other node shows its players", async |demo| {
        demo.is_gone_everywhere(&lost).await
    })
    .await?;
    let after = demo.elapsed().saturating_sub(killed);
    demo.narrate(&format!(
        "its {} players have disappeared from every other node, {:.1} s later",
        lost.len(),
        after.as_secs_f64()
    ));
    Ok(CrashReport {
        node: name,
        players: lost.len(),
        after,
    })
}

/// Restarts the killed node under the same name and resumes its players.
async fn restart(demo: &mut Demo, victim: usize) -> Result<(), DemoError> {
    let name = demo.cluster.name(victim).to_owned();
    demo.narrate(&format!("{name} is restarted with the same name"));
    let started = demo.elapsed();
    let starting = demo.cluster.restart(victim);
    demo.wait_until("it is ready", async |_| Ok(starting.is_finished()))
        .await?;
    demo.cluster.finish_restart(victim, starting).await?;
    let took = demo.elapsed().saturating_sub(started);
    demo.narrate(&format!(
        "{name} has rejoined and caught up, after {:.1} s",
        took.as_secs_f64()
    ));
    demo.wait_until("every node sees all others", async |demo| {
        Ok(demo.cluster.is_complete())
    })
    .await?;
    demo.players.resume(victim);
    Ok(())
}
