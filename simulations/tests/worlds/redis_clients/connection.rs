//! A Redis connection to a simulated node, for scripted commands.

use headcount::Node;
use headcount_simulations::World;
use tokio::io::{
    AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader, DuplexStream,
};

/// The strings and numbers of a reply, or its first error.
pub(crate) type Reply = Result<Vec<String>, String>;

pub(crate) struct Connection(BufReader<DuplexStream>);

/// Runs a command on a new connection.
pub(crate) fn call(world: &mut World, node: &str, command: &str) -> Reply {
    let mut connection = Connection::open(world, node);
    let command = command.to_owned();
    world.on(node, async move |_| connection.call(&command).await)
}

impl Connection {
    pub(crate) fn open(world: &World, node: &str) -> Self {
        Self::to(&world.node(node))
    }

    pub(crate) fn to(node: &Node) -> Self {
        Self(BufReader::new(node.connect_simulated_resp().unwrap()))
    }

    pub(crate) async fn call(&mut self, command: &str) -> Reply {
        self.send(command).await;
        self.receive().await
    }

    /// Sends commands together, and returns the text of each reply.
    pub(crate) async fn pipeline(&mut self, commands: &[impl AsRef<str>]) -> Vec<String> {
        let request: String = commands.iter().map(|it| encode(it.as_ref())).collect();
        self.0.write_all(request.as_bytes()).await.unwrap();
        let mut replies = Vec::new();
        for _ in commands {
            replies.push(
                self.receive()
                    .await
                    .map_or_else(|error| error, |it| it.join(" ")),
            );
        }
        replies
    }

    /// Sends a command whose arguments are separated by spaces.
    pub(crate) async fn send(&mut self, command: &str) {
        self.0.write_all(encode(command).as_bytes()).await.unwrap();
    }

    pub(crate) async fn receive(&mut self) -> Reply {
        let mut values = Vec::new();
        let mut remaining = 1;
        while remaining > 0 {
            remaining -= 1;
            let mut line = String::new();
            self.0.read_line(&mut line).await.unwrap();
            match line.trim_end().split_at_checked(1).ok_or("closed")? {
                ("*" | "$", "-1") => {}
                ("*", count) => remaining += count.parse::<usize>().unwrap(),
                ("$", length) => {
                    let length: usize = length.parse().unwrap();
                    let mut bytes = vec![0; length + 2];
                    self.0.read_exact(&mut bytes).await.unwrap();
                    values.push(Ok(String::from_utf8_lossy(&bytes[..length]).into()));
                }
                ("-", error) => values.push(Err(error.to_owned())),
                (_, value) => values.push(Ok(value.to_owned())),
            }
        }
        values.into_iter().collect()
    }
}

fn encode(command: &str) -> String {
    let encode = |word: &str| format!("${}\r\n{word}\r\n", word.len());
    let words: Vec<String> = command.split(' ').map(encode).collect();
    format!("*{}\r\n{}", words.len(), words.concat())
}
