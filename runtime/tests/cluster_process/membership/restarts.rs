//! Rolling restarts of a five-node cluster while remote consoles, an emitter and an embedded node
//! use it.

use std::cell::Cell;
use std::time::Duration;

use futures::future::join_all;
use headcount::{Emitter, Presence, RemoteConsole, SocketEvent};
use rustix::process::Signal;

use crate::process::{Node, Plan, plans};
use crate::wait::until;

/// The delay between two calls of one client.
const PAUSE: Duration = Duration::from_millis(2);

#[derive(Clone, Copy)]
enum Timers {
    Long,
    Default,
}

async fn rolling_restart(restarts: usize, timers: Timers) {
    let flags = ["--cluster-size", "5"];
    let plans = plans(["a", "b", "c", "d", "e"]);
    let (plans, game) = match timers {
        Timers::Long => (plans, runtime_harness::nodes::builder("game")),
        Timers::Default => (
            plans.map(Plan::default_timers),
            headcount::Node::builder("game").listen("127.0.0.1:0"),
        ),
    };
    let mut nodes: [Node; 5] = plans.map(|plan| plan.flags(&flags).spawn());
    for node in &mut nodes {
        node.ready();
    }
    let addresses = nodes.each_ref().map(|node| node.address().to_owned());
    let game = game.cluster("test").seeds(&addresses);
    let game = game.start().await.unwrap();
    game.ready().await.unwrap();
    let mut socket = game
        .rooms("/")
        .await
        .unwrap()
        .connect("alice", "")
        .await
        .unwrap();
    // `connect` does not wait for replication, and the emitter may fail over to any node.
    for address in &addresses {
        let emitter = Emitter::connect_to("test", address).await.unwrap();
        until("the node knows the socket", async || {
            let sockets = emitter.to("alice").fetch_sockets().await.unwrap();
            !sockets.is_empty()
        })
        .await;
    }
    let emitter = Emitter::connect_to("test", &addresses[..]).await.unwrap();

    let is_over = Cell::new(false);
    let turns = || (1..).take_while(|_| !is_over.get());
    let incrementing = join_all((0..5).map(async |first| {
        let order = [&addresses[first..], &addresses[..first]].concat();
        let console = RemoteConsole::connect("test", None, order).await.unwrap();
        for turn in turns() {
            assert_eq!(
                console.ask(format!("ATOMIC INCR n{first}")).await,
                Ok(format!("(integer) {turn}\n"))
            );
            tokio::time::sleep(PAUSE).await;
        }
    }));
    let popping = join_all(["x", "y", "z"].map(async |list| {
        let presence = game.presence();
        for turn in turns() {
            let (popped, _) = tokio::join!(
                presence.blpop([list], Duration::ZERO),
                presence.rpush(list, turn)
            );
            assert_eq!(popped.unwrap().unwrap().1, turn.to_string());
            tokio::time::sleep(PAUSE).await;
        }
    }));
    let emitting = async {
        for turn in turns() {
            let reached = emitter.to("alice").broadcast(turn.to_string()).await;
            let node = emitter.node();
            assert_eq!(reached, Ok(1), "packet {turn} through {node:?}");
            let received = socket.recv().await;
            assert!(
                matches!(&received, Some(SocketEvent::Packet(it)) if it.payload == turn.to_string()),
                "{received:?}"
            );
            tokio::time::sleep(PAUSE).await;
        }
    };
    let restarting = async {
        let restarted = tokio::task::spawn_blocking(move || {
            for turn in 0..restarts {
                let node = &mut nodes[turn % 5];
                node.signal(Signal::TERM);
                assert!(node.exit().success());
                *node = node.plan.start();
            }
            nodes
        });
        restarted.await.inspect(|_| is_over.set(true)).unwrap()
    };
    tokio::join!(incrementing, popping, emitting, restarting);
}

#[tokio::test]
async fn no_call_fails_while_each_node_is_restarted() {
    rolling_restart(5, Timers::Long).await;
}

#[tokio::test]
#[ignore = "takes minutes; ./test --long runs it"]
async fn no_call_fails_during_a_hundred_rolling_restarts() {
    rolling_restart(250, Timers::Default).await;
}
