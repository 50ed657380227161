//! The stored type that distinguishes a sorted set from a hash of numbers.

use headcount::Presence as _;
use headcount::config::RespMode;

use super::*;

const WRITES: &str = r#"ZADD added 1 a -> :1
    ZINCRBY incremented 1 a -> "1"
    ZADD conditional NX 1 a -> :1
    HSET numbers a 1 -> :1
    ZADD reused 1 a -> :1
    DEL reused -> :1
    HINCRBY reused a 1 -> :1"#;

const TYPES: &str = r#"TYPE added -> +zset
    TYPE incremented -> +zset
    TYPE conditional -> +zset
    TYPE numbers -> +hash
    TYPE reused -> +hash
    SCAN 0 TYPE zset MATCH *[ds]ed COUNT 1000 -> *["0" *["added"]]
    DBSIZE -> :5"#;

#[test]
fn types_survive_a_failover_and_a_restart() {
    for mode in [RespMode::Local, RespMode::Primary] {
        let directory = tempfile::tempdir().unwrap();
        let start = |name, seed: Option<&Node>| {
            start_with(name, |config| {
                (config.resp.mode, config.data_dir) = (mode, Some(directory.path().into()));
                config.seeds.extend(seed.map(|it| it.me().addr.to_string()));
            })
        };
        let a = start("a", None);
        let b = start("b", Some(&a));
        assert_replies(&mut connect(&a), WRITES);
        for node in [a, b] {
            assert_replies(&mut connect(&node), TYPES);
            block_on(node.clone().leave());
            block_on(node.stopped());
        }
        assert_replies(&mut connect(&start("b", None)), TYPES);
    }
}

#[test]
fn the_types_of_deleted_and_expired_keys_are_removed() {
    let node = single_node();
    let mut client = connect(&node);
    let marks = || block_on(node.presence().scard("headcount:sorted-sets:1")).unwrap();
    for key in 0..=1000 {
        client.call(&format!("ZADD {key} 1 a"));
    }
    assert_eq!(marks(), 1001);
    for key in 0..1000 {
        client.call(
            &["DEL KEY", "ZREM KEY a", "PEXPIRE KEY 1"][key % 3].replace("KEY", &key.to_string()),
        );
    }
    until("one is left", || marks() == 1);
    assert_eq!(client.call("TYPE 1000"), "+zset");
}

#[test]
fn a_conditional_zadd_never_replaces_a_field_that_is_not_a_number() {
    assert_replies(
        &mut connect(&single_node()),
        r#"
        HSET scores ann many -> :1
        ZADD scores XX 1 ann -> -..
        ZADD scores XX 1.5 ann -> -..
        HGET scores ann -> "many"
        "#,
    );
}
