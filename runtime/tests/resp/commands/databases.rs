//! Databases 0 to 15.

use headcount::Presence as _;

use super::*;

fn primary_node() -> Node {
    start_with("a", |config| {
        config.resp.mode = headcount::config::RespMode::Primary;
    })
}

#[test]
fn each_database_has_its_own_keys_on_every_node() {
    let nodes = three_nodes();
    let mut client = connect(&nodes[0]);
    for number in 0..16 {
        let script = format!("SELECT {number} -> +OK\nINCRBY score {number} -> :{number}");
        assert_replies(&mut client, &script);
    }
    let mut reader = connect(&nodes[1]);
    for number in 0..16 {
        reader.call(&format!("SELECT {number}"));
        until("the key is replicated", || {
            reader.call("GET score") == format!("\"{number}\"")
        });
        assert_replies(
            &mut reader,
            r#"
            KEYS * -> *["score"]
            KEYS head* -> *[]
            SCAN 0 MATCH sc* COUNT 1000 -> *["0" *["score"]]
            RANDOMKEY -> "score"
            DBSIZE -> :1"#,
        );
    }
    let seen = block_on(nodes[1].presence().get("score")).unwrap();
    assert_eq!(seen.unwrap(), "0");
}

#[test]
fn flushdb_empties_one_database_and_flushall_all_of_them() {
    let node = single_node();
    assert_replies(
        &mut connect(&node),
        r##"
        MSET a 1 headcount:own 1 -> +OK
        SELECT 1 -> +OK
        MSET a 1 headcount:own 1 -> +OK
        SELECT 11 -> +OK
        SET a 1 EX 1000 -> +OK
        INFO keyspace -> "# Keyspace\r\ndb0:keys=1,expires=0,avg_ttl=0\r\ndb1:keys=2,expires=0,avg_ttl=0\r\ndb11:keys=1,expires=1,avg_ttl=0\r\n"
        SELECT 1 -> +OK
        FLUSHDB -> +OK
        INFO keyspace -> "# Keyspace\r\ndb0:keys=1,expires=0,avg_ttl=0\r\ndb11:keys=1,expires=1,avg_ttl=0\r\n"
        SELECT 0 -> +OK
        FLUSHDB -> +OK
        SET b 1 -> +OK
        INFO keyspace -> "# Keyspace\r\ndb0:keys=1,expires=0,avg_ttl=0\r\ndb11:keys=1,expires=1,avg_ttl=0\r\n"
        SELECT 5 -> +OK
        FLUSHALL -> +OK
        INFO keyspace -> "# Keyspace\r\n"
        RESET -> +RESET
        GET headcount:own -> "1""##,
    );
}

#[test]
fn replies_errors_and_limits_use_the_clients_key() {
    let node = start_with("a", |config| config.limits.max_key_bytes = 64);
    let mut client = connect(&node);
    assert_replies(
        &mut client,
        r#"
        SELECT 12 -> +OK
        RPUSH jobs a b c -> :3
        BLPOP none jobs 0 -> *["jobs" "a"]
        LMPOP 2 none jobs LEFT -> *["jobs" *["b"]]
        GET jobs -> -WRONGTYPE Operation against a key holding the wrong kind of value: "jobs" ..
        BLMPOP 0 2 none jobs LEFT -> *["jobs" *["c"]]"#,
    );
    assert_eq!(client.call(&format!("SET {} 1", "k".repeat(64))), "+OK");
    let error = client.call(&format!("SET {} 1", "k".repeat(65)));
    assert!(
        error.contains(" 65 ") && error.contains("max_key_bytes"),
        "{error}"
    );
    assert!(client.call("CLIENT INFO").contains(" db=12 "));
    client.call("RESET");
    assert!(client.call("CLIENT INFO").contains(" db=0 "));
    assert_replies(&mut client, "DBSIZE -> :0");
}

#[test]
fn a_blocked_pop_waits_for_its_own_database() {
    let node = single_node();
    let mut worker = connect(&node);
    worker.call("SELECT 2");
    worker.send_command("BLPOP jobs 0");
    until_blocked(&node, 1);
    assert_replies(
        &mut connect(&node),
        "RPUSH jobs zero -> :1\nSELECT 2 -> +OK\nRPUSH jobs two -> :1",
    );
    assert_eq!(worker.read_reply(), r#"*["jobs" "two"]"#);
}

#[test]
fn a_large_sorted_set_gets_its_index_in_its_database() {
    let node = single_node();
    let mut client = connect(&node);
    let members: Vec<String> = (0..100).map(|n| format!("{n} m{n}")).collect();
    for (number, read) in [
        (3, "ZRANK board m7 -> :7"),
        (
            4,
            "SELECT 0 -> +OK\nMULTI -> +OK\nSELECT 4 -> +QUEUED\nZRANK board m7 -> +QUEUED\nEXEC -> *[+OK :7]",
        ),
    ] {
        client.call(&format!("SELECT {number}"));
        client.call(&format!("ZADD board {}", members.join(" ")));
        assert_replies(&mut client, read);
        // Each index watches its hash.
        assert_eq!(node.stats().presence.watches, number - 2);
    }
}

#[test]
fn select_inside_multi_applies_to_the_later_commands_and_stays() {
    let first = primary_node();
    let second = start_with("b", |config| {
        config.resp.mode = headcount::config::RespMode::Primary;
        config.seeds = vec![first.me().addr.to_string()];
    });
    for node in [&single_node(), &first, &second] {
        let mut client = connect(node);
        assert_replies(
            &mut client,
            r#"
            MULTI -> +OK
            SET a zero -> +QUEUED
            SELECT 7 -> +QUEUED
            SET a seven -> +QUEUED
            EXEC -> *[+OK +OK +OK]
            GET a -> "seven"
            MULTI -> +OK
            SELECT 0 -> +QUEUED
            DISCARD -> +OK
            DEL n -> :..
            MULTI -> +OK
            INCR n -> +QUEUED
            EXPIRE n 1000 -> +QUEUED
            EXEC -> *[:1 :1]
            GET n -> "1""#,
        );
        assert!(client.call("CLIENT INFO").contains(" db=7 "));
        assert_replies(&mut client, "SELECT 0 -> +OK\nMGET a n -> *[\"zero\" $-1]");
    }
}

#[test]
fn watch_observes_the_key_of_the_selected_database() {
    let node = primary_node();
    let mut watcher = connect(&node);
    let mut writer = connect(&node);
    watcher.call("SELECT 1");
    for (number, outcome) in [(0, "*[+OK]"), (1, "*-1")] {
        assert_replies(&mut watcher, "WATCH gold -> +OK");
        assert_replies(
            &mut writer,
            &format!("SELECT {number} -> +OK\nSET gold 5 -> +OK"),
        );
        let script = format!("MULTI -> +OK\nSET done 1 -> +QUEUED\nEXEC -> {outcome}");
        assert_replies(&mut watcher, &script);
    }
}

/// Runs every command of the table in an empty database, while each argument is also a key of
/// database 0. A key that escapes changes that key, returns its value, or fails on its type.
#[test]
fn no_command_reaches_a_key_of_another_database() {
    const ARGUMENTS: &str = "a|a b|a 1|a b 1|a 1 1|a 0 -1|a b LEFT LEFT|a b LEFT LEFT 1|2 a b|\
        2 a b LEFT|2 a b MIN|1 2 a b LEFT|1 2 a b MIN|a 2 a b|a b 0 -1|a * b 1|STREAMS a b 0 0|\
        SET a 1|SADD a 1|a b 1 1";
    const EXCLUDED: &str = "auth client discard exec flushall hello move multi quit reset select";
    let node = primary_node();
    let mut owner = connect(&node);
    let mut client = connect(&node);
    client.call("SELECT 5");
    let mut names = owner
        .send_command("COMMAND LIST")
        .read_frame()
        .unwrap()
        .items();
    names.retain(|name| !EXCLUDED.split(' ').any(|it| it == name.clone().text()));
    for fill in ["SET", "RPUSH"] {
        owner.call("FLUSHALL");
        for key in ["a", "b"] {
            owner.call(&format!("{fill} {key} secret"));
        }
        let digest = node.digest();
        for name in names.iter().cloned().map(wire::Frame::text) {
            // No command blocks inside a transaction.
            let lines: Vec<String> = ARGUMENTS
                .split('|')
                .map(|args| format!("MULTI\r\n{name} {args}\r\nEXEC\r\nDEL a b 1 2\r\n"))
                .collect();
            client.send(lines.concat());
            for line in &lines {
                let replies = [(); 4].map(|()| client.read_reply()).concat();
                let leaks = ["secret", "WRONGTYPE", "headcount:db"];
                assert!(
                    !leaks.iter().any(|it| replies.contains(it)),
                    "{line}{replies}"
                );
            }
            client.call("FLUSHDB");
            // A key that has just expired stays in the digest until it is removed.
            until(&format!("nothing is left of {name}"), || {
                node.digest() == digest
            });
        }
    }
}

#[cfg(feature = "lua")]
#[test]
fn a_script_sees_the_clients_keys_and_its_select_ends_with_it() {
    let node = primary_node();
    let mut client = connect(&node);
    let script = "redis.call('set',KEYS[1],2);redis.call('select',3);\
                  redis.call('set',KEYS[1],3);return(KEYS[1])";
    assert_replies(
        &mut client,
        &format!("SELECT 2 -> +OK\nEVAL {script} 1 a -> \"a\"\nGET a -> \"2\""),
    );
    assert_replies(&mut client, "SELECT 3 -> +OK\nGET a -> \"3\"");
}

#[test]
fn move_and_copy_take_a_key_with_its_expiry_to_another_database() {
    let node = primary_node();
    assert_replies(
        &mut connect(&node),
        r#"
        SET a 1 EXAT 4000000000 -> +OK
        MOVE a 0 -> -ERR source and destination objects are the same
        MOVE a 16 -> -ERR DB index is out of range..
        MOVE none 3 -> :0
        MOVE a 3 -> :1
        EXISTS a -> :0
        SELECT 3 -> +OK
        EXPIRETIME a -> :4000000000
        COPY a a DB 0 -> :1
        MOVE a 0 -> :0
        SELECT 0 -> +OK
        GET a -> "1""#,
    );
}

#[test]
fn ephemeral_entries_are_in_the_selected_database() {
    assert_replies(
        &mut connect(&single_node()),
        "SELECT 2 -> +OK
        OWNED SADD s a b -> :2
        OWNED SREM s a -> :1
        SCARD s -> :1
        SELECT 0 -> +OK
        SCARD s -> :0",
    );
}
