//! A node's members and their changes, as JSON.

use std::sync::Arc;

use futures::stream::BoxStream;
use futures::{StreamExt as _, future};
use headcount::AnyNode;
use headcount::backend::redis::{RedisMember, RedisNode};
use headcount::membership::{Member, MemberState};
use napi_derive::napi;
use serde_json::{Value, json};

use crate::bridge::event_queue::{CallId, EventQueue, QueuedEvent};
use crate::bridge::js_values::{CodedError, ReturnValue};
use crate::nodes::{Backend, backend_of, with_node};

/// The address for the node's own events: membership changes, and the node stopping.
const NODE_EVENTS: CallId = 0;

/// The members that are up or down, this node first.
#[napi]
pub fn members(node_index: u32) -> Result<String, CodedError> {
    let members = with_node(node_index, |node| match backend_of(node) {
        Backend::Cluster(node) => (node.members().current().iter())
            .map(|(member, state)| cluster_member(member, *state))
            .collect(),
        Backend::Redis(node) => redis_members(node),
    })?;
    Ok(Value::Array(members).to_string())
}

/// Forwards membership events until the node stops, and does not keep it alive.
pub(crate) fn forward(node: &AnyNode, queue: Arc<EventQueue>) -> impl Future<Output = ()> + use<> {
    let mut events: BoxStream<'static, Value> = match backend_of(node) {
        Backend::Cluster(node) => (node.members())
            .map(|event| cluster_member(&event.member, event.state))
            .boxed(),
        Backend::Redis(node) => {
            let me = node.name().to_owned();
            (node.members())
                .filter(move |event| future::ready(event.member.name != me))
                .map(|event| redis_member(&event.member, event.state))
                .boxed()
        }
    };
    async move {
        while let Some(event) = events.next().await {
            let item = ReturnValue::Text(event.to_string());
            queue.push(NODE_EVENTS, QueuedEvent::Item(item));
        }
        queue.push(NODE_EVENTS, QueuedEvent::End);
    }
}

fn redis_members(node: &RedisNode) -> Vec<Value> {
    let (own, others): (Vec<_>, _) =
        (node.members().current().into_iter()).partition(|(it, _)| it.name == node.name());
    // Redis does not list a node that has lost its lease.
    let me = own.first().map_or_else(
        || to_json(node.name(), "", "", MemberState::Down),
        |(member, state)| redis_member(member, *state),
    );
    let others = others.iter().map(|(it, state)| redis_member(it, *state));
    [me].into_iter().chain(others).collect()
}

fn redis_member(member: &RedisMember, state: MemberState) -> Value {
    to_json(&member.name, "", &member.origin, state)
}

fn cluster_member(member: &Member, state: MemberState) -> Value {
    let (address, incarnation) = (member.addr.to_string(), member.incarnation.to_string());
    to_json(member.node.whole(), &address, &incarnation, state)
}

fn to_json(name: &str, address: &str, incarnation: &str, state: MemberState) -> Value {
    json!({
        "name": name,
        "address": address,
        "incarnation": incarnation,
        "state": format!("{state:?}").to_lowercase(),
    })
}
