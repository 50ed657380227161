//! Tests of the internal receiver API, which handles requests and one-way messages without a task
//! for each.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use headcount::config::Limits;
use headcount_rpc::transport::Recipients;
use headcount_rpc::{IncomingRequest, ReceiverEvent};

use crate::nodes::{nodes, requests};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_way_messages_and_requests_arrive_in_the_order_sent() {
    let [a, b] = nodes(Limits::default()).await;
    let log: Arc<Mutex<Vec<Bytes>>> = Arc::default();
    let receiver_log = Arc::clone(&log);
    let receiver = Arc::new(move |event| {
        let ReceiverEvent::Request(IncomingRequest {
            value, responder, ..
        }) = event
        else {
            panic!("unexpected gap")
        };
        receiver_log.lock().push(value.clone());
        responder.reply(value);
    });
    let _serving = b
        .requests()
        .dispatcher
        .serve("log", receiver)
        .await
        .unwrap();
    let requests = requests(&a);
    let others = requests.dispatcher.other_nodes("log");
    assert_eq!(others, [b.me().node]);
    let mut pending = Vec::new();
    for n in 0..1_000_u32 {
        let value = n.to_be_bytes();
        if n % 3 == 0 {
            pending.push(
                requests
                    .ask_all_bytes("log", Bytes::copy_from_slice(&value))
                    .unwrap(),
            );
        } else {
            requests
                .dispatcher
                .send_one_way(&Recipients::All, "log", &[&value[..1], &value[1..]]);
        }
    }
    for (n, mut replies) in (0..).step_by(3).zip(pending) {
        let (_, reply) = replies.recv().await.unwrap();
        assert_eq!(reply.unwrap(), u32::to_be_bytes(n)[..]);
    }
    // The last one was a request, so everything has arrived.
    assert!(
        log.lock().iter().eq((0..1_000_u32)
            .map(u32::to_be_bytes)
            .collect::<Vec<_>>()
            .iter()
            .map(|n| &n[..]))
    );
}
