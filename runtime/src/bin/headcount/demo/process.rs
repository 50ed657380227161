//! A `headcount node` process, and a client of its console.
//!
//! No node outlives the demo. It is killed when its [`NodeProcess`] is dropped, and if the demo
//! itself is killed, the node leaves because its input ends.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::thread;

use headcount::relays::{Network, bind_free_port};
use tokio::sync::mpsc;

use super::checks::Inbox;
use super::{DemoError, WAIT_TIMEOUT};

/// How often a node is started. Another process can take a free port before the node binds it.
const START_ATTEMPTS: usize = 3;

/// The argument of the `PING` whose reply marks the end of the reply before it.
const END_MARKER: &str = "end-of-reply";

/// How nodes are started.
pub(super) struct Launcher {
    pub(super) program: PathBuf,
    pub(super) log_level: String,
}

/// A running node.
pub(super) struct NodeProcess {
    pub(super) name: char,
    /// The address of its dashboard, if the feature `http` is compiled in.
    pub(super) dashboard: Option<SocketAddr>,
    child: Child,
    lines: mpsc::UnboundedReceiver<String>,
    inbox: Inbox,
}

impl Launcher {
    /// Starts a node, and waits until it is ready. The first node is the seed of all others.
    pub(super) async fn start(
        &self,
        network: &Network,
        index: usize,
    ) -> Result<NodeProcess, DemoError> {
        let mut attempts = 1;
        loop {
            let mut node = self.spawn(network, index)?;
            match node.next_line().await {
                Ok(_ready) => return Ok(node),
                Err(DemoError::Exited { .. }) if attempts < START_ATTEMPTS => attempts += 1,
                Err(error) => return Err(error),
            }
        }
    }

    fn spawn(&self, network: &Network, index: usize) -> Result<NodeProcess, DemoError> {
        let name = char::from(b'a' + index as u8);
        let listen = free_address()?;
        let dashboard = cfg!(feature = "http").then(free_address).transpose()?;
        network.route(index, listen);

        let mut command = Command::new(&self.program);
        command
            .args(["node", "--leave-at-eof", "--cluster", "demo"])
            .arg("--save-on-leave=false")
            .arg(format!("--name={name}"))
            .arg(format!("--listen={listen}"))
            .arg(format!("--advertise={}", network.address(index)))
            .args((index > 0).then(|| format!("--seeds={}", network.address(0))))
            .args(dashboard.map(|address| format!("--http={address}")))
            .arg(format!("--log={}", self.log_level))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());
        // These may describe a real cluster, which the demo must not touch.
        for (variable, _) in std::env::vars_os() {
            let uppercase = variable.to_ascii_uppercase();
            if uppercase.as_encoded_bytes().starts_with(b"HEADCOUNT_") {
                command.env_remove(variable);
            }
        }
        let mut child = command.spawn().map_err(DemoError::Spawn)?;
        let stdout = child.stdout.take().expect("standard output is piped");
        let (sender, lines) = mpsc::unbounded_channel();
        let node = NodeProcess {
            name,
            dashboard,
            child,
            lines,
            inbox: Inbox::default(),
        };
        let read = move || {
            let mut lines = BufReader::new(stdout).lines().map_while(Result::ok);
            lines.try_for_each(|line| sender.send(line))
        };
        thread::Builder::new()
            .spawn(read)
            .map_err(DemoError::Spawn)?;
        Ok(node)
    }
}

impl NodeProcess {
    /// The id of the process.
    pub(super) fn id(&self) -> u32 {
        self.child.id()
    }

    /// Executes a command, and returns the lines of its reply.
    pub(super) async fn ask(&mut self, command: &str) -> Result<Vec<String>, DemoError> {
        let request = format!("{command}\nPING {END_MARKER}\n");
        let is_sent = (self.child.stdin.as_mut())
            .is_some_and(|stdin| stdin.write_all(request.as_bytes()).is_ok());
        if !is_sent {
            return Err(DemoError::Exited { node: self.name });
        }
        let mut reply = Vec::new();
        loop {
            match self.next_line().await? {
                line if line.trim_matches('"') == END_MARKER => break,
                line => reply.push(line),
            }
        }
        if let Some(error) = reply.iter().find(|line| line.starts_with("(error)")) {
            return Err(self.unexpected(command, error));
        }
        Ok(reply)
    }

    /// The members of a set.
    pub(super) async fn members(&mut self, key: &str) -> Result<Vec<String>, DemoError> {
        let reply = self.ask(&format!("SMEMBERS {key}")).await?;
        let values = reply.iter().filter_map(|line| line.split_once(") "));
        Ok(values.map(|(_, value)| unquote(value)).collect())
    }

    /// The tracked players of a topic.
    pub(super) async fn players(&mut self, topic: &str) -> Result<Vec<String>, DemoError> {
        let reply = self.ask(&format!("PRESENCES {topic}")).await?;
        // The first of a session's lines has its key, as in `2) 1) "bob"`.
        let keys = reply.iter().filter_map(|line| line.split_once(") 1) "));
        Ok(keys.map(|(_, key)| unquote(key)).collect())
    }

    /// The value of a counter, which is zero if it does not exist.
    pub(super) async fn counter(&mut self, key: &str) -> Result<u64, DemoError> {
        let command = format!("GET {key}");
        let reply = self.ask(&command).await?.concat();
        if reply == "(nil)" {
            return Ok(0);
        }
        let value = unquote(&reply).parse();
        value.map_err(|_| self.unexpected(&command, &reply))
    }

    /// The number of nodes that this one considers Up and has a link with, including itself.
    pub(super) async fn nodes_up(&mut self) -> Result<usize, DemoError> {
        let reply = self.ask("MEMBERS").await?;
        let linked = reply.iter().filter(|line| !line.contains("no link"));
        let states = linked.map(|line| line.split_whitespace().nth(2));
        Ok(states.filter(|state| *state == Some("up")).count())
    }

    /// What the console's subscription has received so far.
    pub(super) async fn inbox(&mut self) -> Result<Inbox, DemoError> {
        self.ask("PING").await?;
        Ok(self.inbox.clone())
    }

    /// Sends an increment again and again until the process ends. Its input is kept full, so it
    /// never stops writing, and it can be asked nothing else.
    pub(super) fn increment_until_killed(&mut self, key: &str) -> Result<(), DemoError> {
        let request = format!("INCR {key}\n");
        let stdin = self.child.stdin.take();
        let mut stdin = stdin.ok_or(DemoError::Exited { node: self.name })?;
        let write = move || while stdin.write_all(request.as_bytes()).is_ok() {};
        thread::Builder::new()
            .spawn(write)
            .map_err(DemoError::Spawn)?;
        Ok(())
    }

    /// Kills the process without warning, as `kill -9` does.
    pub(super) fn kill(&mut self) {
        // These fail only if it has already exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }

    /// The number of increments that the node acknowledged before it was killed.
    pub(super) async fn acknowledged_increments(mut self) -> u64 {
        let mut count = 0;
        while let Ok(line) = self.next_line().await {
            count += u64::from(line.starts_with("(integer)"));
        }
        count
    }

    /// The next line of output that does not belong to the subscription.
    async fn next_line(&mut self) -> Result<String, DemoError> {
        let node = self.name;
        loop {
            let line = tokio::time::timeout(WAIT_TIMEOUT, self.lines.recv())
                .await
                .map_err(|_| DemoError::Unresponsive { node })?
                .ok_or(DemoError::Exited { node })?;
            if let Some(text) = line.strip_prefix("message chat ") {
                self.inbox.messages.push(unquote(text));
            } else if line.starts_with("gap chat ") {
                self.inbox.has_gap = true;
            } else {
                return Ok(line);
            }
        }
    }

    fn unexpected(&self, command: &str, reply: &str) -> DemoError {
        DemoError::UnexpectedReply {
            node: self.name,
            command: command.to_owned(),
            reply: reply.to_owned(),
        }
    }
}

impl Drop for NodeProcess {
    fn drop(&mut self) {
        self.kill();
    }
}

fn free_address() -> Result<SocketAddr, DemoError> {
    let address = bind_free_port().and_then(|(listener, _)| listener.local_addr());
    address.map_err(DemoError::Bind)
}

fn unquote(value: &str) -> String {
    value.trim_matches('"').to_owned()
}
