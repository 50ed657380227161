//! Where gossip goes over a link as well.
//!
//! A firewall may drop a node's datagrams and let its streams pass. Such a node would live for those that are linked
//! with it, and be unknown to all others. So a question of gossip that follows an unanswered one to the same address is
//! also sent over the link with the node there, if there is one; and what came over a link is answered over it.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

/// Questions that only the link has answered, after which it is no loss of single datagrams. A process that stands
/// still answers by neither way, and that says nothing of UDP.
const NO_LOSS: u32 = 10;

/// The time between two answers that both count. A process that wakes up reads and answers many at once.
const APART: Duration = Duration::from_millis(150);

/// Addresses that are remembered at most. Beyond it the memory starts afresh.
const MAX_ADDRESSES: usize = 2_048;

/// Which addresses answer questions by datagrams.
#[derive(Debug, Default)]
pub struct Detour {
    unanswered: BTreeMap<SocketAddr, ByLink>,
}

/// What came over the link since the last datagram.
#[derive(Debug, Default)]
struct ByLink {
    answers: u32,
    /// From when the next one counts.
    next: Duration,
}

/// What to do with a question besides sending it as a datagram.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ask {
    /// Nothing.
    ByDatagram,
    /// Send it over the link too.
    ByLinkToo,
    /// Send it over the link too: no datagram has come from there for long.
    ByLinkForLong,
}

impl Detour {
    /// A question goes to an address.
    pub fn ask(&mut self, to: SocketAddr) -> Ask {
        if self.unanswered.len() >= MAX_ADDRESSES {
            self.unanswered.clear();
        }
        let Some(link) = self.unanswered.get(&to) else {
            self.unanswered.insert(to, ByLink::default());
            return Ask::ByDatagram;
        };
        if link.answers < NO_LOSS { Ask::ByLinkToo } else { Ask::ByLinkForLong }
    }

    /// Gossip came over the link with the node at an address.
    pub fn heard_by_link(&mut self, from: SocketAddr, now: Duration) {
        if let Some(link) = self.unanswered.get_mut(&from).filter(|link| now >= link.next) {
            *link = ByLink { answers: link.answers.saturating_add(1), next: now + APART };
        }
    }

    /// A datagram came from an address.
    pub fn heard(&mut self, from: SocketAddr) {
        self.unanswered.remove(&from);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_question_takes_the_link_too_while_none_is_answered_by_a_datagram() {
        let (mut detour, addr) = (Detour::default(), ([10, 0, 0, 1], 1).into());
        assert_eq!(
            [detour.ask(addr), detour.ask(addr), detour.ask(addr)],
            [Ask::ByDatagram, Ask::ByLinkToo, Ask::ByLinkToo]
        );
        detour.heard(addr);
        assert_eq!(detour.ask(addr), Ask::ByDatagram);
        assert_eq!((0..20).map(|_| detour.ask(addr)).last(), Some(Ask::ByLinkToo), "the process may stand still");
        for (apart, expected) in [(Duration::from_millis(1), Ask::ByLinkToo), (APART, Ask::ByLinkForLong)] {
            (0..20).for_each(|answer| detour.heard_by_link(addr, apart * answer));
            assert_eq!(detour.ask(addr), expected);
        }
    }
}
