//! TCP fallback for gossip.
//!
//! A firewall may drop a node's UDP traffic but allow TCP. Such a node would be alive to the nodes
//! that are linked with it, and unknown to all others. So if the previous gossip request to an
//! address was not answered, the next one is also sent over the link to that node, if there is one.
//! A request that arrives over a link is answered over that link.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

/// The number of replies received only over the link after which UDP counts as blocked and not just
/// lossy. Missing replies are not counted, because a paused process replies on neither path.
const UDP_BLOCKED_AFTER_REPLIES: u32 = 10;

/// The minimum time between two counted replies. A process that resumes after a pause sends many at
/// once.
const MIN_REPLY_SPACING: Duration = Duration::from_millis(150);

/// The most addresses that are tracked. The table is cleared when full.
const MAX_ADDRESSES: usize = 2_048;

/// Tracks which addresses answer gossip requests over UDP.
#[derive(Debug, Default)]
pub struct TcpFallback {
    unanswered: BTreeMap<SocketAddr, LinkReplies>,
}

/// The replies received over the link since the last datagram.
#[derive(Debug, Default)]
struct LinkReplies {
    count: u32,
    /// The earliest time at which another reply counts.
    counts_from: Duration,
}

/// How to send a gossip request. It is always sent as a datagram too.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GossipRoute {
    /// Send only the datagram.
    Datagram,
    /// Send it over the link too.
    WithLink,
    /// Send it over the link too. Datagrams from this address have been missing for a long time.
    UdpBlocked,
}

impl TcpFallback {
    /// Records a request to an address, and returns how to send it.
    pub fn route_request(&mut self, to: SocketAddr) -> GossipRoute {
        if self.unanswered.len() >= MAX_ADDRESSES {
            self.unanswered.clear();
        }
        let Some(link) = self.unanswered.get(&to) else {
            self.unanswered.insert(to, LinkReplies::default());
            return GossipRoute::Datagram;
        };
        if link.count < UDP_BLOCKED_AFTER_REPLIES {
            GossipRoute::WithLink
        } else {
            GossipRoute::UdpBlocked
        }
    }

    /// Records that gossip arrived over the link to the node at `from`.
    pub fn record_link_message(&mut self, from: SocketAddr, now: Duration) {
        if let Some(link) = self
            .unanswered
            .get_mut(&from)
            .filter(|link| now >= link.counts_from)
        {
            *link = LinkReplies {
                count: link.count.saturating_add(1),
                counts_from: now + MIN_REPLY_SPACING,
            };
        }
    }

    /// Records that a datagram arrived from `from`.
    pub fn record_datagram(&mut self, from: SocketAddr) {
        self.unanswered.remove(&from);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gossip_also_uses_the_link_while_udp_requests_are_unanswered() {
        let (mut fallback, addr) = (TcpFallback::default(), ([10, 0, 0, 1], 1).into());
        assert_eq!(
            [
                fallback.route_request(addr),
                fallback.route_request(addr),
                fallback.route_request(addr)
            ],
            [
                GossipRoute::Datagram,
                GossipRoute::WithLink,
                GossipRoute::WithLink
            ]
        );
        fallback.record_datagram(addr);
        assert_eq!(fallback.route_request(addr), GossipRoute::Datagram);
        assert_eq!(
            (0..20).map(|_| fallback.route_request(addr)).last(),
            Some(GossipRoute::WithLink),
            "the process may be paused"
        );
        for (spacing, expected) in [
            (Duration::from_millis(1), GossipRoute::WithLink),
            (MIN_REPLY_SPACING, GossipRoute::UdpBlocked),
        ] {
            (0..20).for_each(|reply| fallback.record_link_message(addr, spacing * reply));
            assert_eq!(fallback.route_request(addr), expected);
        }
    }
}
