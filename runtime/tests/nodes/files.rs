//! Files in `data_dir` that were copied, truncated, corrupted or removed, or are in use.

use std::fs;
use std::path::Path;

use headcount::node::{DiskError, SaveError};
use headcount::presence::Ttl;
use headcount::{Error, NodeBuilder, NodeError, Presence as _};

use crate::nodes::{self, TIMEOUT, config, start};

/// Written by node `a` of the cluster `headcount` in version 1, with every kind of record. Never
/// regenerate it.
const VERSION_1: &[u8] = include_bytes!("data-version-1");

fn builder(name: &str, directory: &Path) -> NodeBuilder {
    nodes::builder(name).data_dir(directory)
}

fn with_file(name: &str, file: &[u8]) -> tempfile::TempDir {
    let directory = tempfile::tempdir().unwrap();
    fs::create_dir(directory.path().join(name)).unwrap();
    fs::write(directory.path().join(name).join("data"), file).unwrap();
    directory
}

async fn start_error(name: &str, cluster: &str, file: &[u8]) -> DiskError {
    let directory = with_file(name, file);
    let started = builder(name, directory.path())
        .cluster(cluster)
        .start()
        .await;
    assert_eq!(
        fs::read(directory.path().join(name).join("data")).unwrap(),
        file,
        "the file is unchanged"
    );
    let Err(NodeError::Disk(error)) = started else {
        panic!("{started:?}")
    };
    error
}

#[tokio::test]
async fn a_version_1_file_loads_completely() {
    let directory = with_file("a", VERSION_1);
    let node = start(builder("a", directory.path())).await;
    let presence = node.presence();
    for from in ["snapshot", "journal"] {
        let key = |name: &str| format!("{from}:{name}");
        assert_eq!(presence.get(key("string")).await.unwrap().unwrap(), "value");
        assert_eq!(presence.get(key("count")).await.unwrap().unwrap(), "7");
        assert_eq!(presence.smembers(key("set")).await.unwrap(), ["stays"]);
        assert_eq!(
            presence.hgetall(key("hash")).await.unwrap(),
            [("stays".into(), "5".into())]
        );
        assert_eq!(
            presence.lrange(key("list"), 0, -1).await.unwrap(),
            ["two", "three"]
        );
        assert!(matches!(
            presence.ttl(key("set")).await.unwrap(),
            Ttl::Remaining(_)
        ));
        assert_eq!(presence.get(key("deleted")).await.unwrap(), None);
        assert_eq!(presence.get(key("owned")).await.unwrap(), None);
    }
}

#[tokio::test]
async fn a_node_with_more_data_than_its_memory_limit_loads_its_file_and_joins() {
    const KEYS: usize = 10_000;
    let directory = tempfile::tempdir().unwrap();
    let node = start(builder("a", directory.path())).await;
    for key in 0..KEYS {
        node.presence()
            .rpush(format!("list:{key}"), "element")
            .await
            .unwrap();
    }
    node.leave().await;

    let limited = |name: &str| {
        let mut config = config(name);
        config.limits.max_memory_bytes = 1 << 20;
        NodeBuilder::from(config).data_dir(directory.path())
    };
    let a = start(limited("a")).await;
    let b = start(limited("b").seeds([a.me().addr.to_string()])).await;
    for node in [&a, &b] {
        for key in 0..KEYS {
            assert_eq!(
                node.presence().llen(format!("list:{key}")).await.unwrap(),
                1
            );
        }
        assert!(matches!(
            node.presence().set("k", "v").await,
            Err(Error::OutOfMemory { .. })
        ));
    }
    b.save(2, TIMEOUT).await.unwrap();
    for key in 0..KEYS {
        b.presence().del(format!("list:{key}")).await.unwrap();
    }
    b.presence().set("k", "v").await.unwrap();
}

#[tokio::test]
async fn a_file_of_another_node_cluster_or_version_is_refused() {
    assert!(
        matches!(start_error("b", "headcount", VERSION_1).await, DiskError::OtherNode { node, .. } if node == "a")
    );
    assert!(matches!(
        start_error("a", "staging", VERSION_1).await,
        DiskError::OtherCluster { .. }
    ));
    let later = [&VERSION_1[..16], &[9], &VERSION_1[17..]].concat();
    assert!(matches!(
        start_error("a", "headcount", &later).await,
        DiskError::UnknownVersion { version: 9, .. }
    ));
    assert!(matches!(
        start_error("a", "headcount", b"").await,
        DiskError::Damaged {
            is_whole_before: false,
            ..
        }
    ));
}

#[tokio::test]
async fn a_corrupt_file_opens_once_truncated_and_a_torn_tail_loses_only_the_tail() {
    let directory = tempfile::tempdir().unwrap();
    let node = start(builder("a", directory.path())).await;
    for value in ["first", "second", "third"] {
        node.presence().rpush("k", value).await.unwrap();
        node.save(1, TIMEOUT).await.unwrap();
    }
    let mut file = fs::read(directory.path().join("a/data")).unwrap();
    let second = file
        .windows(6)
        .position(|bytes| bytes == b"second")
        .unwrap();
    file[second] ^= 1;
    let error = start_error("a", "headcount", &file).await;
    let DiskError::Damaged {
        at,
        is_whole_before: true,
        ..
    } = error
    else {
        panic!("{error}")
    };
    for length in [at, second] {
        let directory = with_file("a", &file[..length]);
        for elements in [2, 3] {
            let node = start(builder("a", directory.path())).await;
            assert_eq!(node.presence().rpush("k", "more").await.unwrap(), elements);
            node.leave().await;
        }
    }
}

#[tokio::test]
async fn a_directory_is_locked_by_one_node_which_recreates_a_removed_file() {
    let directory = tempfile::tempdir().unwrap();
    let node = start(builder("a", directory.path())).await;
    node.presence().incr("k").await.unwrap();
    let second = builder("a", directory.path()).start().await;
    assert!(
        matches!(second, Err(NodeError::Disk(DiskError::InUse { .. }))),
        "{second:?}"
    );
    fs::remove_dir_all(directory.path().join("a")).unwrap();
    node.clone().leave().await;
    assert_eq!(node.save(1, TIMEOUT).await, Ok(()));
    assert!(directory.path().join("a/lock").exists());
    assert_eq!(
        start(builder("a", directory.path()))
            .await
            .presence()
            .incr("k")
            .await,
        Ok(2)
    );
}

#[tokio::test]
async fn save_on_an_in_memory_node_waits_for_a_persistent_node() {
    let directory = tempfile::tempdir().unwrap();
    let persistent = start(builder("a", directory.path())).await;
    let game = start(nodes::builder("game").seeds([persistent.me().addr.to_string()])).await;
    game.presence().incr("k").await.unwrap();
    game.save(1, TIMEOUT).await.unwrap();
    let backup = with_file("a", &fs::read(directory.path().join("a/data")).unwrap());
    assert_eq!(
        game.save(2, TIMEOUT).await,
        Err(SaveError::TooFewDisks {
            wanted: 2,
            found: 1
        })
    );
    assert_eq!(
        start(builder("a", backup.path()))
            .await
            .presence()
            .incr("k")
            .await,
        Ok(2)
    );
}

#[tokio::test]
async fn an_unusable_data_dir_is_refused() {
    let file = tempfile::NamedTempFile::new().unwrap();
    for (name, directory) in [
        ("a", Path::new("")),
        ("a", Path::new("~/data")),
        ("..", file.path()),
        ("a", file.path()),
    ] {
        let error = builder(name, directory)
            .start()
            .await
            .unwrap_err()
            .to_string();
        assert!(error.contains("`data_dir`"), "{error}");
    }
}
