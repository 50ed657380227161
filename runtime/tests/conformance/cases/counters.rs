//! `incr`, `decr`, `incrby`, `hincrby`, `hincrbyex`, `incrby_expire_nx`, and counting through `atomic()`.

use std::collections::BTreeSet;

use headcount::presence::Ttl;
use headcount::{Error, Presence};
use headcount_cluster::platform::executor;

use crate::backend::Backend;
use crate::behaviour::{AtomicMode, Increments};
use crate::fixture::{Fixture, some};

cases![
    an_increment_returns_the_new_value,
    hash_fields_are_incremented_like_keys,
    a_rate_limiter_sets_an_expiry_only_if_there_is_none,
    a_non_integer_cannot_be_incremented,
    an_overflow_is_refused_and_changes_nothing,
    no_concurrent_increment_is_lost,
    atomic_increments_return_unique_values,
];

async fn an_increment_returns_the_new_value<B: Backend>() {
    let fixture = Fixture::<B>::start().await;
    assert_eq!(fixture.any().incr("n").await, Ok(1));
    assert_eq!(fixture.any().incrby("n", 41).await, Ok(42));
    assert_eq!(fixture.any().decr("n").await, Ok(41));
    assert_eq!(fixture.any().incrby("n", -100).await, Ok(-59));
    assert_eq!(fixture.any().incrby("n", 0).await, Ok(-59));
    assert_eq!(fixture.any().get("n").await, Ok(some("-59")));
    assert_eq!(fixture.any().incrby("zero", 0).await, Ok(0));
    assert_eq!(
        fixture.any().get("zero").await,
        Ok(some("0")),
        "the key now exists"
    );
    fixture.any().set("text", "-7").await.unwrap();
    assert_eq!(fixture.any().decr("text").await, Ok(-8));
    fixture.any().del("n").await.unwrap();
    assert_eq!(fixture.any().decr("n").await, Ok(-1));
    fixture.any().set("n", "5").await.unwrap();
    assert_eq!(fixture.any().incr("n").await, Ok(6));
}

async fn a_rate_limiter_sets_an_expiry_only_if_there_is_none<B: Backend>() {
    let fixture = Fixture::<B>::start().await;
    for (key, is_atomic) in [("plain", false), ("atomic", true)] {
        let count = async |by, seconds| {
            let any = fixture.any();
            let presence = if is_atomic { any.atomic() } else { any.clone() };
            presence.incrby_expire_nx(key, by, seconds).await
        };
        let expires_within = async |seconds| {
            let ttl = fixture.any().ttl(key).await.unwrap();
            matches!(ttl, Ttl::Remaining(it) if (seconds / 2..=seconds).contains(&it.as_secs()))
        };
        for seconds in [0, -1, i64::MAX] {
            let refused = count(1, seconds).await;
            assert!(matches!(refused, Err(Error::InvalidExpiry { .. })));
        }
        assert_eq!(count(1, 1_000).await, Ok(1));
        assert_eq!(count(2, 9_000).await, Ok(3));
        assert!(expires_within(1_000).await);
        fixture.any().persist(key).await.unwrap();
        assert_eq!(count(1, 9_000).await, Ok(4));
        assert!(expires_within(9_000).await);
        fixture.any().set(key, "text").await.unwrap();
        assert_eq!(count(1, 1_000).await, Err(Error::NotAnInteger));
        assert_eq!(fixture.any().ttl(key).await, Ok(Ttl::Never));
    }
}

async fn hash_fields_are_incremented_like_keys<B: Backend>() {
    let fixture = Fixture::<B>::start().await;
    assert_eq!(fixture.any().hincrby("h", "f", 3).await, Ok(3));
    assert_eq!(fixture.any().hincrby("h", "f", -5).await, Ok(-2));
    assert_eq!(fixture.any().hincrbyex("h", "g", 7, 100).await, Ok(7));
    assert_eq!(fixture.any().hincrbyex("h", "g", 1, 100).await, Ok(8));
    fixture.any().hset("h", "text", "10").await.unwrap();
    assert_eq!(fixture.any().hincrby("h", "text", -1).await, Ok(9));
    assert_eq!(fixture.any().hget("h", "text").await, Ok(some("9")));
    assert_eq!(fixture.any().hincrby("h", b"\xff\0", 1).await, Ok(1));
    assert_eq!(fixture.any().hlen("h").await, Ok(4));
    assert_eq!(fixture.any().hdel("h", "f").await, Ok(1));
    assert_eq!(
        fixture.any().hincrby("h", "f", 1).await,
        Ok(1),
        "it restarts from zero"
    );
}

async fn a_non_integer_cannot_be_incremented<B: Backend>() {
    let fixture = Fixture::<B>::start().await;
    for text in [
        "",
        " 1",
        "1 ",
        "+1",
        "01",
        "1.0",
        "x",
        "0x1",
        "-",
        "9223372036854775808",
        "-9223372036854775809",
    ] {
        fixture.any().set("n", text).await.unwrap();
        fixture.any().hset("h", "f", text).await.unwrap();
        assert_eq!(
            fixture.any().incr("n").await,
            Err(Error::NotAnInteger),
            "{text:?}"
        );
        assert_eq!(
            fixture.any().atomic().incrby("n", 1).await,
            Err(Error::NotAnInteger),
            "{text:?}"
        );
        assert_eq!(
            fixture.any().hincrby("h", "f", 1).await,
            Err(Error::HashValueNotAnInteger),
            "{text:?}"
        );
        assert_eq!(
            fixture.any().hincrbyex("h", "f", 1, 100).await,
            Err(Error::HashValueNotAnInteger),
            "{text:?}"
        );
        assert_eq!(fixture.any().get("n").await.unwrap().unwrap(), text);
        assert_eq!(fixture.any().hget("h", "f").await.unwrap().unwrap(), text);
    }
}

async fn an_overflow_is_refused_and_changes_nothing<B: Backend>() {
    let fixture = Fixture::<B>::start().await;
    for (start, over, back) in [(i64::MAX, 1, i64::MIN + 1), (i64::MIN, -1, i64::MAX)] {
        fixture.any().set("n", start.to_string()).await.unwrap();
        fixture
            .any()
            .hset("h", "f", start.to_string())
            .await
            .unwrap();
        for by in [over, start] {
            assert_eq!(
                fixture.any().incrby("n", by).await,
                Err(Error::Overflow),
                "{start} {by}"
            );
            assert_eq!(
                fixture.any().atomic().incrby("n", by).await,
                Err(Error::Overflow),
                "{start} {by}"
            );
            assert_eq!(
                fixture.any().hincrby("h", "f", by).await,
                Err(Error::Overflow),
                "{start} {by}"
            );
            assert_eq!(
                fixture.any().hincrbyex("h", "f", by, 9).await,
                Err(Error::Overflow),
                "{start} {by}"
            );
        }
        assert_eq!(
            fixture.any().get("n").await.unwrap().unwrap(),
            start.to_string()
        );
        assert_eq!(fixture.any().incrby("n", back).await, Ok(start + back));
        assert_eq!(
            fixture.any().hincrby("h", "f", back).await,
            Ok(start + back)
        );
    }
    assert_eq!(
        fixture.any().incrby("counted", i64::MAX).await,
        Ok(i64::MAX)
    );
    assert_eq!(fixture.any().incr("counted").await, Err(Error::Overflow));
    assert_eq!(fixture.any().decr("counted").await, Ok(i64::MAX - 1));
}

const INCREMENTS_PER_NODE: i64 = 40;

/// Increments concurrently through all these handles, and returns all results.
async fn increment_concurrently<P: Presence>(counting: impl IntoIterator<Item = P>) -> Vec<i64> {
    let counting = counting.into_iter().map(|presence| {
        executor::spawn(async move {
            let mut sums = Vec::new();
            for _ in 0..INCREMENTS_PER_NODE {
                sums.push(presence.incr("n").await.unwrap());
                presence.hincrby("h", "f", 2).await.unwrap();
            }
            sums
        })
    });
    let mut all = Vec::new();
    for counted in counting.collect::<Vec<_>>() {
        all.extend(counted.await.unwrap());
    }
    all
}

async fn no_concurrent_increment_is_lost<B: Backend>() {
    let fixture = Fixture::<B>::start().await;
    let sums = increment_concurrently(fixture.backend.nodes()).await;
    let total = INCREMENTS_PER_NODE * fixture.backend.nodes().len() as i64;
    let (n, twice) = (total.to_string(), (2 * total).to_string());
    fixture
        .until_on_all_nodes("all increments are applied", async |node| {
            node.get("n").await.unwrap().unwrap() == n
                && node.hget("h", "f").await.unwrap().unwrap() == twice
        })
        .await;
    match B::BEHAVIOUR.increments {
        Increments::Atomic => assert_eq!(
            sums.into_iter().collect::<BTreeSet<_>>(),
            (1..=total).collect()
        ),
        Increments::LocalSum => assert!(sums.iter().all(|sum| (1..=total).contains(sum))),
    }
}

async fn atomic_increments_return_unique_values<B: Backend>() {
    let fixture = Fixture::<B>::start().await;
    let sums = increment_concurrently(fixture.backend.nodes().iter().map(Presence::atomic)).await;
    let total = sums.len() as i64;
    assert_eq!(
        sums.into_iter().collect::<BTreeSet<_>>(),
        (1..=total).collect()
    );
    let before = fixture.any().atomic().incr("n").await.unwrap();
    assert_eq!(before, total + 1);
    let own = fixture.any().owned().atomic();
    match B::BEHAVIOUR.atomic_mode {
        AtomicMode::AtomicCounters => {
            assert_eq!(
                own.incr("n").await,
                Err(Error::AtomicOwned),
                "it cannot also be owned"
            );
        }
        AtomicMode::NoEffect | AtomicMode::AlreadyAtomic => {}
    }
    assert_eq!(
        fixture.any().atomic().hincrbyex("x", "f", 2, 100).await,
        Ok(2)
    );
    assert_eq!(
        fixture.any().atomic().decr("n").await.unwrap(),
        fixture.any().incrby("n", 0).await.unwrap()
    );
}
