//! Inbound handshakes: accepting or refusing a dialing node.

use tracing::info;

use super::identity::Screening;
use super::{Core, Phase};
use crate::event::ClusterEvent;
use crate::link::handshake::{
    DialerInfo, GoneNotice, Hello, HelloReply, Intent, Refusal, check_configuration, check_hello,
};
use crate::primitives::limits::MAX_INCARNATIONS;
use crate::primitives::member::{Member, MemberState};

impl Core {
    /// Answers a hello. If a link request is accepted, the shell calls
    /// [`handle_accepted`](Self::handle_accepted) after sending the answer.
    pub fn handle_hello(&mut self, hello: &Hello, version: u16) -> HelloReply {
        self.record_sign_of_life(hello.member.origin());
        let me = self.me.clone();
        // This comes before the checks of names, which another cluster may use too.
        if is_seed_probe(hello) && check_configuration(&self.config, hello).is_ok() {
            match self.screen_dialer(hello) {
                Screening::Pass => {}
                Screening::Retry => {
                    self.emit(ClusterEvent::StrangerIgnored);
                    return HelloReply::Refused(Refusal::Unready);
                }
                Screening::Unrelated => {
                    return HelloReply::Unrelated {
                        member: me,
                        affiliation: self.affiliation(),
                    };
                }
            }
        }
        let notice = hello
            .notice
            .filter(|notice| notice.incarnation == me.incarnation);
        if notice.is_some() {
            // Only a node of this cluster can name this incarnation.
            self.introductions.introduce(hello.member.origin());
        }
        let decision = match (self.check_dialer(hello), notice) {
            // Honor a notice from a node of this cluster even if the sender is itself Gone or
            // stale.
            (
                Ok(()) | Err(Refusal::Gone | Refusal::StaleIncarnation { .. } | Refusal::Unready),
                Some(GoneNotice { highest, .. }),
            ) => {
                if self.phase != Phase::Leaving {
                    info!(node = %me.node, peer = %hello.member.node, "{} considers this node Gone, or knows a newer \
                        incarnation of it; this node is rejoining with a new incarnation", hello.member.node);
                }
                self.request_reincarnation(highest, me.incarnation);
                Err(Refusal::Unready)
            }
            (decision, _) => decision,
        };
        match decision {
            Ok(()) => {
                if is_seed_probe(hello) {
                    self.introductions.introduce(hello.member.origin());
                    self.joiners.record_probe(&hello.member, self.now);
                }
                if hello.is_ready {
                    let is_news = !self.is_ready() && !self.is_in_cluster(&hello.member);
                    if is_news && !hello.member.node.is_tool() {
                        // It has the data, and needs time to become a member.
                        self.emit(ClusterEvent::StrangerIgnored);
                    }
                    self.record_ready_node(&hello.member);
                }
                HelloReply::Accepted {
                    member: me,
                    version,
                    is_ready: self.is_ready(),
                    affiliation: self.affiliation(),
                }
            }
            Err(refusal) => {
                self.record_refusal(
                    &format!("{} at {}", hello.member.node, hello.member.addr),
                    &refusal,
                );
                HelloReply::Refused(refusal)
            }
        }
    }

    /// Counts a refusal by this node, and logs it the first time.
    pub(crate) fn record_refusal(&mut self, peer: &str, refusal: &Refusal) {
        self.stats.refused.count(refusal);
        if self.should_log_refusal(refusal, format!("refused {peer}: {refusal:?}")) {
            info!(node = %self.me.node, peer, "refused {peer} with the reason: \"{refusal}\"");
        }
    }

    /// Returns another incarnation with the name of `other`, at another address, that is believed
    /// to be alive.
    pub(super) fn live_duplicate(&self, other: &Member) -> Option<&Member> {
        let (member, state) = self.membership.member(&other.node)?;
        let is_another = member.incarnation != other.incarnation && member.addr != other.addr;
        (is_another && state == MemberState::Up && !self.lost_links.contains(&member.origin()))
            .then_some(member)
    }

    fn check_dialer(&self, hello: &Hello) -> Result<(), Refusal> {
        let dialer = &hello.member;
        let known = DialerInfo {
            highest: self.membership.highest(&dialer.node),
            is_gone: self.membership.is_gone(dialer.origin()) || self.membership.has_exited(dialer),
            live_duplicate: self.live_duplicate(dialer).cloned(),
            has_capacity: self.membership.member(&dialer.node).is_some()
                || self.stats.known_incarnations < MAX_INCARNATIONS,
            accepts_links: self.phase == Phase::Running && !self.has_just_dialed(dialer),
        };
        match check_hello(&self.me, &self.config, hello, &known) {
            // This node's members say nothing about a stranger's name or incarnation.
            Ok(()) | Err(Refusal::NameInUse { .. } | Refusal::StaleIncarnation { .. })
                if !is_seed_probe(hello) && !self.accepts_dialer(hello) =>
            {
                Err(Refusal::Unready)
            }
            // A starting process has no claim to its name yet: the dialer may be the live node that
            // holds it.
            Err(Refusal::NameInUse { .. })
                if self.phase == Phase::Starting && dialer.node == self.me.node =>
            {
                Err(Refusal::Unready)
            }
            decision => decision,
        }
    }
}

/// A crash check has the same intent, but expects a certain node.
fn is_seed_probe(hello: &Hello) -> bool {
    hello.intent == Intent::Join && hello.expected.is_none()
}
