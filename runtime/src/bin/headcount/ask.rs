//! `headcount ask`: a remote console for a running node.

use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use headcount::RemoteConsole;
use headcount::console::request::Request;
use headcount::console::{line, reply};

use crate::args::AskTask;
use crate::console::{Input, Line, Output};
use crate::emit::key;
use crate::node::{Failure, failure};

/// The timeout for flushing the last reply.
const LAST_WORDS: Duration = Duration::from_secs(5);

/// Runs one command, or the commands on standard input. After a subscription, it keeps running until it is terminated
/// or the node stops.
///
/// # Errors
/// If the node does not reply.
pub(crate) async fn run(task: AskTask) -> Result<ExitCode, Failure> {
    let key = key().map_err(failure)?;
    let console = RemoteConsole::connect(&task.cluster, key, task.nodes.split(',').map(str::trim).collect::<Vec<_>>())
        .await
        .map_err(failure)?;
    let output = Output::start();
    let mut asking = Talk { console: Arc::new(console), output: output.clone(), is_listening: false };
    let answered = if task.command.is_empty() {
        asking.converse().await
    } else {
        // A single argument is a whole command line, and may contain spaces.
        let words: Vec<String> = task.command.iter().map(|word| reply::quoted(word.as_bytes())).collect();
        let line = if let [line] = &task.command[..] { line.clone() } else { words.join(" ") };
        match asking.ask(line.as_bytes()).await {
            Ok(_) if asking.is_listening => Err(asking.listen_on().await),
            answered => answered,
        }
    };
    output.finish(LAST_WORDS).await;
    Ok(if answered? { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

struct Talk {
    console: Arc<RemoteConsole>,
    output: Output,
    /// Whether a task is printing subscription messages. It starts with the first subscription.
    is_listening: bool,
}

impl Talk {
    /// Sends a line and prints the reply. Returns whether the command succeeded.
    async fn ask(&mut self, line: &[u8]) -> Result<bool, Failure> {
        let answer = self.console.ask(line).await.map_err(failure)?;
        let is_fine = !answer.starts_with("(error)");
        self.output.print(answer).await;
        if !self.output.written().await {
            return Err(unread());
        }
        if is_fine && !self.is_listening && matches!(request(line), Some(Request::Subscribe(..))) {
            self.is_listening = true;
            tokio::spawn(listen(Arc::clone(&self.console), self.output.clone()));
        }
        Ok(is_fine)
    }

    /// Runs the commands on standard input. If that is not a terminal, subscriptions continue after it ends.
    async fn converse(&mut self) -> Result<bool, Failure> {
        let (mut input, mut is_fine) = (Input::start(), true);
        loop {
            let line = tokio::select! {
                biased;
                line = input.next() => line,
                end = self.console.ended() => return Err(failure(end)),
                () = self.output.closed() => return Err(unread()),
            };
            match line {
                Some(Line::Text(line)) if request(&line) == Some(Request::Quit) => return Ok(is_fine),
                Some(Line::Text(line)) => is_fine = self.ask(&line).await?,
                Some(Line::TooLong) => return Err(failure("the input line exceeds the maximum command length")),
                None if self.is_listening && !input.is_terminal() => return Err(self.listen_on().await),
                None => return Ok(is_fine),
            }
        }
    }

    /// Waits while [`listen`] prints subscription messages. Returns why it stopped: the node is gone, or standard
    /// output is closed.
    async fn listen_on(&self) -> Failure {
        tokio::select! {
            end = self.console.ended() => failure(end),
            () = self.output.closed() => unread(),
        }
    }
}

async fn listen(console: Arc<RemoteConsole>, output: Output) {
    while let Ok(lines) = console.messages().await {
        output.print(lines).await;
    }
}

/// The error for a closed standard output, after which no more commands are sent.
fn unread() -> Failure {
    failure("standard output is closed")
}

fn request(line: &[u8]) -> Option<Request> {
    Request::parse(&line::split(line).ok()?).ok()
}
