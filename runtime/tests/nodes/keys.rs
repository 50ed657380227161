//! Rotation of the cluster key under load.

use std::path::Path;
use std::time::Duration;

use headcount::{ClusterKey, Emitter, Event, Node, Presence};

use crate::nodes::{TIMEOUT, config, join};
use crate::wait::until;

fn write_keys(file: &Path, keys: &[&ClusterKey]) {
    let lines: Vec<String> = keys.iter().map(|key| key.to_base64()).collect();
    // Replaces the file atomically, so that no node reads a partial one.
    let other = file.with_extension("new");
    std::fs::write(&other, lines.join("\n")).unwrap();
    std::fs::rename(other, file).unwrap();
}

/// Waits until every node accepts, or every node refuses, a client with this key.
async fn until_accepted(nodes: &[Node], key: &ClusterKey, is_accepted: bool) {
    for node in nodes {
        until("the node reloads its keys", async || {
            let address = node.me().addr.to_string();
            let connected = Emitter::connect_with_key("headcount", key.clone(), address).await;
            connected.is_ok() == is_accepted
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn key_rotation_under_load_loses_no_message() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("keys");
    let (old, new) = (ClusterKey::generate(), ClusterKey::generate());
    write_keys(&file, &[&old]);
    let mut nodes: Vec<Node> = Vec::new();
    for name in ["a", "b", "c", "d", "e"] {
        let mut config = config(name);
        config.keys_file = Some(file.to_str().unwrap().to_owned());
        let node = join(config, nodes.first()).await;
        nodes.push(node);
    }
    until("all are linked", async || {
        nodes.iter().all(|node| node.linked().len() == 4)
    })
    .await;
    let mut received = nodes[4].presence().subscribe("ticks").await.unwrap();
    let subscriber = tokio::spawn(async move {
        for expected in 0_u32.. {
            match received.recv().await {
                Some(Event::Message { payload, .. }) if payload == "end" => return expected,
                Some(Event::Message { payload, .. }) if payload == expected.to_string() => {}
                other => panic!("{other:?} instead of {expected}"),
            }
        }
        unreachable!()
    });
    let (stop, stopped) = tokio::sync::watch::channel(false);
    let publishing = tokio::spawn({
        let presence = nodes[0].presence();
        async move {
            let mut published = 0_u32;
            while !*stopped.borrow() {
                assert_eq!(
                    presence.publish("ticks", published.to_string()).await,
                    Ok(1)
                );
                published += 1;
                tokio::time::sleep(Duration::from_micros(200)).await;
            }
            published
        }
    });
    write_keys(&file, &[&old, &new]);
    until_accepted(&nodes, &new, true).await;
    write_keys(&file, &[&new, &old]);
    write_keys(&file, &[&new]);
    until_accepted(&nodes, &old, false).await;
    stop.send(true).unwrap();
    let published = publishing.await.unwrap();
    nodes[0].presence().publish("ticks", "end").await.unwrap();
    let received = tokio::time::timeout(TIMEOUT, subscriber)
        .await
        .expect("all messages arrive")
        .unwrap();
    assert_eq!(received, published);
    assert_eq!(nodes[0].members().current().len(), 5);
}
