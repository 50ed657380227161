//! Requests between nodes that share a Redis and nothing else.

use std::time::Duration;

use headcount::backend::redis::RedisNode;
use headcount::requests::RequestError;
use headcount::{Asked, Node};

use crate::redis_server::{DEADLINE, SHORT_LEASE, Server, until};

async fn start_nodes<const N: usize>(server: &Server) -> [RedisNode; N] {
    let mut nodes = Vec::new();
    for index in 0..N {
        nodes.push(
            Node::builder(format!("n{index}"))
                .redis(server.options())
                .start()
                .await
                .unwrap(),
        );
    }
    nodes.try_into().unwrap()
}

#[macro_harness::needs_redis]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_node_that_serves_a_name_replies_and_is_known_once_it_serves() {
    let server = Server::start().await;
    let nodes: [RedisNode; 3] = start_nodes(&server).await;
    let double = async |request: Asked<u64>| request.value * 2;
    let first = nodes[1].requests().serve("double", double).await.unwrap();
    assert_eq!(
        nodes[0].requests().ask::<u64>("n1", "double", &4_u64).await,
        Ok(8)
    );
    let _second = nodes[2].requests().serve("double", double).await.unwrap();
    let mut replies = nodes[0]
        .requests()
        .ask_all::<u64>("double", &5_u64)
        .unwrap();
    assert_eq!(replies.expected(), 2);
    while let Some((_, reply)) = replies.recv().await {
        assert_eq!(reply, Ok(10));
    }
    assert_eq!(replies.missing().count(), 0);
    drop(first);
    until("it is known not to serve", || async {
        nodes[0].requests().nodes("double").len() == 1
    })
    .await;
    let refused = nodes[0]
        .requests()
        .ask::<u64>("n1", "double", &4_u64)
        .await
        .unwrap_err();
    assert!(
        matches!(refused, RequestError::NotServed { .. }),
        "{refused}"
    );
    let unknown = nodes[0]
        .requests()
        .ask::<u64>("n9", "double", &4_u64)
        .await
        .unwrap_err();
    assert!(
        matches!(unknown, RequestError::UnknownNode { .. }),
        "{unknown}"
    );
}

#[macro_harness::needs_redis]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_to_a_node_that_died_or_left_fails_before_the_deadline() {
    let server = Server::start().await;
    let [leaver, killed] = start_nodes(&server).await;
    // It starts last, so that its first poll of the members finds both.
    let caller = Node::builder("caller").redis(server.options().lease(SHORT_LEASE));
    let caller = caller.start().await.unwrap();
    let mut serving = Vec::new();
    for node in [&leaver, &killed] {
        serving.push(
            node.requests()
                .serve("never", async |_: Asked<u64>| {
                    std::future::pending::<u64>().await
                })
                .await,
        );
    }
    let requests = caller.requests().timeout(Duration::from_hours(1));
    let mut replies = requests.ask_all::<u64>("never", &1_u64).unwrap();
    assert_eq!(replies.expected(), 2);
    leaver.leave().await.unwrap();
    killed.kill();
    server.expire_lease("n1").await;
    for _ in 0..2 {
        let (node, lost) = tokio::time::timeout(DEADLINE, replies.recv())
            .await
            .expect("the loss is reported")
            .unwrap();
        assert_eq!(lost, Err(RequestError::Lost { node }));
    }
    assert_eq!(requests.nodes("never").len(), 0);
}
