//! Single messages, which the publisher's thread or the node's writes to a subscriber's socket.

use super::*;

/// Far more in all than a socket takes, and less than `resp.max_unread_bytes`.
const MESSAGES: usize = 1_000;
const MESSAGE_BYTES: usize = 10_001;

fn subscriber(node: &Node) -> Client {
    let mut client = connect(node);
    client.call("SUBSCRIBE news");
    client
}

fn message(number: usize) -> String {
    format!("{number:0MESSAGE_BYTES$}")
}

fn next_message(client: &mut Client) -> String {
    client.read_frame().unwrap().items().remove(2).text()
}

#[test]
fn a_subscriber_that_stops_reading_blocks_no_thread_and_later_gets_every_message() {
    let [a, b, _c] = &three_nodes();
    let mut stalled = [a, b].map(subscriber);
    let (mut publisher, mut reading) = (connect(a), [a, b].map(subscriber));
    // A node's second subscriber of a channel does not wait until the others have counted it.
    until("all subscribers are counted", || {
        publisher.call("PUBSUB NUMSUB news") == r#"*["news" :4]"#
    });
    for number in 0..MESSAGES {
        assert_eq!(
            publisher.call(&format!("PUBLISH news {}", message(number))),
            ":4"
        );
        for client in &mut reading {
            assert!(next_message(client) == message(number), "it differs");
        }
    }
    for client in &mut stalled {
        client.send_command("UNSUBSCRIBE");
        assert!((0..MESSAGES).all(|number| next_message(client) == message(number)));
        assert!(client.read_reply().contains("unsubscribe"));
    }
}

#[test]
fn messages_and_a_subscribers_own_replies_keep_their_orders() {
    let [a, b, _c] = &three_nodes();
    let (mut publisher, mut client) = (connect(a), subscriber(b));
    until_subscriptions_are_known([a, b]);
    for number in 0..MESSAGES {
        publisher.call(&format!("PUBLISH news {number}"));
        client.send_command(&format!("PING {number}"));
        for _ in 0..2 {
            let last = client.read_frame().unwrap().items().pop().unwrap();
            assert_eq!(last.text(), number.to_string());
        }
    }
}
