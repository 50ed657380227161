//! The native part of `headcount/testing`: the relays of a test cluster, and its nodes' views.

use std::net::{Ipv4Addr, SocketAddr};

use headcount::relays::Network;
use napi_derive::napi;
use serde_json::json;
use slab::Slab;

use crate::RUNTIME;
use crate::bridge::js_values::{CodedError, closed_error};
use crate::bridge::thread_tables::{Table, clear};
use crate::nodes::lookup;

thread_local! {
    static NETWORKS: Table<Slab<Network>> = Table::default();
}

fn with_network<R>(network: u32, action: impl FnOnce(&Network) -> R) -> Result<R, CodedError> {
    let result = NETWORKS.with_borrow(|all| all.get(network as usize).map(action));
    result.ok_or_else(|| closed_error("this test cluster has stopped"))
}

/// Starts a relay for each of the loopback ports on which the nodes listen, and returns the
/// network's number.
#[napi]
pub fn open_network(ports: Vec<u16>) -> Result<u32, CodedError> {
    let _runtime = RUNTIME.enter();
    let network = Network::start(ports.len()).map_err(|error| {
        let message = format!("the test cluster cannot open a port on 127.0.0.1: {error}");
        CodedError::new("NOSTART".to_owned(), message)
    })?;
    for (node, port) in ports.into_iter().enumerate() {
        network.route(node, SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
    }
    Ok(NETWORKS.with_borrow_mut(|all| all.insert(network)) as u32)
}

/// The address that a node must advertise.
#[napi]
pub fn relay_address(network: u32, node: u32) -> Result<String, CodedError> {
    with_network(network, |it| it.address(node as usize).to_string())
}

/// Connects only the nodes that have the same number in `sides`.
#[napi]
pub fn partition_network(network: u32, sides: Vec<u32>) -> Result<(), CodedError> {
    with_network(network, |it| it.partition(|node| sides[node]))
}

/// Refuses connections to a node that has stopped.
#[napi]
pub fn close_relay(network: u32, node: u32) -> Result<(), CodedError> {
    with_network(network, |it| it.close_port(node as usize))
}

/// Whether each of two nodes would notice the other's exit.
#[napi]
pub fn has_idle_connection(network: u32, first: u32, second: u32) -> Result<bool, CodedError> {
    with_network(network, |it| {
        it.has_idle_connection(first as usize, second as usize)
    })
}

/// Closes all ports of a network.
#[napi]
pub fn close_network(network: u32) {
    if let Some(network) = NETWORKS.with_borrow_mut(|all| all.try_remove(network as usize)) {
        RUNTIME.block_on(network.stop());
    }
}

/// A node's view of its cluster, as JSON. Its `writes` are opaque text, and `hasWrites` says whether
/// it has applied all of `awaited`, which are the `writes` of other nodes.
#[napi]
pub fn view(node_index: u32, awaited: Vec<String>) -> Result<String, CodedError> {
    let awaited = awaited.iter().map(|it| serde_json::from_str::<Vec<_>>(it));
    let awaited = (awaited.collect::<Result<Vec<_>, _>>())
        .map_err(|error| CodedError::new("InvalidArg".to_owned(), error.to_string()))?;
    let (node, _) = lookup(node_index)?;
    Ok(node.presence().shared().read(|state, _| {
        let mut view = json!(state.view());
        view["writes"] = json!(state.applied_writes()).to_string().into();
        view["hasWrites"] = awaited.iter().all(|it| state.has_writes(it)).into();
        view.to_string()
    }))
}

/// Closes all networks when this JavaScript thread exits.
pub(crate) fn drop_all() {
    clear(&NETWORKS);
}
