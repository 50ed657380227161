//! `0.1.6/refusal/`: the queue has refused the ticket of `bob`, whose pool had other options.

use crate::fixtures::copy_of;
use crate::nodes::{builder, start};
use runtime_harness::resp_client::Client;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_status_of_a_player_shows_the_refusal() {
    let data_dir = copy_of("0.1.6/refusal");
    let node = start(builder("a").data_dir(data_dir.path()).resp("127.0.0.1:0")).await;
    let mut client = Client::connect(node.resp_address().unwrap()).await;
    let status = client.call_json("MATCH STATUS arena bob").await;
    let refused = &status["refused"];
    assert_eq!(
        [&status["state"], &refused["pool"], &refused["code"]],
        ["idle", "solo", "ERR"]
    );
    assert!(refused["message"].is_string(), "{status}");
}
