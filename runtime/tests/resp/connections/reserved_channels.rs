//! Only the node itself sends messages on the channels of its events.

use headcount::{Emitter, Presence as _};

use super::acl::{acl_file, primary_and_other};
use super::*;

const CHANNELS: [&str; 6] = [
    "headcount:presence:room",
    "headcount:presence-counts:",
    "headcount:match-status:arena:ann",
    "__headcount__:gap",
    "+switch-master",
    "-sdown",
];

const REFUSAL: &str = "is reserved for the node's own events";

#[test]
fn a_client_cannot_publish_on_a_reserved_channel() {
    let file = acl_file("user default on nopass ~* &* +@all");
    let [primary, other] = primary_and_other(&file);
    for (node, runs_scripts) in [(&single_node(), false), (&primary, true), (&other, true)] {
        let mut client = connect(node);
        for (command, channel) in ["PUBLISH", "SPUBLISH"]
            .into_iter()
            .flat_map(|command| CHANNELS.map(|channel| (command, channel)))
        {
            let publish = format!("{command} {channel} x");
            // In primary mode, it joins the batch of the write.
            client.send(format!("SET a 1\r\n{publish}\r\n"));
            assert_eq!(client.read_reply(), "+OK");
            let mut replies = vec![client.read_reply(), client.call(&publish)];
            assert_replies(&mut client, &format!("MULTI -> +OK\n{publish} -> +QUEUED"));
            replies.push(client.call("EXEC"));
            if cfg!(feature = "lua") && runs_scripts {
                let script = "return(redis.call(unpack(ARGV)))";
                replies.push(client.call(&format!("EVAL {script} 0 {publish}")));
            }
            for reply in replies {
                assert!(reply.contains(REFUSAL), "{publish}: {reply}");
            }
        }
        for channel in ["headcount:presence", "headcount:news", "+15550100", "sdown"] {
            assert_eq!(client.call(&format!("PUBLISH {channel} x")), ":0");
        }
    }
}

#[tokio::test]
async fn the_console_cannot_publish_on_a_reserved_channel() {
    let node = single_node();
    let address = node.me().addr.to_string();
    let console = headcount::RemoteConsole::connect("headcount", None, address);
    let console = console.await.unwrap();
    for command in ["PUBLISH", "OWNED PUBLISH", "SPUBLISH"] {
        for channel in CHANNELS {
            let line = format!("{command} {channel} x");
            let reply = console.ask(&line).await.unwrap();
            assert!(reply.contains(REFUSAL), "{line}: {reply}");
        }
    }
}

/// A Redis client of a node that does not refuse the message publishes like that node's handle.
#[tokio::test]
async fn a_message_that_is_published_elsewhere_reaches_no_redis_client() {
    let node = single_node();
    let mut subscribers = Vec::new();
    for (index, channel) in CHANNELS.into_iter().enumerate() {
        for command in ["SUBSCRIBE", "PSUBSCRIBE", "SSUBSCRIBE"] {
            let mut subscriber = connect(&node);
            subscriber.call("SUBSCRIBE end");
            subscriber.call(&format!("{command} {channel}"));
            if command == "SUBSCRIBE" && index < 3 {
                subscriber.read_frame().expect("the snapshot");
            }
            subscribers.push((command, channel, subscriber));
        }
    }
    let other = start_with("b", |it| it.seeds = vec![node.me().addr.to_string()]);
    let mut at_other = connect(&other);
    until("the other node knows the subscribers", || {
        at_other.call("PUBSUB SHARDNUMSUB -sdown") == r#"*["-sdown" :1]"#
            && at_other.call("PUBSUB NUMSUB end __headcount__:gap")
                == r#"*["end" :18 "__headcount__:gap" :1]"#
    });
    let emitter = Emitter::connect(node.me().addr.to_string()).await.unwrap();
    for channel in CHANNELS {
        for topic in [channel.to_owned(), format!("\0shard:{channel}")] {
            for message in ["", "forged"] {
                node.presence().publish(&topic, message).await.unwrap();
                other.presence().publish(&topic, message).await.unwrap();
                emitter.publish(&topic, message.as_bytes()).await.unwrap();
            }
        }
    }
    assert_eq!(at_other.call("PUBLISH end x"), ":18");
    for (command, channel, subscriber) in &mut subscribers {
        let first = subscriber.read_reply();
        assert_eq!(first, r#"*["message" "end" "x"]"#, "{command} {channel}");
        assert_eq!(subscriber.call("PING"), r#"*["pong" ""]"#);
    }
}

#[test]
fn a_real_gap_is_reported_until_the_client_unsubscribes() {
    let node = single_node();
    let [mut subscriber, mut former] = [connect(&node), connect(&node)];
    for client in [&mut subscriber, &mut former] {
        client.call("SUBSCRIBE __headcount__:gap");
    }
    former.call("UNSUBSCRIBE");
    let other = start_with("b", |it| it.seeds = vec![node.me().addr.to_string()]);
    until("the other node knows one subscriber", || {
        connect(&other).call("PUBSUB NUMSUB __headcount__:gap") == r#"*["__headcount__:gap" :1]"#
    });
    other.kill();
    assert_eq!(
        subscriber.read_reply(),
        r#"*["message" "__headcount__:gap" ""]"#
    );
    assert_eq!(former.call("PING"), "+PONG");
}
