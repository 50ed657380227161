//! Runs the server of `docs/tutorial/lobby.md` as printed, in real processes.

#![allow(clippy::unwrap_used)] // all of this is a test

use std::collections::BTreeMap;
use std::process::{Child, Command};
use std::time::Duration;

use cluster_harness::wait::{blocking_until, until};
use cluster_harness::{ports, signals};
use futures::{SinkExt as _, StreamExt as _};
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;

/// Only a test that fails waits so long.
const TIMEOUT: Duration = Duration::from_mins(2);

struct Server {
    child: Child,
    port: u16,
}

impl Server {
    /// The server with the first node port starts the cluster, and the others join it.
    fn start(first_node_port: u16, index: u16) -> Self {
        let (port, address) = (ports::free_ports(1), |it| format!("127.0.0.1:{it}"));
        let mut command = Command::new(env!("CARGO_BIN_EXE_tutorial-lobby"));
        command.env_clear().envs([
            ("PORT", port.to_string()),
            ("HEADCOUNT_NAME", format!("lobby-{index}")),
            ("HEADCOUNT_LISTEN", address(first_node_port + index)),
            ("HEADCOUNT_SAVE_ON_LEAVE", "false".into()),
            // A process that stalls on a busy machine must not count as failed.
            ("HEADCOUNT_DETECTION_TIME", "20s".into()),
            ("HEADCOUNT_JOIN_TIMEOUT", "2m".into()),
        ]);
        if index > 0 {
            command.env("HEADCOUNT_SEEDS", address(first_node_port));
        }
        let child = command.spawn().unwrap();
        Self { child, port }
    }

    fn two() -> [Self; 2] {
        let first_node_port = ports::free_ports(2);
        [0, 1].map(|index| Self::start(first_node_port, index))
    }

    async fn join(&self, name: &str) -> Browser {
        self.open(name, json!({})).await
    }

    async fn reconnect(&self, name: &str, previous: &Browser) -> Browser {
        self.open(name, previous.answer.clone()).await
    }

    async fn open(&self, name: &str, answer: Value) -> Browser {
        let connect = async || TcpStream::connect(("127.0.0.1", self.port)).await;
        until("it listens", async || connect().await.is_ok()).await;
        let url = format!("ws://lobby/socket?name={name}&table=1");
        let opening = tokio_tungstenite::client_async(url, connect().await.unwrap());
        let mut browser = Browser {
            socket: opening.await.unwrap().0,
            answer,
            table: BTreeMap::new(),
            lines: Vec::new(),
            farewell: None,
        };
        let is_answered = |it: &Browser| it.table.contains_key(name) || it.farewell.is_some();
        browser.until(is_answered).await;
        browser
    }

    fn stop(&mut self) {
        signals::send(&self.child, "TERM");
        blocking_until("it exits", || self.child.try_wait().unwrap().is_some());
        assert!(self.child.wait().unwrap().success());
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

/// It answers heartbeats only while it is read.
struct Browser {
    socket: WebSocketStream<TcpStream>,
    /// To the greeting of its next connection.
    answer: Value,
    /// Whether each player is away.
    table: BTreeMap<String, bool>,
    /// The chat and the replies.
    lines: Vec<String>,
    farewell: Option<String>,
}

impl Browser {
    async fn until(&mut self, is_done: impl Fn(&Self) -> bool) {
        let reading = async {
            while !is_done(self) {
                match self.socket.next().await.unwrap().unwrap() {
                    Message::Text(text) => self.apply(&serde_json::from_str(&text).unwrap()).await,
                    Message::Close(frame) => {
                        self.farewell = Some(frame.unwrap().reason.to_string());
                    }
                    _ => {}
                }
            }
        };
        let outcome = timeout(TIMEOUT, reading).await;
        assert!(outcome.is_ok(), "{:?} {:?}", self.table, self.lines);
    }

    async fn apply(&mut self, output: &Value) {
        // A server that has closed the connection has sent its farewell.
        if output["hello"] == true {
            drop(self.socket.send(self.answer.to_string().into()).await);
        } else if output["heartbeat"] == true {
            drop(self.socket.send("".into()).await);
        } else if let Some(tokens) = output.get("tokens") {
            self.answer["tokens"] = tokens.clone();
        } else if let Some(line) = output.get("line") {
            self.answer["last_line"] = line["id"].clone();
        }
        let text = output["line"]["value"]
            .as_str()
            .or(output["reply"].as_str());
        self.lines.extend(text.map(str::to_owned));
        for (name, sessions) in output["table"]["players"].as_object().into_iter().flatten() {
            self.table.insert(name.clone(), sessions[0]["away"] == true);
        }
        for name in output["table"]["gone"].as_array().into_iter().flatten() {
            self.table.remove(name.as_str().unwrap());
        }
    }

    async fn ask(&mut self, command: &str) -> String {
        self.lines.clear();
        self.socket.send(command.into()).await.unwrap();
        self.until(|it| !it.lines.is_empty()).await;
        self.lines.remove(0)
    }
}

#[tokio::test]
async fn a_full_table_keeps_its_players_through_a_deploy() {
    let [staying, mut stopping] = Server::two();
    let mut others = Vec::new();
    for name in ["bob", "cleo", "dan"] {
        others.push(stopping.join(name).await);
    }
    let mut alice = staying.join("alice").await;
    stopping.stop();
    alice.until(|it| it.table.get("bob") == Some(&true)).await;
    assert_eq!(
        staying.join("eve").await.farewell.unwrap(),
        "The table is full."
    );
    assert_eq!(alice.ask("anyone?").await, "alice: anyone?");

    let mut bob = staying.reconnect("bob", &others[0]).await;
    bob.until(|it| it.lines == ["alice: anyone?"]).await;
    alice.until(|it| !it.table["bob"]).await;

    let mut second_tab = staying.join("alice").await;
    alice.until(|it| it.farewell.is_some()).await;
    let refused = staying.reconnect("alice", &alice).await;
    assert_eq!(refused.farewell.unwrap(), "You have logged in elsewhere.");
    second_tab.until(|it| !it.lines.is_empty()).await;
    assert_eq!(second_tab.ask("still here").await, "alice: still here");
}

#[tokio::test]
async fn a_player_who_falls_silent_loses_the_seat_and_is_last_seen() {
    let [here, there] = Server::two();
    let _sleeping = there.join("bob").await;
    let mut alice = here.join("alice").await;
    alice.until(|it| it.table.get("bob") == Some(&true)).await;
    alice.until(|it| !it.table.contains_key("bob")).await;
    let is_seen = async {
        while !alice.ask("/seen bob").await.starts_with("bob left") {
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    };
    timeout(TIMEOUT, is_seen).await.unwrap();
}
