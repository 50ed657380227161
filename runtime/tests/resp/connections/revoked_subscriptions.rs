//! A reload of the users ends the subscriptions that it forbids, and no others.

use super::acl::{acl_file, log_in, start_with_users};

const STATUS: &str = "SUBSCRIBE headcount:match-status:arena:bob";
const PRESENCE: &str = "SUBSCRIBE headcount:presence:staff";

fn users(rules: &str) -> String {
    format!("user admin on >secret ~* &* +@all\nuser lobby on >secret {rules}")
}

#[test]
fn a_reload_disconnects_exactly_the_subscribers_that_could_not_subscribe_again() {
    let file = acl_file(&users(""));
    let node = start_with_users(&file);
    let mut admin = log_in(&node, "admin");
    let mut load = |rules| {
        std::fs::write(&file, users(rules)).unwrap();
        assert_eq!(admin.call("ACL LOAD"), "+OK");
    };
    for (subscribe, rules, is_allowed) in [
        (STATUS, "~other &* +@all", false),
        (STATUS, "%R~arena &* +@all", false),
        (STATUS, "~* &* +@all -match|status", false),
        (STATUS, "~* &chat +@all", false),
        (STATUS, "~arena &headcount:* +@all -match|offer", true),
        (PRESENCE, "~* &headcount:presence:players +@all", false),
        (PRESENCE, "~* &* +@all -@pubsub", false),
        (PRESENCE, "&headcount:presence:* +subscribe +ping", true),
        ("SUBSCRIBE __headcount__:gap", "&chat +@all", false),
        ("SUBSCRIBE chat", "~* &* +@all -subscribe", false),
        ("SUBSCRIBE chat", "&c* +@all -psubscribe", true),
        ("PSUBSCRIBE chat:*", "~* &* +@all -psubscribe", false),
        ("PSUBSCRIBE chat:*", "&c* +@all", false),
        ("PSUBSCRIBE chat:*", "&chat:* +@all", true),
        ("SSUBSCRIBE chat", "~* &* +@all -ssubscribe", false),
        ("SSUBSCRIBE chat", "&news +@all", false),
        ("SSUBSCRIBE chat", "&chat +@all", true),
    ] {
        load("~* &* +@all");
        let mut subscriber = log_in(&node, "lobby");
        subscriber.call(subscribe);
        if [STATUS, PRESENCE].contains(&subscribe) {
            subscriber.read_frame().expect("the snapshot");
        }
        load(rules);
        if is_allowed {
            let reply = subscriber.call("PING");
            assert_eq!(reply, r#"*["pong" ""]"#, "{subscribe}: {rules}");
        } else {
            assert_eq!(subscriber.read_reply(), "closed", "{subscribe}: {rules}");
        }
        let reply = log_in(&node, "lobby").call(subscribe);
        assert_eq!(!reply.starts_with("-NOPERM"), is_allowed, "{reply}");
    }
}

#[test]
fn no_message_reaches_a_subscriber_after_the_reload_has_replied() {
    let file = acl_file(&users("&* +@all"));
    let node = start_with_users(&file);
    let mut subscriber = log_in(&node, "lobby");
    subscriber.call("SUBSCRIBE chat");
    std::fs::write(&file, users("+@all")).unwrap();
    let mut admin = log_in(&node, "admin");
    admin.send("ACL LOAD\r\nPUBLISH chat secret\r\n");
    assert_eq!(subscriber.read_reply(), "closed");
}
