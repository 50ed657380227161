//! `set`, `setex`, `get`, and the atomic commands `set_nx`, `set_nx_ex`, `getset`,
//! `compare_and_set` and `compare_and_set_ex`.

use headcount::presence::Ttl;
use headcount::{Error, Presence};
use headcount_cluster::platform::executor;

use crate::backend::Backend;
use crate::fixture::{Fixture, some};

cases![
    get_returns_the_last_value_set,
    set_replaces_any_type_and_clears_the_expiry,
    set_nx_sets_only_a_missing_key,
    getset_returns_the_previous_value,
    compare_and_set_writes_or_deletes_only_on_a_match,
    only_the_holder_can_renew_a_lock,
    exactly_one_concurrent_caller_acquires_a_lock,
];

async fn get_returns_the_last_value_set<B: Backend>() {
    let fixture = Fixture::<B>::start().await;
    assert_eq!(fixture.any().get("k").await, Ok(None));
    for value in [&b"v"[..], b"", b"\xff\0\r\n", b"last"] {
        assert_eq!(fixture.any().set("k", value).await, Ok(()));
        assert_eq!(fixture.any().get("k").await.unwrap().unwrap(), value);
    }
    for key in [
        &b""[..],
        b"\0",
        b"\xff\xfe",
        b"with space",
        "\u{e4}".as_bytes(),
    ] {
        assert_eq!(fixture.any().set(key, key).await, Ok(()));
    }
    for key in [
        &b""[..],
        b"\0",
        b"\xff\xfe",
        b"with space",
        "\u{e4}".as_bytes(),
    ] {
        assert_eq!(fixture.any().get(key).await.unwrap().unwrap(), key);
    }
    assert_eq!(fixture.any().setex("k", "short", 100).await, Ok(()));
    assert_eq!(fixture.any().get("k").await, Ok(some("short")));
}

async fn set_replaces_any_type_and_clears_the_expiry<B: Backend>() {
    let fixture = Fixture::<B>::start().await;
    fixture.any().sadd("set", "a").await.unwrap();
    fixture.any().hset("hash", "f", "v").await.unwrap();
    fixture.any().rpush("list", "e").await.unwrap();
    fixture.any().setex("string", "v", 100).await.unwrap();
    for key in ["set", "hash", "list", "string"] {
        assert_eq!(fixture.any().set(key, "new").await, Ok(()));
        assert_eq!(fixture.any().get(key).await, Ok(some("new")));
        assert_eq!(fixture.any().ttl(key).await, Ok(Ttl::Never));
    }
    fixture.any().sadd("other", "a").await.unwrap();
    assert_eq!(fixture.any().setex("other", "new", 100).await, Ok(()));
    assert!(matches!(
        fixture.any().ttl("other").await,
        Ok(Ttl::Remaining(_))
    ));
}

async fn set_nx_sets_only_a_missing_key<B: Backend>() {
    let fixture = Fixture::<B>::start().await;
    assert_eq!(fixture.any().set_nx("k", "first").await, Ok(true));
    assert_eq!(fixture.any().set_nx("k", "second").await, Ok(false));
    assert_eq!(fixture.any().set_nx_ex("k", "third", 100).await, Ok(false));
    assert_eq!(
        (fixture.any().get("k").await, fixture.any().ttl("k").await),
        (Ok(some("first")), Ok(Ttl::Never))
    );
    fixture.any().sadd("set", "a").await.unwrap();
    assert_eq!(
        fixture.any().set_nx("set", "v").await,
        Ok(false),
        "a key of any type exists"
    );
    fixture.any().del("k").await.unwrap();
    assert_eq!(fixture.any().set_nx_ex("k", "", 100).await, Ok(true));
    assert_eq!(fixture.any().get("k").await, Ok(some("")));
    assert!(matches!(
        fixture.any().ttl("k").await,
        Ok(Ttl::Remaining(_))
    ));
    for seconds in [0, -1, i64::MIN, i64::MAX] {
        let refused = Err(Error::InvalidExpiry { command: "set" });
        assert_eq!(
            fixture.any().set_nx_ex("never", "v", seconds).await,
            refused,
            "{seconds}"
        );
    }
    assert_eq!(fixture.any().exists("never").await, Ok(0));
}

async fn getset_returns_the_previous_value<B: Backend>() {
    let fixture = Fixture::<B>::start().await;
    assert_eq!(fixture.any().getset("k", "first").await, Ok(None));
    assert_eq!(
        fixture.any().getset("k", b"\0\xff").await,
        Ok(some("first"))
    );
    assert_eq!(fixture.any().getset("k", "").await, Ok(some(b"\0\xff")));
    assert_eq!(fixture.any().getset("k", "4").await, Ok(some("")));
    fixture.any().incr("k").await.unwrap();
    fixture.any().expire("k", 100).await.unwrap();
    assert_eq!(fixture.any().getset("k", "last").await, Ok(some("5")));
    assert_eq!(
        fixture.any().ttl("k").await,
        Ok(Ttl::Never),
        "like SET, it clears the expiry"
    );
}

async fn compare_and_set_writes_or_deletes_only_on_a_match<B: Backend>() {
    let fixture = Fixture::<B>::start().await;
    assert_eq!(
        fixture.any().compare_and_set("k", None, None).await,
        Ok(true),
        "missing as expected"
    );
    assert_eq!(
        fixture
            .any()
            .compare_and_set("k", Some(b""), Some(b"v"))
            .await,
        Ok(false),
        "empty is not missing"
    );
    assert_eq!(
        fixture.any().compare_and_set("k", None, Some(b"")).await,
        Ok(true)
    );
    assert_eq!(
        fixture.any().compare_and_set("k", None, Some(b"v")).await,
        Ok(false)
    );
    assert_eq!(
        fixture
            .any()
            .compare_and_set("k", Some(b""), Some(b"\xff\0"))
            .await,
        Ok(true)
    );
    assert_eq!(
        fixture
            .any()
            .compare_and_set("k", Some(b"\xff"), None)
            .await,
        Ok(false)
    );
    assert_eq!(fixture.any().get("k").await, Ok(some(b"\xff\0")));
    assert_eq!(
        fixture
            .any()
            .compare_and_set("k", Some(b"\xff\0"), None)
            .await,
        Ok(true)
    );
    assert_eq!(fixture.any().exists("k").await, Ok(0));
    fixture.any().incrby("n", 7).await.unwrap();
    assert_eq!(
        fixture
            .any()
            .compare_and_set("n", Some(b"7"), Some(b"8"))
            .await,
        Ok(true),
        "counters compare by value"
    );
    fixture.any().expire("n", 100).await.unwrap();
    assert_eq!(
        fixture
            .any()
            .compare_and_set("n", Some(b"8"), Some(b"8"))
            .await,
        Ok(true)
    );
    assert_eq!(fixture.any().ttl("n").await, Ok(Ttl::Never));
}

async fn only_the_holder_can_renew_a_lock<B: Backend>() {
    let fixture = Fixture::<B>::start().await;
    assert_eq!(
        fixture
            .any()
            .compare_and_set_ex("lock", None, "me", 100)
            .await,
        Ok(true)
    );
    assert_eq!(
        fixture
            .any()
            .compare_and_set_ex("lock", None, "you", 100)
            .await,
        Ok(false)
    );
    assert_eq!(
        fixture
            .any()
            .compare_and_set_ex("lock", Some(b"you"), "you", 100)
            .await,
        Ok(false)
    );
    assert_eq!(
        fixture
            .any()
            .compare_and_set_ex("lock", Some(b"me"), "me", 1_000)
            .await,
        Ok(true)
    );
    let Ok(Ttl::Remaining(left)) = fixture.any().ttl("lock").await else {
        panic!("it expires")
    };
    assert!(left.as_secs() > 100, "{left:?}");
    for seconds in [0, -1, i64::MIN, i64::MAX] {
        let refused = fixture
            .any()
            .compare_and_set_ex("lock", Some(b"me"), "me", seconds)
            .await;
        assert_eq!(
            refused,
            Err(Error::InvalidExpiry { command: "set" }),
            "{seconds}"
        );
    }
    assert_eq!(fixture.any().get("lock").await, Ok(some("me")));
}

async fn exactly_one_concurrent_caller_acquires_a_lock<B: Backend>() {
    let fixture = Fixture::<B>::start().await;
    for round in 0..10 {
        let contenders = (0..6).map(|caller| {
            let presence = fixture.any();
            executor::spawn(async move {
                presence
                    .set_nx(format!("lock-{round}"), caller.to_string())
                    .await
                    .unwrap()
            })
        });
        let mut winners = Vec::new();
        for (caller, won) in contenders.collect::<Vec<_>>().into_iter().enumerate() {
            if won.await.unwrap() {
                winners.push(caller.to_string());
            }
        }
        assert_eq!(winners.len(), 1);
        assert_eq!(
            fixture
                .any()
                .get(format!("lock-{round}"))
                .await
                .unwrap()
                .unwrap(),
            winners[0]
        );
    }
}
