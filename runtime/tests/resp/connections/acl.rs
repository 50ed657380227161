//! Users with fewer permissions. `differential` compares the rules with those of Redis.

use headcount::config::RespMode;
use tempfile::NamedTempFile;

use super::*;

const USERS: &str = "
# Comments and empty lines are allowed.
user admin on >secret ~* &* +@all
user game on >secret >second ~game:* %R~config:* &chat:* +@all -@dangerous
user former off >secret ~* +@all";

pub(crate) fn acl_file(text: &str) -> NamedTempFile {
    let file = NamedTempFile::new().unwrap();
    std::fs::write(&file, text).unwrap();
    file
}

pub(super) fn start_with_users(file: &NamedTempFile) -> Node {
    start_with("a", |config| {
        config.resp.acl_file = Some(file.path().into());
    })
}

/// The primary, and a node that forwards to it.
pub(super) fn primary_and_other(file: &NamedTempFile) -> [Node; 2] {
    let mut seeds = Vec::new();
    ["a", "b"].map(|name| {
        let node = start_with(name, |config| {
            config.resp.mode = RespMode::Primary;
            config.resp.acl_file = Some(file.path().into());
            config.seeds.clone_from(&seeds);
        });
        until_in_view(&node, seeds.len());
        seeds.push(node.me().addr.to_string());
        node
    })
}

pub(super) fn log_in(node: &Node, user: &str) -> Client {
    let mut client = connect(node);
    assert_eq!(client.call(&format!("AUTH {user} secret")), "+OK");
    client
}

#[test]
fn only_the_enabled_users_of_the_file_can_log_in() {
    assert_replies(
        &mut connect(&start_with_users(&acl_file(USERS))),
        r#"GET a -> -NOAUTH..
        AUTH secret -> -WRONGPASS..
        AUTH former secret -> -WRONGPASS..
        AUTH game second -> +OK
        AUTH admin second -> -WRONGPASS..
        ACL WHOAMI -> "game"
        RESET -> +RESET
        GET game:a -> -NOAUTH.."#,
    );
}

#[test]
fn commands_keys_and_channels_are_checked_at_any_node() {
    let file = acl_file(USERS);
    let [primary, other] = primary_and_other(&file);
    for node in &[start_with_users(&file), primary, other] {
        let presence = node.immediate();
        let _seats = ["shop", "game:room"].map(|topic| presence.track(topic, "alice", "").unwrap());
        until("the other node's presences have ended", || {
            presence.presence_count("game:room").unwrap().sessions == 1
        });
        assert_replies(
            &mut log_in(node, "game"),
            r#"SET game:a 1 -> +OK
            FLUSHALL -> -NOPERM User game has no permissions to run the 'flushall' command
            CLIENT KILL ID 1 -> -NOPERM User game has no permissions to run the 'client|kill' command
            ACL LOAD -> -NOPERM..
            CLIENT SETNAME x -> +OK
            GET config:a -> $-1
            SET config:a 1 -> -NOPERM User game has no permissions to access the 'config:a' key
            MSET game:a 2 shop 2 -> -NOPERM..
            XREAD STREAMS game:s shop 0 0 -> -NOPERM..
            OWNED SADD shop x -> -NOPERM..
            RECLAIM SADD shop x -> -NOPERM..
            TRACK shop alice {} -> -NOPERM..
            PRESENCECOUNT shop -> -NOPERM..
            PRESENCEOF shop alice -> -NOPERM..
            PRESENCEPAGE shop 1 -> -NOPERM..
            PRESENCETOPICS alice -> *["game:room"]
            PRESENCECOUNTS game -> *[*["game:room" :1 :1]]
            PRESENCECOUNTS shop -> *[]
            PUBLISH chat:1 x -> :0
            SUBSCRIBE chat:1 news -> -NOPERM User game has no permissions to access the 'news' channel
            PSUBSCRIBE * -> -NOPERM..
            MULTI -> +OK
            SET game:a 3 -> +QUEUED
            SET shop 3 -> -NOPERM..
            EXEC -> -EXECABORT..
            GET game:a -> "1""#,
        );
    }
}

#[test]
fn each_command_of_a_pipeline_is_checked() {
    let file = acl_file(USERS);
    let [primary, other] = primary_and_other(&file);
    for node in &[start_with_users(&file), primary, other] {
        let mut client = log_in(node, "game");
        for command in ["GET KEY", "SET KEY 1", "INCR KEY", "PUBLISH KEY x"] {
            let allowed = if command.starts_with('P') {
                "chat:a"
            } else {
                "game:a"
            };
            let keys = [allowed, allowed, "shop"].repeat(50);
            let lines: Vec<_> = keys
                .iter()
                .map(|key| command.replace("KEY", key) + "\r\n")
                .collect();
            client.send(lines.concat());
            for key in keys {
                assert_eq!(
                    client.read_reply().starts_with("-NOPERM"),
                    key == "shop",
                    "{command}"
                );
            }
        }
        assert_eq!(log_in(node, "admin").call("EXISTS shop"), ":0");
    }
}

#[cfg(feature = "lua")]
#[test]
fn a_script_has_the_permissions_of_its_caller() {
    for node in &primary_and_other(&acl_file(USERS)) {
        let mut client = log_in(node, "game");
        for call in [
            "'set','shop',1",
            "'get','shop'",
            "'keys','*'",
            "'publish','news',1",
        ] {
            let script = format!("EVAL redis.call({call}) 0");
            assert!(client.call(&script).contains("no permissions"), "{call}");
            client.call("MULTI");
            client.call(&script);
            assert!(client.call("EXEC").contains("no permissions"), "{call}");
        }
        assert_replies(
            &mut client,
            "EVAL return(1) 1 shop -> -NOPERM..
            EVAL return(redis.acl_check_cmd('get','shop')) 0 -> $-1
            EVAL return(redis.call('set','game:a',1)) 0 -> +OK
            AUTH admin secret -> +OK
            EVAL return(redis.call('exists','shop')) 0 -> :0",
        );
    }
}

#[test]
fn only_a_user_with_dangerous_writes_the_keys_that_the_cluster_depends_on() {
    let file = acl_file(&format!(
        "{USERS}
        user app on >secret ~* &* +@all -@dangerous +info
        user writer on >secret ~* +@write"
    ));
    let manual = include_str!("../../../../docs/guides/deploy/access-control.md");
    let (_, table) = manual.split_once("| purpose | names |").unwrap();
    let (table, _) = table.split_once("##").unwrap();
    for node in &primary_and_other(&file) {
        let mut app = log_in(node, "app");
        for name in table.split('`').skip(1).step_by(2) {
            // The second command would join the batch of the first.
            app.send(format!("SET a 1\r\nSET headcount:{name}:x 1\r\n"));
            assert_eq!(app.read_reply(), "+OK");
            assert!(app.read_reply().ends_with("needs @dangerous"), "{name}");
        }
        if cfg!(feature = "lua") {
            let reply = app.call("EVAL redis.call('del','headcount:disks') 0");
            assert!(reply.contains("needs @dangerous"), "{reply}");
        }
        assert_replies(
            &mut app,
            "HLEN headcount:disks -> :0
            SET headcount:disks-sold 1 -> +OK
            DEL a headcount:disks -> -NOPERM..
            RENAME a headcount:disks -> -NOPERM..
            OWNED HSET headcount:disks a 1 -> -NOPERM..
            SELECT 1 -> +OK
            COPY a headcount:disks DB 0 -> -NOPERM..
            MOVE headcount:disks 0 -> -NOPERM..",
        );
        assert_replies(
            &mut log_in(node, "writer"),
            "DEL headcount:disks -> -NOPERM..",
        );
        assert_replies(&mut log_in(node, "admin"), "DEL headcount:disks -> :0");
    }
}

#[test]
fn the_users_of_the_manual_have_only_the_channels_that_it_describes() {
    let manual = include_str!("../../../../docs/guides/deploy/access-control.md");
    let (_, example) = manual.split_once("```text\n").unwrap();
    let file = acl_file(example.split_once("```").unwrap().0);
    assert_replies(
        &mut connect(&start_with_users(&file)),
        r#"AUTH site site-secret -> +OK
        HLEN scores:1 -> :0
        SUBSCRIBE headcount:presence:players -> -NOPERM..
        AUTH game game-secret -> +OK
        FLUSHALL -> -NOPERM..
        HSET scores:1 ann 1 -> :1
        PUBLISH chat:1 hello -> :0
        SUBSCRIBE headcount:presence:players -> -NOPERM..
        HLEN headcount:presence:players -> -NOPERM..
        KICK players ann -> -NOPERM..
        AUTH lobby lobby-secret -> +OK
        KICK players bob -> :0
        TRACK players ann here -> :1
        MATCH QUEUE arena 1 {"name":"duel","seats":2} {"players":["ann"]} -> "{..
        SUBSCRIBE headcount:presence:staff -> -NOPERM..
        SUBSCRIBE headcount:presence:players headcount:match-status:arena:ann -> *["subscribe".."#,
    );
}

#[test]
fn a_reload_applies_to_open_connections() {
    let file = acl_file(&format!("{USERS}\nuser bot on >secret +@all"));
    let node = start_with_users(&file);
    let [
        mut admin,
        mut removed,
        mut idle,
        mut queued,
        mut subscriber,
        mut blocked,
    ] = ["admin", "bot", "game", "game", "game", "game"].map(|user| log_in(&node, user));
    assert_replies(&mut queued, "MULTI -> +OK\nSET game:a 1 -> +QUEUED");
    subscriber.call("SUBSCRIBE chat:1");
    blocked.send_command("BLPOP game:jobs 0");
    until("the pop blocks", || {
        admin.call("INFO clients").contains("blocked_clients:1")
    });

    std::fs::write(&file, "user game on +nosuch").unwrap();
    assert_replies(&mut admin, "ACL LOAD -> -ERR the users are unchanged..");
    assert_eq!(removed.call("PING"), "+PONG");

    std::fs::write(
        &file,
        USERS.replace("game:*", "new:*").replace("&chat:*", ""),
    )
    .unwrap();
    assert_eq!(admin.call("ACL LOAD"), "+OK");
    assert_replies(&mut idle, "GET game:a -> -NOPERM..\nGET new:a -> $-1");
    assert_replies(&mut queued, "EXEC -> -EXECABORT..");
    for mut client in [removed, subscriber, blocked] {
        assert_eq!(client.read_reply(), "closed");
    }
}

#[test]
fn a_file_that_was_saved_on_windows_has_the_same_passwords() {
    let text = "\u{feff}user a on >geheim-ü +@all\r\nuser b on >secret +@all\r\n";
    let utf16 = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for bytes in [text.as_bytes().to_vec(), utf16] {
        let file = acl_file("");
        std::fs::write(&file, bytes).unwrap();
        let node = start_with_users(&file);
        assert_eq!(connect(&node).call("AUTH a geheim-ü"), "+OK");
        log_in(&node, "b");
    }
}

#[test]
fn a_password_in_another_encoding_is_refused_and_not_altered() {
    let file = acl_file("");
    std::fs::write(&file, b"user a on >secret-\xfc +@all").unwrap();
    let started = try_start("a", |config| {
        config.resp.acl_file = Some(file.path().into());
    });
    let error = started.unwrap_err().to_string();
    assert!(
        error.contains("save the file as UTF-8") && !error.contains("secret"),
        "{error}"
    );
}

#[test]
fn an_unsupported_rule_is_refused_at_startup_without_showing_a_password() {
    let too_large = format!("user a on >secret{}", " ".repeat(1 << 20));
    for (text, expected) in [
        (
            "user a on secret",
            "line 1, rule 2 of the user a: this is not an ACL rule",
        ),
        ("\nsecret", "line 2 must begin with `user`"),
        ("user a on #secret", "64 hexadecimal digits"),
        ("user a on >secret (+get ~a)", "selectors are not supported"),
        ("user a on >secret %W~a", "write-only"),
        ("user a on >secret +@all -flushal", "no command `flushal`"),
        ("user a on >secret +@all -@danger", "no category"),
        ("user a on >secret -select|0", "no subcommand"),
        ("user a on >secret -config|sett", "no subcommand"),
        ("user a on >secret ~* ~a:*", "restricts nothing"),
        ("user a on >secret\nuser a on", "already defined"),
        ("user a >secret", "no user is `on`"),
        (&too_large, "larger than"),
    ] {
        let file = acl_file(text);
        let started = try_start("a", |config| {
            config.resp.acl_file = Some(file.path().into());
        });
        let error = started.unwrap_err().to_string();
        assert!(
            error.contains(expected) && !error.contains("secret"),
            "{error}"
        );
    }
}
