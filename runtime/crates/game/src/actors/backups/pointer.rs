//! Pointers, which take the place of an actor's replicated snapshot while it has copies.
//!
//! A pointer keeps the snapshot's first line, so that all nodes still read the seats. Its second
//! line is `@EPOCH` and the names of the backup nodes, with a `?` before those that are not
//! confirmed. It contains its own epoch, because release 0.1.3 may have stored it under another.
//!
//! The latest snapshot that went to all nodes is then in the field `full:EPOCH`, after a line with
//! its sequence number.

use std::io::Write as _;

use bytes::Bytes;
use headcount_cluster::NodeId;

pub(in crate::actors) const FULL_FIELD_PREFIX: &str = "full:";

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Pointer {
    pub(in crate::actors) epoch: u64,
    /// Each with whether it is confirmed.
    pub(super) nodes: Vec<(NodeId, bool)>,
}

impl Pointer {
    /// Returns `None` for an ordinary snapshot.
    pub(crate) fn parse(stored: &[u8]) -> Option<Self> {
        let line = stored[first_line(stored).len()..].strip_prefix(b"\n@")?;
        let mut words = str::from_utf8(line).ok()?.split(' ');
        let epoch = words.next()?.parse().ok()?;
        let node = |word: &str| match word.strip_prefix('?') {
            Some(name) => Some((name.parse().ok()?, false)),
            None => Some((word.parse().ok()?, true)),
        };
        let nodes = words.map(node).collect::<Option<_>>()?;
        Some(Self { epoch, nodes })
    }

    pub(super) fn encode(&self, snapshot: &[u8]) -> Vec<u8> {
        let mut stored = first_line(snapshot).to_vec();
        // Writing to a `Vec` cannot fail.
        drop(write!(stored, "\n@{}", self.epoch));
        for (node, is_confirmed) in &self.nodes {
            let mark = if *is_confirmed { "" } else { "?" };
            drop(write!(stored, " {mark}{}", node.as_str()));
        }
        stored
    }

    pub(super) fn confirmed(&self) -> impl Iterator<Item = &NodeId> {
        let confirmed = self.nodes.iter().filter(|(_, is_confirmed)| *is_confirmed);
        confirmed.map(|(node, _)| node)
    }
}

pub(in crate::actors) fn full_field(epoch: u64) -> String {
    format!("{FULL_FIELD_PREFIX}{epoch}")
}

pub(super) fn encode_full(sequence: u64, snapshot: &[u8]) -> Vec<u8> {
    [format!("{sequence}\n").as_bytes(), snapshot].concat()
}

pub(super) fn decode_full(stored: &Bytes) -> Option<(u64, Bytes)> {
    let line = first_line(stored);
    let sequence = str::from_utf8(line).ok()?.parse().ok()?;
    Some((sequence, stored.slice_ref(stored.get(line.len() + 1..)?)))
}

fn first_line(snapshot: &[u8]) -> &[u8] {
    let end = snapshot.iter().position(|byte| *byte == b'\n');
    &snapshot[..end.unwrap_or(snapshot.len())]
}

#[cfg(test)]
mod tests {
    use super::*;

    /// These bytes are on users' disks. Do not change them here.
    #[test]
    fn a_pointer_of_version_1_is_told_from_a_snapshot() {
        let [a, b] = ["a", "b:7946"].map(|name| NodeId::new(name).unwrap());
        let pointer = Pointer {
            epoch: 3,
            nodes: vec![(a, true), (b, false)],
        };
        assert_eq!(pointer.encode(b"{}\n41"), b"{}\n@3 a ?b:7946");
        assert_eq!(Pointer::parse(b"{}\n@3 a ?b:7946"), Some(pointer));
        for snapshot in ["", "{}", "{}\n41", "\n\"\\n@3 a\"", "ended"] {
            assert_eq!(Pointer::parse(snapshot.as_bytes()), None, "{snapshot}");
        }
        assert_eq!(encode_full(9, b"\n41"), b"9\n\n41");
        assert_eq!(decode_full(&"9\n\n41".into()), Some((9, "\n41".into())));
    }
}
