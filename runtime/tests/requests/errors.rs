//! Each immediate request error, and whether the request may have been executed.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use headcount::Asked;
use headcount::config::Limits;
use headcount::requests::{RequestError, ServeError};
use serde::Serialize;

use crate::nodes::{TIMEOUT, collect_replies, name, nodes, requests};
use crate::wait::until;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_to_an_unknown_node_or_name_fails_at_once_unexecuted() {
    let [a, b] = nodes(Limits::default()).await;
    let requests = requests(&a);
    let _serving = b
        .requests()
        .serve("served", async |_: Asked<()>| ())
        .await
        .unwrap();

    let not_served = RequestError::NotServed {
        node: name("n1"),
        name: "other".into(),
    };
    assert_eq!(
        requests.ask::<()>("n1", "other", &()).await,
        Err(not_served.clone())
    );
    assert_eq!(not_served.to_string(), "n1 does not serve \"other\"");
    let itself = RequestError::NotServed {
        node: name("n0"),
        name: "served".into(),
    };
    assert_eq!(
        requests.ask::<()>("n0", "served", &()).await,
        Err(itself.clone())
    );
    let unknown = |node: &str| RequestError::UnknownNode { node: node.into() };
    assert_eq!(
        requests.ask::<()>("n7", "served", &()).await,
        Err(unknown("n7"))
    );
    assert_eq!(
        requests.ask::<()>("no name", "served", &()).await,
        Err(unknown("no name"))
    );
    assert!(!itself.may_have_been_executed() && !unknown("n7").may_have_been_executed());

    let replies = requests
        .ask_each::<()>(["n0", "n1", "n7"].map(name), "served", &())
        .unwrap();
    assert_eq!(replies.expected(), 3);
    let expected = [
        ("n0".to_owned(), Err(itself)),
        ("n1".to_owned(), Ok(())),
        ("n7".to_owned(), Err(unknown("n7"))),
    ];
    assert_eq!(collect_replies(replies).await, expected);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_name_has_one_handler_per_node_until_it_is_dropped() {
    let [a, b] = nodes(Limits::default()).await;
    let served = async || b.requests().serve("name", async |_: Asked<()>| ()).await;
    let serving = served().await.unwrap();
    assert_eq!(
        served().await.unwrap_err(),
        ServeError::AlreadyServed {
            name: "name".into()
        }
    );
    assert_eq!(requests(&a).ask::<()>("n1", "name", &()).await, Ok(()));
    drop(serving);
    until("a sees the handler removed", async || {
        a.requests().nodes("name").is_empty()
    })
    .await;
    let again = served().await.unwrap();
    assert_eq!(
        requests(&a).ask::<()>("n1", "name", &()).await,
        Ok(()),
        "known when `serve` returned"
    );
    drop(again);
    let long = "n".repeat(Limits::default().max_topic_bytes);
    let refused = b
        .requests()
        .serve(&long, async |_: Asked<()>| ())
        .await
        .unwrap_err();
    assert!(
        matches!(refused, ServeError::NameTooLong { bytes: 65_536, limit } if limit < 65_536),
        "{refused}"
    );
    assert!(
        b.requests()
            .serve(&long[..65_000], async |_: Asked<()>| ())
            .await
            .is_ok()
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_panicking_handler_fails_only_its_own_request() {
    let [a, b] = nodes(Limits::default()).await;
    let panicking = |request: Asked<u32>| {
        assert_ne!(request.value, 1, "intentional panic in the call");
        async move {
            assert_ne!(request.value, 2, "intentional panic in the task");
            request.value
        }
    };
    let _serving = b.requests().serve("careful", panicking).await.unwrap();
    for (value, fails) in [(0, false), (1, true), (2, true), (3, false)] {
        let reply = a
            .requests()
            .timeout(TIMEOUT)
            .ask::<u32>("n1", "careful", &value)
            .await;
        let failed = RequestError::HandlerFailed { node: name("n1") };
        assert!(failed.may_have_been_executed());
        assert_eq!(reply, if fails { Err(failed) } else { Ok(value) });
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn oversized_requests_and_replies_are_refused() {
    let mut limits = Limits::default();
    limits.max_message_bytes = 1_000;
    let [a, b] = nodes(limits).await;
    let zeros = async |request: Asked<Bytes>| {
        vec![
            0_u8;
            if request.value.len() == 1_000 {
                1_001
            } else {
                1_000
            }
        ]
    };
    let _serving = b.requests().serve_bytes("zeros", zeros).await.unwrap();
    let ask = async |bytes: usize| requests(&a).ask_bytes("n1", "zeros", vec![0; bytes]).await;
    assert_eq!(ask(999).await.unwrap().len(), 1_000);
    let too_large = RequestError::TooLarge {
        bytes: 1_001,
        limit: 1_000,
    };
    assert!(
        !too_large.may_have_been_executed() && too_large.to_string().contains("max_message_bytes")
    );
    assert_eq!(ask(1_001).await, Err(too_large));
    let reply = RequestError::ReplyTooLarge {
        node: name("n1"),
        bytes: 1_001,
        limit: 1_000,
    };
    assert!(reply.may_have_been_executed());
    assert_eq!(ask(1_000).await, Err(reply));
}

/// A type that only a self-describing format can encode.
#[derive(Serialize)]
struct Flat {
    #[serde(flatten)]
    inner: BTreeMap<String, u32>,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_type_mismatch_in_a_request_or_reply_is_an_error() {
    let [a, b] = nodes(Limits::default()).await;
    let _serving = b
        .requests()
        .serve("length", async |request: Asked<String>| request.value.len())
        .await
        .unwrap();
    let refused = requests(&a)
        .ask::<usize>("n1", "length", &(1_u8, "x"))
        .await
        .unwrap_err();
    assert!(
        matches!(refused, RequestError::NotUnderstood { .. }) && !refused.may_have_been_executed(),
        "{refused}"
    );
    let refused = requests(&b)
        .ask::<usize>("n1", "length", &4)
        .await
        .unwrap_err();
    assert!(
        matches!(refused, RequestError::NotUnderstood { .. }),
        "{refused}"
    );
    let refused = requests(&a)
        .ask::<(usize, u8)>("n1", "length", "x")
        .await
        .unwrap_err();
    assert!(
        matches!(refused, RequestError::ReplyNotUnderstood { .. }),
        "{refused}"
    );
    assert!(refused.may_have_been_executed());
    let flat = Flat {
        inner: [("x".to_owned(), 1)].into(),
    };
    let refused = requests(&a)
        .ask::<usize>("n1", "length", &flat)
        .await
        .unwrap_err();
    assert!(
        matches!(refused, RequestError::Unencodable { .. }),
        "{refused}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn open_and_concurrently_handled_requests_are_limited() {
    let mut limits = Limits::default();
    (limits.max_open_requests, limits.max_handled_requests) = (4, 3);
    let [a, b] = nodes(limits).await;
    let (release, released) = tokio::sync::watch::channel(false);
    let wait = move |_: Asked<()>| {
        let mut released = released.clone();
        async move { drop(released.wait_for(|released| *released).await) }
    };
    let _slow = b.requests().serve("slow", wait).await.unwrap();
    let _quick = b
        .requests()
        .serve("quick", async |_: Asked<()>| ())
        .await
        .unwrap();
    let requests = requests(&a);

    let three: Vec<_> = (0..3)
        .map(|_| requests.ask_all::<()>("slow", &()).unwrap())
        .collect();
    let busy = RequestError::Busy {
        node: name("n1"),
        name: "slow".into(),
        limit: 3,
    };
    assert!(!busy.may_have_been_executed());
    assert_eq!(requests.ask::<()>("n1", "slow", &()).await, Err(busy));
    assert_eq!(
        requests.ask::<()>("n1", "quick", &()).await,
        Ok(()),
        "a busy name blocks no other"
    );

    let fourth = requests.ask_all::<()>("quick", &()).unwrap();
    let too_many = RequestError::TooManyOpen { limit: 4 };
    assert!(!too_many.may_have_been_executed());
    // The fourth request may already have its reply, which frees a slot, so send until one is
    // refused.
    let mut more = Vec::new();
    let refused = loop {
        match requests.ask_all::<()>("slow", &()) {
            Ok(replies) => more.push(replies),
            Err(refused) => break refused,
        }
        assert!(more.len() < 1_000);
    };
    assert_eq!(refused, too_many);
    drop((fourth, more));

    release.send_replace(true);
    for replies in three {
        assert_eq!(collect_replies(replies).await, [("n1".to_owned(), Ok(()))]);
    }
    assert_eq!(
        requests.ask::<()>("n1", "slow", &()).await,
        Ok(()),
        "slots are free again"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_has_left_cannot_send_or_serve_requests() {
    let [a, b] = nodes(Limits::default()).await;
    let _serving = a
        .requests()
        .serve("here", async |_: Asked<()>| {
            std::future::pending::<()>().await;
        })
        .await
        .unwrap();
    let requests = a.requests().timeout(Duration::from_hours(1));
    let mut own = requests.ask_all::<()>("here", &()).unwrap();
    assert!(own.recv().now_or_never().is_none());
    a.leave().await;
    assert_eq!(
        own.recv().await,
        Some((name("n0"), Err(RequestError::Lost { node: name("n0") })))
    );
    assert_eq!(own.recv().await, None);
    assert_eq!(
        requests.ask::<()>("n1", "x", &()).await,
        Err(RequestError::Closed)
    );
    let refused = requests
        .serve("other", async |_: Asked<()>| ())
        .await
        .unwrap_err();
    assert_eq!(refused, ServeError::Closed);
    until("b sees the handler removed", async || {
        b.requests().nodes("here").is_empty()
    })
    .await;
}
