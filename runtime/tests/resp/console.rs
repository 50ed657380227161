//! The console falls through to the command table of the Redis port.

use headcount::RemoteConsole;

use super::*;

/// The commands that only make sense on a connection that stays open.
const NEED_CONNECTION: &str = "acl auth client discard exec hello multi readonly readwrite reclaim \
                               reset sentinel ssubscribe sunsubscribe unwatch watch";

async fn console(node: &Node) -> RemoteConsole {
    RemoteConsole::connect(&Config::default().cluster, None, node.me().addr.to_string())
        .await
        .unwrap()
}

fn without_port() -> Node {
    start_with("b", |config| config.resp.listen = None)
}

async fn expect(console: &RemoteConsole, script: &[(&str, &str)]) {
    for (line, expected) in script {
        assert_eq!(
            console.ask(line).await.unwrap(),
            format!("{expected}\n"),
            "{line}"
        );
    }
}

/// A valid command line for a command, on a key of the type that it needs.
fn sample(name: &str, arity: i64) -> String {
    let args = match name {
        "lmpop" => "1 list LEFT",
        "blmpop" => "0 1 list LEFT",
        "blpop" | "brpop" => "list 0",
        "sintercard" => "1 set",
        "zunion" | "zinter" | "zdiff" | "zintercard" => "1 hash",
        "zlexcount" | "zrangebylex" => "hash - +",
        "zrevrangebylex" => "hash + -",
        "xadd" => "stream 1-1 f v",
        "xlen" => "stream",
        "xrange" | "xrevrange" => "none - +",
        "xread" => "STREAMS none 0",
        "xtrim" => "stream MAXLEN 5",
        "xdel" => "stream 9-9",
        "delex" => "string IFEQ 1",
        "memory" => "USAGE missing",
        "scan" => "0 MATCH string COUNT 100",
        "hscan" | "zscan" => "hash 0",
        "sscan" => "set 0",
        "pubsub" => "NUMPAT",
        "config" => "GET databases",
        "slowlog" => "RESET",
        "command" => "COUNT",
        "info" => "cluster",
        "select" => "0",
        "wait" => "0 0",
        "waitaof" => "0 0 0",
        "award" => "hash ann m1 1",
        "match" => "CANCEL arena ann",
        "expire" | "pexpire" | "expireat" | "pexpireat" => "string 99999999999",
        _ => {
            let key = match name.as_bytes() {
                [b'h' | b'z', ..] => "hash",
                [b'l', ..] | [b'r', b'p', ..] => "list",
                [b's', b'e' | b't', ..] => "string",
                [b's', ..] => "set",
                _ => "string",
            };
            let rest = if key == "set" && name.ends_with("store") {
                "set"
            } else {
                "1"
            };
            let words = [name, key].into_iter().chain(std::iter::repeat(rest));
            return words
                .take(arity.unsigned_abs() as usize)
                .collect::<Vec<_>>()
                .join(" ");
        }
    };
    format!("{name} {args}")
}

/// What the console prints for a reply of the port.
fn printed(frame: wire::Frame) -> String {
    let shown = frame.to_string();
    match shown.split_at(1) {
        ("+", status) => format!("{status}\n"),
        ("-", error) => format!("(error) {error}\n"),
        (":", number) => format!("(integer) {number}\n"),
        (_, "-1") => "(nil)\n".to_owned(),
        ("*", "[]") => "(empty array)\n".to_owned(),
        ("*", _) => {
            let item = |(index, item)| {
                format!(
                    "{}) {}\n",
                    index + 1,
                    printed(item).trim_end().replace('\n', "\n   ")
                )
            };
            frame.items().into_iter().enumerate().map(item).collect()
        }
        _ => format!("{:?}\n", frame.text()),
    }
}

#[tokio::test]
async fn every_command_of_the_table_replies_as_at_the_port_or_asks_for_a_connection() {
    let nodes = [single_node(), without_port()];
    let mut port = connect(&nodes[0]);
    let console = console(&nodes[1]).await;
    let table = port.send_command("COMMAND").read_frame().unwrap().items();
    assert!(table.len() > 130);
    for about in table.into_iter().map(wire::Frame::items) {
        let name = about[0].clone().text();
        let line = sample(&name, about[1].to_string()[1..].parse().unwrap());
        for setup in [
            "DEL string hash set list stream",
            "SET string 1",
            "HSET hash 1 1",
            "SADD set 1",
            "RPUSH list 1",
        ] {
            port.call(setup);
            console.ask(setup).await.unwrap();
        }
        let reply = console.ask(&line).await.unwrap();
        match name.as_str() {
            name if NEED_CONNECTION.split(' ').any(|listed| listed == name) => {
                assert!(
                    reply.starts_with(&format!("(error) ERR '{name}' needs a connection")),
                    "{line}: {reply}"
                );
            }
            // The console has its own commands of these names.
            "subscribe" | "psubscribe" | "unsubscribe" | "punsubscribe" => {
                assert!(
                    reply.starts_with(&format!("1) \"{name}\"\n")),
                    "{line}: {reply}"
                );
            }
            "owned" => assert!(reply.contains("the prefix OWNED"), "{reply}"),
            "xinfo" => assert!(reply.contains("supports XINFO STREAM"), "{reply}"),
            "quit" => assert!(reply.contains("SIGTERM"), "{reply}"),
            "flushdb" | "flushall" => assert!(reply.contains("nothing was deleted"), "{reply}"),
            "save" => assert!(reply.contains("data_dir"), "{reply}"),
            "info" => assert_eq!(reply, "# Cluster\ncluster_enabled:0\n"),
            "time" => assert_eq!(reply.lines().count(), 2, "{reply}"),
            "randomkey" => {
                assert!(
                    ["string", "hash", "set", "list"].contains(&reply.trim().trim_matches('"')),
                    "{reply}"
                );
            }
            _ if reply.contains("is executed only by the primary") => {
                assert!(port.call(&line).contains("needs primary mode"), "{line}");
            }
            _ => {
                assert!(!reply.starts_with("(error)"), "{line}: {reply}");
                assert_eq!(
                    reply,
                    printed(port.send_command(&line).read_frame().unwrap()),
                    "{line}"
                );
            }
        }
    }
}

#[tokio::test]
async fn further_options_fall_through_and_the_errors_of_the_console_stay() {
    let node = without_port();
    let script = [
        ("SET a 1 XX", "(nil)"),
        ("MSET a 1 b 'x\r\ny'", "OK"),
        ("SET a 2 XX GET", "\"1\""),
        ("MGET a b c", "1) \"2\"\n2) \"x\\r\\ny\"\n3) (nil)"),
        ("EXPIRE a 100 XX", "(integer) 0"),
        ("RPUSH jobs x y z", "(integer) 3"),
        ("LPOP jobs 1", "1) \"x\""),
        (
            "LMPOP 1 jobs LEFT COUNT 2",
            "1) \"jobs\"\n2) 1) \"y\"\n   2) \"z\"",
        ),
        ("SET a 1 SOON", "(error) ERR syntax error"),
        (
            "MGET",
            "(error) ERR wrong number of arguments for 'mget' command",
        ),
        (
            "GET a b",
            "(error) ERR wrong number of arguments for 'get' command",
        ),
        (
            "QUIT now",
            "(error) ERR wrong number of arguments for 'quit' command",
        ),
        ("JUMP high", "(error) ERR unknown command 'jump'"),
        (
            "SORT jobs",
            "(error) ERR unknown command 'sort': headcount sorts only sorted sets. Use ZRANGE, or \
             sort in the client",
        ),
        // The table cannot write ephemeral entries, so it must not execute this.
        (
            "OWNED MSET c 1",
            "(error) ERR unknown command 'mset': the prefix OWNED applies only to the data \
             commands that HELP lists",
        ),
        ("EXISTS c", "(integer) 0"),
    ];
    expect(&console(&node).await, &script).await;
}

#[tokio::test]
async fn a_script_that_ignores_a_refused_select_cannot_flush_the_data() {
    let node = without_port();
    let console = console(&node).await;
    expect(&console, &[("SET keep 1", "OK")]).await;
    for (line, reason) in [
        ("SELECT 1", "still run on database 0"),
        ("FLUSHDB", "use the Redis port"),
        ("flushall ASYNC", "use the Redis port"),
        ("MULTI", "the following commands run immediately"),
    ] {
        let reply = console.ask(line).await.unwrap();
        assert!(
            reply.starts_with("(error) ERR") && reply.contains(reason),
            "{line}: {reply}"
        );
    }
    expect(&console, &[("SELECT 0", "OK"), ("GET keep", "\"1\"")]).await;
}

#[tokio::test]
async fn the_console_needs_no_redis_password_and_is_not_counted_as_a_redis_client() {
    let node = start_with("a", |config| config.resp.password = Some("secret".into()));
    let script = [
        ("TYPE a", "none"),
        ("ZADD a XX NX", "(error) ERR syntax error"),
    ];
    expect(&console(&node).await, &script).await;
    let stats = node.stats().presence;
    assert_eq!(
        (
            stats.resp_connections,
            stats.resp_commands,
            stats.resp_refused
        ),
        (0, 0, 0)
    );
    assert!(connect(&node).call("TYPE a").starts_with("-NOAUTH"));
}

#[tokio::test]
async fn a_node_that_is_not_ready_refuses_the_data_commands_of_the_table() {
    let node = try_start("a", |config| config.set_cluster_size(3)).unwrap();
    let console = console(&node).await;
    for line in ["MGET a", "FLUSHALL", "SET a 1 XX"] {
        assert!(
            console
                .ask(line)
                .await
                .unwrap()
                .starts_with("(error) LOADING"),
            "{line}"
        );
    }
    expect(&console, &[("ECHO hi", "\"hi\"")]).await;
}

#[tokio::test]
async fn a_blocked_command_delays_no_other_and_ends_with_its_console() {
    let node = without_port();
    let first = console(&node).await;
    let second = console(&node).await;
    let blocked = async |is_blocked| {
        wait::until("the command blocks or ends", async || {
            (node.stats().presence.open_calls > 0) == is_blocked
        })
        .await;
    };
    tokio::select! {
        reply = first.ask("BLMPOP 0 1 jobs LEFT") => panic!("{reply:?}"),
        () = blocked(true) => {}
    }
    expect(&second, &[("TYPE jobs", "none")]).await;
    drop(first);
    blocked(false).await;
    expect(
        &second,
        &[("RPUSH jobs x", "(integer) 1"), ("LINDEX jobs 0", "\"x\"")],
    )
    .await;
}

#[tokio::test]
async fn the_console_tracks_and_queries_presences() {
    let node = without_port();
    let console = console(&node).await;
    expect(
        &console,
        &[
            ("TRACK room ann phone", "(integer) 1"),
            ("TRACK room ann desk ID 2", "(integer) 1"),
            ("TRACK room ann away", "(integer) 0"),
            ("PRESENCECOUNT room", "1) (integer) 1\n2) (integer) 2"),
            ("UNTRACK room ann ID 2", "(integer) 1"),
            (
                "TRACK room ann",
                "(error) ERR wrong number of arguments for 'track' command",
            ),
            ("UNTRACK room ann 2", "(error) ERR syntax error"),
        ],
    )
    .await;
    for (channel, text) in [("presence:room", "away"), ("presence-counts:ro", "players")] {
        console
            .ask(format!("SUBSCRIBE headcount:{channel}"))
            .await
            .unwrap();
        let message = console.messages().await.unwrap();
        assert!(message.contains(text), "{message}");
    }
}
