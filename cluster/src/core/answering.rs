//! The verdict on a node that calls.

use tracing::info;

use super::{Core, Phase};
use crate::event::MemberState;
use crate::limits::MAX_INCARNATIONS;
use crate::link::handshake::{Answer, Hello, Knowledge, Notice, Refusal, judge};

impl Core {
    /// Answers a hello. After an acceptance of one that wants a link, [`handle_answered`](Self::handle_answered)
    /// follows once the answer is out.
    pub fn handle_hello(&mut self, hello: &Hello, version: u16) -> Answer {
        let me = self.me.clone();
        let notice = hello.notice.filter(|notice| notice.incarnation == me.incarnation);
        let verdict = match (self.judge(hello), notice) {
            // The notice of a member of our own cluster counts whatever else is said of its sender.
            (
                Ok(()) | Err(Refusal::Gone | Refusal::StaleIncarnation { .. } | Refusal::Unready),
                Some(Notice { highest, .. }),
            ) => {
                if self.phase != Phase::Leaving {
                    info!(node = %me.node, peer = %hello.member.node, "{} holds this node for gone, or knows a newer incarnation of it; this node goes on under a new incarnation", hello.member.node);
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

    /// Counts a refusal that this node gives, and tells it when it is news.
    pub(crate) fn note_refusal(&mut self, peer: &str, refusal: &Refusal) {
        self.stats.refused.count(refusal);
        if self.is_news_of(refusal, format!("refused {peer}: {refusal:?}")) {
            info!(node = %self.me.node, peer, "refused {peer}, and told it: \"{refusal}\"");
        }
    }

    fn judge(&self, hello: &Hello) -> Result<(), Refusal> {
        let dialer = &hello.member;
        let namesake = self.membership.member(&dialer.node);
        let known = Knowledge {
            highest: self.membership.highest(&dialer.node),
            is_gone: self.membership.is_gone(dialer.origin()),
            live_namesake: namesake
                .filter(|(member, state)| {
                    *state == MemberState::Up
                        && member.incarnation != dialer.incarnation
                        && member.addr != dialer.addr
                        && !self.lost_links.contains(&member.origin())
                })
                .map(|(member, _)| member.clone()),
            has_room: namesake.is_some() || self.stats.known_incarnations < MAX_INCARNATIONS,
            is_ready: self.phase == Phase::Running && !self.has_just_called(dialer),
        };
        judge(&self.me, &self.config, hello, &known)
    }
}
