//! Actors that wait for each other are logged, and slow calls that form no deadlock are not.

use actix::prelude::*;
use futures::future::join_all;
use headcount::Watching as _;
use headcount::actors::{Calls, Here, Hosted};
use headcount_simulations::Simulation;
use serde::{Deserialize, Serialize};

use crate::inspect::secs;
use crate::membership::log::{capture_warnings, warnings_with};

struct Relay(Here<Self>);

/// Calls the next of these actors. The last one takes three seconds. An actor whose id has capitals
/// handles no other message meanwhile.
#[derive(Message, Serialize, Deserialize)]
#[rtype(result = "bool")]
struct Pass(Vec<String>);

impl Actor for Relay {
    type Context = Context<Self>;
}

impl Hosted for Relay {
    type Saved = ();
    type Event = ();

    fn calls(calls: &mut Calls<Self>) {
        calls.on::<Pass>("pass");
    }

    fn begin(here: Here<Self>, _: Option<()>) -> Self {
        Self(here)
    }

    fn save(&self) {}
}

enum Reply {
    Atomic(ResponseFuture<bool>),
    Concurrent(ResponseFuture<bool>),
}

impl dev::MessageResponse<Relay, Pass> for Reply {
    fn handle(self, ctx: &mut Context<Relay>, sender: Option<dev::OneshotSender<bool>>) {
        match self {
            Self::Atomic(reply) => {
                let response = AtomicResponse::new(Box::pin(fut::wrap_future(reply)));
                dev::MessageResponse::<Relay, Pass>::handle(response, ctx, sender);
            }
            Self::Concurrent(reply) => {
                dev::MessageResponse::<Relay, Pass>::handle(reply, ctx, sender);
            }
        }
    }
}

impl Handler<Pass> for Relay {
    type Result = Reply;

    fn handle(&mut self, Pass(route): Pass, _: &mut Context<Self>) -> Reply {
        let relays = self.0.actors::<Self>("relay").timeout(secs(5));
        let reply = Box::pin(async move {
            let Some((next, rest)) = route.split_first() else {
                tokio::time::sleep(secs(3)).await;
                return true;
            };
            relays.get(next).ask(Pass(rest.to_vec())).await == Ok(true)
        });
        if self.0.id().contains(char::is_uppercase) {
            Reply::Atomic(reply)
        } else {
            Reply::Concurrent(reply)
        }
    }
}

/// Sends a call along each route at once. Returns whether all have succeeded, and the warnings.
fn pass(nodes: usize, routes: &'static [&str]) -> (bool, Vec<String>) {
    capture_warnings();
    let simulation = Simulation::new(1)
        .nodes(nodes)
        .tick(secs(1) / 25)
        .node(async |server| {
            let _hosting = server.node().actors::<Relay>("relay").host().await?;
            std::future::pending().await
        });
    simulation.run(|world| {
        world.start_all();
        world.run_for(secs(1));
        let relays = world.node("n0").actors::<Relay>("relay");
        let replies = world.on("n0", async move |_| {
            for id in routes.iter().flat_map(|route| route.split(' ')) {
                relays.create(id).await.unwrap();
            }
            let ask = async |route: &&str| {
                let ids: Vec<String> = route.split(' ').map(String::from).collect();
                relays.get(&ids[0]).ask(Pass(ids[1..].to_vec())).await
            };
            join_all(routes.iter().map(ask)).await
        });
        world.run_for(secs(12));
        let edges = world.read("n0", async |it| {
            it.watch_prefix("headcount:waits:").await?.current()
        });
        assert_eq!(edges, Ok(Vec::new()));
        (
            replies.iter().all(|it| *it == Ok(true)),
            warnings_with("deadlock"),
        )
    })
}

#[test]
#[ignore = "slow"]
fn a_deadlock_is_logged_with_its_actors_on_one_node_or_several() {
    let cases: [(&[&str], &str); 3] = [
        (&["A A"], r#""relay:A" waits for "relay:A","#),
        (
            &["A b c A"],
            r#""relay:A" waits for "relay:b", which waits for "relay:c", which waits for "relay:A","#,
        ),
        (&["A B A"], r#""relay:A" waits for "relay:B""#),
    ];
    for nodes in [1, 3] {
        for (routes, cycle) in cases {
            let (has_succeeded, warnings) = pass(nodes, routes);
            assert!(
                !has_succeeded && warnings.len() <= nodes,
                "{routes:?}: {warnings:?}"
            );
            let is_rotated = |it: &String| it.contains(r#""relay:B" waits for "relay:A""#);
            assert!(
                warnings
                    .iter()
                    .any(|it| it.contains(cycle) || is_rotated(it)),
                "{routes:?}: {warnings:?}"
            );
        }
    }
}

#[test]
fn slow_calls_in_a_chain_or_between_actors_that_keep_handling_messages_are_not_logged() {
    assert_eq!(pass(3, &["A B C", "a b a"]), (true, Vec::new()));
}
