//! `0.1.4/named-voters/` and `0.1.4/chosen-voters/`: two clusters with `majority`, whose nodes were killed
//! together.
//!
//! The data files have a list of two jobs, and a counter at 3. Only the files `consensus` have the last
//! results: the pop of a job, the sale of a sword, and one more increment.

use std::path::Path;

use headcount::{HomeRequires, Node, Presence as _};

use crate::fixtures::copy_of;
use crate::nodes::start_together;

const NAMES: [&str; 3] = ["a", "b", "c"];

async fn start_cluster(cluster: &str, data_dir: &Path, names: &[&str]) -> Vec<Node> {
    let voters = if cluster == "named-voters" {
        NAMES.to_vec()
    } else {
        Vec::new()
    };
    start_together(names, |node| {
        node.cluster(cluster)
            .cluster_size(3)
            .home_requires(HomeRequires::Majority)
            .voters(voters.clone())
            .data_dir(data_dir)
    })
    .await
}

async fn check(cluster: &str, names: &[&str]) {
    let data_dir = copy_of(&format!("0.1.4/{cluster}"));
    let nodes = start_cluster(cluster, data_dir.path(), names).await;
    let presence = nodes[0].presence();
    assert_eq!(presence.atomic().incr("tickets").await, Ok(5));
    assert_eq!(presence.set_nx("sword", "sold again").await, Ok(false));
    assert_eq!(presence.lpop("jobs").await.unwrap().unwrap(), "two");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_of_the_three_named_voters_repeat_no_result() {
    check("named-voters", &NAMES[1..]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_voters_that_the_cluster_chose_repeat_no_result() {
    check("chosen-voters", &NAMES).await;
}
