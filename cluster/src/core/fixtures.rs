//! What the tests of the core's parts start from.

use std::rc::Rc;
use std::time::Duration;

use super::Core;
use crate::config::ClusterConfig;
use crate::primitives::clock::WallMs;
use crate::primitives::id::{Incarnation, NodeId};
use crate::primitives::member::Member;

/// A running node without peers, with the default settings.
pub(super) fn running_core(name: &str) -> Core {
    let config = ClusterConfig::new(NodeId::new(name).unwrap(), ([127, 0, 0, 1], 1).into());
    let mut core = Core::new(Rc::new(config), Duration::ZERO, WallMs(1), 1);
    core.start();
    core.handle_gossip_started();
    core
}

/// The peer named `n` and its number.
pub(super) fn peer(number: u16) -> Member {
    Member {
        node: NodeId::new(format!("n{number}")).unwrap(),
        incarnation: Incarnation(1),
        addr: ([127, 0, 0, 1], 2 + number).into(),
    }
}
