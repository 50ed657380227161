//! The crate `redis`, as its own documentation uses it.

use std::collections::BTreeMap;

use redis::{Commands as _, ExistenceCheck, SetExpiry, SetOptions};

use super::*;

#[test]
fn the_crate_redis_works_over_both_versions_of_the_protocol() -> redis::RedisResult<()> {
    let node = start_with("a", |config| {
        config.resp.users = vec!["web:secret".to_owned()];
    });
    for protocol in ["resp2", "resp3"] {
        let client = redis::Client::open(format!(
            "redis://web:secret@{}/0?protocol={protocol}",
            node.resp_address().unwrap()
        ))?;
        let (mut redis, mut listening) = (client.get_connection()?, client.get_connection()?);
        let () = redis.flushall()?;
        let lock = || {
            SetOptions::default()
                .conditional_set(ExistenceCheck::NX)
                .with_expiration(SetExpiry::PX(600_001))
        };
        assert!(redis.set_options::<_, _, bool>(b"\xff\0", b"\r\n", lock())?);
        assert!(!redis.set_options::<_, _, bool>(b"\xff\0", "other", lock())?);
        let mut both = redis::pipe();
        both.atomic()
            .hset("h", "f", 1)
            .ignore()
            .zadd("z", "ann", 3.0)
            .ignore()
            .hgetall("h")
            .zrange_withscores("z", 0, -1);
        let (hash, best): (BTreeMap<String, i64>, Vec<(String, f64)>) = both.query(&mut redis)?;
        assert_eq!(
            (hash, best),
            ([("f".to_owned(), 1)].into(), vec![("ann".to_owned(), 3.0)])
        );
        assert_eq!(redis.scan::<Vec<u8>>()?.count(), 3);
        assert_eq!(
            redis.blpop::<_, Option<(String, String)>>("none", 0.01)?,
            None
        );
        let mut subscriber = listening.as_pubsub();
        subscriber.psubscribe(format!("{protocol}:*"))?;
        assert_eq!(
            redis.publish::<_, _, u32>(format!("{protocol}:1"), b"\0\xff")?,
            1
        );
        assert_eq!(subscriber.get_message()?.get_payload_bytes(), b"\0\xff");
    }
    Ok(())
}
