//! Commands on keys of the wrong type.

use headcount::presence::Type;
use headcount::{Error, Presence};

use crate::backend::Backend;
use crate::fixture::{Fixture, TIMEOUT, some};

cases![
    commands_for_strings_refuse_other_types,
    commands_for_sets_refuse_other_types,
    commands_for_hashes_refuse_other_types,
    commands_for_lists_refuse_other_types,
];

const KEYS_BY_TYPE: [(&str, Type); 4] = [
    ("string", Type::String),
    ("set", Type::Set),
    ("hash", Type::Hash),
    ("list", Type::List),
];

/// A fixture with one key of each type.
async fn populated<B: Backend>() -> Fixture<B> {
    let fixture = Fixture::<B>::start().await;
    fixture.any().set("string", "1").await.unwrap();
    fixture.any().sadd("set", "1").await.unwrap();
    fixture.any().hset("hash", "f", "1").await.unwrap();
    fixture.any().rpush("list", "1").await.unwrap();
    fixture
}

async fn assert_unchanged<B: Backend>(fixture: &Fixture<B>) {
    assert_eq!(fixture.any().get("string").await, Ok(some("1")));
    assert_eq!(fixture.any().smembers("set").await.unwrap(), ["1"]);
    assert_eq!(
        fixture.any().hgetall("hash").await.unwrap(),
        [("f".into(), "1".into())]
    );
    assert_eq!(fixture.any().lrange("list", 0, -1).await.unwrap(), ["1"]);
}

/// Asserts that each command fails on a key of every other type, with an error that names both
/// types.
macro_rules! refused {
    ($fixture:ident, $needed:expr, $key:ident, $($command:ident($($arg:expr),*)),+ $(,)?) => {
        for ($key, found) in KEYS_BY_TYPE.into_iter().filter(|(_, found)| *found != $needed) {
            let wrong = Error::WrongType { key: $key.into(), found, needed: $needed };
            $(
                let refused = $fixture.any().$command($($arg),*).await.unwrap_err();
                assert_eq!(refused, wrong, "{} on a {found}", stringify!($command));
            )+
        }
        assert_unchanged(&$fixture).await;
    };
}

async fn commands_for_strings_refuse_other_types<B: Backend>() {
    let fixture = populated::<B>().await;
    refused!(
        fixture,
        Type::String,
        key,
        get(key),
        incr(key),
        decr(key),
        incrby(key, 5)
    );
    refused!(
        fixture,
        Type::String,
        key,
        getset(key, "v"),
        compare_and_set(key, None, None)
    );
    refused!(
        fixture,
        Type::String,
        key,
        compare_and_set(key, Some(b"1"), Some(b"v"))
    );
    refused!(
        fixture,
        Type::String,
        key,
        compare_and_set_ex(key, None, "v", 100)
    );
    for key in ["set", "hash", "list"] {
        assert!(matches!(
            fixture.any().owned().incr(key).await,
            Err(Error::WrongType { .. })
        ));
        assert!(matches!(
            fixture.any().atomic().incr(key).await,
            Err(Error::WrongType { .. })
        ));
    }
}

async fn commands_for_sets_refuse_other_types<B: Backend>() {
    let fixture = populated::<B>().await;
    refused!(
        fixture,
        Type::Set,
        key,
        sadd(key, "m"),
        srem(key, "1"),
        smembers(key),
        sismember(key, "1"),
        scard(key)
    );
    refused!(
        fixture,
        Type::Set,
        key,
        sinter(key),
        sinter(["set", key]),
        sinter([key, "set"]),
        sinter(["missing", key])
    );
    assert!(matches!(
        fixture.any().owned().sadd("hash", "m").await,
        Err(Error::WrongType { .. })
    ));
}

async fn commands_for_hashes_refuse_other_types<B: Backend>() {
    let fixture = populated::<B>().await;
    refused!(
        fixture,
        Type::Hash,
        key,
        hset(key, "f", "v"),
        hset_multiple(key, &[("f", "v"), ("g", "w")]),
        hget(key, "f")
    );
    refused!(
        fixture,
        Type::Hash,
        key,
        hgetall(key),
        hexists(key, "f"),
        hdel(key, "f"),
        hlen(key)
    );
    refused!(
        fixture,
        Type::Hash,
        key,
        hincrby(key, "f", 1),
        hincrbyex(key, "f", 1, 100),
        hincrbyex(key, "f", 1, 0)
    );
    assert!(matches!(
        fixture.any().owned().hset("set", "f", "v").await,
        Err(Error::WrongType { .. })
    ));
}

async fn commands_for_lists_refuse_other_types<B: Backend>() {
    let fixture = populated::<B>().await;
    refused!(
        fixture,
        Type::List,
        key,
        rpush(key, "e"),
        lpush(key, "e"),
        rpop(key),
        lpop(key),
        llen(key)
    );
    refused!(
        fixture,
        Type::List,
        key,
        lrange(key, 0, -1),
        brpop(key, TIMEOUT),
        blpop(["missing", key], TIMEOUT)
    );
}
