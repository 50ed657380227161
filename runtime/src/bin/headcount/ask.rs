//! `headcount ask`: a remote console for a running node.

use std::io::IsTerminal as _;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use headcount::RemoteConsole;
use headcount::console::request::ConsoleRequest;
use headcount::console::{reply, tokenizer};

use crate::args::AskArgs;
use crate::console::{Input, Line, Output};
use crate::node::{CliError, EXIT_INTERRUPTED, credentials, failure};
use crate::signals::Signals;

/// The timeout for flushing the last reply.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs one command, or the commands on standard input. After a subscription, it keeps running
/// until it is terminated or the node stops.
///
/// # Errors
/// If the node does not reply.
pub(crate) async fn run(args: AskArgs) -> Result<ExitCode, CliError> {
    let (cluster, key) = credentials(args.client).map_err(failure)?;
    let console = RemoteConsole::connect(
        &cluster,
        key,
        args.nodes.split(',').map(str::trim).collect::<Vec<_>>(),
    )
    .await
    .map_err(|error| {
        failure(format!(
            "{error}\nIf the node is running, check that this is its `listen` address, not its Redis or HTTP port"
        ))
    })?;
    let output = Output::start();
    let mut session = ConsoleSession {
        console: Arc::new(console),
        output: output.clone(),
        is_subscribed: false,
    };
    let result = if args.command.is_empty() && std::io::stdin().is_terminal() {
        // A signal must not end the process before the terminal is restored.
        let mut signals =
            Signals::new().map_err(|e| failure(format!("cannot listen for signals: {e}")))?;
        let result = tokio::select! {
            biased;
            _ = signals.next() => None,
            result = session.run_stdin(&args.nodes) => Some(result),
        };
        let Some(result) = result else {
            output.finish(FLUSH_TIMEOUT).await;
            return Ok(ExitCode::from(EXIT_INTERRUPTED));
        };
        result
    } else if args.command.is_empty() {
        session.run_stdin(&args.nodes).await
    } else {
        // A single argument is a whole command line, and may contain spaces.
        let quoted: Vec<String> = args
            .command
            .iter()
            .map(|arg| reply::quote(arg.as_bytes()))
            .collect();
        let line = if let [line] = &args.command[..] {
            line.clone()
        } else {
            quoted.join(" ")
        };
        match session.ask(line.as_bytes()).await {
            Ok(_) if session.is_subscribed => Err(session.wait_until_closed().await),
            result => result,
        }
    };
    output.finish(FLUSH_TIMEOUT).await;
    Ok(if result? {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

struct ConsoleSession {
    console: Arc<RemoteConsole>,
    output: Output,
    /// Whether a task is printing subscription messages. It starts with the first subscription.
    is_subscribed: bool,
}

impl ConsoleSession {
    /// Sends a line and prints the reply. Returns whether the command succeeded.
    async fn ask(&mut self, line: &[u8]) -> Result<bool, CliError> {
        let response = self.console.ask(line).await.map_err(failure)?;
        let is_ok = !response.starts_with("(error)");
        self.output.print(response).await;
        if !self.output.flush().await {
            return Err(stdout_closed());
        }
        if is_ok
            && !self.is_subscribed
            && matches!(parse_request(line), Some(ConsoleRequest::Subscribe(..)))
        {
            self.is_subscribed = true;
            tokio::spawn(print_messages(
                Arc::clone(&self.console),
                self.output.clone(),
            ));
        }
        Ok(is_ok)
    }

    /// Runs the commands on standard input. If that is not a terminal, subscriptions continue after
    /// it ends.
    async fn run_stdin(&mut self, label: &str) -> Result<bool, CliError> {
        let (mut input, mut is_ok) = (Input::start(label), true);
        loop {
            let line = tokio::select! {
                biased;
                line = input.next() => line,
                end = self.console.ended() => return Err(failure(end)),
                () = self.output.closed() => return Err(stdout_closed()),
            };
            match line {
                Some(Line::Text(line)) if parse_request(&line) == Some(ConsoleRequest::Quit) => {
                    return Ok(is_ok);
                }
                Some(Line::Text(line)) => is_ok = self.ask(&line).await?,
                Some(Line::TooLong) => {
                    return Err(failure("the input line exceeds the maximum command length"));
                }
                None if self.is_subscribed && !input.is_terminal() => {
                    return Err(self.wait_until_closed().await);
                }
                None => return Ok(is_ok),
            }
        }
    }

    /// Waits while [`print_messages`] prints subscription messages. Returns why it stopped: the
    /// node is gone, or standard output is closed.
    async fn wait_until_closed(&self) -> CliError {
        tokio::select! {
            end = self.console.ended() => failure(end),
            () = self.output.closed() => stdout_closed(),
        }
    }
}

async fn print_messages(console: Arc<RemoteConsole>, output: Output) {
    while let Ok(lines) = console.messages().await {
        output.print(lines).await;
    }
}

/// The error for a closed standard output, after which no more commands are sent.
fn stdout_closed() -> CliError {
    failure("standard output is closed")
}

fn parse_request(line: &[u8]) -> Option<ConsoleRequest> {
    ConsoleRequest::parse(&tokenizer::split(line).ok()?).ok()
}
