//! The commands of primary mode, where a comparison with Redis does not reach: blocking, limits,
//! replication and the number of operations.

use headcount::Presence as _;
use headcount::config::RespMode;

use super::*;

fn start_primary(name: &str, change: impl FnOnce(&mut Config)) -> Node {
    start_with(name, |config| {
        config.resp.mode = RespMode::Primary;
        change(config);
    })
}

fn two_nodes() -> [Node; 2] {
    let a = start_primary("a", |_| {});
    let b = start_primary("b", |config| config.seeds = vec![a.me().addr.to_string()]);
    until("both are linked", || {
        a.linked().len() + b.linked().len() == 2
    });
    [a, b]
}

fn numbers(count: usize) -> String {
    let all: Vec<String> = (0..count).map(|number| number.to_string()).collect();
    all.join(" ")
}

#[test]
fn blocked_moves_and_sorted_pops_are_served_by_a_write_at_another_node() {
    let nodes = two_nodes();
    for [here, there] in [[&nodes[0], &nodes[1]], [&nodes[1], &nodes[0]]] {
        let mut waiter = connect(here);
        let mut writer = connect(there);
        for (command, write, reply) in [
            ("BLMOVE a b LEFT RIGHT 0", "RPUSH a x", r#""x""#),
            ("BRPOPLPUSH a b 0", "RENAME b a", r#""x""#),
            ("BZPOPMIN y z 0", "ZADD z 1 m 2 n", r#"*["z" "m" "1"]"#),
            ("BZPOPMAX y 0", "ZUNIONSTORE y 1 z", r#"*["y" "n" "2"]"#),
            ("BZMPOP 0 1 y MIN", "COPY z y", r#"*["y" *[*["n" "2"]]]"#),
        ] {
            waiter.send_command(command);
            until_blocked(here, 1);
            writer.call(write);
            assert_eq!(waiter.read_reply(), reply, "{command}");
        }
        assert_replies(
            &mut waiter,
            r#"
            LRANGE b 0 -1 -> *["x"]
            DEL a b y z -> :2
            BLMOVE a b LEFT LEFT 0.01 -> *-1
            BZPOPMIN z 0.01 -> *-1"#,
        );
    }
}

#[test]
#[ignore = "slow"]
fn a_move_that_a_limit_refuses_leaves_its_source_unchanged() {
    let node = start_primary("a", |_| {});
    let mut client = connect(&node);
    assert_replies(&mut client, "RPUSH list x -> :1\nSADD set x -> :1");
    let key = "k".repeat(headcount::config::Limits::default().max_key_bytes + 1);
    let value = "v".repeat(headcount::config::Limits::default().max_value_bytes + 1);
    for (command, limit) in [
        (format!("LMOVE list {key} LEFT LEFT"), "max_key_bytes"),
        (format!("SMOVE set {key} x"), "max_key_bytes"),
        (format!("RENAME list {key}"), "max_key_bytes"),
        (format!("COPY list {key}"), "max_key_bytes"),
        (format!("ZUNIONSTORE {key} 1 set"), "max_key_bytes"),
        (format!("MSETNX new 1 other {value}"), "max_value_bytes"),
        (format!("LSET list 0 {value}"), "max_value_bytes"),
        (format!("SETBIT {key} 0 1"), "max_key_bytes"),
        (
            format!("SETBIT new {} 1", (value.len() - 1) * 8),
            "max_value_bytes",
        ),
        (
            "BITFIELD new SET u8 0 1 SET u8 4294967295 1".to_owned(),
            "max_value_bytes",
        ),
        (format!("LINSERT list BEFORE x {value}"), "max_value_bytes"),
    ] {
        let reply = client.call(&command);
        assert!(reply.contains(limit), "{reply}");
        assert_replies(
            &mut client,
            "LRANGE list 0 -1 -> *[\"x\"]\nSCARD set -> :1\nDBSIZE -> :2",
        );
    }
}

#[test]
fn a_renamed_key_of_each_type_reaches_other_nodes_with_its_expiry() {
    let nodes = two_nodes();
    let mut client = connect(&nodes[1]);
    // Together, the values need several operations.
    let large = |number: usize| format!("{number}{}", "x".repeat(400_000));
    for number in 0..4 {
        let value = large(number);
        client.call(&format!("RPUSH list {value}"));
        client.call(&format!("SADD set {value}"));
        client.call(&format!("HSET hash {number} {value}"));
    }
    client.call("INCRBY string 7");
    for key in ["list", "set", "hash", "string"] {
        assert_replies(
            &mut client,
            &format!(
                "PEXPIREAT {key} 4000000000123 -> :1
                SADD new-{key} old -> :1
                RENAME {key} new-{key} -> +OK
                EXISTS {key} -> :0
                PEXPIRETIME new-{key} -> :4000000000123"
            ),
        );
    }
    for node in &nodes {
        let presence = node.presence();
        until("the last key has arrived", || {
            block_on(presence.get("new-string"))
                .is_ok_and(|value| value.is_some_and(|it| it == "7"))
        });
        let list = block_on(presence.lrange("new-list", 0, -1)).unwrap();
        assert!(list == (0..4).map(large).collect::<Vec<_>>(), "it differs");
        assert_eq!(block_on(presence.scard("new-set")).unwrap(), 4);
        assert_eq!(block_on(presence.hlen("new-hash")).unwrap(), 4);
    }
}

#[test]
fn a_bit_field_keeps_its_expiry_and_cannot_change_an_ephemeral_value() {
    let nodes = two_nodes();
    let [mut a, mut b] = nodes.each_ref().map(connect);
    assert_replies(
        &mut a,
        "SET bits @ EXAT 4000000000 -> +OK\nSETBIT bits 7 1 -> :0",
    );
    assert_replies(
        &mut b,
        "BITFIELD bits INCRBY u8 0 1 -> *[:66]\nGET bits -> \"B\"\nEXPIRETIME bits -> :4000000000",
    );
    assert_eq!(a.call("OWNED SET seat taken"), "+OK");
    let refusal = a.call("SETBIT seat 0 1");
    assert!(refusal.contains("ephemeral"), "{refusal}");
}

#[test]
fn setting_every_element_of_a_list_takes_a_linear_number_of_operations() {
    let node = start_primary("a", |_| {});
    let mut client = connect(&node);
    client.call(&format!("RPUSH list {}", numbers(200)));
    let before = node.stats().presence.local_ops;
    for index in 0..200 {
        assert_eq!(client.call(&format!("LSET list {index} x{index}")), "+OK");
    }
    let operations = node.stats().presence.local_ops - before;
    assert!((400..=810).contains(&operations), "{operations}");
    let list = block_on(node.presence().lrange("list", 0, -1)).unwrap();
    assert!(
        list == (0..200).map(|n| format!("x{n}")).collect::<Vec<_>>(),
        "it differs"
    );
}

#[test]
fn a_list_of_one_element_keeps_its_expiry_when_it_is_set_or_rotated() {
    assert_replies(
        &mut connect(&start_primary("a", |_| {})),
        r#"
        RPUSH list a -> :1
        EXPIREAT list 4000000000 -> :1
        LSET list 0 b -> +OK
        RPOPLPUSH list list -> "b"
        EXPIRETIME list -> :4000000000"#,
    );
}

#[test]
fn floats_are_added_exactly_to_17_decimal_places() {
    assert_replies(
        &mut connect(&start_primary("a", |_| {})),
        r#"
        INCRBYFLOAT a 0.1 -> "0.1"
        INCRBYFLOAT a 2e-1 -> "0.3"
        INCRBYFLOAT a -.30000000000000001 -> "-0.00000000000000001"
        INCRBYFLOAT a 1e-18 -> "-0.00000000000000001"
        INCRBYFLOAT a 1e-17 -> "0"
        INCRBYFLOAT a 9007199254740993 -> "9007199254740993"
        INCR a -> :9007199254740994
        HINCRBYFLOAT h f 1e21 -> "1000000000000000000000"
        HINCRBYFLOAT h f 1e21 -> "2000000000000000000000"
        SET a 1.7e308 -> +OK
        INCRBYFLOAT a 1.7e308 -> -ERR increment would produce NaN or Infinity
        GET a -> "1.7e308""#,
    );
}

#[test]
fn type_tells_a_sorted_set_from_a_hash_of_numbers() {
    let node = start_primary("a", |_| {});
    block_on(node.presence().hset("names", "ada", "Ada")).unwrap();
    assert_replies(
        &mut connect(&node),
        "
        ZADD scores 1 ada -> :1
        TYPE scores -> +zset
        TYPE names -> +hash
        HSET counts ada 1 -> :1
        RENAME counts totals -> +OK
        TYPE totals -> +hash
        RENAME scores totals -> +OK
        TYPE totals -> +zset
        HINCRBY counts ada 1 -> :1
        TYPE counts -> +hash
        DEL counts -> :1
        ZINCRBY counts 1 ada -> \"1\"
        TYPE counts -> +zset",
    );
}

#[test]
fn pops_with_a_count_are_not_limited_by_max_arguments() {
    let count = 10_000;
    let node = start_primary("a", |config| config.limits.max_arguments = count);
    let mut client = connect(&node);
    client.call(&format!("SADD set {}", numbers(count)));
    client.call("SADD set one-more");
    client.call("ZUNIONSTORE sorted 1 set");
    for command in ["SPOP set 99999", "ZPOPMIN sorted 99999"] {
        let popped = client.send_command(command).read_frame().unwrap().items();
        assert!(popped.len() > count, "{command}");
    }
    assert_eq!(client.call("DBSIZE"), ":0");
}
