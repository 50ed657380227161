//! The buffers of all clients share `limits.max_client_memory_bytes`.

use std::io::Write as _;

use headcount::{Presence as _, RemoteConsole};

use super::*;

const MIB: usize = 1 << 20;
const BUDGET: usize = 8 * MIB;

fn start() -> Node {
    start_with("a", |config| config.limits.max_client_memory_bytes = BUDGET)
}

fn used(node: &Node) -> usize {
    node.stats().presence.client_memory_bytes
}

fn evictions(node: &Node) -> u64 {
    node.stats().presence.client_evictions
}

fn subscriber(node: &Node, channel: &str) -> Client {
    let mut client = connect(node);
    client.call(&format!("SUBSCRIBE {channel}"));
    client
}

fn publish(node: &Node, channel: &str, bytes: usize) {
    block_on(node.presence().publish(channel, vec![b'x'; bytes])).unwrap();
}

fn next_payload(subscriber: &mut Client) -> Option<String> {
    Some(subscriber.read_frame()?.items().pop()?.text())
}

#[test]
fn stalled_subscribers_share_their_messages_and_later_read_them_in_order() {
    let node = start();
    let mut stalled: Vec<_> = (0..20).map(|_| subscriber(&node, "news")).collect();
    let payload = |number: usize| format!("{number}{}", "x".repeat(number * 7));
    for number in 0..1000 {
        block_on(node.presence().publish("news", payload(number))).unwrap();
        stalled[0].send_command(&format!("PING pong{number}"));
    }
    let received = (0..2000).map(|_| next_payload(&mut stalled[0]).unwrap());
    let (pongs, messages): (Vec<_>, Vec<_>) = received.partition(|it| it.starts_with("pong"));
    assert!(
        pongs
            .into_iter()
            .eq((0..1000).map(|it| format!("pong{it}")))
    );
    assert!(messages.into_iter().eq((0..1000).map(payload)));
    assert!((MIB..5 * MIB).contains(&used(&node)), "{}", used(&node));
    assert_eq!(evictions(&node), 0);
    drop(stalled);
    until("all memory is returned", || used(&node) == 0);
}

#[test]
fn all_holders_of_the_largest_backlog_are_disconnected_and_nobody_else() {
    let node = start();
    let large = [(); 5].map(|()| subscriber(&node, "large"));
    let mut small = subscriber(&node, "small");
    publish(&node, "large", 6 * MIB);
    assert_eq!(evictions(&node), 0);
    publish(&node, "small", 2 * MIB);
    until("they are disconnected", || {
        node.stats().presence.resp_dropped == 5
    });
    assert_eq!(next_payload(&mut small).unwrap().len(), 2 * MIB);
    for mut client in large {
        assert_eq!(next_payload(&mut client), None);
    }
    assert_eq!(evictions(&node), 5);
}

#[test]
fn a_client_with_no_evict_is_disconnected_last() {
    let node = start();
    let [mut exempt, mut other, _idle] = [(); 3].map(|()| connect(&node));
    assert_eq!(exempt.call("CLIENT NO-EVICT on"), "+OK");
    exempt.call("SUBSCRIBE exempt");
    other.call("SUBSCRIBE other");
    publish(&node, "exempt", 5 * MIB);
    publish(&node, "other", 4 * MIB + 1);
    until("one is evicted", || evictions(&node) == 1);
    assert_eq!(next_payload(&mut other), None);
    assert_eq!(next_payload(&mut exempt).unwrap().len(), 5 * MIB);
    publish(&node, "exempt", BUDGET);
    assert_eq!(next_payload(&mut exempt), None);
}

#[test]
fn replies_input_transactions_and_subscriptions_count() {
    type Fill<'a> = &'a dyn Fn(&mut Client);
    let word = "x".repeat(50_000);
    let fills: [(&str, Fill<'_>); 4] = [
        ("replies", &|client| _ = client.send_command("GET large")),
        ("input", &|client| {
            let partial = format!("*1\r\n$9000000\r\n{}", word.repeat(40));
            drop(client.0.get_mut().write_all(partial.as_bytes()));
        }),
        ("transactions", &|client| {
            client.call("MULTI");
            call_until_closed(client, "ECHO", &word);
        }),
        ("subscriptions", &|client| {
            call_until_closed(client, "SUBSCRIBE", &word);
        }),
    ];
    for (name, fill) in fills {
        let node = start();
        block_on(node.presence().set("large", word.repeat(40))).unwrap();
        let mut bystander = connect(&node);
        let mut clients = [(); 5].map(|()| connect(&node));
        clients.iter_mut().for_each(fill);
        until(name, || evictions(&node) > 0 && used(&node) <= BUDGET);
        assert_eq!(bystander.call("PING"), "+PONG");
        drop((clients, bystander));
        until("all memory is returned", || used(&node) == 0);
    }
}

/// Sends a command with 40 different arguments.
fn call_until_closed(client: &mut Client, command: &str, word: &str) {
    for number in 10..50 {
        let bytes = word.len() + 2;
        let request = format!(
            "*2\r\n${}\r\n{command}\r\n${bytes}\r\n{number}{word}\r\n",
            command.len()
        );
        if client.0.get_mut().write_all(request.as_bytes()).is_err()
            || client.read_frame().is_none()
        {
            return;
        }
    }
}

#[test]
fn idle_clients_are_not_disconnected_for_buffers_that_they_once_used() {
    let node = start_with("a", |config| config.limits.max_client_memory_bytes = MIB);
    let request = wire::encode_command(&["ECHO", &"x".repeat(50_000)]);
    let mut clients = [(); 40].map(|()| connect(&node));
    for client in &mut clients {
        client.send(&request).read_frame().unwrap();
    }
    assert_eq!(evictions(&node), 0);
}

#[test]
fn replies_that_wait_at_the_primary_count() {
    let [primary, other, _third] = primary::cluster_with(|config| {
        config.limits.peer_queue_bytes = MIB;
        if config.seeds.is_empty() {
            config.limits.max_client_memory_bytes = MIB;
        }
    });
    block_on(primary.presence().set("large", vec![b'x'; 2 * MIB])).unwrap();
    let mut clients = [(); 16].map(|()| connect(&other));
    until("a reply finds the link busy", || {
        for client in &mut clients {
            client.send_command("GET large");
        }
        let mut refused = 0;
        for client in &mut clients {
            match client.read_frame().unwrap() {
                wire::Frame::Bulk(value) => assert_eq!(value.len(), 2 * MIB),
                error => {
                    assert!(error.to_string().starts_with("-TRYAGAIN"), "{error}");
                    refused += 1;
                }
            }
        }
        refused > 0
    });
    assert!(evictions(&primary) > 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn clients_of_the_cluster_port_count() {
    let node = start_with("a", |config| config.limits.max_client_memory_bytes = MIB);
    let connect = async || {
        RemoteConsole::connect("headcount", None, node.me().addr.to_string())
            .await
            .unwrap()
    };
    node.presence().set("large", vec![b'x'; MIB]).await.unwrap();
    assert!(connect().await.ask("GET large").await.is_err());
    assert!(connect().await.ask(vec![b' '; 2 * MIB]).await.is_err());
    let stalled = connect().await;
    stalled.ask("SUBSCRIBE news").await.unwrap();
    (0..11).for_each(|_| publish(&node, "news", 100_000));
    until("all are evicted", || {
        evictions(&node) == 3 && used(&node) == 0
    });
}
