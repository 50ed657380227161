//! The rule that keeps nodes from founding a cluster on data files that they know to be old.
//!
//! The [registry](crate::replica::persistent_nodes) names the persistent nodes. The last write of one
//! that leaves gracefully is its *stop record*, which names those that were still running. Starting
//! nodes exchange their data first, so each judges all of their files together:
//!
//! 1. A file is old if the nodes that outlasted its node are all absent, or have started with an
//!    empty directory.
//! 2. Otherwise the file of a node that left last is enough.
//! 3. Otherwise the nodes have crashed, and more than half of them must be back.
//!
//! Invariant: nodes that are all back with their files never wait.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use headcount_cluster::NodeId;

use crate::protocol::State;
use crate::protocol::peers::Peer;

/// The persistent nodes, each with its stop record if it has one.
type Registry = BTreeMap<NodeId, Option<BTreeSet<NodeId>>>;

/// Why the data files that are present do not justify founding a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FileWait {
    /// These nodes stopped later.
    Outlasted(Vec<NodeId>),
    /// No file is known to be the latest, and too few are present.
    Minority {
        /// The persistent nodes that are not back.
        absent: Vec<NodeId>,
        /// How many of them are needed.
        needed: usize,
    },
    /// This node has no data, and cannot read a file that may have it, for this reason.
    Unreadable(String),
    /// This peer has yet to merge its unused files.
    Unmerged(NodeId),
}

impl FileWait {
    /// What an operator should do, without a final full stop.
    pub(crate) fn remedy(&self) -> String {
        const IF_LOST: &str = "If a node is lost for good, remove it with `headcount ask ADDRESS FORGET NAME`. \
            `headcount ask ADDRESS PROCEED` starts the cluster with the files that are present, and without the writes \
            that they lack";
        match self {
            Self::Outlasted(nodes) => format!(
                "Start {}, with its `data_dir`. If it is running, check that path and its volume. {IF_LOST}",
                list(nodes, " or ")
            ),
            Self::Minority { absent, needed } => {
                format!(
                    "Start at least {needed} of the missing nodes ({}). {IF_LOST}",
                    list(absent, ", ")
                )
            }
            Self::Unreadable(_) => {
                "Repair the file, or move it away to start without its data".to_owned()
            }
            Self::Unmerged(node) => format!("If that does not end, see the log of {node}"),
        }
    }
}

impl fmt::Display for FileWait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Outlasted(nodes) => write!(
                f,
                "is waiting for a newer data file, from {}, which stopped later",
                list(nodes, " or ")
            ),
            Self::Minority { absent, .. } => write!(
                f,
                "is waiting for most of the persistent nodes, because a missing one may have stopped later and \
                 have a newer data file: {}",
                list(absent, ", ")
            ),
            Self::Unreadable(reason) => write!(
                f,
                "is waiting for a file that may have the cluster's data: {reason}"
            ),
            Self::Unmerged(node) => write!(
                f,
                "is waiting until {node} has merged the files of stopped nodes"
            ),
        }
    }
}

fn list(nodes: &[NodeId], separator: &str) -> String {
    nodes
        .iter()
        .map(NodeId::whole)
        .collect::<Vec<_>>()
        .join(separator)
}

impl State {
    /// Writes this node's stop record, just before it closes. A node that may be cut off writes none,
    /// because the others may continue without it.
    pub(in crate::protocol) fn record_stop(&mut self) {
        if !self.is_persistent() || self.peers.may_be_cut_off() {
            return;
        }
        let registry = self.persistent_nodes();
        // A partition breaks the links before the members are Down.
        let is_unlinked = |peer: &Peer| {
            peer.up
                && !peer.is_established()
                && !self.has_exited(peer.member.origin())
                && registry.contains_key(&peer.member.node)
        };
        if self.peers.values().any(is_unlinked) {
            return;
        }
        let running = self.peers.connected_nodes().map(|it| &it.member.node);
        let running: Vec<_> = running.filter(|it| registry.contains_key(it)).collect();
        if registry.len() > 1 {
            (self.replica).write_stop_record(&running, self.replica.uptime.last_round_at());
        }
    }

    /// Applies the rule to this node, its peers, and the unused files that they have merged.
    pub(super) fn find_old_files(&self) -> Option<FileWait> {
        let (present, empty) = (self.present_nodes(), self.nodes_without_files());
        judge(&self.persistent_nodes(), &present, &empty)
    }
}

/// `empty` are those of the present nodes that lack their files.
fn judge(
    registry: &Registry,
    present: &BTreeSet<&NodeId>,
    empty: &BTreeSet<&NodeId>,
) -> Option<FileWait> {
    let absent = registry.keys().filter(|node| !present.contains(node));
    let absent: Vec<NodeId> = absent.cloned().collect();
    if absent.is_empty() && empty.is_empty() {
        return None;
    }
    let mut has_last = false;
    for node in present {
        let Some(Some(running)) = registry.get(node) else {
            continue;
        };
        // The files have all writes of a node whose record they have, or that has handed over.
        let is_later = |other: &&NodeId| registry.get(other).is_some_and(Option::is_none);
        let later: Vec<NodeId> = running.iter().filter(is_later).cloned().collect();
        if !later.is_empty()
            && later
                .iter()
                .all(|it| !present.contains(it) || empty.contains(it))
        {
            return Some(FileWait::Outlasted(later));
        }
        // Of nodes that left together, only one may start alone, or each could do so in turn.
        let has_left_together = |other: &NodeId| {
            let record = registry.get(other).and_then(Option::as_ref);
            record.is_some_and(|it| it.contains(node))
        };
        let yields_to = |other: &NodeId| other < node && has_left_together(other);
        has_last |= later.is_empty() && !running.iter().any(yields_to);
    }
    let needed = (registry.len() / 2 + 1).saturating_sub(registry.len() - absent.len());
    (!has_last && needed > 0 && !absent.is_empty()).then_some(FileWait::Minority { absent, needed })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn names(letters: &str) -> impl Iterator<Item = NodeId> {
        letters
            .chars()
            .map(|it| NodeId::new(it.to_string()).unwrap())
    }

    /// `a:bc` is a node that left while `b` and `c` were running. A present node in upper case has no file.
    fn verdict(registry: &str, present: &str) -> Option<FileWait> {
        let entry = |text: &str| {
            let record = text.split_once(':').map(|(_, it)| names(it).collect());
            (names(text).next().unwrap(), record)
        };
        let empty = present.replace(char::is_lowercase, "").to_lowercase();
        let empty: Vec<NodeId> = names(&empty).collect();
        let present: Vec<NodeId> = names(&present.to_lowercase()).collect();
        let registry = registry.split_whitespace().map(entry).collect();
        judge(
            &registry,
            &present.iter().collect(),
            &empty.iter().collect(),
        )
    }

    #[test]
    fn files_found_a_cluster_unless_a_later_one_may_be_absent() {
        let outlasted = |by| Some(FileWait::Outlasted(names(by).collect()));
        let minority = |needed, absent| {
            let absent = names(absent).collect();
            Some(FileWait::Minority { absent, needed })
        };
        for (case, registry, present, expected) in [
            ("no persistence", "", "a", None),
            ("a single node", "a", "a", None),
            ("the first to leave", "a:bc b c", "a", outlasted("bc")),
            ("all but the last", "b:c c", "ab", outlasted("c")),
            (
                "the last, without its file",
                "a:c b:c c",
                "abC",
                outlasted("c"),
            ),
            ("the first, without its file", "a:c b:c c", "Abc", None),
            ("a majority that is old", "a:c b:c c", "ab", outlasted("c")),
            ("the last, after earlier crashes", "a b c:", "c", None),
            ("one of a crash of all", "a b c", "a", minority(1, "bc")),
            ("most of a crash of all", "a b c", "ac", None),
            ("half of a crash of all", "a b", "b", minority(1, "a")),
            ("a node without a file", "a b c", "ax", minority(1, "bc")),
            ("those that stayed crashed", "b c", "ab", minority(1, "c")),
            ("together, the first", "a:bc b:ac c:ab", "a", None),
            (
                "together, another",
                "a:bc b:ac c:ab",
                "c",
                minority(1, "ab"),
            ),
            ("together, most", "a:bc b:ac c:ab", "bc", None),
            ("the later one was forgotten", "a:b c", "a", None),
        ] {
            assert_eq!(verdict(registry, present), expected, "{case}");
        }
    }

    proptest! {
        #[test]
        fn a_wait_names_only_absent_nodes_that_can_end_it(
            registry in "([a-e](:[a-e]{0,4})? ){0,6}", present in "[a-e]{1,6}"
        ) {
            let (awaited, needed) = match verdict(&registry, &present) {
                Some(FileWait::Outlasted(nodes)) => (nodes, 1),
                Some(FileWait::Minority { absent, needed }) => (absent, needed),
                _ => (Vec::new(), 0),
            };
            prop_assert!(needed <= awaited.len());
            prop_assert!(awaited.iter().all(|it| !present.contains(it.as_str())));
            prop_assert_eq!(verdict(&registry, "abcde"), None);
        }
    }
}
