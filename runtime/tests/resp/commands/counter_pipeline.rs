//! Pipelined counters in local mode, which wait for the leader together.

use super::*;

/// Sends the commands as one pipeline, and returns their replies.
fn pipeline(client: &mut Client, commands: &[String]) -> Vec<String> {
    client.send(commands.join("\r\n") + "\r\n");
    commands.iter().map(|_| client.read_reply()).collect()
}

#[test]
fn a_pipeline_gets_the_replies_that_a_single_node_gives() {
    let commands: Vec<String> = (0..1500)
        .map(|n| match (n % 50, n * 7 % 31) {
            (0, key) => format!("GET k{key}"),
            (10, key) => format!("SET k{key} text"),
            (11, key) => format!("INCRBY k{key} many"),
            (20, key) => format!("DEL k{key}"),
            (21, key) => format!("INCRBY k{key} {}", i64::MAX),
            (22, _) => "INCR".to_owned(),
            (30, key) => format!("SELECT {}", key % 2),
            (31..35, _) => "INCR same".to_owned(),
            (35..40, key) => format!("HINCRBY h{} f{key} {n}", key % 3),
            (40, key) => format!("HINCRBY k{key} f 1"),
            (_, key) => format!("DECRBY k{key} {n}"),
        })
        .collect();
    let (alone, nodes) = (single_node(), three_nodes());
    until_in_view(&nodes[0], 2);
    let [expected, actual] = [&alone, &nodes[0]].map(|node| {
        let mut client = connect(node);
        let mut replies = pipeline(&mut client, &commands);
        // The leader words its errors differently.
        let errors = replies.iter_mut().filter(|reply| reply.starts_with('-'));
        errors.for_each(|reply| reply.truncate(4));
        let stats = client.call("INFO commandstats");
        let failed = stats.split("failed_calls=").skip(1);
        let failed = failed.map(|rest| rest.split('\\').next().unwrap().to_owned());
        (replies, failed.collect::<Vec<_>>())
    });
    assert!(expected.0.iter().any(|reply| reply.starts_with('-')));
    assert_eq!(actual, expected);
}

#[test]
fn long_pipelines_do_not_use_up_the_limit_of_pending_calls() {
    let a = start_with("a", |config| config.limits.set_max_atomic_calls(20));
    let _b = start_with("b", |config| config.seeds = vec![a.me().addr.to_string()]);
    until_in_view(&a, 1);
    std::thread::scope(|scope| {
        for id in 0..4 {
            let mut client = connect(&a);
            let commands: Vec<String> = (0..500).map(|n| format!("INCR {id}:{n}")).collect();
            scope.spawn(move || assert_eq!(pipeline(&mut client, &commands), [":1"; 500]));
        }
    });
}

#[test]
fn each_increment_is_published_once() {
    let nodes = three_nodes();
    until_in_view(&nodes[0], 2);
    let (mut client, mut subscriber) = (connect(&nodes[0]), connect(&nodes[0]));
    assert_replies(&mut client, "CONFIG SET notify-keyspace-events E$ -> +OK");
    subscriber.call("SUBSCRIBE __keyevent@0__:incrby");
    let mut commands: Vec<String> = (0..30).map(|n| format!("INCR k{n}")).collect();
    commands.push("PUBLISH __keyevent@0__:incrby end".to_owned());
    pipeline(&mut client, &commands);
    let events = std::iter::repeat_with(|| subscriber.read_reply());
    let events: Vec<String> = events.take_while(|it| !it.contains("end")).collect();
    let distinct = std::collections::BTreeSet::from_iter(&events);
    assert_eq!((events.len(), distinct.len()), (30, 30));
}
