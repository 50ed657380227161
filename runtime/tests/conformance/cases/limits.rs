//! Limits: at each bound and one beyond it, and empty argument lists.

use headcount::config::Limits;
use headcount::{Error, Presence};

use crate::backend::Backend;
use crate::fixture::{Fixture, TIMEOUT, some};

cases![
    a_key_at_the_limit_is_accepted_and_a_longer_one_refused,
    a_value_at_the_limit_is_accepted_and_a_longer_one_refused,
    the_number_of_arguments_is_limited,
    the_total_size_of_a_command_is_limited,
    topics_messages_and_subscriptions_are_limited,
    commands_without_values_have_the_wrong_arity,
    blocked_pops_are_limited,
    above_the_memory_limit_only_writes_that_add_data_are_refused,
];

fn small_limits() -> Limits {
    let mut limits = Limits::default();
    (limits.max_key_bytes, limits.max_value_bytes) = (3, 4);
    (limits.max_arguments, limits.max_command_bytes) = (4, 8);
    (
        limits.max_topic_bytes,
        limits.max_message_bytes,
        limits.max_subscriptions,
    ) = (4, 4, 2);
    limits
}

/// Asserts that each command fails with `Error::TooLarge`.
macro_rules! too_large {
    ($fixture:ident, $what:literal, $bytes:literal, $name:literal, $($command:ident($($arg:expr),*)),+ $(,)?) => {$(
        let refused = $fixture.any().$command($($arg),*).await.unwrap_err();
        let limit = match $name { "max_key_bytes" => 3, "max_command_bytes" => 8, _ => 4 };
        let expected = Error::TooLarge { what: $what, bytes: $bytes, limit, name: $name };
        assert_eq!(refused, expected, "{}", stringify!($command));
    )+};
}

async fn a_key_at_the_limit_is_accepted_and_a_longer_one_refused<B: Backend>() {
    let fixture = Fixture::<B>::with_limits(small_limits()).await;
    assert_eq!(fixture.any().set("123", "v").await, Ok(()));
    assert_eq!(fixture.any().get("123").await, Ok(some("v")));
    too_large!(
        fixture,
        "key",
        4,
        "max_key_bytes",
        set("1234", "v"),
        setex("1234", "v", 1),
        incr("1234")
    );
    too_large!(
        fixture,
        "key",
        4,
        "max_key_bytes",
        sadd("1234", "m"),
        hset("1234", "f", "v"),
        rpush("1234", "e")
    );
    too_large!(
        fixture,
        "key",
        4,
        "max_key_bytes",
        hset_multiple("1234", &[("f", "v")]),
        hincrby("1234", "f", 1)
    );
    too_large!(
        fixture,
        "key",
        4,
        "max_key_bytes",
        lpush("1234", "e"),
        lpop("1234"),
        rpop("1234")
    );
    too_large!(
        fixture,
        "key",
        4,
        "max_key_bytes",
        set_nx("1234", "v"),
        set_nx_ex("1234", "v", 1),
        getset("1234", "v")
    );
    too_large!(
        fixture,
        "key",
        4,
        "max_key_bytes",
        compare_and_set("1234", None, None)
    );
    too_large!(
        fixture,
        "key",
        4,
        "max_key_bytes",
        compare_and_set_ex("1234", None, "v", 1),
        hincrbyex("1234", "f", 1, 1)
    );
    too_large!(
        fixture,
        "key",
        4,
        "max_key_bytes",
        brpop("1234", TIMEOUT),
        blpop(["k", "1234"], TIMEOUT)
    );
    let [fits, long] = [64 << 10, (64 << 10) + 1].map(|bytes| "f".repeat(bytes));
    let refused = [
        fixture.any().hincrby("h", &*long, 1).await,
        fixture.any().hincrbyex("h", &*long, 1, 1).await,
    ];
    let (limit, name) = (64 << 10, "MAX_COUNTED_FIELD_BYTES");
    let expected = Error::TooLarge {
        what: "counter's field",
        bytes: long.len(),
        limit,
        name,
    };
    assert_eq!(refused, [Err(expected.clone()), Err(expected)]);
    assert_eq!(fixture.any().hincrby("c", &*fits, 1).await, Ok(1));
    assert_eq!(
        fixture.any().get("1234").await,
        Ok(None),
        "a read of an overlong key finds nothing"
    );
    assert_eq!(fixture.any().exists("h").await, Ok(0));
}

async fn a_value_at_the_limit_is_accepted_and_a_longer_one_refused<B: Backend>() {
    let fixture = Fixture::<B>::with_limits(small_limits()).await;
    assert_eq!(fixture.any().set("k", "1234").await, Ok(()));
    assert_eq!(fixture.any().hset("h", "1234", "1234").await, Ok(true));
    too_large!(
        fixture,
        "value",
        5,
        "max_value_bytes",
        set("k", "12345"),
        setex("k", "12345", 1),
        set_nx("n", "12345")
    );
    too_large!(
        fixture,
        "value",
        5,
        "max_value_bytes",
        sadd("s", "12345"),
        sadd("s", ["1", "12345"]),
        srem("s", "12345")
    );
    too_large!(
        fixture,
        "value",
        5,
        "max_value_bytes",
        hset("h", "f", "12345"),
        hset("h", "12345", "v"),
        hdel("h", "12345")
    );
    too_large!(
        fixture,
        "value",
        5,
        "max_value_bytes",
        rpush("l", "12345"),
        lpush("l", ["1", "12345"])
    );
    too_large!(
        fixture,
        "value",
        5,
        "max_value_bytes",
        getset("k", "12345"),
        set_nx_ex("n", "12345", 1)
    );
    too_large!(
        fixture,
        "value",
        5,
        "max_value_bytes",
        compare_and_set("k", Some(b"1234"), Some(b"12345"))
    );
    too_large!(
        fixture,
        "value",
        5,
        "max_value_bytes",
        compare_and_set_ex("k", Some(b"1234"), "12345", 1)
    );
    assert_eq!(
        fixture.any().get("k").await,
        Ok(some("1234")),
        "the value is unchanged"
    );
    assert_eq!(fixture.any().exists(["s", "l", "n"]).await, Ok(0));
}

async fn the_number_of_arguments_is_limited<B: Backend>() {
    let fixture = Fixture::<B>::with_limits(small_limits()).await;
    assert_eq!(fixture.any().sadd("s", ["1", "2", "3", "4"]).await, Ok(4));
    assert_eq!(
        fixture
            .any()
            .hset_multiple("h", &[("f", "1"), ("g", "2")])
            .await,
        Ok(2)
    );
    let too_many = |count| Error::TooMany {
        what: "arguments",
        count,
        limit: 4,
        name: "max_arguments",
    };
    let five = ["1", "2", "3", "4", "5"];
    assert_eq!(fixture.any().sadd("s", five).await, Err(too_many(5)));
    assert_eq!(fixture.any().srem("s", five).await, Err(too_many(5)));
    assert_eq!(fixture.any().sinter(five).await, Err(too_many(5)));
    assert_eq!(fixture.any().rpush("l", five).await, Err(too_many(5)));
    assert_eq!(fixture.any().lpush("l", five).await, Err(too_many(5)));
    assert_eq!(fixture.any().hdel("h", five).await, Err(too_many(5)));
    assert_eq!(fixture.any().exists(five).await, Err(too_many(5)));
    assert_eq!(fixture.any().del(five).await, Err(too_many(5)));
    assert_eq!(fixture.any().brpop(five, TIMEOUT).await, Err(too_many(5)));
    assert_eq!(
        fixture
            .any()
            .hset_multiple("h", &[("f", "1"), ("g", "2"), ("i", "3")])
            .await,
        Err(too_many(6))
    );
    assert_eq!(
        (
            fixture.any().scard("s").await,
            fixture.any().exists("l").await
        ),
        (Ok(4), Ok(0))
    );
}

async fn the_total_size_of_a_command_is_limited<B: Backend>() {
    let fixture = Fixture::<B>::with_limits(small_limits()).await;
    assert_eq!(fixture.any().sadd("s", ["1234", "5678"]).await, Ok(2));
    too_large!(
        fixture,
        "command",
        9,
        "max_command_bytes",
        sadd("s", ["1234", "1234", "1"]),
        srem("s", ["1234", "1234", "1"])
    );
    too_large!(
        fixture,
        "command",
        9,
        "max_command_bytes",
        rpush("l", ["1234", "1234", "1"]),
        lpush("l", ["1234", "1234", "1"])
    );
    too_large!(
        fixture,
        "command",
        9,
        "max_command_bytes",
        hset_multiple("h", &[("1234", "12"), ("1", "12")])
    );
    assert_eq!(
        (
            fixture.any().scard("s").await,
            fixture.any().exists(["l", "h"]).await
        ),
        (Ok(2), Ok(0))
    );
}

async fn topics_messages_and_subscriptions_are_limited<B: Backend>() {
    let fixture = Fixture::<B>::with_limits(small_limits()).await;
    let presence = fixture.any();
    let first = presence.subscribe("1234").await.unwrap();
    let _second = presence.psubscribe("1234").await.unwrap();
    let too_many = Error::TooMany {
        what: "subscriptions",
        count: 3,
        limit: 2,
        name: "max_subscriptions",
    };
    assert_eq!(presence.subscribe("u").await.unwrap_err(), too_many);
    assert_eq!(presence.psubscribe("u").await.unwrap_err(), too_many);
    drop(first);
    assert!(presence.subscribe("u").await.is_ok(), "there is room again");
    assert!(fixture.any().publish("1234", "1234").await.is_ok());
    too_large!(
        fixture,
        "topic",
        5,
        "max_topic_bytes",
        subscribe("12345"),
        psubscribe("12345"),
        publish("12345", "m")
    );
    too_large!(
        fixture,
        "topic",
        5,
        "max_topic_bytes",
        channels(Some("12345"))
    );
    too_large!(
        fixture,
        "message",
        5,
        "max_message_bytes",
        publish("1234", "12345")
    );
}

async fn commands_without_values_have_the_wrong_arity<B: Backend>() {
    let fixture = Fixture::<B>::start().await;
    let none = Vec::<String>::new;
    let refused = |command: &str| Error::WrongArity {
        command: command.into(),
    };
    assert_eq!(fixture.any().sadd("s", none()).await, Err(refused("sadd")));
    assert_eq!(fixture.any().srem("s", none()).await, Err(refused("srem")));
    assert_eq!(fixture.any().sinter(none()).await, Err(refused("sinter")));
    assert_eq!(
        fixture.any().hset_multiple("h", &[("", ""); 0]).await,
        Err(refused("hset"))
    );
    assert_eq!(fixture.any().hdel("h", none()).await, Err(refused("hdel")));
    assert_eq!(
        fixture.any().rpush("l", none()).await,
        Err(refused("rpush"))
    );
    assert_eq!(
        fixture.any().lpush("l", none()).await,
        Err(refused("lpush"))
    );
    assert_eq!(fixture.any().exists(none()).await, Err(refused("exists")));
    assert_eq!(fixture.any().del(none()).await, Err(refused("del")));
}

async fn blocked_pops_are_limited<B: Backend>() {
    let mut limits = Limits::default();
    limits.max_blocked_pops = 0;
    let fixture = Fixture::<B>::with_limits(limits).await;
    let refused = Error::TooMany {
        what: "blocked pops",
        count: 1,
        limit: 0,
        name: "max_blocked_pops",
    };
    assert_eq!(
        fixture.any().brpop("l", TIMEOUT).await,
        Err(refused.clone())
    );
    assert_eq!(fixture.any().blpop("l", TIMEOUT).await, Err(refused));
}

async fn above_the_memory_limit_only_writes_that_add_data_are_refused<B: Backend>() {
    let mut limits = Limits::default();
    limits.max_memory_bytes = 1 << 20;
    let fixture = Fixture::<B>::with_limits(limits).await;
    if !B::BEHAVIOUR.limits_memory {
        return; // Redis enforces its own limit, which `redis/faults.rs` tests.
    }
    let members: Vec<String> = (0..10_000).map(|n| format!("{n:0150}")).collect();
    fixture.any().set("k", "v").await.unwrap();
    fixture.any().rpush("l", ["a", "b"]).await.unwrap();
    fixture.any().sadd("s", &members).await.unwrap();
    let assert_out_of_memory = |outcome: Result<(), Error>| {
        assert!(matches!(
            outcome,
            Err(Error::OutOfMemory {
                limit: 1_048_576,
                ..
            })
        ));
    };
    assert_out_of_memory(fixture.any().set("k", "w").await);
    assert_out_of_memory(fixture.any().sadd("t", "m").await.map(drop));
    assert_out_of_memory(fixture.any().hset("h", "f", "v").await.map(drop));
    assert_out_of_memory(fixture.any().rpush("l", "c").await.map(drop));
    assert_out_of_memory(fixture.any().incr("n").await.map(drop));
    assert_out_of_memory(fixture.any().set_nx("n", "v").await.map(drop));
    assert_out_of_memory(fixture.any().atomic().incr("n").await.map(drop));
    assert_eq!(fixture.any().get("k").await, Ok(some("v")));
    assert_eq!(fixture.any().lpop("l").await, Ok(some("a")));
    assert_eq!(fixture.any().expire("k", 100).await, Ok(true));
    assert_eq!(fixture.any().del("s").await, Ok(1));
    assert_eq!(
        fixture.any().set("k", "w").await,
        Ok(()),
        "there is room again"
    );
}
