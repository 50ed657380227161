//! Rotation of the cluster key under load.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use headcount::config::ClusterKey;
use headcount::pubsub::Subscription;
use headcount::{Emitter, Event, Node, Presence};
use tokio::sync::Semaphore;

use crate::nodes::{TIMEOUT, config, join};
use crate::wait::until;

/// The most messages in flight. Without a limit, a slow machine would get a growing backlog, behind
/// which no handshake ends in time.
const WINDOW: usize = 16;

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
            match connected {
                Ok(_) => is_accepted,
                // A handshake that has timed out is not a refusal.
                Err(error) => !is_accepted && error.to_string().contains("compare `keys`"),
            }
        })
        .await;
    }
}

/// Subscribes on the last node, and waits until the messages of all nodes arrive. `subscribe` itself
/// skips a peer that stalls, and reports a gap when that peer has caught up.
async fn subscribe(nodes: &[Node]) -> Subscription {
    let presence = nodes.last().unwrap().presence();
    let mut subscription = presence.subscribe("ticks").await.unwrap();
    for node in nodes {
        until("the node knows the subscription", async || {
            node.presence().publish("ticks", "begin").await == Ok(1)
        })
        .await;
        until("its message arrives", async || {
            matches!(subscription.recv().await, Some(Event::Message { .. }))
        })
        .await;
    }
    subscription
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
    let mut received = subscribe(&nodes).await;
    let window = Arc::new(Semaphore::new(WINDOW));
    let freed = Arc::clone(&window);
    let subscriber = tokio::spawn(async move {
        for expected in 0_u32.. {
            match received.recv().await {
                Some(Event::Message { payload, .. }) if payload == "end" => return expected,
                Some(Event::Message { payload, .. }) if payload == expected.to_string() => {}
                other => panic!("{other:?} instead of {expected}"),
            }
            freed.add_permits(1);
        }
        unreachable!()
    });
    let (stop, stopped) = tokio::sync::watch::channel(false);
    let publishing = tokio::spawn({
        let presence = nodes[0].presence();
        async move {
            let mut published = 0_u32;
            while !*stopped.borrow() {
                let slot = tokio::time::timeout(TIMEOUT, window.acquire()).await;
                slot.expect("the messages arrive").unwrap().forget();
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
