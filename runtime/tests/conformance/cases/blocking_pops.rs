//! `brpop`, `blpop`.

use std::time::Duration;

use headcount::presence::Type;
use headcount::{Error, Presence};
use headcount_cluster::platform::executor;

use crate::backend::Backend;
use crate::behaviour::BlockingPops;
use crate::fixture::{Fixture, TIMEOUT};
use crate::wait::until;

cases![
    the_first_non_empty_key_is_popped,
    a_pop_that_times_out_returns_none,
    a_blocked_pop_receives_a_later_push,
    each_blocked_pop_receives_one_element,
    a_cancelled_pop_consumes_nothing,
];

/// The timeout for pops that are expected to time out.
const SHORT_TIMEOUT: Duration = Duration::from_millis(30);

async fn the_first_non_empty_key_is_popped<B: Backend>() {
    let fixture = Fixture::<B>::start().await;
    fixture
        .any()
        .rpush("second", ["a", "b", "c"])
        .await
        .unwrap();
    fixture
        .any()
        .rpush(b"\xff\0", [&b""[..], b"\0"])
        .await
        .unwrap();
    let popped =
        |key: &'static [u8], element: &'static [u8]| Ok(Some((key.into(), element.into())));
    assert_eq!(
        fixture.any().brpop(["first", "second"], TIMEOUT).await,
        popped(b"second", b"c")
    );
    assert_eq!(
        fixture
            .any()
            .blpop([&b"first"[..], b"second", b"\xff\0"], TIMEOUT)
            .await,
        popped(b"second", b"a")
    );
    assert_eq!(
        fixture
            .any()
            .blpop([&b"\xff\0"[..], b"second"], TIMEOUT)
            .await,
        popped(b"\xff\0", b"")
    );
    assert_eq!(
        fixture
            .any()
            .brpop(["second", "second"], Duration::ZERO)
            .await,
        popped(b"second", b"b")
    );
    assert_eq!(
        fixture.any().blpop(b"\xff\0", SHORT_TIMEOUT).await,
        popped(b"\xff\0", b"\0")
    );
    fixture
        .until_on_all_nodes("the lists are gone", async |node| {
            node.exists([&b"second"[..], b"\xff\0"]).await == Ok(0)
        })
        .await;
}

async fn a_pop_that_times_out_returns_none<B: Backend>() {
    let fixture = Fixture::<B>::start().await;
    assert_eq!(
        fixture.any().brpop(["x", "y"], SHORT_TIMEOUT).await,
        Ok(None)
    );
    assert_eq!(
        fixture.any().blpop("x", Duration::from_nanos(1)).await,
        Ok(None),
        "a tiny timeout must not be rounded down to no timeout"
    );
    fixture.any().rpush("x", "later").await.unwrap();
    assert_eq!(
        fixture.any().llen("x").await,
        Ok(1),
        "no pop is still blocked"
    );
    assert_eq!(
        fixture
            .any()
            .blpop(Vec::<String>::new(), SHORT_TIMEOUT)
            .await,
        Err(Error::WrongArity {
            command: "blpop".into()
        })
    );
    assert_eq!(
        fixture
            .any()
            .brpop(Vec::<String>::new(), SHORT_TIMEOUT)
            .await,
        Err(Error::WrongArity {
            command: "brpop".into()
        })
    );
    fixture.any().set("string", "v").await.unwrap();
    let wrong = Error::WrongType {
        key: "string".into(),
        found: Type::String,
        needed: Type::List,
    };
    assert_eq!(
        fixture.any().blpop(["y", "string"], TIMEOUT).await,
        Err(wrong.clone())
    );
    assert_eq!(
        fixture.any().brpop(["string", "x"], TIMEOUT).await,
        Err(wrong)
    );
}

async fn a_blocked_pop_receives_a_later_push<B: Backend>() {
    let fixture = Fixture::<B>::start().await;
    for (round, timeout) in [Duration::ZERO, TIMEOUT].into_iter().enumerate() {
        let waiting = [fixture.any(), fixture.any()].map(|presence| {
            executor::spawn(async move { presence.brpop(["first", "second"], timeout).await })
        });
        // Each gets one element, whether it blocks before or after the push.
        fixture.any().lpush("second", "a").await.unwrap();
        fixture.any().rpush("first", "b").await.unwrap();
        let mut got = Vec::new();
        for waiting in waiting {
            got.push(waiting.await.unwrap().unwrap().expect("an element"));
        }
        got.sort();
        assert_eq!(
            got,
            [("first".into(), "b".into()), ("second".into(), "a".into())],
            "round {round}"
        );
    }
}

async fn each_blocked_pop_receives_one_element<B: Backend>() {
    let fixture = Fixture::<B>::start().await;
    let waiting: Vec<_> = (0..8)
        .map(|_| {
            let presence = fixture.any();
            executor::spawn(async move {
                presence
                    .blpop("jobs", TIMEOUT)
                    .await
                    .unwrap()
                    .expect("a job")
                    .1
            })
        })
        .collect();
    let jobs: Vec<String> = (0..8).map(|job| job.to_string()).collect();
    for job in &jobs[..4] {
        fixture.any().rpush("jobs", job).await.unwrap();
    }
    fixture.any().rpush("jobs", &jobs[4..]).await.unwrap();
    let mut got = Vec::new();
    for waiting in waiting {
        got.push(waiting.await.unwrap());
    }
    got.sort();
    assert_eq!(got, jobs);
    fixture
        .until_on_all_nodes("none is left", async |node| {
            node.exists("jobs").await == Ok(0)
        })
        .await;
}

async fn a_cancelled_pop_consumes_nothing<B: Backend>() {
    let fixture = Fixture::<B>::start().await;
    for round in 0..5 {
        let cancelled = executor::timeout(
            Duration::from_millis(5),
            fixture.any().blpop("jobs", Duration::ZERO),
        )
        .await;
        assert!(cancelled.is_err());
        fixture.any().rpush("jobs", "one").await.unwrap();
        let popped = fixture.any().blpop("jobs", TIMEOUT).await.unwrap();
        assert_eq!(popped, Some(("jobs".into(), "one".into())), "round {round}");
    }
    let empty = async || fixture.any().llen("jobs").await == Ok(0);
    match B::BEHAVIOUR.blocking_pops {
        BlockingPops::InProcess | BlockingPops::OnConnections => assert!(empty().await),
        // A blocking pop returns before it has been replicated to all nodes.
        BlockingPops::OnLeader => until("the list is empty", empty).await,
    }
}
