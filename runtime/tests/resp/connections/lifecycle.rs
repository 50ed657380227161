//! Nodes that start, leave or crash while clients are connected.

use std::net::TcpStream;

use super::*;

#[test]
fn a_node_that_is_not_ready_replies_loading_and_delays_subscriptions() {
    let node = try_start("a", |config| config.set_cluster_size(3)).unwrap();
    let [mut client, mut subscriber] = [connect(&node), connect(&node)];
    subscriber.send_command("SUBSCRIBE news");
    assert_replies(
        &mut client,
        "GET a -> -LOADING ..\nSET a 1 -> -LOADING ..\nSENTINEL MASTERS -> -LOADING ..\nPING -> \
         +PONG",
    );
    assert!(client.call("INFO persistence").contains("loading:1"));
    until("it waits for its cluster", || node.proceed());
    assert_eq!(subscriber.read_reply(), r#"*["subscribe" "news" :1]"#);
    let address = format!(
        r#"*["127.0.0.1" "{}"]"#,
        node.resp_address().unwrap().port()
    );
    assert_replies(
        &mut client,
        &format!("GET a -> $-1\nSENTINEL get-master-addr-by-name headcount -> {address}"),
    );
    assert_replies(
        &mut client,
        "SENTINEL get-master-addr-by-name mymaster -> -ERR No such master with that name: it is \
         'headcount'..",
    );
}

#[test]
fn a_leaving_node_replies_to_exactly_the_increments_it_executed() {
    let [leaving, b, _c] = three_nodes();
    let (address, mut popper, mut counter) = (
        leaving.resp_address().unwrap(),
        connect(&leaving),
        connect(&leaving),
    );
    popper.send_command("BLPOP jobs 0");
    until_blocked(&leaving, 1);
    counter.send(
        (0..60)
            .map(|n| format!("INCR k{}\r\n", n % 30))
            .collect::<Vec<_>>()
            .concat(),
    );
    assert_eq!(counter.read_reply(), ":1");
    block_on(leaving.leave());
    let sums: Vec<String> = std::iter::from_fn(|| counter.read_frame())
        .map(|sum| sum.to_string())
        .collect();
    assert!(sums.iter().all(|sum| sum.starts_with(':')), "{sums:?}");
    assert_eq!(popper.read_reply(), "closed");
    assert!(TcpStream::connect(address).is_err());

    let mut client = connect(&b);
    let total: usize = (0..30)
        .map(|key| {
            client.call(&format!("INCRBY k{key} 0"))[1..]
                .parse::<usize>()
                .unwrap()
        })
        .sum();
    assert_eq!(total, 1 + sums.len());
    assert_replies(&mut client, "RPUSH jobs a -> :1\nLPOP jobs -> \"a\"");
}

#[test]
fn a_killed_nodes_subscribers_are_uncounted_and_other_clients_continue() {
    let nodes = three_nodes();
    let mut subscribers = nodes.each_ref().map(connect);
    for subscriber in &mut subscribers {
        subscriber.call("SUBSCRIBE news");
    }
    until_subscriptions_are_known(&nodes);
    let [killed, b, _c] = nodes;
    let mut client = connect(&b);
    let count_all = |client: &mut Client| {
        (0..20)
            .map(|key| client.call(&format!("INCR k{key}")))
            .collect::<Vec<_>>()
    };
    assert_eq!(count_all(&mut client), [":1"; 20]);
    assert_eq!(client.call("PUBSUB NUMSUB news"), r#"*["news" :3]"#);
    killed.kill();
    assert_eq!(subscribers[0].read_reply(), "closed");
    assert_eq!(count_all(&mut client), [":2"; 20]);
    until("it has left the count", || {
        client.call("PUBSUB NUMSUB news") == r#"*["news" :2]"#
    });
    // Messages are held for it until it is Down.
    until("it is no receiver", || {
        client.call("PUBLISH news x") == ":2"
    });
    assert_eq!(subscribers[2].read_reply(), r#"*["message" "news" "x"]"#);
}

#[test]
fn a_half_closed_client_still_gets_all_replies() {
    let nodes = three_nodes();
    let mut client = connect(&nodes[0]);
    client.send(
        (0..20)
            .map(|key| format!("INCR k{key}\n"))
            .collect::<Vec<_>>()
            .concat(),
    );
    client
        .0
        .get_ref()
        .shutdown(std::net::Shutdown::Write)
        .unwrap();
    assert_eq!(std::iter::from_fn(|| client.read_frame()).count(), 20);
}

#[test]
#[ignore = "slow"]
fn a_large_pop_interrupted_by_leave_returns_all_that_it_took() {
    let [leaving, b, _c] = three_nodes();
    let (mut client, elements) = (connect(&b), " x".repeat(10_000));
    let mut poppers = ["p", "q", "r"].map(|key| (key, connect(&leaving)));
    for (key, popper) in &mut poppers {
        popper.send_command(&format!("BLMPOP 0 1 {key} LEFT COUNT 99999"));
    }
    until_blocked(&leaving, 3);
    client.send_command("MULTI");
    for key in ["p", "q", "r"].repeat(5) {
        client.send_command(&format!("RPUSH {key}{elements}"));
    }
    client.send_command("EXEC");
    (0..17).for_each(|_| drop(client.read_frame()));
    until_blocked(&leaving, 0);
    block_on(leaving.leave());
    for (key, mut popper) in poppers {
        let taken = popper
            .read_frame()
            .expect("a reply")
            .items()
            .pop()
            .unwrap()
            .items()
            .len();
        until("the rest is there", || {
            client.call(&format!("LLEN {key}")) == format!(":{}", 50_000 - taken)
        });
    }
}
