//! What `MULTI` accepts and rejects.

use super::*;

#[test]
fn an_increment_and_its_expiry_are_atomic_on_any_home_node() {
    let nodes = three_nodes();
    for (node, sum) in nodes.iter().zip(1..) {
        let client = &mut connect(node);
        for count in ["HINCRBY ch:a f 1", "INCR rate"] {
            let key = count.split(' ').nth(1).unwrap();
            assert_replies(
                client,
                &format!(
                    "MULTI -> +OK\n{count} -> +QUEUED\nEXPIRE {key} 1000 -> +QUEUED\nEXEC -> \
                     *[:{sum} :1]"
                ),
            );
            until("it has the deadline", || {
                client.call(&format!("TTL {key}")).len() > 3
            });
        }
        assert_replies(
            client,
            &format!("MULTI -> +OK\nAPPEND alone x -> +QUEUED\nEXEC -> *[:{sum}]"),
        );
    }
}

#[test]
fn other_mixes_with_an_atomic_command_are_rejected_before_anything_runs() {
    let node = single_node();
    let mut client = connect(&node);
    for mix in [
        ["SET a 1", "INCR n"],
        ["INCR n", "EXPIRE other 5"],
        ["INCR n", "PEXPIRE n 1500"],
        ["INCR n", "EXPIRE n 5 NX"],
        ["SET a 1", "SET b 1 NX"],
        ["RPUSH l 1", "LPOP l"],
        ["ZADD z GT 1 m", "ZADD z 1 n"],
    ] {
        assert_replies(
            &mut client,
            &format!("MULTI -> +OK\n{} -> +QUEUED\n{} -> +QUEUED", mix[0], mix[1]),
        );
        assert_replies(
            &mut client,
            "EXEC -> -EXECABORT Transaction discarded because headcount executes this ..\nDBSIZE \
             -> :0",
        );
    }
    for refused in ["SUBSCRIBE a", "BLPOP a 0", "GET", "EVAL x 0"] {
        assert_replies(
            &mut client,
            &format!(
                "MULTI -> +OK\nSET a 1 -> +QUEUED\n{refused} -> -ERR ..\nEXEC -> -EXECABORT \
                 ..\nDBSIZE -> :0"
            ),
        );
    }
}

#[test]
fn no_reader_of_the_node_sees_half_a_transaction() {
    let node = single_node();
    let [mut writer, mut reader] = [connect(&node), connect(&node)];
    let presence = node.presence();
    let writing = std::thread::spawn(move || {
        for _ in 0..20 {
            writer.send(format!(
                "MULTI\r\nSET open 1\r\n{}DEL open\r\nEXEC\r\n",
                "SET pad 1\r\n".repeat(600)
            ));
            assert!(
                (0..604)
                    .map(|_| writer.read_reply())
                    .last()
                    .unwrap()
                    .ends_with("+OK :1]")
            );
        }
    });
    while !writing.is_finished() {
        assert_eq!(
            (
                reader.call("EXISTS open").as_str(),
                block_on(headcount::Presence::exists(&presence, "open"))
            ),
            (":0", Ok(0))
        );
    }
    writing.join().unwrap();
}
