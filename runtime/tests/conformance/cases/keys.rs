//! `exists`, `del`, `expire`, `persist`, `ttl`, and the effect of expiry on all other commands.

use std::time::Duration;

use headcount::presence::Ttl;
use headcount::{Error, Presence};

use crate::backend::Backend;
use crate::behaviour::Writes;
use crate::fixture::{Fixture, some};

cases![
    exists_counts_repeated_keys_and_del_does_not,
    an_expiry_can_be_set_read_and_removed,
    a_non_positive_or_huge_ttl_is_refused_or_deletes_the_key,
    an_expired_key_of_any_type_is_missing_on_every_node,
    a_key_written_after_it_expired_has_no_ttl,
    an_expiry_is_removed_with_its_key,
    concurrent_writes_converge,
];

async fn exists_counts_repeated_keys_and_del_does_not<B: Backend>() {
    let fixture = Fixture::<B>::start().await;
    assert_eq!(fixture.any().exists(["a", "b"]).await, Ok(0));
    fixture.any().set("a", "").await.unwrap();
    fixture.any().sadd(b"\xff\0", "m").await.unwrap();
    fixture.any().rpush("", "e").await.unwrap();
    assert_eq!(
        fixture
            .any()
            .exists([&b"a"[..], b"a", b"\xff\0", b"", b"missing"])
            .await,
        Ok(4)
    );
    assert_eq!(fixture.any().del(["missing", "nor this"]).await, Ok(0));
    assert_eq!(
        fixture.any().del([&b"a"[..], b"a", b"\xff\0"]).await,
        Ok(2),
        "a repeated key is deleted once"
    );
    assert_eq!(
        fixture.any().exists([&b"a"[..], b"\xff\0", b""]).await,
        Ok(1)
    );
    assert_eq!(fixture.any().del("").await, Ok(1));
}

async fn an_expiry_can_be_set_read_and_removed<B: Backend>() {
    let fixture = Fixture::<B>::start().await;
    let assert_ttl = |ttl, max_seconds: u64| {
        let Ok(Ttl::Remaining(left)) = ttl else {
            panic!("{ttl:?}")
        };
        assert!(
            left <= Duration::from_secs(max_seconds)
                && left > Duration::from_secs(max_seconds - 50),
            "{left:?}"
        );
    };
    assert_eq!(fixture.any().ttl("k").await, Ok(Ttl::Missing));
    assert_eq!(
        (
            fixture.any().expire("k", 100).await,
            fixture.any().persist("k").await
        ),
        (Ok(false), Ok(false))
    );
    fixture.any().set("string", "v").await.unwrap();
    fixture.any().sadd("set", "m").await.unwrap();
    fixture.any().hset("hash", "f", "v").await.unwrap();
    fixture.any().rpush("list", "e").await.unwrap();
    fixture.any().incr("counter").await.unwrap();
    for key in ["string", "set", "hash", "list", "counter"] {
        assert_eq!(fixture.any().ttl(key).await, Ok(Ttl::Never));
        assert_eq!(fixture.any().persist(key).await, Ok(false));
        assert_eq!(fixture.any().expire(key, 1_000).await, Ok(true));
        assert_ttl(fixture.any().ttl(key).await, 1_000);
        assert_eq!(
            fixture.any().expire(key, 100).await,
            Ok(true),
            "a TTL can be shortened"
        );
        assert_ttl(fixture.any().ttl(key).await, 100);
        assert_eq!(fixture.any().persist(key).await, Ok(true));
        assert_eq!(
            (
                fixture.any().persist(key).await,
                fixture.any().ttl(key).await
            ),
            (Ok(false), Ok(Ttl::Never))
        );
    }
    fixture.any().setex("string", "w", 100).await.unwrap();
    assert_ttl(fixture.any().ttl("string").await, 100);
    assert_eq!(fixture.any().hincrbyex("hash", "n", 2, 100).await, Ok(2));
    assert_ttl(fixture.any().ttl("hash").await, 100);
    fixture.any().sadd("set", "n").await.unwrap();
    assert_eq!(fixture.any().ttl("set").await, Ok(Ttl::Never));
    fixture.any().expire("set", 100).await.unwrap();
    fixture.any().sadd("set", "o").await.unwrap();
    assert_ttl(fixture.any().ttl("set").await, 100); // adding a member keeps the TTL
}

async fn a_non_positive_or_huge_ttl_is_refused_or_deletes_the_key<B: Backend>() {
    let fixture = Fixture::<B>::start().await;
    for seconds in [0, -1, i64::MIN, i64::MAX] {
        let refused = Err(Error::InvalidExpiry { command: "setex" });
        assert_eq!(
            fixture.any().setex("k", "v", seconds).await,
            refused,
            "{seconds}"
        );
    }
    assert_eq!(
        fixture.any().exists("k").await,
        Ok(0),
        "nothing was written"
    );
    fixture.any().set("k", "v").await.unwrap();
    for seconds in [i64::MAX, i64::MIN] {
        assert_eq!(
            fixture.any().expire("k", seconds).await,
            Err(Error::InvalidExpiry { command: "expire" })
        );
        assert_eq!(fixture.any().ttl("k").await, Ok(Ttl::Never));
    }
    for seconds in [0, -1] {
        fixture.any().set("k", "v").await.unwrap();
        assert_eq!(fixture.any().expire("k", seconds).await, Ok(true));
        assert_eq!(
            fixture.any().expire("k", seconds).await,
            Ok(false),
            "it deleted the key"
        );
        assert_eq!(fixture.any().hincrbyex("h", "f", 1, seconds).await, Ok(1));
        assert_eq!(fixture.any().exists("h").await, Ok(0));
    }
    for seconds in [i64::MAX, i64::MIN] {
        let refused = Err(Error::InvalidExpiry {
            command: "hincrbyex",
        });
        assert_eq!(fixture.any().hincrbyex("h", "f", 1, seconds).await, refused);
        assert_eq!(
            fixture.any().atomic().hincrbyex("h", "f", 1, seconds).await,
            refused
        );
        assert_eq!(fixture.any().exists("h").await, Ok(0));
    }
}

async fn an_expired_key_of_any_type_is_missing_on_every_node<B: Backend>() {
    let fixture = Fixture::<B>::start().await;
    fixture.any().setex("string", "v", 1).await.unwrap();
    fixture.any().sadd("set", ["a", "b"]).await.unwrap();
    fixture.any().hset("hash", "f", "v").await.unwrap();
    fixture.any().rpush("list", "e").await.unwrap();
    for key in ["set", "hash", "list"] {
        fixture.any().expire(key, 1).await.unwrap();
    }
    fixture.any().hincrbyex("counted", "f", 1, 1).await.unwrap();
    fixture.any().set_nx_ex("lock", "me", 1).await.unwrap();
    fixture
        .any()
        .compare_and_set_ex("cas", None, "me", 1)
        .await
        .unwrap();
    let all = ["string", "set", "hash", "list", "counted", "lock", "cas"];
    fixture
        .until_on_all_nodes("all have expired", async |node| {
            node.exists(all).await == Ok(0)
        })
        .await;
    assert_eq!(fixture.any().get("string").await, Ok(None));
    assert_eq!(fixture.any().ttl("string").await, Ok(Ttl::Missing));
    assert_eq!(
        (
            fixture.any().expire("set", 5).await,
            fixture.any().persist("set").await
        ),
        (Ok(false), Ok(false))
    );
    assert_eq!(fixture.any().smembers("set").await.unwrap().len(), 0);
    assert_eq!(
        (
            fixture.any().scard("set").await,
            fixture.any().sismember("set", "a").await
        ),
        (Ok(0), Ok(false))
    );
    assert_eq!(
        (
            fixture.any().sinter(["set", "set"]).await,
            fixture.any().srem("set", "a").await
        ),
        (Ok(vec![]), Ok(0))
    );
    assert_eq!(
        (
            fixture.any().hget("hash", "f").await,
            fixture.any().hgetall("hash").await
        ),
        (Ok(None), Ok(vec![]))
    );
    assert_eq!(
        (
            fixture.any().hlen("hash").await,
            fixture.any().hexists("hash", "f").await
        ),
        (Ok(0), Ok(false))
    );
    assert_eq!(
        (
            fixture.any().hdel("hash", "f").await,
            fixture.any().llen("list").await
        ),
        (Ok(0), Ok(0))
    );
    assert_eq!(
        (
            fixture.any().lrange("list", 0, -1).await,
            fixture.any().lpop("list").await
        ),
        (Ok(vec![]), Ok(None))
    );
    assert_eq!(
        (
            fixture.any().rpop("list").await,
            fixture.any().del(all).await
        ),
        (Ok(None), Ok(0))
    );
    assert_eq!(
        fixture
            .any()
            .compare_and_set("cas", Some(b"me"), Some(b"still me"))
            .await,
        Ok(false)
    );
    assert_eq!(fixture.any().set_nx("lock", "you").await, Ok(true));
}

async fn a_key_written_after_it_expired_has_no_ttl<B: Backend>() {
    let fixture = Fixture::<B>::start().await;
    fixture.any().setex("n", "41", 1).await.unwrap();
    fixture.any().setex("other type", "v", 1).await.unwrap();
    fixture.any().rpush("list", "old").await.unwrap();
    fixture.any().hset("hash", "old", "v").await.unwrap();
    for key in ["list", "hash"] {
        fixture.any().expire(key, 1).await.unwrap();
    }
    let all = ["n", "other type", "list", "hash"];
    fixture
        .until_on_all_nodes("all have expired", async |node| {
            node.exists(all).await == Ok(0)
        })
        .await;
    assert_eq!(
        fixture.any().incr("n").await,
        Ok(1),
        "it restarts from zero"
    );
    assert_eq!(fixture.any().sadd("other type", "m").await, Ok(1));
    assert_eq!(fixture.any().lpush("list", "new").await, Ok(1));
    assert_eq!(fixture.any().hset("hash", "new", "v").await, Ok(true));
    for key in all {
        assert_eq!(fixture.any().ttl(key).await, Ok(Ttl::Never), "{key}");
    }
    assert_eq!(fixture.any().lrange("list", 0, -1).await.unwrap(), ["new"]);
    assert_eq!(
        fixture.any().hgetall("hash").await.unwrap(),
        [("new".into(), "v".into())]
    );
}

async fn an_expiry_is_removed_with_its_key<B: Backend>() {
    let fixture = Fixture::<B>::start().await;
    for round in 0..2 {
        assert_eq!(
            fixture.any().ttl("set").await,
            Ok(Ttl::Missing),
            "round {round}"
        );
        fixture.any().sadd("set", "m").await.unwrap();
        assert_eq!(
            fixture.any().ttl("set").await,
            Ok(Ttl::Never),
            "round {round}"
        );
        fixture.any().expire("set", 100).await.unwrap();
        fixture.any().srem("set", "m").await.unwrap();
        fixture.any().rpush("list", "e").await.unwrap();
        assert_eq!(
            fixture.any().ttl("list").await,
            Ok(Ttl::Never),
            "round {round}"
        );
        fixture.any().expire("list", 100).await.unwrap();
        fixture.any().lpop("list").await.unwrap();
        fixture.any().hset("hash", "f", "v").await.unwrap();
        assert_eq!(
            fixture.any().ttl("hash").await,
            Ok(Ttl::Never),
            "round {round}"
        );
        fixture.any().expire("hash", 100).await.unwrap();
        fixture.any().hdel("hash", "f").await.unwrap();
    }
}

async fn concurrent_writes_converge<B: Backend>() {
    let fixture = Fixture::<B>::start().await;
    let nodes = fixture.backend.unacknowledged();
    for round in 0..20 {
        for (n, node) in nodes.iter().enumerate() {
            node.set("k", format!("{round} by {n}")).await.unwrap();
            node.sadd("members", format!("{round} by {n}"))
                .await
                .unwrap();
            node.rpush("list", format!("{round} by {n}")).await.unwrap();
        }
    }
    let elements = 20 * nodes.len();
    let is_complete = async |node: &B::Presence| {
        node.scard("members").await == Ok(elements) && node.llen("list").await == Ok(elements)
    };
    match B::BEHAVIOUR.writes {
        Writes::Serialized => {
            for node in &nodes {
                assert!(is_complete(node).await, "visible immediately");
            }
        }
        Writes::Merged => {
            fixture
                .until_on_all_nodes("all writes are replicated", is_complete)
                .await;
        }
    }
    let list = nodes[0].lrange("list", 0, -1).await.unwrap();
    let value = nodes[0].get("k").await.unwrap().unwrap();
    for node in &nodes {
        // Every node has every write, so all read the same.
        assert_eq!(node.lrange("list", 0, -1).await.unwrap(), list);
        assert_eq!(node.get("k").await.unwrap().unwrap(), value);
    }
    fixture.any().set("k", "after").await.unwrap();
    assert_eq!(fixture.any().get("k").await, Ok(some("after")));
}
