//! A node whose state is locked for longer than `detection_time`, as by a command on a very large
//! key.

use std::time::Duration;

use headcount::config::ClusterKey;
use headcount::membership::MemberState;
use headcount::{Node, Presence as _};

use crate::nodes::{config, join};
use crate::wait::until;

const DEADLINE: Duration = Duration::from_mins(1);

/// Heartbeats come from a real thread, so this is as long as possible: a busy node sends them for
/// 15 s, which must cover two detections.
const DETECTION_TIME: Duration = Duration::from_secs(6);

async fn start(name: &str, key: &ClusterKey, seed: Option<&Node>) -> Node {
    let mut config = config(name);
    config.detection_time = DETECTION_TIME;
    config.keys = vec![key.clone()];
    join(config, seed).await
}

#[tokio::test]
async fn peers_keep_a_node_up_and_linked_while_its_state_is_locked() {
    let key = ClusterKey::generate();
    let observer = start("observer", &key, None).await;
    let busy = start("busy", &key, Some(&observer)).await;
    let victims = [
        start("c", &key, Some(&observer)).await,
        start("d", &key, Some(&observer)).await,
    ];
    until("all are linked", async || {
        observer.linked().len() == 3 && busy.linked().len() == 3
    })
    .await;
    let mut members = observer.members();
    let links_lost = observer.stats().cluster.links_lost;

    let (locked, is_locked) = tokio::sync::oneshot::channel();
    let (release, released) = std::sync::mpsc::channel::<()>();
    let presence = busy.presence();
    let holder = std::thread::spawn(move || {
        presence
            .shared()
            .batch(|_| (locked.send(()), released.recv()))
    });
    is_locked.await.unwrap();
    // Two crashes are detected one after the other, so the lock is held for twice as long as a
    // detection takes.
    for victim in victims {
        let crashed = victim.me();
        victim.kill();
        let event = tokio::time::timeout(DEADLINE, members.recv())
            .await
            .unwrap()
            .unwrap();
        assert_eq!((event.member, event.state), (crashed, MemberState::Down));
    }
    assert_eq!(observer.stats().cluster.links_lost, links_lost + 2);
    drop(release);
    let _ = holder.join().unwrap();

    busy.presence().set("k", "v").await.unwrap();
    until("the write is replicated", async || {
        observer.presence().get("k").await.unwrap().is_some()
    })
    .await;
    assert!(members.current().contains(&(busy.me(), MemberState::Up)));
}
