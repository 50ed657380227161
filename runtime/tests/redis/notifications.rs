//! A roster's copies follow the descriptions in notifications, and read the fields that have none.

use headcount::Node;
use headcount::backend::redis::{RedisBuilder, RedisNode};

use crate::redis_server::{DEADLINE, Server, until};

/// A longer field and value are not described.
const MAX_DESCRIBED_BYTES: usize = 1024;

async fn start(name: &str, options: RedisBuilder) -> RedisNode {
    Box::pin(Node::builder(name).redis(options).start())
        .await
        .unwrap()
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn copies_read_only_a_field_that_is_too_large_to_be_described() {
    let server = Server::start().await;
    let (writer, reader) = (
        start("a", server.options()).await,
        start("b", server.options()).await,
    );
    let [here, there] =
        [&writer, &reader].map(|it| it.roster::<String>("room").reconnect_window(DEADLINE));
    let _counts = reader
        .presence()
        .watch_presence_counts("room")
        .await
        .unwrap();
    let _updates = there.watch().await.unwrap();
    let shows = async |expected: &[(&str, bool)]| {
        until("the copies have the change", async || {
            let sessions = there.get("ann").await.unwrap();
            let counts = reader.presence().presence_counts("room").await.unwrap();
            let listed = sessions
                .iter()
                .map(|it| (it.meta.as_deref().unwrap(), it.away));
            listed.eq(expected.iter().copied()) && counts.len() == expected.len()
        })
        .await;
    };

    let first = here.track("ann", &"first".to_owned()).await.unwrap();
    shows(&[("first", false)]).await;
    drop(first);
    shows(&[("first", true)]).await;
    let second = here
        .try_track("ann", &"second".to_owned(), 1)
        .await
        .unwrap()
        .unwrap();
    shows(&[("second", false)]).await;
    // A field has a reference of 32 digits, and JSON adds two quotation marks.
    let longest = "x".repeat(MAX_DESCRIBED_BYTES - 32 - "ann".len() - 2);
    second.update(&longest).await.unwrap();
    shows(&[(&longest, false)]).await;
    assert_eq!(server.call_count("hmget").await, 0);

    let longer = longest + "x";
    second.update(&longer).await.unwrap();
    shows(&[(&longer, false)]).await;
    assert!(server.call_count("hmget").await > 0);
    second.end().await.unwrap();
    shows(&[]).await;
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_description_does_not_undo_a_later_state_that_was_read() {
    let server = Server::start().await;
    let node = start("a", server.options()).await;
    let mut updates = node.roster::<u32>("room").watch().await.unwrap();
    let mut next_meta = async || {
        let update = updates.recv().await.unwrap();
        update.players.get("ann").map(|it| it[0].meta.unwrap())
    };
    assert_eq!(next_meta().await, None);
    let (key, field) = ("headcount:presence:room", format!("{:032x}ann", 1));
    let channel = format!("\0{key}");
    server.other(&["HSET", key, &field, "2"]).await;
    server.other(&["PUBLISH", &channel, &field]).await;
    assert_eq!(next_meta().await, Some(2));

    // The read was ahead of the first description, and the pause separates it from the second.
    let description = |meta| format!("\x001o{}:{field}{meta}", field.len());
    let mut pipe = redis::pipe();
    pipe.publish(&channel, description(1));
    pipe.cmd("CLIENT").arg("PAUSE").arg(200);
    pipe.publish(&channel, description(3));
    pipe.exec_async(&mut server.connection().await)
        .await
        .unwrap();
    assert_eq!(next_meta().await, Some(3));
}

#[macro_harness::needs_redis]
#[tokio::test]
async fn a_copy_follows_the_notifications_of_an_older_node() {
    let server = Server::start().await;
    let node = start("a", server.options()).await;
    let mut updates = node.roster::<u32>("room").watch().await.unwrap();
    assert_eq!(updates.recv().await.unwrap().count, 0);
    let (key, field) = ("headcount:presence:room", format!("{:032x}ann", 1));
    for (command, count) in [
        (&["HSET", key, &field, "1"][..], 1),
        (&["HDEL", key, &field], 0),
    ] {
        server.other(command).await;
        server
            .other(&["PUBLISH", &format!("\0{key}"), &field])
            .await;
        assert_eq!(updates.recv().await.unwrap().count, count);
    }
}
