//! A member's entry in the membership table: its signs of life, and its last reports.

use std::collections::BTreeSet;
use std::time::Duration;

use super::LiveNode;
use crate::primitives::id::Origin;
use crate::primitives::member::{Member, MemberState};

#[derive(Debug)]
pub(super) struct MemberEntry {
    pub(super) member: Member,
    pub(super) in_gossip: bool,
    pub(super) contact_until: Duration,
    pub(super) up_since: Duration,
    pub(super) down_since: Option<Duration>,
    /// Set while it is Down because of a crash.
    pub(super) crash: Option<Crash>,
    /// Whether its process has certainly ended, so that it never comes Up again.
    pub(super) has_exited: bool,
    /// Whether it stays Down despite signs of life.
    pub(super) is_isolated: bool,
    /// Its last sign of life while it was Down, which restarts the grace period.
    pub(super) alive_at: Duration,
    /// The members to which it reports having no link, once gossip has delivered that.
    pub(super) broken_links: Option<BTreeSet<Origin>>,
    pub(super) working_links: BTreeSet<Origin>,
    pub(super) version: Option<String>,
    pub(super) zone: Option<String>,
}

/// Gossip reports a crashed member as alive for seconds, and peers still relay its last heartbeats.
/// So only a handshake brings it back, or a heartbeat that arrives too late to be one of those.
#[derive(Debug)]
pub(super) struct Crash {
    ignore_heartbeats_until: Duration,
    last_heartbeat: Option<u64>,
}

impl MemberEntry {
    /// The entry of a member that has just come Up.
    pub(super) fn new(member: Member, now: Duration) -> Self {
        Self {
            member,
            in_gossip: false,
            contact_until: Duration::ZERO,
            up_since: now,
            down_since: None,
            crash: None,
            has_exited: false,
            is_isolated: false,
            alive_at: Duration::ZERO,
            broken_links: None,
            working_links: BTreeSet::new(),
            version: None,
            zone: None,
        }
    }

    pub(super) fn state(&self) -> MemberState {
        match self.down_since {
            Some(_) => MemberState::Down,
            None => MemberState::Up,
        }
    }

    /// Records that gossip reports the member as alive, which replaces earlier signs of life.
    pub(super) fn record_gossip(&mut self, now: Duration, live_node: &LiveNode) {
        self.in_gossip = true;
        self.broken_links.clone_from(&live_node.broken_links);
        self.working_links.clone_from(&live_node.working_links);
        self.version.clone_from(&live_node.version);
        self.zone.clone_from(&live_node.zone);
        self.contact_until = self.contact_until.min(now);
    }

    pub(super) fn record_crash(&mut self, now: Duration, detection_time: Duration) {
        self.down_since.get_or_insert(now);
        self.crash = Some(Crash {
            ignore_heartbeats_until: now + detection_time,
            last_heartbeat: None,
        });
    }

    /// Forgets the member's crash if its heartbeat disproves it. Returns whether it does.
    pub(super) fn end_crash_by_heartbeat(
        &mut self,
        now: Duration,
        heartbeats: &[(Origin, u64)],
    ) -> bool {
        let Some(crash) = &mut self.crash else {
            return false;
        };
        let origin = self.member.origin();
        let Some((_, number)) = heartbeats.iter().find(|(of, _)| *of == origin) else {
            return false;
        };
        let last = crash.last_heartbeat.replace(*number);
        let is_alive =
            now >= crash.ignore_heartbeats_until && last.is_some_and(|last| last < *number);
        if is_alive {
            self.crash = None;
        }
        is_alive
    }

    /// Postpones the member's timeouts by a pause of this process that has ended at `now`.
    pub(super) fn skip_pause(
        &mut self,
        pause: Duration,
        now: Duration,
        latest_contact_until: Duration,
    ) {
        self.down_since = self.down_since.map(|since| (since + pause).min(now));
        self.alive_at = (self.alive_at + pause).min(now);
        self.contact_until = (self.contact_until + pause).min(latest_contact_until);
    }
}
