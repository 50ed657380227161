//! Liveness probes: datagrams that ask one incarnation whether it is running.
//!
//! They share the gossip socket. Gossip's own messages cannot serve as probes, because they do not
//! say who sent them, and peers relay a node's last heartbeats for a while after it has died. A
//! probe and its reply have the same size, so probes cannot amplify traffic.

use crate::primitives::id::Origin;

/// What every probe begins with. Gossip and encrypted datagrams begin with other bytes.
const MAGIC: [u8; 4] = *b"\x89hcp";

/// A liveness probe, or the reply to one. Either shows that its sender is running.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Probe {
    /// The sender.
    pub from: Origin,
    /// The incarnation that it is meant for. Any other ignores it.
    pub to: Origin,
    /// Whether it is a reply, which is not answered.
    pub is_reply: bool,
}

impl Probe {
    /// Returns the datagram.
    pub fn encode(&self) -> Vec<u8> {
        let from = self.from.0.to_le_bytes();
        let to = self.to.0.to_le_bytes();
        [&MAGIC[..], &[u8::from(self.is_reply)], &from, &to].concat()
    }

    /// Reads a datagram. Returns `None` if it is not a probe.
    pub fn parse(datagram: &[u8]) -> Option<Self> {
        let (kind @ (0 | 1), origins) = datagram.strip_prefix(&MAGIC)?.split_first()? else {
            return None;
        };
        let (from, to) = origins.split_first_chunk()?;
        Some(Self {
            from: Origin(u64::from_le_bytes(*from)),
            to: Origin(u64::from_le_bytes(to.try_into().ok()?)),
            is_reply: *kind == 1,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_probe_is_parsed() {
        for is_reply in [false, true] {
            let probe = Probe {
                from: Origin(1),
                to: Origin(u64::MAX),
                is_reply,
            };
            let mut bytes = probe.encode();
            assert_eq!(Probe::parse(&bytes), Some(probe));
            for length in 0..bytes.len() {
                assert_eq!(Probe::parse(&bytes[..length]), None);
            }
            assert_eq!(Probe::parse(&[&bytes[..], &[0]].concat()), None);
            bytes[MAGIC.len()] = 2;
            assert_eq!(Probe::parse(&bytes), None);
        }
    }
}
