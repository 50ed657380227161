//! The temporary nodes of the CLI's tools, which must change no decision of a cluster.

use headcount_cluster::primitives::id::TOOL_PREFIX;
use headcount_cluster::{Member, NodeId};

use crate::Ack;
use crate::protocol::Outage;
use crate::protocol::tests::world::{World, member};
use crate::types::limits::Limits;

fn of_three(running: usize) -> World {
    let limits = Limits {
        cluster_size: 3,
        ..Limits::default()
    };
    let mut world = World::with_limits(running, &limits);
    world.run_rounds(30);
    world
}

fn join(world: &mut World, name: &str) -> usize {
    let joining = Member {
        node: NodeId::new(name).unwrap(),
        ..member(world.nodes.len(), 1)
    };
    let index = world.add(joining, world.nodes[0].limits.clone());
    world.run_rounds(40);
    index
}

fn join_tool(world: &mut World) -> usize {
    let name = format!("{TOOL_PREFIX}{}", world.nodes.len());
    join(world, &name)
}

#[test]
fn tools_load_the_data_of_a_waiting_node_and_leave_it_waiting() {
    let mut world = of_three(1);
    world.set(0, "key", "value");
    for _ in 0..2 {
        let tool = join_tool(&mut world);
        assert!(world.nodes[tool].ready().is_some());
        assert_eq!(world.get(tool, "key").unwrap(), "value");
        let outage = world.nodes[tool].outage();
        assert_eq!(outage, Some(Outage::NotReady));
    }
    assert!(world.nodes[0].startup_wait().is_some());
}

#[test]
fn a_tool_does_not_keep_a_cluster_from_starting() {
    let mut world = of_three(1);
    let tool = join_tool(&mut world);
    join(&mut world, "n2");
    assert!(world.nodes.iter().all(|it| it.ready().is_some()));
    assert_eq!(world.nodes[tool].outage(), Some(Outage::NoLeader));
    join(&mut world, "n3");
    assert_eq!(world.nodes[tool].outage(), None);
}

#[test]
fn a_tool_is_no_leader_and_confirms_no_write() {
    let mut world = World::new(1);
    let tool = join_tool(&mut world);
    world.set(0, "key", "value");
    world.settle();
    assert_eq!(world.get(tool, "key").unwrap(), "value");
    let node = &world.nodes[0];
    assert!(node.is_leader());
    assert_eq!(node.peers.count_acked(node.last_seq()), 0);
    assert_eq!(node.peers.needed_for(Ack::Majority), Ok(0));
}

#[test]
fn a_tool_finds_the_leader_and_never_votes() {
    let mut world = World::new(3);
    world.run_rounds(40);
    let tool = join_tool(&mut world);
    assert_eq!(world.nodes[0].voters().unwrap().names.len(), 3);
    assert_eq!(world.nodes[tool].outage(), None);
    world.mark_down(1);
    world.mark_down(2);
    world.run_rounds(40);
    assert_eq!(world.nodes[tool].outage(), Some(Outage::NoLeader));
}

#[test]
fn a_killed_tool_is_not_missed() {
    let mut world = World::new(1);
    let tool = join_tool(&mut world);
    world.mark_down(tool);
    assert!(!world.nodes[0].lacks_majority() && !world.nodes[0].peers.may_be_cut_off());
    world.mark_gone_at(0, tool);
    assert_eq!(world.nodes[0].peers.absent_nodes(), []);
}

#[test]
fn a_tool_can_use_the_survivor_of_two_nodes_once_it_leads() {
    let mut world = World::new(2);
    let tool = join_tool(&mut world);
    world.mark_down(0);
    world.run_rounds(10);
    assert_eq!(world.nodes[tool].outage(), Some(Outage::NoLeader));
    let lost = world.members[0].node.clone();
    world.mark_gone_at(tool, 0);
    world.nodes[1].forget_node(&lost).unwrap();
    world.run_rounds(10);
    assert_eq!(world.nodes[tool].outage(), None);
}
