//! Importing from Redis: what is copied, what is rejected, and interrupted imports.

use std::collections::BTreeMap;
use std::time::Duration;

use headcount::backend::redis::{ImportRefusal, ImportReport};
use headcount::config::Limits;
use headcount::presence::{Ttl, Type};
use headcount::{Bytes, Error, Import, LocalPresence, Presence};

use crate::redis_server::Server;

/// An import from a server, with caps small enough that large keys need several commands.
fn import(server: &Server) -> Import {
    let mut limits = Limits::default();
    (limits.max_arguments, limits.max_command_bytes) = (100, 4096);
    (limits.max_key_bytes, limits.max_value_bytes) = (64, 2048);
    Import::from(server.options()).limits(limits)
}

pub(crate) async fn run(import: &Import, target: &impl Presence) -> ImportReport {
    import.run(target, |_| {}).await.unwrap()
}

/// Runs commands in one pipeline.
async fn write(server: &Server, commands: impl IntoIterator<Item = Vec<Vec<u8>>>) {
    let mut connection = server.connection().await;
    let mut pipe = redis::pipe();
    for args in commands {
        pipe.cmd(std::str::from_utf8(&args[0]).unwrap())
            .arg(&args[1..])
            .ignore();
    }
    pipe.query_async::<()>(&mut connection).await.unwrap();
}

fn command_args(args: &[&[u8]]) -> Vec<Vec<u8>> {
    args.iter().map(|arg| arg.to_vec()).collect()
}

/// The content of a key, in a comparable order.
async fn content(presence: &impl Presence, key: &[u8], kind: Type) -> Vec<Bytes> {
    match kind {
        Type::String => presence.get(key).await.unwrap().into_iter().collect(),
        Type::Set => {
            let mut members = presence.smembers(key).await.unwrap().to_vec();
            members.sort();
            members
        }
        Type::Hash => {
            let fields: BTreeMap<Bytes, Bytes> =
                presence.hgetall(key).await.unwrap().into_iter().collect();
            fields
                .into_iter()
                .flat_map(|(field, value)| [field, value])
                .collect()
        }
        Type::List => presence.lrange(key, 0, -1).await.unwrap(),
    }
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn keys_go_to_database_0_unless_another_target_is_given() {
    let server = Server::start().await;
    let commands: [&[&[u8]]; 2] = [&[b"SELECT", b"3"], &[b"SET", b"a", b"three"]];
    write(&server, commands.map(command_args)).await;
    let from_3 = Import::from(server.options().database(3));
    assert!(from_3.clone().target_database(16).is_none());
    let into_15 = from_3.clone().target_database(15).unwrap();
    for (import, stored) in [(from_3, "a"), (into_15, "headcount:db:1:15:a")] {
        let target = LocalPresence::new();
        assert_eq!(run(&import, &target).await.copied(), 1);
        assert_eq!(target.get(stored).await.unwrap().unwrap(), "three");
    }
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn every_type_is_copied_with_its_bytes_order_and_ttl() {
    let server = Server::start().await;
    let binary: Vec<u8> = (0..=255).collect();
    let many: Vec<Vec<u8>> = (0..250).map(|n: u32| n.to_string().into_bytes()).collect();
    let with = |name: &[u8], key: &[u8], values: &[Vec<u8>]| {
        [&command_args(&[name, key])[..], values].concat()
    };
    write(
        &server,
        [
            command_args(&[b"SET", &binary[..60], &binary]),
            command_args(&[b"SET", b"", b"of the empty key"]),
            command_args(&[b"SET", b"empty", b""]),
            command_args(&[b"SADD", b"set", &binary, b"", b"b"]),
            with(b"SADD", b"many", &many),
            command_args(&[b"HSET", b"hash", &binary, b"1", b"", &binary]),
            with(b"HSET", b"fields", &many),
            with(b"RPUSH", b"list", &many),
            command_args(&[b"RPUSH", b"twice", b"a", b"b", b"a", b""]),
            command_args(&[b"SET", b"for a while", b"v", b"PX", b"90500"]),
            command_args(&[b"PEXPIRE", b"list", b"100000"]),
            command_args(&[b"PEXPIRE", b"hash", b"1000000"]),
        ],
    )
    .await;
    let (target, source) = (LocalPresence::new(), server.presence("reader").await);
    let report = run(&import(&server), &target).await;
    assert_eq!(
        report.copied,
        BTreeMap::from([
            (Type::String, 4),
            (Type::Set, 2),
            (Type::Hash, 2),
            (Type::List, 2)
        ])
    );
    assert_eq!((report.refused(), report.present, report.gone), (0, 0, 0));
    let keys: [(&[u8], Type); 10] = [
        (&binary[..60], Type::String),
        (b"", Type::String),
        (b"empty", Type::String),
        (b"for a while", Type::String),
        (b"set", Type::Set),
        (b"many", Type::Set),
        (b"hash", Type::Hash),
        (b"fields", Type::Hash),
        (b"list", Type::List),
        (b"twice", Type::List),
    ];
    for (key, kind) in keys {
        assert_eq!(
            content(&target, key, kind).await,
            content(&source, key, kind).await,
            "{}",
            key.escape_ascii()
        );
        // Read the copy's TTL first. The source's is then lower by the time between the reads, and
        // higher by at most the second that is rounded up.
        let copied = target.ttl(key).await.unwrap();
        match (copied, source.ttl(key).await.unwrap()) {
            (Ttl::Remaining(copied), Ttl::Remaining(source)) => {
                assert!(
                    copied + Duration::from_secs(1) >= source,
                    "{key:?} ends early: {copied:?} {source:?}"
                );
                assert!(
                    copied <= source + Duration::from_secs(30),
                    "{key:?} ends late: {copied:?} {source:?}"
                );
            }
            (copied, source) => assert_eq!(copied, source, "{key:?}"),
        }
    }
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn rejected_keys_are_counted_by_reason_and_the_rest_is_copied() {
    let server = Server::start().await;
    let long = [b'k'; 65];
    let large = [b'v'; 2049];
    write(
        &server,
        [
            command_args(&[b"ZADD", b"ranks", b"1", b"alice"]),
            command_args(&[b"XADD", b"log", b"*", b"f", b"v"]),
            command_args(&[b"SET", &long, b"v"]),
            command_args(&[b"SET", b"large", &large]),
            command_args(&[b"HSET", b"large field", b"f", &large]),
            command_args(&[b"RPUSH", b"large element", b"a", &large]),
            command_args(&[b"SET", &long[1..], &large[1..]]),
            command_args(&[b"SADD", b"lobby", b"alice"]),
        ],
    )
    .await;
    let dry = import(&server).dry_run(|_| {}).await.unwrap();
    let target = LocalPresence::new();
    let report = run(&import(&server), &target).await;
    assert_eq!(
        dry, report,
        "a dry run reports the same as a run into an empty presence"
    );
    let refused: Vec<(&ImportRefusal, u64)> = report
        .refused
        .iter()
        .map(|(reason, refused)| (reason, refused.count))
        .collect();
    let of = |kind: &str| ImportRefusal::ForeignType(kind.to_owned());
    assert_eq!(
        refused,
        [
            (&of("zset"), 1),
            (&ImportRefusal::Limit("max_key_bytes"), 1),
            (&ImportRefusal::Limit("max_value_bytes"), 3)
        ]
    );
    assert_eq!(report.refused[&of("zset")].examples, ["ranks"]);
    assert_eq!(
        (report.copied(), report.seen(), report.total),
        (3, 8, Some(8))
    );
    assert_eq!(
        target
            .exists(["ranks", "large", "large field", "large element"])
            .await,
        Ok(0)
    );
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn sorted_sets_become_hashes_on_request() {
    let server = Server::start().await;
    for [key, score] in [["wins", "-3"], ["times", "1.5"], ["endless", "inf"]] {
        server
            .other(&["ZADD", key, "1e17", "bob", score, "ann"])
            .await;
    }
    let target = LocalPresence::new();
    let report = run(&import(&server).sorted_sets(true), &target).await;
    assert_eq!((report.copied(), report.refused.len()), (3, 0));
    assert_eq!(target.hget("times", "ann").await.unwrap().unwrap(), "1.5");
    assert_eq!(target.hget("endless", "ann").await.unwrap().unwrap(), "inf");
    assert_eq!(target.hget("wins", "ann").await.unwrap().unwrap(), "-3");
    assert_eq!(
        target.hget("wins", "bob").await.unwrap().unwrap(),
        "100000000000000000"
    );
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_second_run_adds_what_is_missing_and_doubles_nothing() {
    let server = Server::start().await;
    let commands: [&[&str]; 5] = [
        &["RPUSH", "list", "a", "b", "a", "b"],
        &["SADD", "set", "a", "b"],
        &["HSET", "hash", "f", "1", "g", "2"],
        &["SET", "string", "v"],
        &["EXPIRE", "list", "1000"],
    ];
    for command in commands {
        server.other(command).await;
    }
    let target = LocalPresence::new();
    // The state after an import that was interrupted in the middle of each key.
    target.rpush("list", ["a", "b"]).await.unwrap();
    target.sadd("set", "b").await.unwrap();
    target.hset("hash", "g", "2").await.unwrap();
    let first = run(&import(&server), &target).await;
    assert_eq!((first.copied(), first.present, first.refused()), (4, 0, 0));
    target.persist("list").await.unwrap(); // cut off between the elements and their deadline
    let second = run(&import(&server), &target).await;
    assert_eq!(
        (second.copied(), second.present, second.refused()),
        (0, 4, 0)
    );
    assert_eq!(
        target.lrange("list", 0, -1).await.unwrap(),
        ["a", "b", "a", "b"]
    );
    assert_eq!(target.scard("set").await, Ok(2));
    assert_eq!(target.hlen("hash").await, Ok(2));
    assert!(
        matches!(target.ttl("list").await, Ok(Ttl::Remaining(_))),
        "the deadline is added"
    );
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn existing_keys_are_overwritten_only_on_request() {
    let server = Server::start().await;
    let commands: [&[&str]; 6] = [
        &["SET", "string", "theirs"],
        &["RPUSH", "list", "a", "b"],
        &["SADD", "set", "a"],
        &["HSET", "hash", "f", "1", "g", "1"],
        &["SET", "other type", "v"],
        &["SADD", "type other", "v"],
    ];
    for command in commands {
        server.other(command).await;
    }
    let target = LocalPresence::new();
    target.set("string", "ours").await.unwrap();
    target.rpush("list", ["b", "a"]).await.unwrap();
    target.sadd("set", ["a", "ours"]).await.unwrap();
    target.hset("hash", "f", "ours").await.unwrap();
    target.sadd("other type", "ours").await.unwrap();
    target.set("type other", "ours").await.unwrap();
    let refused = run(&import(&server), &target).await;
    assert_eq!(
        (
            refused.refused[&ImportRefusal::Occupied].count,
            refused.copied()
        ),
        (6, 0)
    );
    assert_eq!(target.get("string").await.unwrap().unwrap(), "ours");
    assert_eq!(
        target.hgetall("hash").await.unwrap(),
        [("f".into(), "ours".into())]
    );
    let replaced = run(&import(&server).replace(true), &target).await;
    assert_eq!((replaced.refused(), replaced.copied()), (0, 6));
    assert_eq!(target.get("string").await.unwrap().unwrap(), "theirs");
    assert_eq!(target.lrange("list", 0, -1).await.unwrap(), ["a", "b"]);
    assert_eq!(target.smembers("set").await.unwrap(), ["a"]);
    assert_eq!(target.get("other type").await.unwrap().unwrap(), "v");
    assert_eq!(target.smembers("type other").await.unwrap(), ["v"]);
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_pattern_and_a_prefix_select_keys_and_ownership_records_are_skipped() {
    let server = Server::start().await;
    let prefixed = server
        .options()
        .name("a")
        .key_prefix("game*")
        .connect()
        .await
        .unwrap();
    prefixed.owned().sadd("room:1", "alice").await.unwrap();
    prefixed.set("lobby", "v").await.unwrap();
    server
        .other(&["SET", "game-room:1", "of another prefix"])
        .await;
    let target = LocalPresence::new();
    let rooms = run(
        &Import::from(server.options()).pattern("game?room:[0-9]"),
        &target,
    )
    .await;
    assert_eq!((rooms.copied(), rooms.total), (2, None));
    assert_eq!(target.exists(["game*room:1", "game-room:1"]).await, Ok(2));
    let target = LocalPresence::new();
    let all = run(&Import::from(server.options().key_prefix("game*")), &target).await;
    assert_eq!(all.copied(), 2);
    assert!(
        all.skipped >= 4,
        "leases, names, nodes, what is owned: {all:?}"
    );
    assert_eq!(target.smembers("room:1").await.unwrap(), ["alice"]);
    assert_eq!(target.get("lobby").await.unwrap().unwrap(), "v");
}

#[macro_harness::needs_redis]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cancelled_import_of_ten_thousand_keys_can_be_resumed() {
    let server = Server::start().await;
    let lists = (0..10_000_u32).map(|n| {
        let n = n.to_string().into_bytes();
        [
            command_args(&[b"RPUSH", &[b"list:", &n[..]].concat()]),
            vec![n.clone(), b"x".to_vec(), n],
        ]
        .concat()
    });
    write(&server, lists).await;
    let target = LocalPresence::new();
    let import = import(&server);
    let (half, reached) = tokio::sync::oneshot::channel();
    let mut half = Some(half);
    tokio::select! {
        biased;
        _ = reached => {}
        report = import.run(&target, |report| {
            if report.copied() >= 4000 && let Some(half) = half.take() {
                half.send(()).unwrap();
            }
        }) => panic!("it was not interrupted: {report:?}"),
    }
    let report = run(&import, &target).await;
    assert_eq!((report.seen(), report.total), (10_000, Some(10_000)));
    assert!(report.present >= 4000 && report.copied() > 0, "{report:?}");
    for n in (0..10_000).map(|n| n.to_string()) {
        assert_eq!(
            target.lrange(format!("list:{n}"), 0, -1).await.unwrap(),
            [&n[..], "x", &n],
            "list:{n}"
        );
    }
}

#[macro_harness::needs_redis]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_redis_crash_ends_the_import_with_an_error_and_a_report() {
    let mut server = Server::start().await;
    write(
        &server,
        (0..5000_u32).map(|n| command_args(&[b"SET", n.to_string().as_bytes(), b"v"])),
    )
    .await;
    let target = LocalPresence::new();
    let import = import(&server);
    let mut kill = Some(&mut server);
    let failed = import.run(&target, |report| {
        if report.copied() >= 1000
            && let Some(server) = kill.take()
        {
            server.kill();
        }
    });
    let failed = failed.await.unwrap_err();
    let message = failed.to_string();
    assert!(
        message.contains("127.0.0.1") && message.contains("run the same import again"),
        "{message}"
    );
    assert!(
        failed.report.copied() >= 1000 && failed.report.seen() < 5000,
        "{:?}",
        failed.report
    );
    server.restart().await;
    write(
        &server,
        (0..5000_u32).map(|n| command_args(&[b"SET", n.to_string().as_bytes(), b"v"])),
    )
    .await;
    let report = run(&import, &target).await;
    assert_eq!((report.seen(), report.refused()), (5000, 0));
    assert!(report.present >= failed.report.copied());
    assert_eq!(
        target
            .exists((0..5000).map(|n| n.to_string()).collect::<Vec<_>>())
            .await,
        Ok(5000)
    );
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_closed_target_ends_the_import() {
    let server = Server::start().await;
    server.other(&["SET", "k", "v"]).await;
    let target = headcount::Node::builder("a")
        .listen("127.0.0.1:0")
        .start()
        .await
        .unwrap();
    let presence = target.presence();
    target.leave().await;
    let failed = import(&server).run(&presence, |_| {}).await.unwrap_err();
    assert_eq!((failed.cause, failed.report.seen()), (Error::Closed, 0));
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_node_of_a_redis_cluster_is_refused_because_it_has_a_share_of_the_keys() {
    // The default bus port is 10,000 higher, where a connection of another test may use it.
    let bus = crate::ports::free_port().to_string();
    let server = Server::start_with(&["--cluster-enabled", "yes", "--cluster-port", &bus]).await;
    let failed = import(&server)
        .run(&LocalPresence::new(), |_| {})
        .await
        .unwrap_err()
        .to_string();
    assert!(failed.contains("Redis Cluster"), "{failed}");
}

#[tokio::test]
#[ignore = "needs a Redis from 7.4 on, which ./test --long brings"]
async fn a_hash_whose_fields_expire_one_by_one_is_refused_and_others_are_copied() {
    let server = Server::start().await;
    let fields = |key: &str| -> Vec<Vec<u8>> {
        command_args(&[b"HSET", key.as_bytes(), b"a", b"1", b"b", b"2"])
    };
    write(&server, [fields("lasting"), fields("passing")]).await;
    server
        .other(&["HEXPIRE", "passing", "1000", "FIELDS", "1", "b"])
        .await;
    let report = run(&import(&server), &LocalPresence::new()).await;
    assert_eq!((report.copied(), report.refused()), (1, 1));
    assert_eq!(
        report.refused[&ImportRefusal::ExpiringFields].examples,
        ["passing"]
    );
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn an_import_can_be_spawned() {
    let server = Server::start().await;
    server.other(&["SET", "k", "v"]).await;
    let import = import(&server);
    let task = tokio::spawn(async move { import.run(&LocalPresence::new(), |_| {}).await });
    assert_eq!(task.await.unwrap().unwrap().copied(), 1);
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_replica_is_imported_only_while_it_is_synchronized() {
    let primary = Server::start_with(&["--repl-diskless-sync-delay", "0"]).await;
    primary.other(&["SET", "key", "value"]).await;
    let unreachable = crate::ports::free_port().to_string();
    let blind_user = ["--user", "blind", "on", ">pw", "~*", "+@all", "-info"];
    let replica = Server::start_with(
        &[&["--replicaof", "127.0.0.1", &unreachable][..], &blind_user].concat(),
    )
    .await;
    let blind = Import::from(replica.options().user("blind").password("pw"));
    let target = LocalPresence::new();
    for (import, reason) in [
        (import(&replica), "is not synchronized"),
        (blind, "does not allow INFO"),
    ] {
        for result in [
            import.dry_run(|_| {}).await,
            import.run(&target, |_| {}).await,
        ] {
            let error = result.unwrap_err().to_string();
            assert!(error.contains(reason), "{error}");
        }
    }
    replica.replicate_from(&primary).await;
    run(&import(&replica), &target).await;
    assert_eq!(target.exists("key").await, Ok(1));

    // It loses its primary after the first check.
    let mut client = redis::Client::open(("127.0.0.1", replica.port)).unwrap();
    let mut detach = redis::cmd("REPLICAOF");
    detach.arg("127.0.0.1").arg(&unreachable);
    let import = import(&replica);
    let result = import
        .run(&target, |_| detach.exec(&mut client).unwrap())
        .await;
    assert!(
        result
            .unwrap_err()
            .to_string()
            .contains("is not synchronized")
    );
}
