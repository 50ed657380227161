//! TCP fallback for gossip.
//!
//! A firewall may drop a node's UDP traffic but allow TCP. Such a node would be alive to the nodes that are linked with
//! it, and unknown to all others. So if the previous gossip request to an address was not answered, the next one is
//! also sent over the link to that node, if there is one. A request that arrives over a link is answered over that
//! link.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

/// The number of replies received only over the link after which UDP counts as blocked and not just lossy. Missing
/// replies are not counted, because a paused process replies on neither path.
const NO_LOSS: u32 = 10;

/// The minimum time between two counted replies. A process that resumes after a pause sends many at once.
const APART: Duration = Duration::from_millis(150);

/// The most addresses that are tracked. The table is cleared when full.
const MAX_ADDRESSES: usize = 2_048;

/// Tracks which addresses answer gossip requests over UDP.
#[derive(Debug, Default)]
pub struct Detour {
    unanswered: BTreeMap<SocketAddr, ByLink>,
}

/// The replies received over the link since the last datagram.
#[derive(Debug, Default)]
struct ByLink {
    answers: u32,
    /// The earliest time at which another reply counts.
    next: Duration,
}

/// How to send a gossip request. It is always sent as a datagram too.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ask {
    /// Send only the datagram.
    ByDatagram,
    /// Send it over the link too.
    ByLinkToo,
    /// Send it over the link too. Datagrams from this address have been missing for a long time.
    ByLinkForLong,
}

impl Detour {
    /// Records a request to an address, and returns how to send it.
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

    /// Records that gossip arrived over the link to the node at `from`.
    pub fn heard_by_link(&mut self, from: SocketAddr, now: Duration) {
        if let Some(link) = self.unanswered.get_mut(&from).filter(|link| now >= link.next) {
            *link = ByLink { answers: link.answers.saturating_add(1), next: now + APART };
        }
    }

    /// Records that a datagram arrived from `from`.
    pub fn heard(&mut self, from: SocketAddr) {
        self.unanswered.remove(&from);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gossip_also_uses_the_link_while_udp_requests_are_unanswered() {
        let (mut detour, addr) = (Detour::default(), ([10, 0, 0, 1], 1).into());
        assert_eq!(
            [detour.ask(addr), detour.ask(addr), detour.ask(addr)],
            [Ask::ByDatagram, Ask::ByLinkToo, Ask::ByLinkToo]
        );
        detour.heard(addr);
        assert_eq!(detour.ask(addr), Ask::ByDatagram);
        assert_eq!((0..20).map(|_| detour.ask(addr)).last(), Some(Ask::ByLinkToo), "the process may be paused");
        for (apart, expected) in [(Duration::from_millis(1), Ask::ByLinkToo), (APART, Ask::ByLinkForLong)] {
            (0..20).for_each(|answer| detour.heard_by_link(addr, apart * answer));
            assert_eq!(detour.ask(addr), expected);
        }
    }
}
