//! A matchmaking rule that does not return. Simulations have no threads, so this needs a real node.

use std::sync::RwLock;

use actix::{Actor, Context};
use headcount::Node;
use headcount::actors::{ActorError, Calls, Here, Hosted, Rules};

use crate::wait::blocking_until;

/// The rule blocks while this is locked for writing.
static GATE: RwLock<()> = RwLock::new(());

struct Game;

impl Actor for Game {
    type Context = Context<Self>;
}

impl Hosted for Game {
    type Saved = ();
    type Event = ();

    fn calls(_: &mut Calls<Self>) {}

    fn rules(rules: &mut Rules) {
        rules.add("gated", |_| GATE.read().is_ok());
        rules.add("any", |_| true);
    }

    fn begin(_: Here<Self>, _: Option<()>) -> Self {
        Self
    }

    fn save(&self) {}
}

#[test]
#[ignore = "for ./test --long"]
fn a_rule_that_does_not_return_costs_only_its_own_pool() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let node = Node::builder("a").listen("127.0.0.1:0");
    let node = runtime.block_on(node.start()).unwrap();
    let games = node.actors::<Game>("game");
    let _hosting = runtime.block_on(games.host()).unwrap();
    let queue = |rule: &str| runtime.block_on(games.pool(rule, 1).rule(rule).queue("ann", 0));

    let gate = GATE.write().unwrap();
    for _ in 0..2 {
        let refused = queue("gated");
        assert!(
            matches!(&refused, Err(ActorError::Invalid { reason }) if reason.contains("has not returned")),
            "{refused:?}"
        );
        queue("any").unwrap();
    }
    drop(gate);
    blocking_until("the pool works again", || queue("gated").is_ok());
}
