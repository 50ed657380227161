//! `stored/discarded/`, which [`write`] made under the release. Never write it anew.
//!
//! The nodes `a` and `b` have run an actor without `c`, and `c` without them. They have met again,
//! and kept the state of `c` under `headcount:discarded:1:`. Only the directory of `a` is stored.

use std::fs;
use std::time::Duration;

use headcount::node::RemoteConsole;
use headcount::{Node, Watching as _};
use tokio::time::sleep;

use super::guild::{Deposit, Describe, Guild};
use super::{builder, copy_of, prolong, save_and_kill, start, start_together, stored, text, until};

const NAMES: [&str; 3] = ["a", "b", "c"];

pub(super) async fn write() {
    let data_dir = stored("discarded");
    for (names, gold, total) in [
        (&NAMES[..], 1, 1),
        (&NAMES[..2], 10, 11),
        (&NAMES[2..], 100, 101),
    ] {
        let nodes = start_together(names, &data_dir).await;
        let guilds = Guild::<0>::all(&nodes[0]);
        let _hosting = guilds.host().await.unwrap();
        if names != NAMES {
            sleep(Duration::from_secs(65)).await; // until the host has outlived the other side
        }
        // The smaller side cannot confirm its save.
        let guild = guilds.create("g").await.unwrap();
        guild.tell(Deposit(gold)).unwrap();
        sleep(Duration::from_secs(3)).await;
        assert_eq!(guild.ask(Describe).await, Ok((total, None)));
        save_and_kill(&nodes).await;
    }

    let nodes = start_together(&NAMES, &data_dir).await;
    let guilds = Guild::<0>::all(&nodes[0]);
    let _hosting = guilds.host().await.unwrap();
    until("a state is discarded", async || {
        ask(&nodes[0], "ACTORS CONFLICTS").await.len() > 1
    })
    .await;
    assert_eq!(guilds.get("g").ask(Deposit(0)).await, Ok(Some(11)));
    let mut watch = nodes[0]
        .presence()
        .watch_prefix("headcount:discarded:1:")
        .await
        .unwrap();
    for entry in watch.current().unwrap() {
        prolong(&nodes[0], &text(&entry.key)).await;
    }
    save_and_kill(&nodes).await;
    for name in &NAMES[1..] {
        fs::remove_dir_all(data_dir.join(name)).unwrap();
    }
}

/// Returns the cells of a console command's table, with its heading.
async fn ask(node: &Node, command: &str) -> Vec<Vec<String>> {
    let console = RemoteConsole::connect("headcount", None, node.me().addr.to_string())
        .await
        .unwrap();
    let reply = console.ask(command).await.unwrap();
    reply
        .lines()
        .map(|line| line.split_whitespace().map(String::from).collect())
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operator_reads_the_state_that_the_release_has_discarded() {
    let data_dir = copy_of("discarded");
    let node = start(builder("a").data_dir(data_dir.path())).await;
    let json = r#"{"gold":101,"migrated_from":null}"#;

    // The age is not checked, because it is derived from the prolonged deadline.
    let list = ask(&node, "ACTORS CONFLICTS").await;
    assert_eq!(list.len(), 2, "{list:?}");
    assert_eq!(list[1][..3], ["guild", "g", "c"]);
    assert_eq!(list[1][4], json.len().to_string());

    let states = ask(&node, "ACTORS CONFLICTS guild g").await;
    assert_eq!(states.len(), 2, "{states:?}");
    assert_eq!([&states[1][0], &states[1][2]], ["c", json]);
}
