//! Inbound handshakes: accepting or refusing a dialing node.

use tracing::info;

use super::{Core, Phase};
use crate::limits::MAX_INCARNATIONS;
use crate::link::handshake::{Answer, Hello, Knowledge, Notice, Refusal, judge};
use crate::member::{Member, MemberState};

impl Core {
    /// Answers a hello. If a link request is accepted, the shell calls [`handle_answered`](Self::handle_answered) after
    /// sending the answer.
    pub fn handle_hello(&mut self, hello: &Hello, version: u16) -> Answer {
        let me = self.me.clone();
        let notice = hello.notice.filter(|notice| notice.incarnation == me.incarnation);
        let verdict = match (self.judge(hello), notice) {
            // Honor a notice from a node of this cluster even if the sender is itself Gone or stale.
            (
                Ok(()) | Err(Refusal::Gone | Refusal::StaleIncarnation { .. } | Refusal::Unready),
                Some(Notice { highest, .. }),
            ) => {
                if self.phase != Phase::Leaving {
                    info!(node = %me.node, peer = %hello.member.node, "{} considers this node Gone, or knows a newer \
                        incarnation of it; this node is rejoining with a new incarnation", hello.member.node);
                }
                self.want_incarnation_above(highest, me.incarnation);
                Err(Refusal::Unready)
            }
            (verdict, _) => verdict,
        };
        match verdict {
            Ok(()) => Answer::Accepted { member: me, version },
            Err(refusal) => {
                self.note_refusal(&format!("{} at {}", hello.member.node, hello.member.addr), &refusal);
                Answer::Refused(refusal)
            }
        }
    }

    /// Counts a refusal by this node, and logs it the first time.
    pub(crate) fn note_refusal(&mut self, peer: &str, refusal: &Refusal) {
        self.stats.refused.count(refusal);
        if self.is_news_of(refusal, format!("refused {peer}: {refusal:?}")) {
            info!(node = %self.me.node, peer, "refused {peer} with the reason: \"{refusal}\"");
        }
    }

    /// Returns another incarnation with the name of `other`, at another address, that is believed to be alive.
    pub(super) fn live_namesake(&self, other: &Member) -> Option<&Member> {
        let (member, state) = self.membership.member(&other.node)?;
        let is_another = member.incarnation != other.incarnation && member.addr != other.addr;
        (is_another && state == MemberState::Up && !self.lost_links.contains(&member.origin())).then_some(member)
    }

    fn judge(&self, hello: &Hello) -> Result<(), Refusal> {
        let dialer = &hello.member;
        let known = Knowledge {
            highest: self.membership.highest(&dialer.node),
            is_gone: self.membership.is_gone(dialer.origin()),
            live_namesake: self.live_namesake(dialer).cloned(),
            has_room: self.membership.member(&dialer.node).is_some()
                || self.stats.known_incarnations < MAX_INCARNATIONS,
            is_ready: self.phase == Phase::Running && !self.has_just_called(dialer),
        };
        match judge(&self.me, &self.config, hello, &known) {
            // A starting process has no claim to its name yet: the dialer may be the live node that holds it.
            Err(Refusal::NameInUse { .. }) if self.phase == Phase::Starting && dialer.node == self.me.node => {
                Err(Refusal::Unready)
            }
            verdict => verdict,
        }
    }
}
