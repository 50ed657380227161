//! The plugin: the node starts before the app and stops with it.

use bevy_app::{App, AppExit, Last, MainScheduleOrder, Plugin, PreUpdate};
use bevy_ecs::prelude::*;
use bevy_ecs::schedule::ScheduleLabel;
// Unlike `headcount::block_on`, it also works in an app that runs below `#[tokio::main]`. That is
// safe here, because these futures only wait for the node's thread.
use futures::executor::block_on;
use headcount::membership::Members;
use headcount::node::StopReason;
use headcount::{Call, Node, NodeBuilder, NodeError, call};

use crate::calls;
use crate::messages::{
    CallFinished, MemberChanged, PlayerJoined, PlayerLeft, PlayerUpdated, TopicGap, TopicMessage,
};
use crate::presence::{self, Headcount};

/// Adds the [`Headcount`] resource and its messages. The node leaves gracefully on `AppExit`, and
/// the app exits with an error if the node stops, or [loses data](Node::leave) when it leaves.
#[derive(Debug)]
pub struct HeadcountPlugin(Node);

/// The systems in `PreUpdate` that write the messages.
#[derive(SystemSet, Debug, Clone, PartialEq, Eq, Hash)]
pub struct HeadcountSystems;

/// Runs after `Last`, in which a system can still write `AppExit`.
#[derive(ScheduleLabel, Debug, Clone, PartialEq, Eq, Hash)]
struct AfterLast;

#[derive(Resource)]
struct Membership {
    members: Members,
    stopped: Call<StopReason>,
}

impl HeadcountPlugin {
    /// Starts a node, and blocks until it is [ready](Node::ready).
    ///
    /// If it has seeds and none is running, it blocks for `join_timeout`, and then starts a new
    /// cluster.
    ///
    /// # Errors
    /// Those of [`NodeBuilder::start`] and [`Node::ready`].
    pub fn start(builder: NodeBuilder) -> Result<Self, NodeError> {
        let node = block_on(builder.start())?;
        block_on(node.ready())?;
        Ok(Self(node))
    }

    /// Uses a node that is already running. Commands on data fail until it is [ready](Node::ready).
    pub fn new(node: Node) -> Self {
        Self(node)
    }
}

impl Plugin for HeadcountPlugin {
    fn build(&self, app: &mut App) {
        let node = &self.0;
        let receive = (
            receive_members,
            presence::receive_players,
            presence::receive_messages,
            calls::poll,
        );
        app.insert_resource(Headcount::new(node.clone()))
            .insert_resource(Membership {
                members: node.members(),
                stopped: call!(node.stopped()),
            })
            .add_message::<PlayerJoined>()
            .add_message::<PlayerUpdated>()
            .add_message::<PlayerLeft>()
            .add_message::<TopicMessage>()
            .add_message::<TopicGap>()
            .add_message::<MemberChanged>()
            .add_message::<CallFinished>()
            .add_systems(PreUpdate, receive.chain().in_set(HeadcountSystems))
            .add_systems(AfterLast, leave.run_if(on_message::<AppExit>));
        let mut schedules = app.world_mut().resource_mut::<MainScheduleOrder>();
        schedules.insert_after(Last, AfterLast);
    }
}

fn receive_members(
    mut membership: ResMut<Membership>,
    mut changes: MessageWriter<MemberChanged>,
    mut exit: MessageWriter<AppExit>,
) {
    while let Ok(event) = membership.members.try_recv() {
        changes.write(MemberChanged(event));
    }
    if let Some(reason) = membership.stopped.poll() {
        tracing::error!("the app exits, because its node has stopped: {reason}");
        exit.write(AppExit::error());
    }
}

fn leave(headcount: Res<Headcount>, mut exit: MessageWriter<AppExit>) {
    // The node has logged the reason, and an error takes precedence over other exits.
    if block_on(headcount.node().clone().leave()).check().is_err() {
        exit.write(AppExit::error());
    }
}
