//! The cost of ACL checks, and the time that it takes to copy a million keys.

use std::process::Command;
use std::time::Instant;

use super::{PROGRAM, Server, Unavailable, WORKLOADS, median, wait_for_reply};

/// One node, whose default user alternates between all permissions and restricted ones.
pub(super) fn compare_users() -> Result<(), Unavailable> {
    const RULES: [&str; 2] = [
        "~* &* +@all",
        "~lobby:* ~match:* ~key:* &chat:* +@all -@dangerous +acl +config",
    ];
    let file = tempfile::NamedTempFile::new().expect("a file");
    let write =
        |rules| std::fs::write(&file, format!("user default on nopass {rules}")).expect("a write");
    write(RULES[0]);
    let node = Server::nodes_of(
        PROGRAM,
        1,
        "primary",
        &[("HEADCOUNT_RESP_ACL_FILE", &file.path().to_string_lossy())],
    );
    node.measure(WORKLOADS[0].0, 0, 16, 10_000)?;
    let mut samples = [Vec::new(), Vec::new()];
    for round in 0..62 {
        write(RULES[round % 2]);
        wait_for_reply(node.ports[0], "ACL LOAD", b'+');
        samples[round % 2].push(node.measure(WORKLOADS[1].0, 0, 16, 10_000)?[0]);
    }
    let [all, restricted] = samples.map(median);
    println!(
        "pipelined GET, CPU us: {all:.3} with all permissions, {restricted:.3} restricted, ratio {:.3}",
        restricted / all
    );
    Ok(())
}

/// A fifth each of strings with a TTL, and of hashes, sets, lists and sorted sets of two entries.
pub(super) fn transfer() -> Result<(), Unavailable> {
    const FILL: &str = "for n = 1, 200000 do redis.call('SET', 's' .. n, string.rep('x', 50), 'EX', 9999) \
        redis.call('HSET', 'h' .. n, 'name', 'ann', 'level', n) redis.call('SADD', 'm' .. n, 'ann', 'bob') \
        redis.call('RPUSH', 'l' .. n, 'ann', 'bob') redis.call('ZADD', 'z' .. n, n, 'ann', 1, 'bob') end return 1";
    let (redis, directory) = (Server::redis()?, tempfile::tempdir().expect("a directory"));
    wait_for_reply(redis.ports[0], &format!("EVAL \"{FILL}\" 0"), b':');
    let run = |node: &Server, tool: &str, argument: &str| {
        let (start, mut command) = (Instant::now(), Command::new(PROGRAM));
        command
            .args([tool, argument, "--seeds", &node.seeds])
            .current_dir(&directory);
        command.args((tool == "import").then_some("--sorted-sets"));
        let output = command.output().expect("the program runs");
        assert!(output.status.success(), "{output:?}");
        print!(
            "{tool:<8}{:>6.1} s  {}",
            start.elapsed().as_secs_f64(),
            String::from_utf8_lossy(&output.stdout)
        );
    };
    let (node, url) = (
        Server::nodes(1, "primary"),
        format!("redis://127.0.0.1:{}", redis.ports[0]),
    );
    run(&node, "import", &url);
    wait_for_reply(redis.ports[0], "FLUSHALL", b'+');
    run(&node, "export", &url);
    run(&node, "backup", "copy");
    drop(node);
    run(&Server::nodes(1, "primary"), "restore", "copy");
    Ok(())
}
