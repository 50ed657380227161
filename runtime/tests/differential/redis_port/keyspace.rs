//! Databases and keyspace notifications, compared with those of a real Redis.

use proptest::strategy::Strategy;

use super::*;

/// Arguments for any command. They cover each way in which commands name their keys.
const PROBES: &str = "a|a b|a b c|a b c d|a b c d e|2 a b|2 a b LEFT|a 2 b c|a 2 b c LEFT|\
                      COUNT 1 STREAMS a b 0 0";

/// A key that the table does not list would be read or written in database 0.
#[macro_harness::needs_redis]
#[test]
fn every_command_has_its_keys_where_redis_has_them() {
    let redis = Redis::start();
    let node = block_on(
        nodes::builder("one")
            .resp("127.0.0.1:0")
            .resp_mode(headcount::config::RespMode::Local)
            .start(),
    );
    let node = node.unwrap();
    let [mut ours, mut theirs] = clients(&node, &redis, "2").map(RefCell::into_inner);
    let names = ours.send_command("COMMAND LIST").read_frame().unwrap();
    let mut compared = 0;
    for name in names.items().into_iter().map(Frame::text) {
        for probe in PROBES.split('|') {
            let line = format!("COMMAND GETKEYS {name} {probe}");
            let expected = theirs.call(&line);
            if expected.starts_with("*[\"") {
                assert_eq!(ours.call(&line), expected, "{line}");
                compared += 1;
            }
        }
    }
    assert!(compared > 300, "{compared}");
}

/// Returns the messages that have been published so far.
fn events(client: &RefCell<Client>, listener: &RefCell<Client>) -> Vec<String> {
    client.borrow_mut().call("PUBLISH __key end");
    std::iter::repeat_with(|| listener.borrow_mut().read_reply())
        .take_while(|message| !message.ends_with(r#""__key" "end"]"#))
        .collect()
}

#[macro_harness::needs_redis]
#[test]
fn commands_in_several_databases_get_the_replies_and_cause_the_events_of_redis() {
    let nodes = two_nodes();
    assert_same_replies_and_events(&nodes[0], templates::sequences);
}

#[macro_harness::needs_redis]
#[test]
#[ignore = "slow"]
fn commands_of_primary_mode_cause_the_events_of_redis() {
    assert_same_replies_and_events(&primary(), templates::primary_sequences);
}

fn primary() -> Node {
    let mut config = nodes::config("one");
    config.resp.listen = Some("127.0.0.1:0".to_owned());
    config.resp.mode = headcount::config::RespMode::Primary;
    let node = block_on(headcount::NodeBuilder::from(config).start()).unwrap();
    block_on(node.ready()).unwrap();
    node
}

#[macro_harness::needs_redis]
#[test]
fn every_command_has_the_arity_and_the_acl_categories_of_redis() {
    let (redis, node) = (Redis::start(), primary());
    let mut pair = clients(&node, &redis, "2").map(RefCell::into_inner);
    let names = pair[0].send_command("COMMAND LIST").read_frame().unwrap();
    let mut differences = Vec::new();
    for name in names.items().into_iter().map(Frame::text) {
        let [ours, theirs] = pair.each_mut().map(|client| {
            let info = client
                .send_command(&format!("COMMAND INFO {name}"))
                .read_frame()
                .unwrap();
            let Frame::Aggregate(_, fields) = &info.items()[0] else {
                return None;
            };
            // Redis gives the categories of a command's subcommands only for each of those.
            fields[9]
                .clone()
                .items()
                .is_empty()
                .then(|| format!("{} {}", fields[1], fields[6]))
        });
        // Redis 7.2 has added their option WITHSCORE.
        let is_newer = ["zrank", "zrevrank"].contains(&&*name);
        if theirs.is_some() && ours != theirs && !is_newer {
            differences.push(format!("{name}: {ours:?} instead of {theirs:?}"));
        }
    }
    assert!(differences.is_empty(), "{differences:#?}");
}

fn assert_same_replies_and_events<S: Strategy<Value = Vec<String>>>(
    node: &Node,
    sequences: fn() -> S,
) {
    let redis = Redis::start();
    let pair = clients(node, &redis, "2");
    let listeners = clients(node, &redis, "2");
    for (client, listener) in pair.iter().zip(&listeners) {
        let set = "CONFIG SET notify-keyspace-events KEg$lshzn";
        assert_eq!(client.borrow_mut().call(set), "+OK");
        listener.borrow_mut().call("PSUBSCRIBE __key*");
    }
    let parts = [sequences(), sequences()];
    let outcome = runner(40).run(&(0..3_u8, parts), |(first, parts)| {
        let select = [first, 12].map(|number| vec![format!("SELECT {number}")]);
        let lines = [&select[0], &parts[0], &select[1], &parts[1]];
        let lines: Vec<String> = lines.into_iter().flatten().cloned().collect();
        let [ours, theirs] = [0, 1].map(|side| {
            let replies =
                primary::execute(std::slice::from_mut(&mut pair[side].borrow_mut()), &lines);
            let replies = lines.iter().zip(replies);
            let mut seen: Vec<String> = replies.map(|(line, it)| format!("{line}: {it}")).collect();
            seen.extend(events(&pair[side], &listeners[side]));
            seen
        });
        match (0..=ours.len()).find(|n| ours.get(*n) != theirs.get(*n)) {
            Some(n) => Err(TestCaseError::fail(format!(
                "here:     {:?}\nin Redis: {:?}",
                ours.get(n),
                theirs.get(n)
            ))),
            None => Ok(()),
        }
    });
    outcome.unwrap_or_else(|failure| panic!("{failure}"));
}
