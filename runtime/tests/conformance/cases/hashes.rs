//! `hset`, `hset_multiple`, `hget`, `hgetall`, `hexists`, `hdel`, `hlen`.

use headcount::Presence;

use crate::backend::Backend;
use crate::fixture::{Fixture, some, sorted};

cases![
    a_field_has_the_last_value_set,
    the_last_value_of_a_repeated_field_wins,
    a_hash_is_deleted_with_its_last_field,
    fields_and_values_are_binary_safe,
    integers_are_stored_as_decimal_strings,
];

async fn a_field_has_the_last_value_set<B: Backend>() {
    let fixture = Fixture::<B>::start().await;
    assert_eq!(
        (
            fixture.any().hget("h", "f").await,
            fixture.any().hexists("h", "f").await
        ),
        (Ok(None), Ok(false))
    );
    assert_eq!(fixture.any().hset("h", "f", "1").await, Ok(true));
    assert_eq!(fixture.any().hset("h", "f", "2").await, Ok(false));
    assert_eq!(fixture.any().hset("h", "g", "").await, Ok(true));
    assert_eq!(
        (
            fixture.any().hget("h", "f").await,
            fixture.any().hget("h", "g").await
        ),
        (Ok(some("2")), Ok(some("")))
    );
    assert_eq!(
        (
            fixture.any().hexists("h", "g").await,
            fixture.any().hexists("h", "x").await
        ),
        (Ok(true), Ok(false))
    );
    assert_eq!(
        (
            fixture.any().hlen("h").await,
            fixture.any().hget("h", "x").await
        ),
        (Ok(2), Ok(None))
    );
    let all = sorted(fixture.any().hgetall("h").await.unwrap());
    assert_eq!(all, [("f".into(), "2".into()), ("g".into(), "".into())]);
}

async fn the_last_value_of_a_repeated_field_wins<B: Backend>() {
    let fixture = Fixture::<B>::start().await;
    assert_eq!(
        fixture
            .any()
            .hset_multiple("twice", &[("f", "1"), ("f", "2")])
            .await,
        Ok(1)
    );
    assert_eq!(
        fixture.any().hgetall("twice").await.unwrap(),
        [("f".into(), "2".into())]
    );
    assert_eq!(
        fixture
            .any()
            .hset_multiple("h", &[("f", "1"), ("g", "2"), ("f", "3")])
            .await,
        Ok(2)
    );
    assert_eq!(
        fixture
            .any()
            .hset_multiple("h", &[("f", "4"), ("i", "5")])
            .await,
        Ok(1)
    );
    assert_eq!(fixture.any().hset_multiple("h", &[("f", "6")]).await, Ok(0));
    let all = sorted(fixture.any().hgetall("h").await.unwrap());
    assert_eq!(
        all,
        [
            ("f".into(), "6".into()),
            ("g".into(), "2".into()),
            ("i".into(), "5".into())
        ]
    );
}

async fn a_hash_is_deleted_with_its_last_field<B: Backend>() {
    let fixture = Fixture::<B>::start().await;
    assert_eq!(
        (
            fixture.any().hlen("h").await,
            fixture.any().hgetall("h").await
        ),
        (Ok(0), Ok(vec![]))
    );
    assert_eq!(fixture.any().hdel("h", "f").await, Ok(0));
    fixture
        .any()
        .hset_multiple("h", &[("f", "1"), ("g", "2"), ("i", "3")])
        .await
        .unwrap();
    assert_eq!(fixture.any().hdel("h", ["f", "f", "x"]).await, Ok(1));
    assert_eq!(fixture.any().hlen("h").await, Ok(2));
    assert_eq!(fixture.any().hdel("h", ["g", "i"]).await, Ok(2));
    assert_eq!(fixture.any().exists("h").await, Ok(0));
    assert_eq!(
        fixture.any().sadd("h", "now a set").await,
        Ok(1),
        "the key is free for any type"
    );
}

async fn fields_and_values_are_binary_safe<B: Backend>() {
    let fixture = Fixture::<B>::start().await;
    let fields = [&b""[..], b"\0", b"\xff\xfe", b"a:b", b"\r\n"];
    for field in fields {
        assert_eq!(fixture.any().hset(b"", field, field).await, Ok(true));
    }
    for field in fields {
        assert_eq!(
            fixture.any().hget(b"", field).await.unwrap().unwrap(),
            field
        );
    }
    assert_eq!(fixture.any().hdel(b"", fields).await, Ok(fields.len()));
}

async fn integers_are_stored_as_decimal_strings<B: Backend>() {
    let fixture = Fixture::<B>::start().await;
    assert_eq!(fixture.any().hset("room", "players", 5).await, Ok(true));
    assert_eq!(fixture.any().hget("room", "players").await, Ok(some("5")));
    assert_eq!(
        fixture.any().hset_multiple(7, &[(-1, u64::MAX)]).await,
        Ok(1)
    );
    assert_eq!(
        fixture.any().hgetall("7").await.unwrap(),
        [("-1".into(), "18446744073709551615".into())]
    );
    assert_eq!(fixture.any().sadd("levels", [1, 2]).await, Ok(2));
    assert_eq!(fixture.any().sismember("levels", "2").await, Ok(true));
}
