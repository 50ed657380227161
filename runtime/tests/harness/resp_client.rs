//! A RESP2 client that sends inline commands, and writes each reply as one line.
//!
//! A status is `+OK`, an integer `:1`, a string its own text, a null `nil` and an array `[one two]`. An error is only its
//! code, as in `-ERR`, because its text may change.

use std::net::SocketAddr;

use cluster_harness::wait::{HUNG_AFTER, until};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

/// One connection.
#[derive(Debug)]
pub struct Client(BufReader<TcpStream>);

impl Client {
    /// Connects to a Redis port.
    pub async fn connect(address: SocketAddr) -> Self {
        Self(BufReader::new(TcpStream::connect(address).await.unwrap()))
    }

    /// Runs lines of the form `COMMAND => REPLY`.
    pub async fn expect(&mut self, conversation: &str) {
        for line in conversation
            .lines()
            .map(str::trim)
            .filter(|line| !line.is_empty())
        {
            let (command, reply) = line.split_once(" => ").unwrap();
            assert_eq!(self.call(command).await, reply, "{command}");
        }
    }

    /// Repeats a command until the status in its reply has this state.
    pub async fn until_state(&mut self, command: &str, state: &str) -> Value {
        let mut status = Value::Null;
        until(&format!("{command} is {state}"), async || {
            status = self.call_json(command).await;
            status["state"] == state
        })
        .await;
        status
    }

    /// Sends a command whose reply is JSON.
    pub async fn call_json(&mut self, command: &str) -> Value {
        let reply = self.call(command).await;
        serde_json::from_str(&reply).expect(&reply)
    }

    /// Sends a command, and returns its reply.
    pub async fn call(&mut self, command: &str) -> String {
        self.0
            .write_all(format!("{command}\r\n").as_bytes())
            .await
            .unwrap();
        self.reply().await
    }

    /// Reads the next reply or message.
    pub async fn reply(&mut self) -> String {
        let mut line = String::new();
        tokio::time::timeout(HUNG_AFTER, self.0.read_line(&mut line))
            .await
            .unwrap()
            .unwrap();
        match line.trim_end().split_at(1) {
            ("$" | "*", "-1") => "nil".to_owned(),
            ("$", length) => {
                let mut bytes = vec![0; length.parse::<usize>().unwrap() + 2];
                self.0.read_exact(&mut bytes).await.unwrap();
                String::from_utf8_lossy(&bytes[..bytes.len() - 2]).into_owned()
            }
            ("*", length) => {
                let mut elements = Vec::new();
                for _ in 0..length.parse().unwrap() {
                    elements.push(Box::pin(self.reply()).await);
                }
                format!("[{}]", elements.join(" "))
            }
            ("-", _) => line.split_whitespace().next().unwrap().to_owned(),
            _ => line.trim_end().to_owned(),
        }
    }
}
