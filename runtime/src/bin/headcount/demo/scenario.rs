//! The demo's steps: joining, chat, a partition, its heal and a crash.
//!
//! Each step writes through the nodes' consoles, states the view that this must produce, and waits
//! until the nodes show it. The last node is the one that is partitioned and then killed.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use indicatif::HumanCount;
use tokio::time::Instant;

use super::DemoError;
use super::checks::{Verdict, View, eventually, judge_claims, judge_survivors};
use super::cluster::DemoCluster;
use super::narrator::{Narrator, node_list};
use super::process::Launcher;

/// The first player of each node.
const PLAYERS: [&str; 16] = [
    "alice", "bob", "carol", "dave", "erin", "frank", "grace", "heidi", "ivan", "judy", "kim",
    "leo", "mia", "nora", "omar", "pat",
];

/// The players who connect during the partition, to the first and to the last node.
const LATE_PLAYERS: [&str; 2] = ["yuki", "zoe"];

/// The node is killed once a survivor has received this many of its increments.
const INCREMENTS_BEFORE_CRASH: u64 = 1000;

/// Runs all steps.
pub(super) async fn run(
    launcher: &Launcher,
    nodes: usize,
    narrator: &Narrator,
) -> Result<(), DemoError> {
    let title = format!(
        "{nodes} node processes run on this machine, with no Redis. The demo types into their \
         consoles,\nreads the results back, and checks them."
    );
    narrator.line(&title).await;
    narrator.heading("1. The nodes join through a seed").await;
    let mut scenario = Scenario {
        cluster: DemoCluster::start(launcher, nodes).await?,
        narrator,
        last: nodes - 1,
        written: View {
            nodes_up: nodes,
            lobby: set(PLAYERS[..nodes].iter().chain(&LATE_PLAYERS)),
            maps: set(&["castle", "desert", "forest", "island"]),
            gold: 22,
        },
    };
    scenario.join().await?;
    scenario.play().await?;
    let held_message = scenario.partition().await?;
    let merged = scenario.heal(&held_message).await?;
    scenario.crash(merged).await?;
    narrator.heading("all checks passed").await;
    Ok(())
}

struct Scenario<'a> {
    cluster: DemoCluster,
    narrator: &'a Narrator,
    /// The index of the last node.
    last: usize,
    /// Everything that the steps add.
    written: View,
}

impl Scenario<'_> {
    async fn join(&mut self) -> Result<(), DemoError> {
        for (index, node) in self.cluster.nodes.iter().enumerate() {
            let role = if index == 0 {
                "is the seed"
            } else {
                "joins via a"
            };
            let dashboard = node.dashboard.map(|it| format!("dashboard http://{it}"));
            let line = format!(
                "{} {role}   {}   pid {:<7}   {}",
                node.name,
                self.cluster.network.address(index),
                node.id(),
                dashboard.unwrap_or_default()
            );
            self.narrator.detail(&line).await;
        }
        let empty = View {
            nodes_up: self.last + 1,
            ..View::default()
        };
        let written = &self.written;
        self.cluster.wait_for_views(|_| &empty, written).await?;
        self.narrator.pause().await;
        let claim = "every node is linked with all others; they were given only the seed's address";
        self.narrator.verified(claim).await;
        Ok(())
    }

    async fn play(&mut self) -> Result<(), DemoError> {
        let narrator = self.narrator;
        narrator.heading("2. Players connect and chat").await;
        for (index, player) in PLAYERS[..=self.last].iter().enumerate() {
            self.cluster.nodes[index].ask("SUBSCRIBE chat").await?;
            let comment = if index == 0 {
                "listed only while her node is up"
            } else {
                ""
            };
            let command = format!("TRACK lobby {player} {{}}");
            self.execute(index, &command, comment).await?;
        }
        narrator.pause().await;
        self.execute(0, "SADD maps castle forest", "a shared set")
            .await?;
        self.execute(1, "INCRBY gold 10", "a shared counter")
            .await?;
        narrator.pause().await;
        self.chat(0, "anyone up for a round?", |_| true).await?;
        self.chat(self.last, "count me in", |_| true).await?;

        let expected = self.view_before_partition();
        self.show_views(|_| &expected).await?;
        narrator.verified("every node has every write").await;

        let spare_time = narrator.spare_time();
        if !spare_time.is_zero() {
            let seconds = spare_time.as_secs();
            let line = format!("The cluster now stays as it is for {seconds} s.");
            narrator.detail(&line).await;
            tokio::time::sleep(spare_time).await;
        }
        Ok(())
    }

    /// Returns the message that was published on the isolated node.
    async fn partition(&mut self) -> Result<String, DemoError> {
        let narrator = self.narrator;
        let last = self.last;
        let heading = format!(
            "3. A network partition cuts {} off from {}",
            self.name(last),
            self.survivors()
        );
        narrator.heading(&heading).await;
        self.cluster
            .network
            .partition(|node| u32::from(node == last));
        let started = Instant::now();

        let mut others = self.view_before_partition();
        others.nodes_up = last;
        others.lobby.remove(PLAYERS[last]);
        let mut isolated = self.view_before_partition();
        isolated.nodes_up = 1;
        isolated.lobby = set(&[PLAYERS[last]]);
        let side = |index| if index == last { &isolated } else { &others };
        self.cluster.wait_for_views(side, &self.written).await?;
        let claim = format!(
            "after {}, each side has marked the other as down, and hides its players",
            seconds_since(started)
        );
        narrator.verified(&claim).await;

        self.execute(0, "TRACK lobby yuki {}", "one side keeps writing")
            .await?;
        self.execute(0, "SADD maps desert", "").await?;
        self.execute(0, "SREM maps forest", "").await?;
        self.execute(0, "INCRBY gold 5", "").await?;
        others.lobby.insert("yuki".to_owned());
        others.maps = set(&["castle", "desert"]);
        others.gold = 15;
        narrator.pause().await;

        self.execute(last, "TRACK lobby zoe {}", "and so does the other")
            .await?;
        self.execute(last, "SADD maps island", "").await?;
        self.execute(last, "INCRBY gold 7", "").await?;
        isolated.lobby.insert("zoe".to_owned());
        isolated.maps = set(&["castle", "forest", "island"]);
        isolated.gold = 17;
        narrator.pause().await;

        let message = self
            .chat(last, "where is everyone?", |index| index == last)
            .await?;
        self.show_views(|index| if index == last { &isolated } else { &others })
            .await?;
        narrator
            .verified("both sides accept writes, and each sees only its own")
            .await;
        self.compete().await?;
        Ok(message)
    }

    /// Both sides claim the same key, which only the one with the leader can grant.
    async fn compete(&mut self) -> Result<(), DemoError> {
        let rivals = [0, self.last];
        let command = |node: usize| format!("SET crown {} NX", PLAYERS[node]);
        let claim = async || {
            let mut replies = Vec::new();
            for node in rivals {
                replies.push(match self.cluster.nodes[node].ask(&command(node)).await {
                    Ok(lines) => Ok(lines.concat()),
                    Err(DemoError::UnexpectedReply { reply, .. }) => Err(reply),
                    Err(error) => return Err(error),
                });
            }
            Ok(replies)
        };
        let replies = eventually(claim, |replies| vec![judge_claims(replies)]).await?;
        for (node, reply) in rivals.into_iter().zip(replies) {
            let reply = reply.unwrap_or_else(|_| "TRYAGAIN: this side has no leader".to_owned());
            (self.narrator)
                .command(self.name(node), &command(node), &reply)
                .await;
        }
        self.narrator
            .verified("only one side executes atomic commands, so nothing is granted twice")
            .await;
        Ok(())
    }

    /// Returns the merged view.
    async fn heal(&mut self, held_message: &str) -> Result<View, DemoError> {
        let narrator = self.narrator;
        narrator.heading("4. The partition heals").await;
        self.cluster.network.heal();
        let started = Instant::now();
        let merged = View {
            maps: set(&["castle", "desert", "island"]),
            ..self.written.clone()
        };
        let written = &self.written;
        let views = self.cluster.wait_for_views(|_| &merged, written).await?;
        let claim = format!(
            "after {}, the sets have merged: all additions are kept, and forest stays removed",
            seconds_since(started)
        );
        narrator.views(&views).await;
        narrator.verified(&claim).await;
        narrator
            .verified("the counter has the increments of both sides: 10 + 5 + 7")
            .await;
        let delivery = self.wait_for_delivery(held_message, |_| true).await?;
        narrator
            .verified(&format!("\"{held_message}\" is now {delivery}"))
            .await;
        Ok(merged)
    }

    async fn crash(&mut self, merged: View) -> Result<(), DemoError> {
        let narrator = self.narrator;
        let last = self.last;
        let victim = self.name(last);
        let heading = format!("5. A crash: {victim} is killed while it is writing");
        narrator.heading(&heading).await;
        narrator
            .command(victim, "INCR shots", "repeated as fast as possible")
            .await;
        narrator.pause().await;
        self.cluster.nodes[last].increment_until_killed("shots")?;
        let has_started = |values: &[u64]| {
            let difference = format!("a has only {} increments of {victim}", values[0]);
            Verdict::once(values[0] >= INCREMENTS_BEFORE_CRASH, difference)
        };
        let replicated = self.cluster.wait_for_counter("shots", 1, has_started);
        let replicated = replicated.await?[0];
        let process = self.cluster.kill_last();
        let started = Instant::now();
        narrator.detail(&format!("kill -9 {}", process.id())).await;

        let mut expected = merged;
        expected.nodes_up = last;
        expected.lobby.remove(PLAYERS[last]);
        expected.lobby.remove("zoe");
        let written = &self.written;
        let views = self.cluster.wait_for_views(|_| &expected, written).await?;
        let claim = format!(
            "after {}, {} and zoe are out of the lobby; the map and the gold from {victim} remain",
            seconds_since(started),
            PLAYERS[last]
        );
        narrator.views(&views).await;
        narrator.verified(&claim).await;

        let acknowledged = process.acknowledged_increments().await;
        let agree = |values: &[u64]| judge_survivors(values, replicated);
        let kept = self.cluster.wait_for_counter("shots", last, agree).await?[0];
        let claim = format!(
            "every survivor counts {} shots, and {victim} had acknowledged {}",
            HumanCount(kept),
            HumanCount(acknowledged)
        );
        narrator.verified(&claim).await;
        let difference = HumanCount(kept.abs_diff(acknowledged));
        let outcome = match kept.cmp(&acknowledged) {
            Ordering::Less => format!("Acknowledged writes lost in this run: {difference}."),
            Ordering::Equal => "No acknowledged write was lost in this run.".to_owned(),
            Ordering::Greater => format!(
                "No acknowledged write was lost in this run; {difference} more arrived without a \
                 reply."
            ),
        };
        for line in [
            &outcome,
            "Replication is asynchronous: a crash can lose the last writes, even acknowledged ones.",
            "For a write that must survive, wait for its replication (docs/guides/players/presence.md).",
        ] {
            narrator.detail(line).await;
        }
        Ok(())
    }

    fn view_before_partition(&self) -> View {
        View {
            nodes_up: self.last + 1,
            lobby: set(&PLAYERS[..=self.last]),
            maps: set(&["castle", "forest"]),
            gold: 10,
        }
    }

    async fn execute(
        &mut self,
        node: usize,
        command: &str,
        comment: &str,
    ) -> Result<(), DemoError> {
        let node = &mut self.cluster.nodes[node];
        node.ask(command).await?;
        self.narrator.command(node.name, command, comment).await;
        Ok(())
    }

    /// Publishes a message from a node's player, shows where it arrived, and returns it.
    async fn chat(
        &mut self,
        node: usize,
        text: &str,
        is_reachable: impl Fn(usize) -> bool,
    ) -> Result<String, DemoError> {
        let message = format!("{}: {text}", PLAYERS[node]);
        let command = format!("PUBLISH chat \"{message}\"");
        self.cluster.nodes[node].ask(&command).await?;
        let delivery = self.wait_for_delivery(&message, is_reachable).await?;
        let narrator = self.narrator;
        narrator.command(self.name(node), &command, &delivery).await;
        narrator.pause().await;
        Ok(message)
    }

    /// Waits for a message, and describes where it arrived.
    async fn wait_for_delivery(
        &mut self,
        message: &str,
        is_reachable: impl Fn(usize) -> bool,
    ) -> Result<String, DemoError> {
        let inboxes = self
            .cluster
            .wait_for_message(message, &is_reachable)
            .await?;
        let mut received = Vec::new();
        let mut missed = Vec::new();
        for (index, (node, inbox)) in inboxes.iter().enumerate() {
            if inbox.count(message) > 0 {
                received.push(*node);
            } else if is_reachable(index) {
                missed.push(*node);
            }
        }
        let mut text = format!("received on {}", node_list(&received));
        if !missed.is_empty() {
            text = format!("{text}; a gap notice on {}", node_list(&missed));
        }
        Ok(text)
    }

    async fn show_views<'v>(
        &mut self,
        expected: impl Fn(usize) -> &'v View,
    ) -> Result<(), DemoError> {
        let views = self.cluster.wait_for_views(expected, &self.written).await?;
        self.narrator.views(&views).await;
        Ok(())
    }

    fn name(&self, node: usize) -> char {
        self.cluster.nodes[node].name
    }

    /// The names of all nodes but the last.
    fn survivors(&self) -> String {
        let names: Vec<char> = (0..self.last).map(|node| self.name(node)).collect();
        node_list(&names)
    }
}

fn set<'a>(names: impl IntoIterator<Item = &'a &'a str>) -> BTreeSet<String> {
    names.into_iter().map(|name| (*name).to_owned()).collect()
}

fn seconds_since(start: Instant) -> String {
    format!("{:.1} s", start.elapsed().as_secs_f64())
}
