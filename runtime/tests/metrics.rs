//! A node's metrics reach the game server's own exporter through the `metrics` facade.
#![cfg(all(feature = "http", feature = "metrics"))]

use std::collections::BTreeMap;

use cluster_harness::wait::until;
use headcount::Presence as _;
use metrics_util::debugging::{DebugValue, DebuggingRecorder, Snapshotter};
use runtime_harness::nodes::builder;

/// The current value of each metric, keyed by name and labels in Prometheus style.
fn current_metrics(snapshotter: &Snapshotter) -> BTreeMap<String, f64> {
    let all = snapshotter.snapshot().into_vec().into_iter();
    all.map(|(key, _, help, value)| {
        assert!(help.is_some(), "{key:?}");
        let labels: Vec<String> = key
            .key()
            .labels()
            .map(|label| format!("{}={}", label.key(), label.value()))
            .collect();
        let value = match value {
            DebugValue::Counter(count) => count as f64,
            DebugValue::Gauge(value) => value.into_inner(),
            DebugValue::Histogram(_) => panic!("{key:?}"),
        };
        (
            format!("{}{{{}}}", key.key().name(), labels.join(",")),
            value,
        )
    })
    .collect()
}

#[tokio::test]
async fn the_facade_receives_metrics_and_the_departure_of_a_member() {
    let recorder = DebuggingRecorder::new();
    let snapshotter = recorder.snapshotter();
    recorder.install().unwrap();
    let first = builder("first").start().await.unwrap();
    let second = builder("second")
        .seeds([first.me().addr.to_string()])
        .start()
        .await
        .unwrap();
    second.ready().await.unwrap();
    second
        .presence()
        .sadd("lobby", ["ann", "bob"])
        .await
        .unwrap();
    until("the facade receives the metrics", async || {
        let now = current_metrics(&snapshotter);
        now.get("headcount_rows{node=first}") == Some(&2.0)
            && now.get(&format!(
                "headcount_build_info{{node=first,version={}}}",
                headcount::VERSION
            )) == Some(&1.0)
            && now.get("headcount_member_up{node=first,member=second}") == Some(&1.0)
    })
    .await;
    second.leave().await;
    until("the facade receives the departure", async || {
        let now = current_metrics(&snapshotter);
        now.get("headcount_member_up{node=first,member=second}")
            .is_some_and(|up| up.is_nan())
    })
    .await;

    let directory = tempfile::tempdir().unwrap();
    let third = builder("third");
    let _third = third.data_dir(directory.path()).start().await.unwrap();
    until("the facade receives a histogram", async || {
        let now = current_metrics(&snapshotter);
        [
            "bucket{node=third,le=+Inf}",
            "count{node=third}",
            "sum{node=third}",
        ]
        .iter()
        .all(|it| now.get(&format!("headcount_disk_sync_duration_seconds_{it}")) > Some(&0.0))
    })
    .await;
}
