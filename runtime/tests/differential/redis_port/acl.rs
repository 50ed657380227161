//! The same ACL rules must allow the same commands.

use std::collections::BTreeSet;

use headcount::NodeBuilder;

use super::*;

const RULES: [&str; 9] = [
    "~* &* +@all -@dangerous",
    "~* +@read",
    "~* +@write -@slow",
    "~* +@fast -@string +get",
    "~* +@hash +@list +@bitmap -@blocking",
    "~* +@set +@sortedset +@transaction",
    "~* +@keyspace -del",
    "~[az]* +@all",
    // Redis takes a BITFIELD that only reads for a read; here that needs BITFIELD_RO.
    "%R~[az]* +@all -bitfield",
];

/// Rules of the kinds that other projects and their users publish.
const PUBLISHED_RULES: [&str; 11] = [
    // Sentinel, and a replica
    "allchannels +multi +slaveof +ping +exec +subscribe +config|rewrite +role +publish +info \
     +client|setname +client|kill +script|kill",
    "+psync +replconf +ping",
    // Sidekiq, BullMQ, Bull and Celery
    "~* +@all -@dangerous -@admin -@connection +info",
    "~bull:* +@all -@admin -@dangerous +info +client|setname",
    "~* &* +@all -@blocking -@admin -restore-asking -migrate +client -role -flushall -keys \
     -restore -swapdb -flushdb -sort",
    "~queue:* &queue:* resetchannels +@all -@dangerous",
    // A Prometheus exporter, HAProxy's health check, Gitea and JuiceFS
    "-@all +@connection +memory -readonly +strlen +config|get +xinfo +pfcount -quit +zcard +type \
     +xlen -readwrite -command +client -wait +scard +llen +hlen +get +eval +slowlog +cluster|info \
     +cluster|slots +cluster|nodes -hello -echo +info +latency +scan -reset -auth -asking",
    "-@all +auth +client|getname +client|id +client|setname +command +hello +ping +role +info \
     +cluster|info",
    "~gitea:* +@all -REPLICAOF -CONFIG -DEBUG -SAVE -MONITOR -ACL -SHUTDOWN",
    "resetkeys ~* resetchannels -@all +@read -@dangerous +ping +select +info +cluster|info +psync",
    // One database, and scripts that only read
    "%R~* clearselectors +@read +@scripting +select|1 +echo|1 -echo +ping|2",
];

/// A node with a numbered user for each set of rules, which Redis gets too, and a client of each.
fn with_users(redis: &Redis, rules: &[impl std::fmt::Display]) -> (Node, [RefCell<Client>; 2]) {
    let users: Vec<_> = (0..)
        .zip(rules)
        .map(|(user, rules)| format!("{user} on >secret {rules}"))
        .collect();
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(
        &file,
        format!(
            "user default on nopass +@all\nuser {}",
            users.join("\nuser ")
        ),
    )
    .unwrap();
    let mut config = nodes::config("one");
    config.resp.acl_file = Some(file.path().into());
    let node = block_on(NodeBuilder::from(config).resp("127.0.0.1:0").start()).unwrap();
    let pair = clients(&node, redis, "2");
    for user in &users {
        assert_eq!(
            pair[1].borrow_mut().call(&format!("ACL SETUSER {user}")),
            "+OK"
        );
    }
    (node, pair)
}

fn names(client: &RefCell<Client>, command: &str) -> BTreeSet<String> {
    let reply = client.borrow_mut().send_command(command).read_frame();
    reply
        .unwrap()
        .items()
        .into_iter()
        .map(Frame::text)
        .collect()
}

/// The commands and subcommands that both servers have, without those that only contain others.
fn common_names(pair: &[RefCell<Client>; 2]) -> BTreeSet<String> {
    let theirs = names(&pair[1], "COMMAND LIST");
    let mut common = &names(&pair[0], "ACL CAT all") & &theirs;
    for (container, _) in theirs.iter().filter_map(|it| it.split_once('|')) {
        common.remove(container);
    }
    assert!(common.contains("get") && common.contains("acl|load"));
    common
}

/// Tries every command and subcommand as each user, with `1` for every argument.
fn assert_same_permissions(redis: &Redis, rules: &[impl std::fmt::Display]) {
    let (_node, pair) = with_users(redis, rules);
    let mut differences = Vec::new();
    for name in common_names(&pair) {
        let info = pair[1]
            .borrow_mut()
            .send_command(&format!("COMMAND INFO {name}"))
            .read_frame();
        let arity = info.unwrap().items().remove(0).items()[1].to_string();
        let mut words: Vec<_> = name.split('|').collect();
        words.resize(arity.trim_matches([':', '-']).parse().unwrap(), "1");
        if name.starts_with("eval") {
            words.push("key");
        }
        let line = words.join(" ");
        let requests: Vec<_> = (0..rules.len())
            .map(|user| format!("ACL DRYRUN {user} {line}\r\n"))
            .collect();
        for client in &pair {
            client.borrow_mut().send(requests.concat());
        }
        for rules in rules {
            let [ours, theirs] = pair.each_ref().map(|it| it.borrow_mut().read_reply());
            if ours[..1] != theirs[..1] {
                differences.push(format!("{line} with {rules}: {ours}; in Redis: {theirs}"));
            }
        }
    }
    assert!(differences.is_empty(), "{differences:#?}");
}

#[macro_harness::needs_redis]
#[test]
fn every_category_lists_and_grants_the_same_commands_as_in_redis() {
    let redis = Redis::start();
    let (_node, pair) = with_users(&redis, &["-@all"]);
    let categories = names(&pair[1], "ACL CAT");
    assert_eq!(names(&pair[0], "ACL CAT"), categories);
    let common = common_names(&pair);
    let mut rules = Vec::new();
    for category in categories {
        let [ours, theirs] = pair
            .each_ref()
            .map(|it| &names(it, &format!("ACL CAT {category}")) & &common);
        assert_eq!(ours, theirs, "{category}");
        rules.push(format!("~* &* +@{category}"));
        rules.push(format!("~* &* +@all -@{category}"));
    }
    assert_same_permissions(&redis, &rules);
}

#[macro_harness::needs_redis]
#[test]
fn a_rule_can_name_every_command_and_subcommand_of_redis() {
    let redis = Redis::start();
    let (_node, pair) = with_users(&redis, &["-@all"]);
    let all = Vec::from_iter(names(&pair[1], "COMMAND LIST"));
    let rules = [
        format!("~* &* +{}", all.join(" +")),
        format!("~* &* +@all -{}", all.join(" -")),
    ];
    assert_same_permissions(&redis, &rules);
}

#[macro_harness::needs_redis]
#[test]
fn published_rules_grant_the_same_commands_as_in_redis() {
    assert_same_permissions(&Redis::start(), &PUBLISHED_RULES);
}

#[macro_harness::needs_redis]
#[test]
#[ignore = "slow"]
fn a_user_is_denied_the_same_commands_as_in_redis() {
    let redis = Redis::start();
    let (_node, pair) = with_users(&redis, &RULES);
    let outcome = runner(100).run(&templates::primary_sequences(), |lines| {
        for line in &lines {
            for (user, rules) in RULES.iter().enumerate() {
                let [ours, theirs] = pair
                    .each_ref()
                    .map(|it| it.borrow_mut().call(&format!("ACL DRYRUN {user} {line}")));
                // Redis finds no keys in a command with a wrong key count, and refuses it only later.
                if ours.ends_with(" key\"")
                    && theirs == "+OK"
                    && pair[1].borrow_mut().call(line).starts_with("-ERR")
                {
                    continue;
                }
                proptest::prop_assert_eq!(
                    &ours[..1],
                    &theirs[..1],
                    "{} with {}: {}; in Redis: {}",
                    line,
                    rules,
                    ours,
                    theirs
                );
            }
        }
        Ok(())
    });
    outcome.unwrap_or_else(|failure| panic!("{failure}"));
}
