//! Requests without a reply: the node crashes, the deadline passes, or the request is cancelled.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use headcount::Asked;
use headcount::config::Limits;
use headcount::requests::RequestError;
use tokio::time::Instant;

use crate::nodes::{TIMEOUT, collect_replies, name, nodes, requests};
use crate::wait::{blocking_until, until};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_crashed_node_ends_the_wait_and_is_reported() {
    let [a, b, c] = nodes(Limits::default()).await;
    let calls = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&calls);
    let never = move |_: Asked<()>| {
        count.fetch_add(1, Ordering::SeqCst);
        std::future::pending::<()>()
    };
    let _serving = [
        b.requests()
            .serve("size", async |_: Asked<()>| ())
            .await
            .unwrap(),
        c.requests().serve("size", never).await.unwrap(),
    ];
    let mut replies = a
        .requests()
        .timeout(Duration::from_hours(1))
        .ask_all::<()>("size", &())
        .unwrap();
    assert_eq!(replies.expected(), 2);
    assert_eq!(replies.recv().await, Some((name("n1"), Ok(()))));
    until("c handles it", async || calls.load(Ordering::SeqCst) == 1).await;
    c.kill();
    let lost = RequestError::Lost { node: name("n2") };
    assert!(lost.may_have_been_executed());
    let next = tokio::time::timeout(TIMEOUT, replies.recv())
        .await
        .expect("long before the deadline");
    assert_eq!(next, Some((name("n2"), Err(lost))));
    assert_eq!(replies.recv().await, None);
    assert_eq!(replies.missing().collect::<Vec<_>>(), [&name("n2")]);

    // Until the node is marked Down, it is expected but unreachable. After that it is no longer
    // expected.
    let unreachable = RequestError::Unreachable { node: name("n2") };
    let next = collect_replies(requests(&a).ask_all::<()>("size", &()).unwrap()).await;
    assert!(
        next[1..].is_empty() || next[1].1 == Err(unreachable),
        "{next:?}"
    );
    until("c is Down", async || {
        a.requests().nodes("size") == [name("n1")]
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_expired_request_is_not_started_and_handlers_see_the_deadline() {
    let [a, b] = nodes(Limits::default()).await;
    let called = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&called);
    let release = Arc::new(AtomicBool::new(false));
    let released = Arc::clone(&release);
    let handler = move |request: Asked<bool>| {
        count.fetch_add(1, Ordering::SeqCst);
        if request.value {
            // Blocks this name's calls (which no real handler should do) past the next request's
            // deadline.
            tokio::task::block_in_place(|| {
                blocking_until("it is released", || released.load(Ordering::SeqCst));
            });
        }
        async move {
            request
                .deadline
                .saturating_duration_since(Instant::now())
                .as_millis() as u64
        }
    };
    let _serving = b.requests().serve("left", handler).await.unwrap();
    let pong = async |_: Asked<()>| ();
    let _serving_pings = b.requests().serve("ping", pong).await.unwrap();
    let requests = requests(&a);
    let asked = Instant::now();
    let left: u64 = requests
        .timeout(Duration::from_secs(100))
        .ask("n1", "left", &false)
        .await
        .unwrap();
    // The timeout is rounded down to milliseconds when it is sent and when it is reported.
    let spent = asked.elapsed().as_millis() as u64 + 2;
    assert!((100_000 - spent..=100_000).contains(&left), "{left}");
    let mut first = requests.ask_all::<u64>("left", &true).unwrap();
    let short = Duration::from_millis(50);
    let second = requests
        .timeout(short)
        .ask::<u64>("n1", "left", &false)
        .await;
    assert!(
        matches!(second, Err(RequestError::DeadlineOver { .. })),
        "{second:?}"
    );
    // The receiver counts the timeout from the arrival, which precedes that of a later request.
    requests.ask::<()>("n1", "ping", &()).await.unwrap();
    tokio::time::sleep(short).await;
    release.store(true, Ordering::SeqCst);
    first.recv().await.unwrap().1.unwrap();
    requests.ask::<u64>("n1", "left", &false).await.unwrap();
    assert_eq!(called.load(Ordering::SeqCst), 3, "the second never started");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cancelling_a_request_frees_its_slot_and_the_handler_continues() {
    let mut limits = Limits::default();
    limits.max_open_requests = 1;
    let [a, b] = nodes(limits).await;
    let (release, released) = tokio::sync::watch::channel(false);
    let ended = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&ended);
    let wait = move |_: Asked<()>| {
        let (mut released, ended) = (released.clone(), Arc::clone(&count));
        async move {
            drop(released.wait_for(|released| *released).await);
            ended.fetch_add(1, Ordering::SeqCst);
        }
    };
    let _serving = b.requests().serve("slow", wait).await.unwrap();
    let requests = requests(&a);
    for _ in 0..10 {
        drop(requests.ask_all::<()>("slow", &()).unwrap());
        let pending = requests.ask::<()>("n1", "slow", &());
        assert!(
            tokio::time::timeout(Duration::from_millis(1), pending)
                .await
                .is_err()
        );
    }
    release.send_replace(true);
    until("all twenty have ended", async || {
        ended.load(Ordering::SeqCst) == 20
    })
    .await;
    assert_eq!(
        requests.ask::<()>("n1", "slow", &()).await,
        Ok(()),
        "late replies are discarded"
    );
}
