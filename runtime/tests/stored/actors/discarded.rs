//! `0.1.6/discarded/`: the state that an actor has lost at the end of a partition.
//!
//! The nodes `a` and `b` have run the actor without `c`, and `c` without them. They have met again,
//! and kept the state of `c` under `headcount:discarded:1:`. Only the directory of `a` is stored.

use cluster_harness::wait::until;
use headcount::Node;
use headcount::node::RemoteConsole;

use crate::fixtures::copy_of;
use crate::nodes::builder;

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
async fn an_operator_reads_the_discarded_state() {
    let data_dir = copy_of("0.1.6/discarded");
    let node = builder("a")
        .data_dir(data_dir.path())
        .start()
        .await
        .unwrap();
    // It waits for the files of the other nodes.
    until("the node proceeds", async || node.proceed()).await;
    node.ready().await.unwrap();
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
