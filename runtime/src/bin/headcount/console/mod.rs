//! The local console: one Redis-style command per line, with replies formatted like those of
//! `redis-cli --no-raw`.
//!
//! Commands run one at a time, in order. Subscription messages appear between replies, one per
//! line. Two threads do the blocking I/O, so that a stalled terminal never blocks the node.
//!
//! - `headcount::console`: parsing, reply formatting and subscriptions
//! - `input`, `output`: the two threads
//! - `prompt`: line editing, which replaces plain input on a terminal

mod input;
mod output;
mod prompt;

use std::future::pending;

use headcount::Error;
use headcount::console::request::ConsoleRequest;
use headcount::console::subscriptions::ConsoleSubscriptions;
use headcount::console::{ConsoleNode, execute, reply, tokenizer};
use tokio::sync::watch;

pub(crate) use input::{Input, Line};
pub(crate) use output::Output;
pub(crate) use prompt::AbovePrompt;

use crate::node::CliNode;

/// Why a console ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ConsoleExit {
    /// `QUIT` or `EXIT`.
    Quit,
    /// Ctrl-D on a terminal.
    TerminalClosed,
    /// The end of any other input.
    InputClosed,
}

/// The handle that executes a node's data commands.
type PresenceOf<N> = <<N as CliNode>::Node as ConsoleNode>::Presence;

/// A console on a node.
pub(crate) struct Console<'a, N: CliNode> {
    node: &'a N,
    presence: PresenceOf<N>,
    output: &'a Output,
    subscriptions: ConsoleSubscriptions<PresenceOf<N>, Output>,
    /// Whether the `ready` line has been printed.
    ready: watch::Receiver<bool>,
}

impl<'a, N: CliNode> Console<'a, N> {
    /// Creates a console for a node.
    pub(crate) fn new(node: &'a N, output: &'a Output, ready: watch::Receiver<bool>) -> Self {
        let presence = node.presence();
        let subscriptions = ConsoleSubscriptions::new(presence.clone(), output.clone());
        Self {
            node,
            presence,
            output,
            subscriptions,
            ready,
        }
    }

    /// Executes lines until the input ends or a command quits. On a terminal, Ctrl-D ends the
    /// console even while a command is blocked, unless another line was typed ahead. If the input
    /// is not a terminal, subscriptions continue after it ends:
    /// `echo 'SUBSCRIBE chat' | headcount node` keeps printing messages.
    pub(crate) async fn run(mut self, mut input: Input) -> ConsoleExit {
        let mut typed_ahead = None;
        loop {
            let line = match typed_ahead.take() {
                Some(line) => line,
                None => match input.next().await {
                    Some(line) => line,
                    None => break,
                },
            };
            let is_terminal = input.is_terminal();
            let response = tokio::select! {
                biased;
                response = self.handle_line(line) => response,
                () = wait_for_eof(&mut input, &mut typed_ahead), if is_terminal => {
                    self.output.print(reply::error("ERR the terminal was closed before this command completed")).await;
                    return ConsoleExit::TerminalClosed;
                }
            };
            match response {
                Ok(text) => self.output.print(text).await,
                Err(Quit) => return ConsoleExit::Quit,
            }
        }
        if input.is_terminal() {
            return ConsoleExit::TerminalClosed;
        }
        self.subscriptions.detach();
        ConsoleExit::InputClosed
    }

    async fn handle_line(&mut self, line: Line) -> Result<String, Quit> {
        match line {
            Line::Text(text) => self.execute_line(&text).await,
            Line::TooLong => Ok(reply::error(&format!(
                "ERR the line exceeds the limit of {} bytes",
                input::MAX_LINE_BYTES
            ))),
        }
    }

    /// Executes a line and returns the reply, which is empty for a blank line.
    async fn execute_line(&mut self, line: &[u8]) -> Result<String, Quit> {
        let args = match tokenizer::split(line) {
            Ok(args) if args.is_empty() => return Ok(String::new()),
            Ok(args) => args,
            Err(unbalanced) => return Ok(reply::error(&unbalanced.to_string())),
        };
        let response = match ConsoleRequest::parse(&args) {
            Ok(ConsoleRequest::Quit) => return Err(Quit),
            Ok(request) => {
                if request.needs_ready() {
                    // This fails only if the sender was dropped, when the process is about to exit.
                    let _ = self.ready.wait_for(|ready| *ready).await;
                }
                self.execute(request).await
            }
            Err(error) => Err(error),
        };
        Ok(response.unwrap_or_else(|error| reply::error(&error.to_string())))
    }

    async fn execute(&mut self, request: ConsoleRequest) -> Result<String, Error> {
        Ok(match request {
            ConsoleRequest::Subscribe(kind, topics) => self.subscriptions.add(kind, topics).await?,
            ConsoleRequest::Unsubscribe(kind, topics) => {
                self.subscriptions.remove(kind, topics).await
            }
            request => execute(self.node.console_target(), &self.presence, request).await?,
        })
    }
}

/// Completes at end of input. If a line arrives instead, stores it for execution and never
/// completes.
async fn wait_for_eof(input: &mut Input, typed_ahead: &mut Option<Line>) {
    *typed_ahead = input.next().await;
    if typed_ahead.is_some() {
        pending::<()>().await;
    }
}

/// The console was asked to end.
struct Quit;
