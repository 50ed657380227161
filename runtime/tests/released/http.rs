//! The routes and metrics of players. A later release may add fields to the replies.

use std::io;

use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::{builder, in_time, poll, start};

async fn request(address: &str, path: &str) -> io::Result<String> {
    let request = format!("GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(request.as_bytes()).await?;
    let mut response = String::new();
    stream.read_to_string(&mut response).await?;
    Ok(response)
}

/// The body of a response with this status. A node replies with 503 while it builds its index, and
/// closes a slow connection after a time that no setting changes.
async fn get(address: &str, path: &str, status: &str) -> String {
    poll(path, async || {
        let response = in_time(request(address, path)).await.ok()?;
        let (head, body) = response.split_once("\r\n\r\n")?;
        assert_eq!(
            head.split(' ').nth(1).filter(|it| *it != "503")?,
            status,
            "{path}: {body}"
        );
        Some(body.to_owned())
    })
    .await
}

#[track_caller]
fn assert_fields(reply: &Value, by_pointer: Value) {
    for (pointer, expected) in by_pointer.as_object().unwrap() {
        assert_eq!(
            reply.pointer(pointer),
            Some(expected),
            "{pointer} of {reply}"
        );
    }
}

#[tokio::test]
async fn players_are_counted_paged_and_found() {
    let address = crate::process::free_address();
    let node = start(builder("a").http(&address)).await;
    let read = async |path: &str| -> Value {
        serde_json::from_str(&get(&address, path, "200").await).unwrap()
    };
    let room = node.roster::<u8>("room:1");
    let mut guards = vec![room.track("zoe", &7).await.unwrap()];
    for _ in 0..100 {
        guards.push(room.track("guest", &1).await.unwrap());
    }

    let summary = poll("a scan of the topics", async || {
        Some(read("/players").await)
            .filter(|it| it["sessions"] == 101 && it["topics"]["fullest"][0]["sessions"] == 101)
    })
    .await;
    assert_fields(
        &summary,
        json!({"/nodes/0/name": "a", "/nodes/0/sessions": 101, "/topics/occupied": 1}),
    );
    assert!(summary["history"].is_array(), "{summary}");

    let topic = &summary["topics"]["fullest"][0]["topic"];
    let path = format!("/players/topic?name={}", topic["encoded"].as_str().unwrap());
    let first = read(&path).await;
    assert_fields(
        &first,
        json!({"/players": 2, "/sessions": 101, "/items/99/player": "guest"}),
    );
    assert_fields(
        &read(&format!("{path}&from={}", first["next"].as_str().unwrap())).await,
        json!({"/items/0/player": "zoe", "/items/0/node": "a", "/items/0/meta": "7", "/next": null}),
    );
    assert_fields(
        &read("/players/find?name=zo").await,
        json!({"/items/0/player": "zoe", "/items/0/topic/text": "room:1", "/has_more": false}),
    );
    get(&address, "/players/find", "400").await;

    let metrics = get(&address, "/metrics", "200").await;
    for line in [
        "headcount_presence_sessions 101",
        "headcount_presence_local_sessions 101",
        "headcount_presence_topics 1",
        "headcount_replication_lag_seconds 0",
        r#"headcount_condition{condition="lagging"} 0"#,
        r#"headcount_condition{condition="link_saturated"} 0"#,
        r#"headcount_condition{condition="expiry_suspended"} 0"#,
    ] {
        assert!(metrics.lines().any(|it| it == line), "{line} in {metrics}");
    }
}
