//! `sadd`, `srem`, `smembers`, `sismember`, `scard`, `sinter`.

use headcount::Presence;

use crate::backend::Backend;
use crate::fixture::{Fixture, sorted};

cases![
    sadd_and_srem_return_the_number_of_changed_members,
    a_set_has_unique_members_and_is_deleted_with_the_last,
    sinter_returns_common_members_and_treats_a_missing_set_as_empty,
    members_are_binary_safe,
    a_large_set_keeps_all_members,
];

async fn sadd_and_srem_return_the_number_of_changed_members<B: Backend>() {
    let fixture = Fixture::<B>::start().await;
    assert_eq!(fixture.any().srem("s", "a").await, Ok(0));
    assert_eq!(fixture.any().sadd("s", ["a", "b", "a"]).await, Ok(2));
    assert_eq!(fixture.any().sadd("s", "c").await, Ok(1));
    assert_eq!(fixture.any().sadd("s", ["a", "b", "d"]).await, Ok(1));
    assert_eq!(fixture.any().sadd("s", "a").await, Ok(0));
    assert_eq!(fixture.any().scard("s").await, Ok(4));
    assert_eq!(fixture.any().srem("s", ["a", "x", "a"]).await, Ok(1));
    assert_eq!(fixture.any().srem("s", "a").await, Ok(0));
    assert_eq!(
        sorted(fixture.any().smembers("s").await.unwrap()),
        ["b", "c", "d"]
    );
    assert_eq!(
        (
            fixture.any().sismember("s", "b").await,
            fixture.any().sismember("s", "a").await
        ),
        (Ok(true), Ok(false))
    );
}

async fn a_set_has_unique_members_and_is_deleted_with_the_last<B: Backend>() {
    let fixture = Fixture::<B>::start().await;
    assert_eq!(fixture.any().smembers("s").await.unwrap().len(), 0);
    assert_eq!(
        (
            fixture.any().scard("s").await,
            fixture.any().sismember("s", "a").await
        ),
        (Ok(0), Ok(false))
    );
    for _ in 0..5 {
        fixture.any().sadd("s", ["a", "b"]).await.unwrap();
    }
    assert_eq!(
        sorted(fixture.any().smembers("s").await.unwrap()),
        ["a", "b"]
    );
    assert_eq!(fixture.any().srem("s", ["a", "b"]).await, Ok(2));
    assert_eq!(fixture.any().exists("s").await, Ok(0));
    assert_eq!(
        fixture.any().rpush("s", "now a list").await,
        Ok(1),
        "the key is free for any type"
    );
}

async fn sinter_returns_common_members_and_treats_a_missing_set_as_empty<B: Backend>() {
    let fixture = Fixture::<B>::start().await;
    fixture.any().sadd("s", ["1", "2", "3", "4"]).await.unwrap();
    fixture.any().sadd("t", ["2", "3", "4", "5"]).await.unwrap();
    fixture.any().sadd("u", ["4", "3", "6"]).await.unwrap();
    assert_eq!(
        sorted(fixture.any().sinter(["s", "t", "u"]).await.unwrap()),
        ["3", "4"]
    );
    assert_eq!(
        sorted(fixture.any().sinter("t").await.unwrap()),
        ["2", "3", "4", "5"]
    );
    assert_eq!(
        sorted(fixture.any().sinter(["u", "u"]).await.unwrap()),
        ["3", "4", "6"]
    );
    assert_eq!(
        fixture.any().sinter(["s", "missing", "u"]).await,
        Ok(vec![])
    );
    assert_eq!(fixture.any().sinter("missing").await, Ok(vec![]));
}

async fn members_are_binary_safe<B: Backend>() {
    let fixture = Fixture::<B>::start().await;
    let members = [&b""[..], b"\0", b"\0\0", b"\xff", b"\r\n", b"1", b"01"];
    assert_eq!(
        fixture.any().sadd(b"\0\xff", members).await,
        Ok(members.len())
    );
    assert_eq!(
        sorted(fixture.any().smembers(b"\0\xff").await.unwrap()),
        sorted(members)
    );
    for member in members {
        assert_eq!(fixture.any().sismember(b"\0\xff", member).await, Ok(true));
        assert_eq!(fixture.any().srem(b"\0\xff", member).await, Ok(1));
        assert_eq!(fixture.any().sismember(b"\0\xff", member).await, Ok(false));
    }
}

async fn a_large_set_keeps_all_members<B: Backend>() {
    let fixture = Fixture::<B>::start().await;
    let members: Vec<String> = (0..10_000).map(|n| format!("{n:05}")).collect();
    assert_eq!(fixture.any().sadd("s", &members).await, Ok(10_000));
    assert_eq!(fixture.any().scard("s").await, Ok(10_000));
    assert_eq!(sorted(fixture.any().smembers("s").await.unwrap()), members);
    assert_eq!(fixture.any().srem("s", &members[..9_999]).await, Ok(9_999));
    assert_eq!(fixture.any().smembers("s").await.unwrap(), ["09999"]);
}
