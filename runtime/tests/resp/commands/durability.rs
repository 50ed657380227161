//! Commands with which a client confirms that its writes are replicated or on disk.

use std::fs;
use std::path::Path;

use super::*;

/// Makes every write of the node `name` fail, until the returned directory is removed.
fn break_disk(data_dir: &Path, name: &str) -> std::path::PathBuf {
    let obstacle = data_dir.join(name).join("data.next");
    fs::create_dir(&obstacle).unwrap();
    fs::remove_file(data_dir.join(name).join("data")).unwrap();
    obstacle
}

#[test]
fn info_shows_a_failing_disk_until_it_has_recovered() {
    let data_dir = tempfile::tempdir().unwrap();
    let node = start_with("a", |config| config.data_dir = Some(data_dir.path().into()));
    let mut client = connect(&node);
    let shows = |status: &str| {
        let info = connect(&node).call("INFO persistence");
        info.contains(&format!(
            "aof_last_write_status:{status}\\r\\naof_last_bgrewrite_status:{status}"
        ))
    };
    until("the disk works", || shows("ok"));
    let obstacle = break_disk(data_dir.path(), "a");
    assert_replies(&mut client, "SET a 1 -> +OK\nSAVE -> -ERR ..");
    assert!(shows("err"));
    fs::remove_dir(obstacle).unwrap();
    until("the disk works again", || shows("ok"));
}

#[test]
fn after_wait_the_other_nodes_have_the_writes_also_those_of_a_home() {
    let nodes = three_nodes();
    let [mut writer, b, c] = nodes.each_ref().map(connect);
    let mut readers = [b, c];
    for key in 0..30 {
        for write in [format!("SET s{key} 1"), format!("INCR n{key}")] {
            writer.call(&write);
            assert_eq!(writer.call("WAIT 2 0"), ":2");
            for reader in &mut readers {
                assert_eq!(
                    reader.call(&format!("GET {}", write.split(' ').nth(1).unwrap())),
                    "\"1\"",
                    "{write}"
                );
            }
        }
    }
    // `WAIT` covers all of the node's operations, so one that it writes in the background lowers
    // the count for a moment.
    for command in ["WAIT 3 20", "WAIT 0 0", "WAIT -1 9223372036854775807"] {
        until(command, || writer.call(command) == ":2");
    }
    until("a transaction counts without waiting", || {
        assert_replies(
            &mut writer,
            "WAIT 2 0 -> :2\nMULTI -> +OK\nWAIT 3 0 -> +QUEUED\nSET a 1 -> +QUEUED\nWAIT 3 0 -> +QUEUED",
        );
        let replies = writer.call("EXEC");
        assert!(replies.ends_with(" +OK :0]"), "{replies}");
        replies == "*[:2 +OK :0]"
    });

    let [_a, _b, killed] = nodes;
    killed.kill();
    assert_eq!(readers[1].read_reply(), "closed");
    until("the node has ended", || {
        writer.call("SET a 2") == "+OK" && writer.call("WAIT 2 200") == ":1"
    });
}

#[test]
fn wait_blocks_until_a_replica_joins_or_its_client_closes() {
    let a = single_node();
    let [mut patient, mut impatient] = [connect(&a), connect(&a)];
    patient.call("SET a 1");
    patient.send_command("WAIT 1 0");
    impatient.send_command("WAITAOF 0 1 0");
    until_blocked(&a, 2);
    drop(impatient);
    until_blocked(&a, 1);
    let _b = start_with("b", |config| config.seeds = vec![a.me().addr.to_string()]);
    assert_eq!(patient.read_reply(), ":1");
}

#[test]
fn waitaof_counts_only_disks_that_have_the_writes() {
    let data_dir = tempfile::tempdir().unwrap();
    let a = start_with("a", |config| config.data_dir = Some(data_dir.path().into()));
    let _b = start_with("b", |config| {
        config.data_dir = Some(data_dir.path().into());
        config.seeds = vec![a.me().addr.to_string()];
    });
    let mut client = connect(&a);
    assert_replies(
        &mut client,
        "SET key precious -> +OK\nWAITAOF 1 1 0 -> *[:1 :1]",
    );
    for name in ["a", "b"] {
        let file = fs::read(data_dir.path().join(name).join("data")).unwrap();
        assert!(file.windows(8).any(|bytes| bytes == b"precious"), "{name}");
    }
    until("two disks have answered", || {
        client.call("WAITAOF 1 2 200") == "*[:1 :1]"
    });
    assert_replies(
        &mut client,
        "MULTI -> +OK\nSET a 1 -> +QUEUED\nWAITAOF 1 1 0 -> +QUEUED\nEXEC -> *[+OK *[:0 :0]]",
    );

    let obstacles = ["a", "b"].map(|name| break_disk(data_dir.path(), name));
    assert_replies(
        &mut client,
        "SET key new -> +OK\nWAITAOF 1 1 300 -> *[:0 :0]",
    );
    client.send_command("WAITAOF 1 1 0");
    for obstacle in obstacles {
        fs::remove_dir(obstacle).unwrap();
    }
    assert_eq!(client.read_reply(), "*[:1 :1]");
}

#[test]
fn wait_and_waitaof_check_their_arguments() {
    let node = single_node();
    assert_replies(
        &mut connect(&node),
        r"
        WAIT x 0 -> -ERR value is not an integer or out of range
        WAIT 1 -1 -> -ERR timeout is negative
        WAIT 1 0.5 -> -ERR timeout is not an integer or out of range
        WAIT 1 1 -> :0
        WAITAOF 2 0 0 -> -ERR value is out of range..
        WAITAOF 0 -1 0 -> -ERR value is out of range, must be positive
        WAITAOF 1 0 0 -> -ERR WAITAOF cannot be used when numlocal is set but appendonly is disabled..
        WAITAOF 0 0 9223372036854775807 -> *[:0 :0]
        WAITAOF 0 1 1 -> *[:0 :0]",
    );
}
