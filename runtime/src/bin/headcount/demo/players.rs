//! Simulated players.
//!
//! A player consists of ephemeral entries owned by its node: a member of its lobby's set, and its
//! own hash. Players move between lobbies, chat, play games that increment shared counters, and
//! leave. This module keeps its own list of the players, against which the cluster's state is
//! checked.

use std::collections::BTreeSet;

use headcount::{ClusterPresence, Presence};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use super::DemoError;
use super::chat_counts;
use super::cluster::DemoCluster;
use super::totals::{Counter, ExpectedTotals};

/// The lobbies.
pub(super) const LOBBIES: [&str; 6] = ["arena", "castle", "desert", "forest", "harbour", "tower"];

/// The number of players per node in the steady state.
const PLAYERS_PER_NODE: usize = 40;

/// The number of player actions per node in each round.
const ACTIONS_PER_ROUND: usize = 20;

/// One player.
#[derive(Debug, Clone)]
pub(super) struct Player {
    name: String,
    node: usize,
    lobby: usize,
}

impl Player {
    /// Whether a node has the player's hash and lists the player in the right lobby.
    pub(super) async fn is_visible(&self, presence: &ClusterPresence) -> Result<bool, DemoError> {
        Ok(presence
            .sismember(lobby_key(self.lobby), &self.name)
            .await?
            && presence.exists(self.key()).await? == 1)
    }

    /// Whether a node still has the player's hash or lobby entry.
    pub(super) async fn has_any_entry(
        &self,
        presence: &ClusterPresence,
    ) -> Result<bool, DemoError> {
        Ok(presence
            .sismember(lobby_key(self.lobby), &self.name)
            .await?
            || presence.exists(self.key()).await? != 0)
    }

    fn key(&self) -> String {
        format!("player:{}", self.name)
    }
}

/// All players, and the expected results of their actions.
#[derive(Debug)]
pub(super) struct Players {
    live: Vec<Player>,
    paused: BTreeSet<usize>,
    totals: ExpectedTotals,
    /// The number of chat messages sent from each node.
    sent: Vec<u64>,
    last_id: u32,
    nodes: usize,
    rng: SmallRng,
}

impl Players {
    /// Creates an empty set of players.
    pub(super) fn new(nodes: usize) -> Self {
        Self {
            live: Vec::new(),
            paused: BTreeSet::new(),
            totals: ExpectedTotals::default(),
            sent: vec![0; nodes],
            last_id: 0,
            nodes,
            rng: SmallRng::seed_from_u64(rand::random()),
        }
    }

    /// Lets the players of every node that is not paused act.
    pub(super) async fn act(&mut self, cluster: &DemoCluster) -> Result<(), DemoError> {
        for index in 0..self.nodes {
            if self.paused.contains(&index) {
                continue;
            }
            if let (Some(shared), Some(owned)) = (cluster.presence(index), cluster.owned(index)) {
                let host = Host {
                    index,
                    name: cluster.name(index),
                    shared,
                    owned,
                };
                for _ in 0..ACTIONS_PER_ROUND {
                    self.act_on(&host).await?;
                }
            }
        }
        Ok(())
    }

    /// The players of a node.
    pub(super) fn on_node(&self, node: usize) -> Vec<Player> {
        self.live
            .iter()
            .filter(|player| player.node == node)
            .cloned()
            .collect()
    }

    /// Pauses a node's players.
    pub(super) fn pause(&mut self, node: usize) {
        self.paused.insert(node);
    }

    /// Pauses all players.
    pub(super) fn pause_all(&mut self) {
        self.paused.extend(0..self.nodes);
    }

    /// Resumes a node's players.
    pub(super) fn resume(&mut self, node: usize) {
        self.paused.remove(&node);
    }

    /// Resumes all players.
    pub(super) fn resume_all(&mut self) {
        self.paused.clear();
    }

    /// Removes a node's players.
    pub(super) fn remove_node(&mut self, node: usize) {
        self.live.retain(|player| player.node != node);
    }

    /// The number of players.
    pub(super) fn count(&self) -> usize {
        self.live.len()
    }

    /// The expected counter totals.
    pub(super) fn totals(&self) -> &ExpectedTotals {
        &self.totals
    }

    /// The number of messages sent from a node.
    pub(super) fn sent(&self, node: usize) -> u64 {
        self.sent[node]
    }

    /// The names of the players in a lobby.
    pub(super) fn in_lobby(&self, lobby: usize) -> BTreeSet<&[u8]> {
        self.live
            .iter()
            .filter(|player| player.lobby == lobby)
            .map(|player| player.name.as_bytes())
            .collect()
    }

    async fn act_on(&mut self, host: &Host<'_>) -> Result<(), DemoError> {
        let local: Vec<usize> = (0..self.live.len())
            .filter(|i| self.live[*i].node == host.index)
            .collect();
        // The fuller the node, the fewer players join and the more leave.
        if self.rng.random_range(0..2 * PLAYERS_PER_NODE) >= local.len()
            && self.rng.random_bool(0.3)
        {
            return self.join(host).await;
        }
        let Some(&chosen) = local.get(self.rng.random_range(0..local.len().max(1))) else {
            return Ok(());
        };
        match self.rng.random_range(0..100) {
            0..60 => self.chat(host, chosen).await,
            60..75 => self.play(host, chosen).await,
            75..85 => self.change_lobby(host, chosen).await,
            _ if self.rng.random_range(0..2 * PLAYERS_PER_NODE) < local.len() => {
                self.leave(host, chosen).await
            }
            _ => self.play(host, chosen).await,
        }
    }

    async fn join(&mut self, host: &Host<'_>) -> Result<(), DemoError> {
        self.last_id += 1;
        let lobby = self.rng.random_range(0..LOBBIES.len());
        let player = Player {
            name: format!("p-{}", self.last_id),
            node: host.index,
            lobby,
        };
        host.owned.sadd(lobby_key(lobby), &player.name).await?;
        host.owned
            .hset_multiple(
                player.key(),
                &[("node", host.name), ("lobby", LOBBIES[lobby])],
            )
            .await?;
        self.live.push(player);
        self.totals
            .add(
                host.shared,
                Counter::Field("visits", LOBBIES[lobby].to_owned()),
                1,
            )
            .await
    }

    async fn change_lobby(&mut self, host: &Host<'_>, chosen: usize) -> Result<(), DemoError> {
        let to = self.rng.random_range(0..LOBBIES.len());
        let player = &mut self.live[chosen];
        host.owned
            .srem(lobby_key(player.lobby), &player.name)
            .await?;
        host.owned.sadd(lobby_key(to), &player.name).await?;
        host.owned.hset(player.key(), "lobby", LOBBIES[to]).await?;
        player.lobby = to;
        self.totals
            .add(
                host.shared,
                Counter::Field("visits", LOBBIES[to].to_owned()),
                1,
            )
            .await
    }

    async fn chat(&mut self, host: &Host<'_>, chosen: usize) -> Result<(), DemoError> {
        let player = &self.live[chosen];
        let topic = format!("chat:{}", LOBBIES[player.lobby]);
        host.shared
            .publish(
                topic,
                chat_counts::message(host.name, &player.name, "anyone up for a round?"),
            )
            .await?;
        self.sent[host.index] += 1;
        Ok(())
    }

    async fn play(&mut self, host: &Host<'_>, chosen: usize) -> Result<(), DemoError> {
        let lobby = LOBBIES[self.live[chosen].lobby].to_owned();
        let score = self.rng.random_range(-50..=100);
        self.totals
            .add(host.shared, Counter::Key("games"), 1)
            .await?;
        self.totals
            .add(host.shared, Counter::Key("score"), score)
            .await?;
        self.totals
            .add(host.shared, Counter::Field("games-in", lobby), 1)
            .await
    }

    async fn leave(&mut self, host: &Host<'_>, chosen: usize) -> Result<(), DemoError> {
        let player = self.live.swap_remove(chosen);
        host.owned
            .srem(lobby_key(player.lobby), &player.name)
            .await?;
        host.owned.del(player.key()).await?;
        Ok(())
    }
}

/// The node that a player is connected to.
#[derive(Debug)]
struct Host<'a> {
    index: usize,
    name: &'a str,
    shared: &'a ClusterPresence,
    owned: &'a ClusterPresence,
}

/// The key of a lobby's set.
pub(super) fn lobby_key(lobby: usize) -> String {
    format!("lobby:{}", LOBBIES[lobby])
}
