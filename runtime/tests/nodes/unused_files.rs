//! Files in `data_dir` that no running node uses, as after a container was created again.

use std::fs::{self, File};
use std::path::Path;

use cluster_harness::ports::free_port;
use futures::future::join_all;
use headcount::{Node, NodeBuilder, Presence as _};

use crate::nodes::{self, TIMEOUT, join, start};
use crate::wait::until;

fn builder(name: &str, directory: &Path) -> NodeBuilder {
    nodes::builder(name).data_dir(directory)
}

/// Starts nodes with one seed list, and waits until all are ready.
async fn start_together(builders: Vec<NodeBuilder>) -> Vec<Node> {
    let address = |_| format!("127.0.0.1:{}", free_port());
    let seeds: Vec<String> = builders.iter().map(address).collect();
    let starts = (builders.into_iter().zip(&seeds))
        .map(|(builder, address)| start(builder.listen(address).seeds(&seeds)));
    join_all(starts).await
}

/// Kills the nodes, and waits until they have released their directories.
async fn crash(nodes: impl IntoIterator<Item = (Node, &Path)>) {
    let nodes = Vec::from_iter(nodes);
    for (node, _) in &nodes {
        node.clone().kill();
    }
    for (node, directory) in nodes {
        let lock = File::open(directory.join(node.me().node.whole()).join("lock")).unwrap();
        until("the node ends", async || lock.try_lock().is_ok()).await;
    }
}

async fn stop(node: Node, directory: &Path) {
    node.clone().leave().await;
    crash([(node, directory)]).await;
}

fn data_files(directory: &Path) -> Vec<String> {
    let folders = fs::read_dir(directory).unwrap().map(|it| it.unwrap());
    let folders = folders.filter(|it| it.path().join("data").exists());
    let mut names = folders
        .map(|it| it.file_name().into_string().unwrap())
        .collect::<Vec<_>>();
    names.sort();
    names
}

#[tokio::test]
async fn a_node_with_a_new_name_at_each_start_keeps_its_data_and_only_two_files() {
    let directory = tempfile::tempdir().unwrap();
    for run in 1..=5 {
        let node = start(builder(&format!("host-{run}"), directory.path())).await;
        assert_eq!(node.presence().incr("runs").await, Ok(run));
        assert_eq!(node.presence().owned().sadd("servers", "me").await, Ok(1));
        assert_eq!(node.absent_disks(), []);
        stop(node, directory.path()).await;
    }
    assert_eq!(data_files(directory.path()), ["host-4", "host-5"]);
}

#[tokio::test]
async fn the_node_that_left_first_starts_with_the_file_of_the_last() {
    let directory = tempfile::tempdir().unwrap();
    let a = start(builder("a", directory.path())).await;
    let b = join(builder("b", directory.path()), [&a]).await;
    a.presence().sadd("banned", "alice").await.unwrap();
    stop(a, directory.path()).await;
    b.presence().srem("banned", "alice").await.unwrap();
    b.presence().incrby("coins", 500).await.unwrap();
    stop(b, directory.path()).await;

    let a = start(builder("a", directory.path())).await;
    assert_eq!(a.presence().incr("coins").await, Ok(501));
    let b = join(builder("b", directory.path()), [&a]).await;
    for node in [a, b] {
        assert_eq!(node.presence().get("coins").await.unwrap().unwrap(), "501");
        assert_eq!(node.presence().scard("banned").await, Ok(0));
    }
}

#[tokio::test]
async fn each_machine_merges_its_own_files_and_the_founder_waits_for_them() {
    let directories = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let paths = directories.each_ref().map(tempfile::TempDir::path);
    let old = start_together(vec![builder("old-1", paths[1]), builder("old-2", paths[2])]).await;
    old[0].presence().incrby("coins", 500).await.unwrap();
    old[0].save(2, TIMEOUT).await.unwrap();
    crash(old.into_iter().zip([paths[1], paths[2]])).await;

    let builders = (0..3).map(|index| builder(&format!("new-{index}"), paths[index]));
    let new = start_together(builders.collect()).await;
    assert_eq!(
        new[0].presence().get("coins").await.unwrap().unwrap(),
        "500"
    );
    until("no old node is awaited", async || {
        new.iter().all(|node| node.absent_disks().is_empty())
    })
    .await;
}

#[tokio::test]
async fn a_voter_with_a_new_name_has_the_results_that_only_the_raft_log_had() {
    let directory = tempfile::tempdir().unwrap();
    for run in 1..=3 {
        let name = format!("host-{run}");
        let node = start(builder(&name, directory.path())).await;
        let data = directory.path().join(name).join("data");
        let previous_log = directory.path().join(format!("host-{}/consensus", run - 1));
        assert!(!previous_log.exists());
        node.save(1, TIMEOUT).await.unwrap();
        let before = fs::read(&data).unwrap();
        assert_eq!(node.presence().atomic().incr("runs").await, Ok(run));
        let log = fs::read(data.with_file_name("consensus")).unwrap();
        crash([(node, directory.path())]).await;
        fs::write(&data, before).unwrap();
        fs::write(data.with_file_name("consensus"), log).unwrap();
    }
}

#[tokio::test]
async fn voters_that_all_have_new_names_elect_a_leader() {
    let directories = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let paths = directories.each_ref().map(tempfile::TempDir::path);
    for run in 1..=2 {
        let builders = (0..3).map(|index| builder(&format!("run-{run}-{index}"), paths[index]));
        let nodes = start_together(builders.collect()).await;
        assert_eq!(nodes[2].presence().atomic().incr("runs").await, Ok(run));
        nodes[2].save(3, TIMEOUT).await.unwrap();
        crash(nodes.into_iter().zip(paths)).await;
    }
}

#[tokio::test]
async fn files_of_other_clusters_and_copies_are_left_alone() {
    let (directory, elsewhere) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let write = async |builder: NodeBuilder, member: &str, directory| {
        let node = start(builder).await;
        node.presence().sadd("writers", member).await.unwrap();
        stop(node, directory).await;
    };
    let (here, there) = (directory.path(), elsewhere.path());
    write(builder("twin", there), "twin", there).await;
    write(builder("a", here), "a", here).await;
    write(builder("staging", here).cluster("staging"), "staging", here).await;
    fs::create_dir(here.join("twin.copy")).unwrap();
    fs::copy(there.join("twin/data"), here.join("twin.copy/data")).unwrap();
    fs::rename(there.join("twin"), here.join("twin")).unwrap();

    for name in ["b", "b"] {
        let node = start(builder(name, here)).await;
        assert_eq!(node.presence().smembers("writers").await.unwrap(), ["a"]);
        stop(node, here).await;
    }
    assert_eq!(data_files(here), ["b", "staging", "twin", "twin.copy"]);
}

#[tokio::test]
async fn a_node_that_starts_during_a_merge_of_its_file_waits_for_the_end() {
    let directory = tempfile::tempdir().unwrap();
    stop(
        start(builder("a", directory.path())).await,
        directory.path(),
    )
    .await;
    let locks = ["@merge", "a/lock"].map(|name| File::create(directory.path().join(name)).unwrap());
    for lock in &locks {
        lock.lock().unwrap();
    }
    let mut starting = Box::pin(builder("a", directory.path()).start());
    // Longer than a node waits for another process with its name.
    let merge = std::time::Duration::from_secs(3);
    assert!(tokio::time::timeout(merge, &mut starting).await.is_err());
    drop(locks);
    starting.await.unwrap();
}
