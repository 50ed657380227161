//! The CLI with the Redis backend: the console, lease-based membership, and failures of nodes or of
//! Redis.

use rustix::process::Signal;

use crate::ports::free_port;
use crate::process::{Node, Plan, program, state_of, values};
use crate::redis_server::Server;

/// An environment variable and its value.
type Setting<'a> = (&'a str, &'a str);

const LONG_TIMERS: [Setting; 3] = [
    ("HEADCOUNT_REDIS_LEASE", "10m"),
    ("HEADCOUNT_REDIS_CONNECT_TIMEOUT", "1m"),
    ("HEADCOUNT_REDIS_COMMAND_TIMEOUT", "1m"),
];
/// For one live node at a time, as [`crate::redis_server::SHORT_LEASE`] explains.
const SHORT_LEASE: Setting = ("HEADCOUNT_REDIS_LEASE", "900ms");
/// For a node whose commands must time out.
const SHORT_TIMEOUT: Setting = ("HEADCOUNT_REDIS_COMMAND_TIMEOUT", "3s");

/// Spawns a node with the Redis backend. Its timers are long, unless the settings shorten them.
fn spawn(name: &str, url: &str, settings: &[Setting]) -> Node {
    let mut command = program();
    command
        .args(["node", "--name", name, "--backend", url])
        .envs(LONG_TIMERS)
        .envs(settings.iter().copied());
    Node::spawn(Plan::over(name, url), command)
}

fn start(name: &str, server: &Server) -> Node {
    start_with(name, &url(server), &[])
}

fn start_with(name: &str, url: &str, settings: &[Setting]) -> Node {
    let mut node = spawn(name, url, settings);
    node.ready();
    node
}

fn url(server: &Server) -> String {
    format!("redis://127.0.0.1:{}/0", server.port)
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn sigkill_removes_only_the_killed_nodes_ephemeral_entries() {
    let server = Server::start().await;
    let (mut a, mut b) = (
        start("a", &server),
        start_with("b", &url(&server), &[SHORT_LEASE]),
    );
    for (node, player) in [(&mut a, "alice"), (&mut b, "bob")] {
        node.ask(&format!("OWNED SADD lobby {player}"));
        node.ask("OWNED SADD lobby both");
        node.ask(&format!("OWNED HSET at {player} here"));
        node.ask("OWNED INCRBY players 10");
    }
    b.ask("SADD lobby shared");
    a.eventually_shows(
        "SMEMBERS lobby",
        &["\"alice\"", "\"bob\"", "\"both\"", "\"shared\""],
    );
    b.kill();
    let _sweeper = start_with("c", &url(&server), &[SHORT_LEASE]);
    // The entries of `a` and the shared entries must be present in every intermediate reply.
    a.eventually("SMEMBERS lobby", "bob is gone", |lines| {
        let lobby = values(lines);
        assert!(
            ["\"alice\"", "\"both\"", "\"shared\""]
                .iter()
                .all(|player| lobby.contains(player)),
            "{lobby:?}"
        );
        !lobby.contains(&"\"bob\"")
    });
    a.eventually_shows("HGETALL at", &["\"alice\"", "\"here\""]);
    a.eventually_shows("GET players", &["\"10\""]);
    a.eventually("MEMBERS", "b is gone", |lines| {
        state_of(lines, "b").is_none()
    });
    assert_eq!(state_of(&a.ask("MEMBERS"), "a"), Some("up"));
    let mut again = start("b", &server);
    again.ask("OWNED SADD lobby bob");
    a.eventually_shows(
        "SMEMBERS lobby",
        &["\"alice\"", "\"bob\"", "\"both\"", "\"shared\""],
    );
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn the_console_works_over_redis_and_reports_unsupported_commands() {
    let server = Server::start().await;
    let mut a = spawn("a", &url(&server), &[]);
    assert_eq!(
        a.ready(),
        format!(
            "ready a 127.0.0.1:{} backend=redis members=1 by=lease",
            server.port
        )
    );
    let mut b = start("b", &server);
    assert_eq!(
        b.ask("SUBSCRIBE chat"),
        ["1) \"subscribe\"", "2) \"chat\"", "3) (integer) 1"]
    );
    b.ask("PSUBSCRIBE ch*");
    assert_eq!(a.ask("PUBLISH chat \"hello all\""), ["(integer) 2"]);
    let mut received = [b.message(), b.message()];
    received.sort();
    assert_eq!(
        received,
        [
            "message chat \"hello all\"",
            "pmessage ch* chat \"hello all\""
        ]
    );
    assert_eq!(a.ask("RPUSH jobs one two"), ["(integer) 2"]);
    assert_eq!(b.ask("BLPOP empty jobs 2.5"), ["1) \"jobs\"", "2) \"one\""]);
    assert_eq!(a.ask("ATOMIC INCR ticket"), ["(integer) 1"]);
    assert_eq!(b.ask("ATOMIC INCR ticket"), ["(integer) 2"]);
    assert!(
        a.ask("OWNED RPUSH jobs x")
            .concat()
            .starts_with("(error) ERR redis: ")
    );
    assert!(
        a.ask("DIGEST")
            .concat()
            .starts_with("(error) ERR redis: a digest compares replicas")
    );
    assert_eq!(
        a.ask("MGET a b"),
        ["(error) ERR unknown command 'mget'"],
        "only a cluster node has the command table"
    );
    a.ask("OWNED HSET at alice a");
    let stats = a.ask("STATS");
    for line in ["connected:1", "lease_held:1", "owned_rows:1", "topics:0"] {
        assert!(
            stats.iter().any(|stat| stat == line),
            "{line} is not in {stats:?}"
        );
    }
    let members = a.ask("MEMBERS");
    assert_eq!(
        (state_of(&members, "a"), state_of(&members, "b")),
        (Some("up"), Some("up")),
        "{members:?}"
    );
    assert_eq!(
        members
            .iter()
            .filter(|line| line.ends_with("(this node)"))
            .count(),
        1,
        "{members:?}"
    );
    a.send("QUIT\n");
    assert!(a.exit().success());
    assert_eq!(
        b.ask("EXISTS at"),
        ["(integer) 0"],
        "leaving removes ephemeral entries"
    );
    b.eventually("MEMBERS", "a is gone", |lines| {
        state_of(lines, "a").is_none()
    });
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_duplicate_node_name_is_refused_and_the_first_node_continues() {
    let server = Server::start().await;
    // The second process is refused when it sees a heartbeat, which takes a third of this lease.
    let mut first = start_with("a", &url(&server), &[("HEADCOUNT_REDIS_LEASE", "9s")]);
    first.ask("OWNED SADD lobby alice");
    let mut second = spawn("a", &url(&server), &[SHORT_LEASE]);
    assert_eq!(second.exit().code(), Some(1));
    let error = second.error();
    assert!(
        error.contains("another live process has the name a on Redis at 127.0.0.1:"),
        "{error}"
    );
    assert_eq!(first.ask("SMEMBERS lobby"), ["1) \"alice\""]);
    assert_eq!(first.ask("OWNED SADD lobby bob"), ["(integer) 1"]);
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn without_redis_a_node_exits_with_an_error_or_waits_as_configured() {
    let port = free_port();
    let unreachable_url = format!("redis://:hidden@127.0.0.1:{port}/0");
    let mut failing = Plan::over("a", &unreachable_url).spawn();
    assert_eq!(failing.exit().code(), Some(1));
    let error = failing.error();
    assert!(
        error.contains(&format!("127.0.0.1:{port} cannot be reached"))
            && error.contains("wait_for_redis"),
        "{error}"
    );
    assert!(
        !failing.log().contains("hidden"),
        "a password is in the log: {}",
        failing.log()
    );
    let wait = ("HEADCOUNT_REDIS_WAIT_FOR_REDIS", "10m");
    let mut waiting = spawn("a", &format!("redis://127.0.0.1:{port}"), &[wait]);
    waiting.logs("cannot be reached yet; retrying");
    let _server = Server::start_without_waiting(port, &[]);
    waiting.ready();
    assert_eq!(waiting.ask("INCR n"), ["(integer) 1"]);
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_wrong_password_or_invalid_url_is_a_fatal_error() {
    let server = Server::start_with(&["--requirepass", "secret"]).await;
    let table = [
        (
            format!("redis://:wrong@127.0.0.1:{}/0", server.port),
            "rejected the user or password",
        ),
        (url(&server), "password"),
        (
            "http://me:wrong@host".to_owned(),
            "setting `backend` is \"http://..@host\", but must be \"cluster\", a Redis URL",
        ),
    ];
    for (address, reason) in table {
        let mut node = spawn("a", &address, &[]);
        assert_eq!(node.exit().code(), Some(1), "{address}");
        let error = node.error();
        assert!(error.contains(reason), "{address}: {error}");
        assert!(
            !node.log().contains("wrong@"),
            "a password is in the log: {}",
            node.log()
        );
    }
    let mut right = start_with(
        "a",
        &format!("redis://default:secret@127.0.0.1:{}/0", server.port),
        &[],
    );
    assert_eq!(right.ask("INCR n"), ["(integer) 1"]);
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn ephemeral_entries_and_subscriptions_are_restored_after_redis_restarts() {
    let mut server = Server::start().await;
    let (mut a, mut b) = (
        start_with("a", &url(&server), &[SHORT_TIMEOUT]),
        start("b", &server),
    );
    a.ask("OWNED SADD lobby alice");
    b.ask("OWNED SADD lobby bob");
    b.ask("SUBSCRIBE chat");
    server.kill();
    let reply = a.ask("SADD lobby nobody").concat();
    assert!(reply.starts_with("(error) ERR redis: "), "{reply}");
    let members = a.ask("MEMBERS").concat();
    assert!(
        members.starts_with("(error) ERR redis: "),
        "membership is unknown: {members}"
    );
    server.restart().await;
    a.eventually_shows("SMEMBERS lobby", &["\"alice\"", "\"bob\""]);
    assert_eq!(b.message(), "gap chat unknown");
    assert_eq!(a.ask("PUBLISH chat again"), ["(integer) 1"]);
    // Each node that has restored its entries causes another gap.
    let message = std::iter::repeat_with(|| b.message()).find(|it| it != "gap chat unknown");
    assert_eq!(message.unwrap(), "message chat \"again\"");
    a.eventually("MEMBERS", "both are up", |lines| {
        (state_of(lines, "a"), state_of(lines, "b")) == (Some("up"), Some("up"))
    });
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn settings_without_effect_over_redis_are_logged() {
    let server = Server::start().await;
    let mut node = Plan::over("a", &url(&server))
        .flags(&["--seeds", "127.0.0.1:1", "--require-join"])
        .start();
    node.logs("these settings have no effect: seeds, require_join");
    assert_eq!(node.ask("PING"), ["PONG"]);
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn only_a_policy_known_to_evict_causes_a_startup_warning() {
    const WARNING: &str = "maxmemory-policy noeviction";
    let server =
        Server::start_with(&["--maxmemory", "100mb", "--maxmemory-policy", "allkeys-lru"]).await;
    let node = start("a", &server);
    node.logs(WARNING);
    assert_eq!(node.log().matches(WARNING).count(), 1);
    server
        .other(&["CONFIG", "SET", "maxmemory-policy", "volatile-lru"])
        .await;
    start("d", &server).logs("a lock from `set_nx_ex` can vanish");
    server
        .other(&[
            "ACL", "SETUSER", "player", "on", ">pw", "~*", "&*", "+@all", "-info", "-config",
        ])
        .await;
    let player = start_with(
        "b",
        &format!("redis://player:pw@127.0.0.1:{}/0", server.port),
        &[],
    );
    assert!(!player.log().contains("WARN"), "{}", player.log());
    for (policy, maxmemory) in [("noeviction", "100mb"), ("allkeys-lru", "0")] {
        server
            .other(&[
                "CONFIG",
                "SET",
                "maxmemory-policy",
                policy,
                "maxmemory",
                maxmemory,
            ])
            .await;
        let mut node = start("c", &server);
        assert!(
            !node.log().contains("WARN"),
            "{policy} {maxmemory}: {}",
            node.log()
        );
        node.signal(Signal::TERM);
        node.exit();
    }
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_failing_lease_renewal_is_logged_once_with_the_reason() {
    let server = Server::start().await;
    let mut node = start_with("a", &url(&server), &[SHORT_LEASE]);
    node.ask("OWNED SADD lobby alice");
    server
        .other(&["CONFIG", "SET", "min-replicas-to-write", "1"])
        .await;
    node.logs("NOREPLICAS");
    crate::redis_server::until("several heartbeats were refused", async || {
        let stats = server.info("errorstats").await;
        let refused = stats
            .lines()
            .find_map(|line| line.strip_prefix("errorstat_NOREPLICAS:count="));
        refused.is_some_and(|refused| refused.parse::<u32>().unwrap() >= 4)
    })
    .await;
    assert_eq!(node.log().matches("WARN").count(), 1, "{}", node.log());
    server
        .other(&["CONFIG", "SET", "min-replicas-to-write", "0"])
        .await;
    assert_eq!(node.ask("OWNED SADD lobby bob"), ["(integer) 1"]);
    node.logs("renewal of this node's lease has resumed");
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_node_whose_name_was_taken_logs_once_and_refuses_only_owned_writes() {
    let server = Server::start().await;
    let mut node = start_with("a", &url(&server), &[SHORT_LEASE, SHORT_TIMEOUT]);
    let take = "redis.call('FLUSHALL') redis.call('HSET', 'headcount:names', 'a', 'another')
        redis.call('ZADD', 'headcount:leases', '9e15', 'another')";
    server.other(&["EVAL", take, "0"]).await;
    node.logs("another live process has the name a");
    let calls_before = server.call_count("evalsha").await;
    crate::redis_server::until("several heartbeats", async || {
        server.call_count("evalsha").await >= calls_before + 12
    })
    .await;
    assert_eq!(
        node.log().matches("another live process").count(),
        1,
        "{}",
        node.log()
    );
    let refused = node.ask("OWNED SADD lobby alice").concat();
    assert!(
        refused.contains("nothing was written") && refused.contains("has the name a"),
        "{refused}"
    );
    assert_eq!(node.ask("SADD lobby shared"), ["(integer) 1"]);
    server
        .other(&["DEL", "headcount:names", "headcount:leases"])
        .await;
    node.eventually("OWNED SADD lobby alice", "owned writes succeed", |lines| {
        lines.concat().starts_with("(integer)")
    });
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_nonzero_database_without_a_key_prefix_warns_that_topics_are_shared() {
    let server = Server::start().await;
    let log = |prefix: &str| {
        let backend = format!("redis://127.0.0.1:{}/3", server.port);
        let mut node = start_with("a", &backend, &[("HEADCOUNT_REDIS_KEY_PREFIX", prefix)]);
        node.signal(Signal::TERM);
        node.exit();
        node.log()
    };
    assert!(log("").contains("set `key_prefix` to separate them"));
    assert!(!log("mine:").contains("key_prefix"));
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_console_tracks_and_kicks_the_players_that_rosters_list() {
    let server = Server::start().await;
    let mut console = start("a", &server);
    let game = headcount::Node::builder("b").redis(url(&server).as_str());
    let game = Box::pin(game.start()).await.unwrap();
    let lobby = game.roster::<u32>("lobby");
    let steps: [(&str, u8, &[u32]); 7] = [
        ("TRACK lobby bob 1", 1, &[1]),
        ("TRACK lobby bob 2", 0, &[2]),
        ("UNTRACK lobby bob ID phone", 0, &[2]),
        ("KICK lobby bob", 1, &[]),
        ("TRACK lobby bob 3", 1, &[3]),
        ("UNTRACK lobby bob", 1, &[]),
        ("UNTRACK lobby bob", 0, &[]),
    ];
    for (command, reply, expected) in steps {
        assert_eq!(console.ask(command), [format!("(integer) {reply}")]);
        let sessions = lobby.get("bob").await.unwrap();
        let metas: Vec<_> = sessions.iter().filter_map(|it| it.meta).collect();
        assert_eq!(metas, expected, "{command}");
    }

    let ann = lobby.track("ann", &1).await.unwrap();
    assert_eq!(console.ask("KICK lobby ann \"be polite\""), ["(integer) 1"]);
    assert_eq!(ann.ended().await, headcount::DisconnectReason::Requested);
    assert_eq!(ann.kick_reason(), Some("be polite"));
}
