//! Actors in backups and restores. The nodes run in this process, and the tools in their own.

use std::path::Path;

use actix::{Actor, ActorContext as _, Context, Handler, Message};
use headcount::actors::{Actors, Calls, Here, Hosted};
use headcount::{Node, Presence as _};
use runtime_harness::nodes;
use serde::{Deserialize, Serialize};

use crate::process::patient_program;
use crate::wait::until;

struct Purse {
    here: Here<Self>,
    gold: u64,
}

/// Returns the gold.
#[derive(Message, Serialize, Deserialize)]
#[rtype(u64)]
enum Order {
    Count,
    Put(u64),
    End,
}

impl Actor for Purse {
    type Context = Context<Self>;
}

impl Hosted for Purse {
    type Saved = u64;
    type Event = ();

    fn calls(calls: &mut Calls<Self>) {
        calls.on::<Order>("order");
    }

    fn begin(here: Here<Self>, saved: Option<u64>) -> Self {
        let gold = saved.unwrap_or(0);
        Self { here, gold }
    }

    fn save(&self) -> u64 {
        self.gold
    }
}

impl Handler<Order> for Purse {
    type Result = u64;

    fn handle(&mut self, order: Order, ctx: &mut Context<Self>) -> u64 {
        match order {
            Order::Count => {}
            Order::Put(gold) => {
                self.gold = gold;
                self.here.save();
            }
            Order::End => ctx.stop(),
        }
        self.gold
    }
}

async fn start(name: &str, seed: Option<&Node>) -> Node {
    nodes::join(nodes::builder(name), seed).await
}

fn purses(node: &Node) -> Actors<Purse> {
    node.actors("purse")
}

async fn put(node: &Node, id: &str, gold: u64) {
    let purse = purses(node).create(id).await.unwrap();
    purse.ask(Order::Put(gold)).await.unwrap();
}

async fn count(node: &Node, id: &str) -> u64 {
    purses(node).get(id).ask(Order::Count).await.unwrap()
}

async fn exists(node: &Node, id: &str) -> bool {
    let claim = format!("headcount:actor:1:purse:{id}");
    node.presence().exists(claim).await == Ok(1)
}

async fn end(node: &Node, id: &str) {
    purses(node).get(id).ask(Order::End).await.unwrap();
    until("it has ended", async || !exists(node, id).await).await;
}

#[track_caller]
fn run(tool: &str, file: &Path, node: &Node, code: i32, expected: &str) {
    let mut command = patient_program();
    command.args(tool.split(' ')).arg(file);
    command.args(["--seeds", &node.me().addr.to_string()]);
    let output = command.output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(
        output.status.code() == Some(code) && text.contains(expected),
        "{text}"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_backup_has_the_snapshots_that_only_backup_nodes_have() {
    const ACTORS: u64 = 150;
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("backup");
    let mut nodes = Vec::new();
    for name in ["a", "b", "c", "d"] {
        nodes.push(start(name, nodes.first()).await);
    }
    let _hosting = purses(&nodes[0]).host().await.unwrap();
    until("all actors have two copies", async || {
        for id in 1..=ACTORS {
            put(&nodes[0], &id.to_string(), id).await;
        }
        let copies = nodes.iter().map(|it| it.stats().presence.actor_copies);
        copies.sum::<usize>() >= 2 * ACTORS as usize
    })
    .await;
    run("backup", &file, &nodes[0], 0, "0 keys and 150 actors");

    let (lost, left): (Vec<_>, Vec<_>) = nodes
        .into_iter()
        .partition(|it| it.me().node.as_str() == "a" || it.stats().presence.actor_copies > 0);
    lost.into_iter().for_each(Node::kill);
    let rescue = directory.path().join("rescue");
    run(
        "backup --join-timeout 1s",
        &rescue,
        &left[0],
        0,
        "lack their latest snapshot",
    );

    let new = start("new", None).await;
    let _hosting = purses(&new).host().await.unwrap();
    run("restore", &file, &new, 0, "0 keys and 150 actors");
    for id in 1..=ACTORS {
        assert_eq!(count(&new, &id.to_string()).await, id);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_skips_only_the_actors_that_were_replaced_or_have_ended() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("backup");
    let old = start("old", None).await;
    let _hosting = purses(&old).host().await.unwrap();
    old.presence().set("motd", "hello").await.unwrap();
    // Stands for the keys that list many actors.
    let index = "headcount:epochs:1:other";
    old.presence().hset(index, "old", 3).await.unwrap();
    put(&old, "ann", 1).await;
    put(&old, "bob", 2).await;
    run("backup", &file, &old, 0, "2 actors");

    let new = start("new", None).await;
    let _hosting = purses(&new).host().await.unwrap();
    new.presence().hset(index, "new", 1).await.unwrap();
    put(&new, "bob", 9).await;
    run("restore", &file, &new, 1, "1 actor was not restored");
    assert_eq!([count(&new, "ann").await, count(&new, "bob").await], [1, 9]);
    assert_eq!(new.presence().hlen(index).await, Ok(2));
    end(&new, "bob").await;
    run("restore", &file, &new, 0, "0 keys and 1 actor\n");
    assert_eq!(count(&new, "bob").await, 2);

    for node in [&old, &new] {
        end(node, "ann").await;
        run("restore", &file, node, 0, "others have their ids: 1");
        assert!(!exists(node, "ann").await);
    }
}
