//! Isolated members: alive according to gossip, but Down because no data can be exchanged with them.
//!
//! A node that receives nothing still sends gossip, and so does one whose TCP traffic is blocked. Its
//! ephemeral entries would stay visible, although nothing can update them. So this node *isolates*
//! an excluded member if the reports of broken links leave no path to it, even through other nodes.
//! This node's side must have two nodes and half of all, or the fault may be its own.
//!
//! Invariant: isolation removes nothing from this node's report, and does not change whose reports count.
//! All nodes therefore exclude the same members, whether or not they have isolated them.
//!
//! The member is Up again when the reports show a path, or at a handshake unless its links
//! [stall](super::stalls). It does not time out while it is alive, because it would return at once
//! with a new incarnation and the same fault.
//!
//! A broken link takes seconds to be reported, so the absence of a report proves nothing about a node
//! that has just joined or returned. The links of such a node count only if both ends report them as
//! *working*. One end is not enough, because a link that stalls may still deliver in one direction.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use super::reachability::STABLE_ROUNDS;
use super::{Core, Output};
use crate::primitives::id::Origin;
use crate::primitives::limits::MAX_BROKEN_LINKS;
use crate::primitives::member::Member;

/// Within so many detection times, a member that has come Up reports its broken links.
const FIRST_REPORT_DETECTION_TIMES: u32 = 4;

/// The evidence that isolated members can be reached again.
#[derive(Debug, Default)]
pub(super) struct Isolation {
    /// For how many rounds in a row the reports have shown a path to each isolated member.
    rounds_with_path: BTreeMap<Origin, u32>,
    /// This node's working links, as last published by gossip.
    pub(super) working_links: BTreeSet<Origin>,
}

impl Core {
    /// Isolates and restores members according to the current reports.
    pub(super) fn update_isolation(&mut self) {
        self.publish_working_links();
        for member in self.advance_recoveries() {
            self.membership.end_isolation(&member);
        }
        for member in self.members_to_isolate() {
            self.membership.isolate(&member);
        }
        for member in self.silent_members_that_stall() {
            self.membership.keep_down(&member);
        }
        self.process_membership_events();
    }

    /// Publishes the proven links over which a peer may reach a node that it reports as broken: those
    /// to such a node, or all if this is one. A healthy cluster publishes none.
    fn publish_working_links(&mut self) {
        let (me, mut is_reported) = (self.me.origin(), false);
        let mut to_relay = BTreeSet::new();
        for (reporter, broken) in self.membership.broken_links() {
            let Some(broken) = broken.filter(|it| !it.is_empty()) else {
                continue;
            };
            is_reported |= broken.contains(&me);
            if self.has_link_with(reporter) {
                to_relay.extend(broken.iter().copied());
            }
        }
        let working: BTreeSet<Origin> = (self.links.values())
            .filter(|active| active.is_proven(&self.config))
            .map(|active| active.link.peer().origin())
            .filter(|peer| is_reported || to_relay.contains(peer))
            .take(MAX_BROKEN_LINKS)
            .collect();
        if working != self.isolation.working_links {
            self.outputs
                .push_back(Output::PublishWorkingLinks(working.clone()));
            self.isolation.working_links = working;
        }
    }

    /// Counts a round, and returns the isolated members that can be reached again.
    fn advance_recoveries(&mut self) -> Vec<Member> {
        let before = std::mem::take(&mut self.isolation.rounds_with_path);
        let isolated = self.members().map(|(member, _)| member);
        let isolated = isolated.filter(|member| self.membership.is_isolated(member));
        let mut members: Vec<Member> = isolated.cloned().collect();
        if members.is_empty() {
            return members;
        }
        // Otherwise every node that joins would seem to have a link with them.
        let first_report = self.config.detection_time() * FIRST_REPORT_DETECTION_TIMES;
        let connected = self.connected_members(|relay, member| {
            let since = self.membership.since(&relay.node);
            since.is_some_and(|since| self.now >= since + first_report)
                || self.membership.is_reported_working(relay, member)
        });
        let with_path = members.iter().map(Member::origin);
        self.isolation.rounds_with_path = with_path
            .filter(|origin| connected.contains(origin))
            .map(|origin| (origin, before.get(&origin).map_or(1, |rounds| rounds + 1)))
            .collect();
        members.retain(|member| {
            let rounds = self.isolation.rounds_with_path.get(&member.origin());
            rounds.is_some_and(|rounds| *rounds >= STABLE_ROUNDS)
                || self.has_link_with(member) && !self.is_stalling(member)
        });
        members
    }

    fn members_to_isolate(&self) -> Vec<Member> {
        let live = || self.membership.broken_links().map(|(member, _)| member);
        let is_suspect = |member: &&Member| {
            self.reachability.is_excluded(member)
                && self.is_up(&member.node)
                && (self.is_stalling(member)
                    || self.reachability.is_broken(member) && !self.has_link_with(member))
        };
        let mut suspects: Vec<Member> = live().filter(is_suspect).cloned().collect();
        if suspects.is_empty() {
            return Vec::new();
        }
        let connected = self.connected_members(|_, _| true);
        let may_decide = connected.len() >= 2 && 2 * connected.len() > live().count();
        suspects.retain(|member| may_decide && !connected.contains(&member.origin()));
        suspects
    }

    /// The members that are Down because their gossip is too large for the path. A small packet would revive them.
    fn silent_members_that_stall(&self) -> Vec<Member> {
        let is_down = |member: &Member| !self.is_up(&member.node);
        let members = || self.members().map(|(member, _)| member);
        let down = members().filter(|it| is_down(it)).count();
        let up = 1 + members().count() - down;
        let stalling = members().filter(|it| up > down && is_down(it) && self.is_stalling(it));
        stalling.cloned().collect()
    }

    /// This node, and the live members to which it has a path of links that neither end reports as
    /// broken. `may_relay` says whether the path may continue from one member to another.
    fn connected_members(&self, may_relay: impl Fn(&Member, &Member) -> bool) -> BTreeSet<Origin> {
        let no_report = BTreeSet::new();
        let mut unreached: Vec<_> = (self.membership.broken_links())
            .map(|(member, broken)| (member, member.origin(), broken.unwrap_or(&no_report)))
            .collect();
        let mut connected = BTreeSet::from([self.me.origin()]);
        let mut relays = vec![(&self.me, self.me.origin(), self.reachability.published())];
        while let Some((relay, relay_origin, broken_at_relay)) = relays.pop() {
            let neighbours = unreached.extract_if(.., |(member, origin, broken)| {
                !broken_at_relay.contains(origin)
                    && !broken.contains(&relay_origin)
                    && (*relay == self.me || may_relay(relay, member))
            });
            for neighbour @ (_, origin, _) in neighbours {
                connected.insert(origin);
                relays.push(neighbour);
            }
        }
        connected
    }
}
