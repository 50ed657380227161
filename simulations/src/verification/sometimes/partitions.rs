//! Finds the partitions in a plan, and their durations.
//!
//! They are derived only from the plan's cuts and repairs; affected traffic is counted elsewhere.
//! Simultaneous cuts form one partition, however they were generated. A cut between two nodes that
//! are still connected through a third is not a partition.

use std::collections::BTreeSet;

use crate::shared::plan::{Fault, Plan};

/// A period during which some nodes cannot reach others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Partition {
    /// How many nodes are on the smaller side.
    pub(super) smaller: usize,
    /// Whether any link is cut in only one direction.
    pub(super) is_one_way: bool,
    pub(super) from_ms: u64,
    pub(super) until_ms: u64,
}

/// All partitions, in order.
pub(super) fn of(plan: &Plan) -> Vec<Partition> {
    let mut partitions = Vec::new();
    let mut cuts = BTreeSet::new();
    let mut current: Option<Partition> = None;
    let faults: Vec<(u64, Fault)> = plan.faults().map(|(at, fault)| (at, *fault)).collect();
    for moment in faults.chunk_by(|(one, _), (next, _)| one == next) {
        let before = cuts.clone();
        for (_, fault) in moment {
            if let Fault::Cut { from, to } = *fault {
                cuts.insert((from, to));
            } else if let Fault::Mend { from, to } = *fault {
                cuts.remove(&(from, to));
            }
        }
        if cuts != before {
            let at = moment[0].0;
            partitions.extend(current.take().map(|past| Partition {
                until_ms: at,
                ..past
            }));
            current = classify(&cuts, plan.nodes).map(|(smaller, is_one_way)| Partition {
                smaller,
                is_one_way,
                from_ms: at,
                until_ms: plan.storm_ms,
            });
        }
    }
    partitions.extend(current);
    partitions
}

/// Returns the size of the smaller side and whether any cut is one-way, or `None` if all nodes are
/// connected, directly or indirectly.
fn classify(cuts: &BTreeSet<(usize, usize)>, nodes: usize) -> Option<(usize, bool)> {
    let mut side = BTreeSet::from([0]);
    let mut next = vec![0];
    while let Some(node) = next.pop() {
        let is_connected =
            |other: &usize| !cuts.contains(&(node, *other)) && !cuts.contains(&(*other, node));
        for other in (0..nodes).filter(is_connected) {
            if side.insert(other) {
                next.push(other);
            }
        }
    }
    let smaller = side.len().min(nodes - side.len());
    let is_one_way = cuts.iter().any(|(from, to)| !cuts.contains(&(*to, *from)));
    (smaller > 0).then_some((smaller, is_one_way))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shared::plan::{Event, Settings, Step};

    fn plan(cuts: &[(u64, Fault)]) -> Plan {
        let steps = cuts
            .iter()
            .map(|(at_ms, fault)| Step {
                at_ms: *at_ms,
                event: Event::Fault(*fault),
            })
            .collect();
        let settings = Settings::default();
        Plan {
            scenario: "test".to_owned(),
            seed: 0,
            nodes: 3,
            settings,
            storm_ms: 100,
            calm_ms: 0,
            steps,
        }
    }

    #[test]
    fn a_node_is_isolated_from_the_first_cut_to_the_first_repair() {
        let cut = |from, to| (10, Fault::Cut { from, to });
        let plan = plan(&[
            cut(0, 1),
            cut(0, 2),
            cut(1, 0),
            cut(2, 0),
            (50, Fault::Mend { from: 0, to: 1 }),
        ]);
        let whole = Partition {
            smaller: 1,
            is_one_way: false,
            from_ms: 10,
            until_ms: 50,
        };
        let rest = Partition {
            smaller: 1,
            is_one_way: true,
            from_ms: 50,
            until_ms: 100,
        };
        assert_eq!(of(&plan), [whole, rest]);
    }

    #[test]
    fn a_cut_between_indirectly_connected_nodes_is_not_a_partition() {
        let plan = plan(&[
            (10, Fault::Cut { from: 0, to: 1 }),
            (10, Fault::Cut { from: 1, to: 0 }),
        ]);
        assert_eq!(of(&plan), []);
    }
}
