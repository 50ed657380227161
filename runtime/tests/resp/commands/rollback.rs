//! No limit cuts a script or transaction in half, and the default limits are above common uses.

use headcount::config::RespMode;

use super::*;
use crate::wire::encode_command;

fn start_in(mode: RespMode, name: &str, change: impl FnOnce(&mut Config)) -> Node {
    start_with(name, |config| {
        config.resp.mode = mode;
        change(config);
    })
}

/// The primary, and a node that forwards to it.
fn two_nodes(change: impl Fn(&mut Config)) -> [Node; 2] {
    let a = start_in(RespMode::Primary, "a", &change);
    let b = start_in(RespMode::Primary, "b", |config| {
        config.seeds = vec![a.me().addr.to_string()];
        change(config);
    });
    until_in_view(&a, 1);
    until_in_view(&b, 1);
    [a, b]
}

fn call(client: &mut Client, args: &[&str]) -> String {
    client.send(encode_command(args)).read_reply()
}

fn transaction(client: &mut Client, commands: &[&str]) -> String {
    assert_eq!(client.call("MULTI"), "+OK");
    for command in commands {
        assert_eq!(client.call(command), "+QUEUED");
    }
    client.call("EXEC")
}

/// A node above its memory limit, with the list `waiting` and the string `old`.
fn full_node(mode: RespMode) -> (Node, Client) {
    let node = start_in(mode, "a", |config| config.limits.max_memory_bytes = 1 << 20);
    let mut client = connect(&node);
    client.call("RPUSH waiting 1 2 3 4 5 6");
    client.call("SET old kept");
    call(&mut client, &["SET", "cache", &"x".repeat(2 << 20)]);
    assert!(client.call("SET more x").starts_with("-OOM"));
    (node, client)
}

#[test]
fn a_transaction_is_refused_as_a_whole_at_the_memory_limit_unless_it_only_removes() {
    for mode in [RespMode::Local, RespMode::Primary] {
        let (_node, mut client) = full_node(mode);
        let reply = transaction(&mut client, &["DEL old", "SELECT 1", "SET new kept"]);
        assert!(reply.starts_with("-EXECABORT Transaction discarded because of: OOM"));
        assert_eq!(client.call("GET old"), "\"kept\"");
        assert!(!transaction(&mut client, &["DEL old", "DEL cache"]).starts_with('-'));
        let large = format!("SET large {}", "x".repeat(2 << 20));
        assert!(!transaction(&mut client, &[&large, "SET new kept"]).contains("OOM"));
        assert_eq!(client.call("EXISTS large new"), ":2");
    }
}

#[test]
fn a_limit_rolls_a_transaction_back_and_a_commands_own_error_does_not() {
    for mode in [RespMode::Local, RespMode::Primary] {
        let node = start_in(mode, "a", |config| config.limits.max_arguments = 4);
        let (mut client, mut subscriber) = (connect(&node), connect(&node));
        subscriber.call("SUBSCRIBE news");
        client.call("ZADD top 1 ann 2 bob");
        let rebuild = ["DEL top", "PUBLISH news rebuilt", "ZADD top 1 a 2 b 3 c"];
        let reply = transaction(&mut client, &rebuild);
        assert!(reply.starts_with("-EXECABORT") && reply.contains("max_arguments"));
        assert_eq!(client.call("ZCARD top"), ":2");

        let reply = transaction(&mut client, &["SET k v", "SADD k m", "PUBLISH news second"]);
        assert!(
            reply.contains("WRONGTYPE") && reply.contains(":1"),
            "{reply}"
        );
        assert_eq!(client.call("GET k"), "\"v\"");
        assert!(subscriber.read_reply().contains("second"));
    }
}

#[test]
fn a_subcommand_without_its_arguments_aborts_a_transaction() {
    let node = single_node();
    assert_replies(
        &mut connect(&node),
        "MULTI -> +OK
        SET k v -> +QUEUED
        XINFO STREAM -> -ERR wrong number of arguments for 'xinfo|stream' command
        EXEC -> -EXECABORT..
        EXISTS k -> :0",
    );
}

#[test]
#[ignore = "slow"]
fn large_values_and_commands_work_through_every_node_with_the_default_limits() {
    let [a, b] = two_nodes(|_| {});
    let mut client = connect(&b);
    assert_eq!(
        call(&mut client, &["SET", "level", &"x".repeat(5_000_000)]),
        "+OK"
    );
    let members: Vec<String> = (0..100_000).map(|n| format!("{n:036}")).collect();
    let pairs = members.iter().flat_map(|member| ["1", member]);
    let zadd: Vec<&str> = ["ZADD", "top"].into_iter().chain(pairs).collect();
    assert_eq!(call(&mut client, &zadd), ":100000");
    for node in [&a, &b] {
        let mut reader = connect(node);
        reader.call("READONLY");
        until("the node has both", || reader.call("HLEN top") == ":100000");
        assert_eq!(reader.call("STRLEN level"), ":5000000");
    }
    let refusal = call(&mut client, &["SET", "level", &"x".repeat(50_000_000)]);
    assert!(refusal.contains("max_value_bytes"), "{refusal}");
}

#[test]
fn a_reply_that_is_too_large_does_not_take_earlier_replies_along() {
    let [_a, b] = two_nodes(|config| config.limits.max_message_bytes = 100_000);
    let mut client = connect(&b);
    client.call("RPUSH jobs first");
    call(&mut client, &["SET", "large", &"x".repeat(60_000)]);
    client.send("LPOP jobs\r\nMGET large large\r\nEXISTS large\r\n");
    assert_eq!(client.read_reply(), "\"first\"");
    assert!(client.read_reply().contains("max_message_bytes"));
    assert_eq!(client.read_reply(), ":1");
}

#[test]
fn a_pop_with_a_count_takes_no_more_than_its_reply_can_deliver() {
    let [_a, b] = two_nodes(|config| config.limits.max_message_bytes = 100_000);
    let mut client = connect(&b);
    for _ in 0..20 {
        call(&mut client, &["RPUSH", "jobs", &"x".repeat(10_000)]);
    }
    let popped = client
        .send_command("LPOP jobs 20")
        .read_frame()
        .unwrap()
        .items()
        .len();
    assert!(popped > 0);
    assert_eq!(client.call("LLEN jobs"), format!(":{}", 20 - popped));
}

#[cfg(feature = "lua")]
mod scripts {
    use futures::{FutureExt as _, StreamExt as _};
    use headcount::Watching as _;

    use super::*;

    fn eval(client: &mut Client, script: &str) -> String {
        call(client, &["EVAL", script, "0"])
    }

    #[test]
    fn a_message_is_not_the_first_write_that_lets_a_script_exceed_the_memory_limit() {
        let (_node, mut client) = full_node(RespMode::Primary);
        let script = "redis.call('PUBLISH', 'news', 'x') return redis.call('SET', 'new', 1)";
        assert!(eval(&mut client, script).starts_with("-OOM"));
    }

    #[test]
    fn workers_drain_a_full_node() {
        let (_node, mut client) = full_node(RespMode::Primary);
        let reserve = "local job = redis.call('LPOP', 'waiting') return redis.call('ZADD', 'reserved', 0, job)";
        let digest = call(&mut client, &["SCRIPT", "LOAD", reserve]);
        assert_eq!(
            call(&mut client, &["EVALSHA", digest.trim_matches('"'), "0"]),
            ":1"
        );
        assert_eq!(client.call("LMOVE waiting active LEFT RIGHT"), "\"2\"");
        assert_eq!(
            eval(
                &mut client,
                "#!lua flags=allow-oom\nreturn redis.call('SADD', 'done', 1)"
            ),
            ":1"
        );
        for refused in [
            "return redis.call('SET', 'new', 1)",
            &format!("#!lua\n{reserve}"),
        ] {
            assert!(eval(&mut client, refused).starts_with("-OOM"));
        }
        let handled = "return redis.pcall('SET', 'new', 1).err and redis.call('DEL', 'old')";
        assert_eq!(eval(&mut client, handled), ":1");
        assert_replies(&mut client, "LLEN waiting -> :4\nSET new 1 -> -OOM..");
    }

    #[test]
    fn nothing_of_a_stopped_script_is_stored_replicated_published_or_notified() {
        let endless = "while true do pcall(function() while true do end end) end";
        assert_rolled_back(Duration::from_secs(2), &[(endless, "script_timeout")]);
        // On a busy machine, these would reach a short timeout before their own limit.
        let endings = [
            ("pcall(string.rep, 'a', 2^30)", "Lua memory"),
            ("redis.pcall('SET', ('k'):rep(5000), 1)", "max_key_bytes"),
            (
                "redis.call('SET', 'log', ('x'):rep(2^22)) for i = 1, 20 do redis.pcall('APPEND', 'log', 'x') end",
                "64 MiB",
            ),
            ("local t = {} t[1] = t return t", "nested tables"),
            ("local t = {} t[1] = t cjson.encode(t)", "excessive nesting"),
            ("return ('x'):rep(2^21)", "max_message_bytes"),
            ("unpack({}, 1, 9000)", "in batches"),
        ];
        assert_rolled_back(MAX_SCRIPT_TIMEOUT, &endings);
    }

    /// Runs a script that writes, with each of these endings and the cause that its error must name.
    fn assert_rolled_back(timeout: Duration, endings: &[(&str, &str)]) {
        let [a, b] = two_nodes(|config| {
            config.resp.script_timeout = timeout;
            config.limits.max_message_bytes = 1 << 20;
        });
        let (mut client, mut subscriber) = (connect(&b), connect(&b));
        let members: Vec<String> = (0..100).map(|n| format!("{n} p{n}")).collect();
        client.call(&format!("ZADD top {}", members.join(" ")));
        client.call("RPUSH jobs 1 2 3");
        // This builds the sorted index, which must follow the writes and their reversal.
        let lowest = client.call("ZRANGE top 0 0");
        client.call("CONFIG SET notify-keyspace-events KA");
        subscriber.call("PSUBSCRIBE *");
        until_subscriptions_are_known([&a, &b]);
        let watches = ["jobs", "top"].map(|key| block_on(a.presence().watch(key)).unwrap());
        let writes = "redis.call('LPOP', 'jobs') redis.call('PUBLISH', 'news', 'x')
            redis.call('ZADD', 'top', -1, 'new') redis.call('ZREM', 'top', 'p0')
            assert(redis.call('ZRANGE', 'top', 0, 0)[1] == 'new')";
        for (ending, cause) in endings {
            let reply = eval(&mut client, &format!("{writes} {ending}"));
            assert!(
                reply.contains(cause) && reply.ends_with("were rolled back."),
                "{ending}: {reply:.300}"
            );
            assert_replies(&mut client, "LLEN jobs -> :3\nEXISTS log -> :0");
            assert_eq!(client.call("ZRANGE top 0 0"), lowest);
        }
        for mut watch in watches {
            assert!(watch.next().now_or_never().is_none());
        }
        assert!(transaction(&mut connect(&a), &["PUBLISH end x"]).contains(":1"));
        assert!(subscriber.read_reply().contains("end"));
        assert_replies(
            &mut client,
            "READONLY -> +OK\nLLEN jobs -> :3\nHLEN top -> :100",
        );
    }

    #[test]
    fn a_scripts_own_error_keeps_its_writes_and_a_stopped_one_takes_its_transaction_along() {
        let node = start_in(RespMode::Primary, "a", |_| {});
        let mut client = connect(&node);
        let reply = eval(&mut client, "redis.call('SET', 'a', 1) error('mine')");
        assert!(reply.contains("mine") && !reply.contains("rolled back"));
        client.call("MULTI");
        client.call("DEL a");
        eval(&mut client, "return ('a'):rep(2^30)");
        assert!(client.call("EXEC").starts_with("-EXECABORT"));
        assert_eq!(client.call("GET a"), "\"1\"");
    }

    #[test]
    fn a_script_moves_two_thousand_jobs_of_ten_kilobytes() {
        let [_a, b] = two_nodes(|_| {});
        let mut client = connect(&b);
        let fill = "for i = 1, 2000 do redis.call('ZADD', 'delayed', 0, i .. ('x'):rep(10000)) end";
        assert_eq!(eval(&mut client, fill), "$-1");
        let migrate = "local jobs = redis.call('ZRANGEBYSCORE', 'delayed', '-inf', 1)
            redis.call('ZREMRANGEBYRANK', 'delayed', 0, #jobs - 1)
            for i = 1, #jobs, 100 do redis.call('RPUSH', 'ready', unpack(jobs, i, i + 99)) end
            return #jobs";
        assert_eq!(eval(&mut client, migrate), ":2000");
        assert_replies(
            &mut client,
            "READONLY -> +OK\nLLEN ready -> :2000\nEXISTS delayed -> :0",
        );
    }
}
