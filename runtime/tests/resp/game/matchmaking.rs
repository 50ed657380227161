//! `MATCH`. Its timeouts and failures are tested in the simulator.

use serde_json::{Value, json};

use super::ephemeral::next_diff;
use super::*;

const POOL: &str = r#"{"name":"duel","seats":2,"readyCheck":600000}"#;

/// Sends words that contain no spaces, and parses the reply as JSON.
fn call(node: &Node, line: &str) -> Result<Value, String> {
    let client = redis::Client::open(format!("redis://{}", node.resp_address().unwrap())).unwrap();
    let args: Vec<_> = line.split(' ').collect();
    let reply: Option<String> = (redis::cmd("MATCH")
        .arg(args)
        .query(&mut client.get_connection().unwrap()))
    .map_err(|it| it.to_string())?;
    Ok(reply.map_or(Value::Null, |it| serde_json::from_str(&it).unwrap()))
}

#[test]
fn each_step_of_a_match_works_on_another_connection() {
    let node = single_node();
    let call = |line: &str| call(&node, line).unwrap();
    let queue = |id| {
        call(&format!(
            r#"QUEUE arena {id} {POOL} {{"players":["ann","bob"]}}"#
        ))
    };
    assert_eq!(queue(1), json!({ "state": "queued", "pool": "duel" }));
    until("the ticket is counted", || {
        call("STATS arena duel")["players"] == 2
    });
    assert_eq!(call("CANCEL arena bob"), 1);
    until("the ticket has failed", || queue(1)["code"] == "CANCELLED");
    assert_eq!(call(r#"OFFER arena {"address":"s"} 0.01"#), Value::Null);

    let mut id = String::new();
    until("the match starts", || {
        queue(2);
        for player in ["ann", "bob"] {
            call(&format!("ACCEPT arena {player}"));
        }
        id = call(r#"OFFER arena {"address":"s"} 0.3"#)["id"]
            .as_str()
            .unwrap_or("none")
            .to_owned();
        call(&format!("EXTEND arena {id}")) == 1
            && call(&format!(r#"START arena {id} {{"bob":7}}"#)) == 1
    });
    assert_eq!(call(&format!("START arena {id}")), 1);
    assert_eq!(call(&format!("REJECT arena {id} late")), 0);
    assert_eq!(call(&format!("EXTEND arena {id}")), 0);
    until("the ticket is matched", || queue(2)["address"] == "s");
    assert_eq!(
        call("STATUS arena bob")["reservations"],
        json!({ "bob": 7 })
    );
    for expected in [1, 0] {
        assert_eq!(call(&format!("REMOVE arena {id} bob")), expected);
        assert_eq!(call(&format!("END arena {id} [3,1]")), expected);
    }
    assert_eq!(call(&format!("RESULT arena {id}")), json!([3, 1]));
    assert_eq!(call("STATUS arena bob")["state"], "finished");
}

#[test]
fn each_subscriber_of_a_status_channel_gets_the_status_and_its_changes() {
    let node = single_node();
    let subscribe = || {
        let mut subscriber = connect(&node);
        subscriber.call("SUBSCRIBE headcount:match-status:a%3Ab%25:bob:1");
        subscriber
    };
    let mut first = subscribe();
    assert_eq!(next_diff(&mut first), json!({ "state": "idle" }));
    let queue = format!(r#"QUEUE a:b% 1 {POOL} {{"players":["ann","bob:1"]}}"#);
    let queued = call(&node, &queue).unwrap();
    let mut subscribers = [first, subscribe()];
    for subscriber in &mut subscribers {
        assert_eq!(next_diff(subscriber), queued);
    }
    call(&node, "CANCEL a:b% ann").unwrap();
    for subscriber in &mut subscribers {
        assert_eq!(next_diff(subscriber)["state"], "idle");
    }
}

#[test]
fn a_status_channel_needs_a_valid_name_room_and_the_permission_to_read_the_status() {
    let users = connections::acl::acl_file("user default on nopass ~arena &* +@all");
    let node = start_with("a", |config| {
        config.resp.max_presence_subscriptions = 1;
        config.resp.acl_file = Some(users.path().into());
    });
    assert_replies(
        &mut connect(&node),
        r#"SUBSCRIBE headcount:match-status:arena -> -ERR a status channel must be..
        SUBSCRIBE headcount:match-status:arena: -> -ERR..
        SUBSCRIBE headcount:match-status:race:ann -> -NOPERM..
        SUBSCRIBE headcount:match-status:arena:a headcount:match-status:arena:b -> -ERR 2 presence..
        SUBSCRIBE headcount:match-status:arena:ann -> *["subscribe".."#,
    );
}

#[test]
fn bad_input_is_refused_with_its_reason() {
    let node = single_node();
    let long = format!("END arena m {}", "1".repeat((2 << 20) + 1));
    for (line, expected) in [
        ("SUBMIT arena {} {}", "MATCH HELP"),
        ("QUEUE arena 1", "kind ticket-id pool-json ticket-json"),
        ("START arena 1 {} {}", "wrong number"),
        (
            r#"QUEUE arena 1 {"name":"p","seats":2,"team":2} {}"#,
            "unknown field `team`",
        ),
        (
            r#"QUEUE arena 1 {"name":"p","seats":0} {"players":["a"]}"#,
            "1 to 1000",
        ),
        (r#"QUEUE arena 1 {"name":"p","seats":2} {}"#, "a party of 0"),
        ("STATUS arena ", "player name has 0 bytes"),
        ("STATUS  ann", "kind has 0 bytes"),
        ("END arena unknown [1]", "the result was not stored"),
        ("EXTEND arena ", "assignment id has 0 bytes"),
        ("END arena ", "match id has 0 bytes"),
        ("OFFER arena {} 1", "address has 0 bytes"),
        (
            r#"OFFER arena {"address":"s","attributes":[1]} 1"#,
            "JSON object",
        ),
        (r#"OFFER arena {"address":"s"} -1"#, "timeout"),
        (&long, "the limit is 2097152"),
    ] {
        let error = call(&node, line).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}
