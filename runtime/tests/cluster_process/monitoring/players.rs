//! The routes and metrics of tracked players.

use serde_json::{Value, json};

use crate::monitoring::http::{get, send};
use crate::process::{Plan, free_address};
use crate::redis_cluster::{PRIMARY, Server, servers};
use crate::wait::blocking_until;
use crate::wire::{Client, encode_command};

const NAMING_ROUTES: [&str; 4] = [
    "/key?name=headcount:presence:secret-room",
    "/players",
    "/players/topic?name=secret-room",
    "/players/find?name=secret",
];

fn json(server: &Server, path: &str) -> Value {
    let (status, text) = server.get(path);
    assert_eq!(status, 200, "{path}: {text}");
    serde_json::from_str(&text).unwrap()
}

/// Like [`json`], for a route that may still be building the index.
fn listed(server: &Server, path: &str) -> Value {
    blocking_until("the index is built", || server.get(path).0 != 503);
    json(server, path)
}

/// Waits until the topics of `/players` include all sessions.
fn summary(server: &Server, sessions: u64) -> Value {
    let mut summary = Value::Null;
    blocking_until("the topics are counted", || {
        summary = json(server, "/players");
        let fullest = summary["topics"]["fullest"].as_array().into_iter();
        let sizes = fullest.flatten().filter_map(|it| it["sessions"].as_u64());
        summary["sessions"] == sessions && sizes.sum::<u64>() == sessions
    });
    summary
}

fn track(client: &mut Client, topic: &[u8], key: &[u8], meta: &[u8]) {
    let command = encode_command(&[b"TRACK", topic, key, meta]);
    assert_eq!(client.send(command).read_reply(), ":1");
}

#[test]
fn sessions_are_counted_by_node_and_only_listing_them_builds_the_index() {
    for settings in ["", PRIMARY] {
        let [mut a, b] = servers([settings; 2]);
        let mut client = b.connect();
        a.node.ask("TRACK lobby alice here");
        track(&mut client, b"lobby", b"bob", b"away");
        track(&mut client, b"room:1", b"bob", b"");
        a.until_metric("headcount_presence_sessions 3");
        assert_eq!(a.metric("headcount_presence_local_sessions"), 1);
        assert_eq!(b.metric("headcount_presence_local_sessions"), 2);
        assert_eq!(a.metric("headcount_presence_topics"), 2);

        let summary = summary(&a, 3);
        let by_node = json!([{ "name": "a", "sessions": 1 }, { "name": "b", "sessions": 2 }]);
        assert_eq!(summary["nodes"], by_node);
        assert_eq!(summary["topics"]["occupied"], 2);
        assert_eq!(summary["topics"]["fullest"][0]["topic"]["text"], "lobby");
        assert!(summary["history"][0][1].is_u64(), "{summary}");
        assert!(!a.get("/metrics").1.contains("lobby"));
        for path in ["/all/players", "/all/players/find?name=bob"] {
            assert_eq!(a.get(path).0, 404);
        }

        let before = a.metric("headcount_memory_bytes");
        let room = json!({ "text": "room:1", "encoded": "room%3A1" });
        assert_eq!(
            listed(&a, "/players/find?name=bo")["items"][1],
            json!({ "player": "bob", "topic": room, "node": "b", "meta": "" })
        );
        assert!(a.metric("headcount_memory_bytes") > before);

        // A client that reconnects to another node takes its session along.
        let mut moved = a.connect();
        moved.call("TRACK lobby bob away");
        b.until_metric("headcount_presence_local_sessions 1");
        assert_eq!(b.metric("headcount_presence_sessions"), 3);
    }
}

#[test]
fn pages_are_bounded_and_reach_every_session_whatever_its_names() {
    let [a] = servers([""]);
    let mut client = a.connect();
    let topic = [&b"\xff&name=+%"[..], &[b't'; 4000]].concat();
    let long = "é".repeat(20_000);
    for number in 0..250 {
        let key = format!("{long}{number:03}");
        track(
            &mut client,
            &topic,
            key.as_bytes(),
            number.to_string().as_bytes(),
        );
    }
    track(&mut client, &topic, b"\xfe<b>", long.as_bytes());
    let name = summary(&a, 251)["topics"]["fullest"][0]["topic"].take();
    assert!(name["text"].as_str().unwrap().len() < 1100, "{name}");

    let first = format!("/players/topic?name={}", name["encoded"].as_str().unwrap());
    let (mut items, mut path) = (Vec::new(), Some(first.clone()));
    while let Some(page) = path.map(|path| listed(&a, &path)) {
        assert_eq!([&page["players"], &page["sessions"]], [251; 2]);
        assert!(page.to_string().len() < 200_000);
        items.extend(page["items"].as_array().unwrap().iter().cloned());
        path = page["next"].as_str().map(|it| format!("{first}&from={it}"));
    }
    let truncated = format!("{}...", "é".repeat(512));
    let last = json!({ "player": r#""\xfe<b>""#, "node": "a", "meta": truncated });
    assert_eq!(items.pop(), Some(last));
    let expected = (0..250)
        .map(|number| json!({ "player": truncated, "node": "a", "meta": number.to_string() }));
    assert!(items.into_iter().eq(expected));

    for number in 0..101 {
        client.call(&format!("TRACK lobby guest here ID {number}"));
    }
    let page = listed(&a, "/players/topic?name=lobby");
    let found = listed(&a, "/players/find?name=guest");
    for list in [&page, &found] {
        assert_eq!(list["items"].as_array().unwrap().len(), 100);
    }
    assert!(page["next"].is_string() && found["has_more"] == true);
    assert_eq!(listed(&a, "/players/find?name=%FE")["has_more"], false);
    assert_eq!(listed(&a, "/players/topic?name=none")["items"], json!([]));
    for path in ["topic", "find?names=a", "topic?name=lobby&from=%FF"] {
        assert_eq!(a.get(&format!("/players/{path}")).0, 400, "{path}");
    }
}

#[test]
fn an_index_that_would_fill_the_memory_is_not_built() {
    let [a] = servers(["limits.max_memory_bytes = '1MiB'"]);
    let mut client = a.connect();
    for number in 0..500 {
        client.call(&format!("TRACK lobby {number} here"));
    }
    // The index needs about 50 kB.
    let filler = (1 << 20) - a.metric("headcount_memory_bytes") as usize - 25_000;
    let command = encode_command(&["SET", "filler", &"x".repeat(filler)]);
    assert_eq!(client.send(command).read_reply(), "+OK");
    for path in &NAMING_ROUTES[2..] {
        let (status, text) = a.get(path);
        assert!(status == 507 && text.contains("max_memory_bytes"), "{text}");
    }
    assert_eq!(a.get("/players").0, 200);
    track(&mut client, b"lobby", b"one more", b"");
}

#[test]
fn names_need_the_same_permission_as_a_key() {
    let token = "correct horse battery";
    let [open, guarded] = [free_address(), free_address()];
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("h.toml");
    std::fs::write(&file, format!("http_token = {token:?}")).unwrap();
    let flags = ["--http", &guarded, "--config", file.to_str().unwrap()];
    let mut a = Plan::new("a").flags(&flags).start();
    let mut b = Plan::new("b").flags(&["--http", &open]).start();
    for node in [&mut a, &mut b] {
        node.ask("TRACK secret-room secret-name here");
    }
    let right = format!("Authorization: Bearer {token}\r\n");
    let memory = || {
        let stats: Value = serde_json::from_str(&get(&guarded, "/stats", &right).1).unwrap();
        stats["presence"]["memory_bytes"].as_u64().unwrap()
    };
    let before = memory();
    for path in NAMING_ROUTES {
        for header in ["", "Authorization: Bearer correct horse batterz\r\n"] {
            let (status, text) = get(&guarded, path, header);
            assert!(status == 401 && !text.contains("secret"), "{path}: {text}");
        }
        let request = format!("GET {path} HTTP/1.1\r\nHost: foreign.example\r\n\r\n");
        let response = send(&open, &request);
        assert!(response.starts_with("HTTP/1.1 403"), "{path}: {response}");
    }
    assert_eq!(memory(), before, "a refused request builds no index");
    for path in NAMING_ROUTES {
        blocking_until(path, || get(&guarded, path, &right).1.contains("secret"));
    }
}
