//! `stored/named-voters/` and `stored/chosen-voters/`, which [`write`] made under the release. Never write them anew.
//!
//! Each is a cluster with `majority` whose nodes were killed together. Its last results are only in the files `consensus`.

use std::path::Path;
use std::time::Duration;

use headcount::{HomeRequires, Node, Presence as _};

use super::{TIMEOUT, copy_of, kill_together, start_together, stored};

const NAMES: [&str; 3] = ["a", "b", "c"];

async fn start_cluster(cluster: &str, data_dir: &Path, names: &[&str]) -> Vec<Node> {
    let voters = if cluster == "named-voters" { NAMES.to_vec() } else { Vec::new() };
    start_together(names, |node| {
        node.cluster(cluster).cluster_size(3).home_requires(HomeRequires::Majority).voters(voters.clone()).data_dir(data_dir)
    }).await
}

pub(super) async fn write(cluster: &str) {
    let nodes = start_cluster(cluster, &stored(cluster), &NAMES).await;
    let presence = nodes[0].presence();
    presence.rpush("jobs", ["one", "two"]).await.unwrap();
    for node in &nodes {
        node.presence().atomic().incr("tickets").await.unwrap();
    }
    tokio::time::sleep(Duration::from_secs(3)).await; // until all nodes vote
    nodes[0].save(NAMES.len(), TIMEOUT).await.unwrap();
    presence.lpop("jobs").await.unwrap();
    presence.set_nx("sword", "only in the log").await.unwrap();
    presence.atomic().incr("tickets").await.unwrap();
    kill_together(nodes).await;
}

async fn check(cluster: &str, names: &[&str]) {
    let data_dir = copy_of(cluster);
    let nodes = start_cluster(cluster, data_dir.path(), names).await;
    let presence = nodes[0].presence();
    assert_eq!(presence.atomic().incr("tickets").await, Ok(5));
    assert_eq!(presence.set_nx("sword", "sold again").await, Ok(false));
    assert_eq!(presence.lpop("jobs").await.unwrap().unwrap(), "two");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_of_the_three_named_voters_of_the_release_repeat_no_result() {
    check("named-voters", &NAMES[1..]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_voters_that_the_release_chose_repeat_no_result() {
    check("chosen-voters", &NAMES).await;
}
