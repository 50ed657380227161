//! What becomes of a node's writes and of the cluster's data when the node stops.

use std::sync::mpsc;
use std::time::Duration;

use headcount::config::ClusterKey;
use headcount::node::DataOutcome;
use headcount::{AnyNode, Config, Error, Node, Presence};

use crate::nodes::{builder, config, join, start};

/// A node that other machines could reach, and that holds data.
async fn on_network(change: impl FnOnce(&mut Config)) -> Node {
    let mut config = config("exposed");
    "0.0.0.0:0".clone_into(&mut config.listen);
    config.advertise = Some("127.0.0.1".to_owned());
    config.keys = vec![ClusterKey::generate()];
    change(&mut config);
    let node = start(config.into()).await;
    node.presence().set("gold", "7").await.unwrap();
    node
}

#[tokio::test]
async fn the_last_node_on_a_network_tells_its_caller_that_the_data_is_lost() {
    let (node, any) = tokio::join!(on_network(|_| {}), on_network(|_| {}));
    let report = node.leave().await;
    assert!(matches!(report.data, DataOutcome::Lost { .. }), "{report}");
    assert!(
        report
            .check()
            .unwrap_err()
            .to_string()
            .contains("set `data_dir`")
    );
    let left = AnyNode::from(any).leave().await;
    assert!(matches!(left, Err(Error::DataLost { .. })), "{left:?}");
}

#[tokio::test]
async fn a_leave_is_no_error_if_the_data_is_on_disk_disposable_or_deleted() {
    let directory = tempfile::tempdir().unwrap();
    let (on_disk, disposable, empty) = tokio::join!(
        on_network(|config| config.data_dir = Some(directory.path().into())),
        on_network(|config| config.save_on_leave = false),
        on_network(|_| {}),
    );
    empty.presence().del("gold").await.unwrap();
    assert_eq!(on_disk.leave().await.data, DataOutcome::Safe);
    assert_eq!(disposable.leave().await.data, DataOutcome::Discarded);
    assert_eq!(empty.leave().await.data, DataOutcome::Safe);
}

#[tokio::test]
async fn a_peer_has_the_awaited_writes_when_the_drop_of_the_last_handle_returns() {
    let server = start(builder("server")).await;
    for run in 1..=5 {
        let job = join(builder(&format!("job-{run}")), [&server]).await;
        for index in 0..20 {
            let cheater = format!("{run}-{index}");
            job.presence().sadd("banned", cheater).await.unwrap();
        }
        drop(job);
        assert_eq!(server.presence().scard("banned").await, Ok(run * 20));
    }
}

#[tokio::test]
async fn the_data_file_has_the_awaited_writes_after_a_drop() {
    let directory = tempfile::tempdir().unwrap();
    let start = || start(builder("job").data_dir(directory.path()));
    let job = start().await;
    job.presence().sadd("banned", "mallory").await.unwrap();
    drop(job);
    let job = start().await;
    assert_eq!(job.presence().scard("banned").await, Ok(1));
}

#[tokio::test]
async fn a_drop_gives_up_on_a_node_whose_thread_is_blocked() {
    let node = start(builder("stuck")).await;
    let ((blocked, is_blocked), (release, released)) = (mpsc::channel(), mpsc::channel());
    let (done, is_done) = mpsc::channel();
    node.runtime().spawn(async move {
        blocked.send(()).unwrap();
        done.send(released.recv_timeout(Duration::from_mins(1)))
            .unwrap();
    });
    is_blocked.recv().unwrap();
    drop(node);
    release.send(()).unwrap();
    assert_eq!(is_done.recv(), Ok(Ok(())));
}
