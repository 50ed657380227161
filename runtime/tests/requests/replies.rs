//! Requests that get a reply.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use headcount::config::Limits;
use headcount::{Asked, Node, Presence};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::nodes::{builder, collect_replies, name, nodes, requests};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
enum LobbyRequest {
    Join { player: String, skill: Option<u32> },
    Leave(String),
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_typed_request_gets_a_typed_reply() {
    let [a, b] = nodes(Limits::default()).await;
    let handler = async |request: Asked<LobbyRequest>| -> Result<(String, LobbyRequest), String> {
        match request.value {
            LobbyRequest::Leave(player) => Err(format!("{player} is not here")),
            join @ LobbyRequest::Join { .. } => Ok((request.from.to_string(), join)),
        }
    };
    let _serving = b.requests().serve("lobby", handler).await.unwrap();
    let join = LobbyRequest::Join {
        player: "alice".into(),
        skill: Some(7),
    };
    let reply: Result<(String, LobbyRequest), String> =
        requests(&a).ask("n1", "lobby", &join).await.unwrap();
    assert_eq!(reply, Ok(("n0".to_owned(), join)));
    let reply: Result<(String, LobbyRequest), String> = requests(&a)
        .ask(b.me().node, "lobby", &LobbyRequest::Leave("bob".into()))
        .await
        .unwrap();
    assert_eq!(reply, Err("bob is not here".to_owned()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bytes_are_passed_unchanged() {
    let [a, b] = nodes(Limits::default()).await;
    let echo = async |request: Asked<Bytes>| request.value;
    let _serving = b.requests().serve_bytes("echo", echo).await.unwrap();
    for length in [0, 1, 250, 251, 32 * 1024, 1024 * 1024] {
        let value = Bytes::from((0..length).map(|n: usize| n as u8).collect::<Vec<u8>>());
        assert_eq!(
            requests(&a)
                .ask_bytes("n1", "echo", value.clone())
                .await
                .unwrap(),
            value
        );
    }
    let replies = requests(&a).ask_all_bytes("echo", "hello").unwrap();
    assert_eq!(
        collect_replies(replies).await,
        [("n1".to_owned(), Ok(Bytes::from("hello")))]
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_nodes_that_serve_a_name_are_known_immediately_and_reply() {
    let [a, b, c] = nodes(Limits::default()).await;
    let mut serving = Vec::new();
    for (node, size) in [(&a, 1_u32), (&c, 3)] {
        let size = move |_: Asked<String>| async move { size };
        serving.push(node.requests().serve("match.size", size).await.unwrap());
    }
    for node in [&a, &b, &c] {
        let replies = requests(node)
            .ask_all::<u32>("match.size", "arena")
            .unwrap();
        assert_eq!(replies.expected(), 2);
        assert_eq!(
            replies.missing().cloned().collect::<Vec<_>>(),
            [name("n0"), name("n2")]
        );
        assert_eq!(
            collect_replies(replies).await,
            [("n0".to_owned(), Ok(1)), ("n2".to_owned(), Ok(3))]
        );
    }
    let chosen = [name("n2"), name("n0"), name("n2")];
    let replies = requests(&a)
        .ask_each::<u32>(chosen, "match.size", "arena")
        .unwrap();
    assert_eq!(
        collect_replies(replies).await,
        [("n0".to_owned(), Ok(1)), ("n2".to_owned(), Ok(3))]
    );

    let replies = requests(&a)
        .ask_all::<u32>("nobody serves this", "arena")
        .unwrap();
    assert_eq!(replies.expected(), 0);
    assert_eq!(collect_replies(replies).await, []);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn handler_and_caller_read_each_others_earlier_writes() {
    let [a, b] = nodes(Limits::default()).await;
    let there = b.presence();
    let handler = move |request: Asked<String>| {
        let there = there.clone();
        async move {
            let read = there.get("written by a").await.unwrap();
            there.set("written by b", request.value).await.unwrap();
            read.map(|value| value.to_vec())
        }
    };
    let _serving = b.requests().serve("read", handler).await.unwrap();
    for n in 0..500 {
        let value = n.to_string();
        a.presence().set("written by a", &value).await.unwrap();
        let read: Option<Vec<u8>> = requests(&a).ask("n1", "read", &value).await.unwrap();
        assert_eq!(read.as_deref(), Some(value.as_bytes()));
        assert_eq!(
            a.presence().get("written by b").await.unwrap().as_deref(),
            Some(value.as_bytes())
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_handler_receives_each_nodes_requests_in_order() {
    let [a, b, c] = nodes(Limits::default()).await;
    let called: Arc<Mutex<BTreeMap<String, Vec<u32>>>> = Arc::default();
    let calls = Arc::clone(&called);
    let handler = move |request: Asked<u32>| {
        calls
            .lock()
            .entry(request.from.to_string())
            .or_default()
            .push(request.value);
        async {}
    };
    let _serving = b.requests().serve("count", handler).await.unwrap();
    let ask = async |node: &Node| {
        let each: Vec<_> = (0..2_000_u32)
            .map(|n| requests(node).ask_all::<()>("count", &n).unwrap())
            .collect();
        for replies in each {
            assert_eq!(collect_replies(replies).await, [("n1".to_owned(), Ok(()))]);
        }
    };
    tokio::join!(ask(&a), ask(&b), ask(&c));
    let expected: Vec<u32> = (0..2_000).collect();
    let called = called.lock();
    assert_eq!(called.keys().collect::<Vec<_>>(), ["n0", "n1", "n2"]);
    assert!(called.values().all(|calls| *calls == expected));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ten_thousand_concurrent_requests_all_get_replies() {
    let [a, b] = nodes(Limits::default()).await;
    let double = async |request: Asked<u64>| request.value * 2;
    let _serving = b.requests().serve("double", double).await.unwrap();
    let tasks = (0..64_u64).map(|task| {
        let requests = requests(&a);
        tokio::spawn(async move {
            let numbers = (task..10_000).step_by(64);
            let request = numbers.map(async |n| (n, requests.ask::<u64>("n1", "double", &n).await));
            for (n, reply) in futures::future::join_all(request).await {
                assert_eq!(reply, Ok(n * 2));
            }
        })
    });
    for task in tasks.collect::<Vec<_>>() {
        task.await.unwrap();
    }
}

#[tokio::test]
async fn a_single_node_can_call_itself() {
    let [node] = nodes(Limits::default()).await;
    let requests = requests(&node);
    let double = async |request: Asked<u64>| request.value * 2;
    let serving = requests.serve("double", double).await.unwrap();
    assert_eq!(requests.ask::<u64>("n0", "double", &4_u64).await, Ok(8));
    assert_eq!(
        collect_replies(requests.ask_all::<u64>("double", &5_u64).unwrap()).await,
        [("n0".to_owned(), Ok(10))]
    );
    drop(serving);
    assert_eq!(
        requests
            .ask_all::<u64>("double", &5_u64)
            .unwrap()
            .expected(),
        0
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_is_ready_knows_which_nodes_serve_a_name() {
    let [a, b] = nodes(Limits::default()).await;
    let _serving = [
        a.requests()
            .serve("size", async |_: Asked<()>| 1_u32)
            .await
            .unwrap(),
        b.requests()
            .serve("size", async |_: Asked<()>| 2_u32)
            .await
            .unwrap(),
    ];
    for _ in 0..10 {
        let seeds = [&a, &b].map(|node| node.me().addr.to_string());
        let late = builder("late").seeds(seeds).start().await.unwrap();
        late.ready().await.unwrap();
        let replies = collect_replies(requests(&late).ask_all::<u32>("size", &()).unwrap()).await;
        assert_eq!(
            replies,
            [("n0".to_owned(), Ok(1)), ("n1".to_owned(), Ok(2))]
        );
        late.leave().await;
    }
}
