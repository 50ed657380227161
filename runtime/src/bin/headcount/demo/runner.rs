//! The demo's state and main loop.
//!
//! All players act in ticks on one task. A command is complete when it returns, so only the nodes
//! need to run concurrently, and the expected totals are never observed half updated.

use std::time::{Duration, Instant};

use super::DemoError;
use super::cluster::DemoCluster;
use super::display::{Row, View};
use super::latency_probe::Probe;
use super::players::{Player, Players};
use crate::args::DemoArgs;

/// Time between two rounds of the players.
const TICK_INTERVAL: Duration = Duration::from_millis(20);

/// The timeout for a condition. The longest expected wait is the start, which takes 3 s.
const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

/// The nodes, their players and the display.
#[derive(Debug)]
pub(super) struct Demo {
    pub(super) cluster: DemoCluster,
    pub(super) players: Players,
    pub(super) view: View,
    pub(super) probe: Probe,
    started: Instant,
}

impl Demo {
    /// Starts the nodes and waits until each sees all others.
    ///
    /// # Errors
    /// [`DemoError::Start`], [`DemoError::TimedOut`].
    pub(super) async fn new(args: &DemoArgs) -> Result<Self, DemoError> {
        let nodes = usize::from(args.nodes);
        let view = View::new(nodes, Duration::from_secs(u64::from(args.seconds)));
        view.print_line(&format!("starting {nodes} nodes on loopback"));
        let cluster = DemoCluster::start(nodes).await?;
        let mut demo = Self {
            players: Players::new(nodes),
            cluster,
            view,
            probe: Probe::default(),
            started: Instant::now(),
        };
        demo.players.pause_all();
        demo.wait_until("every node sees all others", async |demo| {
            Ok(demo.cluster.is_complete())
        })
        .await?;
        demo.cluster.subscribe().await?;
        demo.players.resume_all();
        demo.started = Instant::now();
        demo.narrate("all nodes see each other; players start joining");
        Ok(demo)
    }

    /// The time since the players started.
    pub(super) fn elapsed(&self) -> Duration {
        self.started.elapsed()
    }

    /// Prints a timestamped line of narration.
    pub(super) fn narrate(&self, text: &str) {
        self.view
            .print_line(&format!("{:5.1} s  {text}", self.elapsed().as_secs_f64()));
    }

    /// Runs the players until the clock reaches `until`.
    pub(super) async fn run_until(&mut self, until: Duration) -> Result<(), DemoError> {
        while self.elapsed() < until {
            self.tick().await?;
        }
        Ok(())
    }

    /// Runs the players for the duration `span`.
    pub(super) async fn run_for(&mut self, span: Duration) -> Result<(), DemoError> {
        self.run_until(self.elapsed() + span).await
    }

    /// Runs the players until `condition` holds.
    ///
    /// # Errors
    /// [`DemoError::TimedOut`], with `what` as the description of the condition.
    pub(super) async fn wait_until(
        &mut self,
        what: &str,
        condition: impl AsyncFn(&Self) -> Result<bool, DemoError>,
    ) -> Result<(), DemoError> {
        let started = Instant::now();
        while !condition(self).await? {
            if started.elapsed() > WAIT_TIMEOUT {
                return Err(DemoError::TimedOut {
                    what: what.to_owned(),
                    seconds: WAIT_TIMEOUT.as_secs(),
                });
            }
            self.tick().await?;
        }
        Ok(())
    }

    /// Whether every running node shows all of these players.
    pub(super) async fn is_visible_everywhere(
        &self,
        players: &[Player],
    ) -> Result<bool, DemoError> {
        for presence in self.cluster.presences() {
            for player in players {
                if !player.is_visible(presence).await? {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    /// Whether no running node shows any of these players.
    pub(super) async fn is_gone_everywhere(&self, players: &[Player]) -> Result<bool, DemoError> {
        for presence in self.cluster.presences() {
            for player in players {
                if player.has_any_entry(presence).await? {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    async fn tick(&mut self) -> Result<(), DemoError> {
        let next = Instant::now() + TICK_INTERVAL;
        self.players.act(&self.cluster).await?;
        if self.view.is_due() {
            self.probe.measure(&self.cluster).await?;
            self.show();
        }
        tokio::time::sleep_until(next.into()).await;
        Ok(())
    }

    fn show(&mut self) {
        let rows: Vec<Row> = (0..self.cluster.len())
            .map(|index| self.row(index))
            .collect();
        self.view.show(self.elapsed(), &rows);
    }

    fn row(&self, index: usize) -> Row {
        Row {
            name: self.cluster.name(index).to_owned(),
            counts: self.cluster.counts(index),
            delay: self.probe.last_to(index),
        }
    }
}
