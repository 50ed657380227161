//! The commands that end the loss of the majority.

use headcount_presence::protocol::Remedy;

use crate::Node;

/// What an operator must do so that this node has a leader, if anything.
pub(super) fn remedy(node: &Node) -> Option<String> {
    let ask = format!("headcount ask {}", node.me().addr);
    let describe = |remedy: &Remedy| match remedy {
        Remedy::Start(name) => format!(
            "Start or reconnect {0}; if its disk is lost, run `headcount node --name {0}` with this \
             cluster's settings and an empty data_dir.",
            name.whole()
        ),
        Remedy::StartOrForget(name) => format!(
            "Start or reconnect {0}; if it has stopped for good, run `{ask} FORGET {0}`.",
            name.whole()
        ),
        Remedy::RepairDisk(name) => format!(
            "Free space on the disk of {}, or replace that disk.",
            name.whole()
        ),
        Remedy::Proceed => format!(
            "Start the remaining nodes of cluster_size; if they are lost for good, run `{ask} PROCEED`."
        ),
    };
    let remedies = node.shared.read(|state, _| state.remedies());
    let steps: Vec<String> = remedies.iter().map(describe).collect();
    (!steps.is_empty()).then(|| steps.join(" ") + " Results that only lost nodes had can repeat.")
}
