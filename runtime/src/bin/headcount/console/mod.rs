//! The local console: one Redis-style command per line, with replies formatted like those of `redis-cli --no-raw`.
//!
//! Commands run one at a time, in order. Subscription messages appear between replies, one per line. Two threads do the
//! blocking I/O, so that a stalled terminal never blocks the node.
//!
//! - `headcount::console`: parsing, reply formatting and subscriptions
//! - `input`, `output`: the two threads

mod input;
mod output;

use std::future::pending;

use headcount::Error;
use headcount::console::request::Request;
use headcount::console::subscriptions::Subscriptions;
use headcount::console::{Asked, execute, line, reply};
use tokio::sync::watch;

pub(crate) use input::{Input, Line};
pub(crate) use output::Output;

use crate::served::Served;

/// Why a console ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum End {
    /// `QUIT` or `EXIT`.
    Quit,
    /// Ctrl-D on a terminal.
    TerminalClosed,
    /// The end of any other input.
    InputClosed,
}

/// The handle that executes a node's data commands.
type PresenceOf<N> = <<N as Served>::Node as Asked>::Presence;

/// A console on a node.
pub(crate) struct Console<'a, N: Served> {
    node: &'a N,
    presence: PresenceOf<N>,
    output: &'a Output,
    subscriptions: Subscriptions<PresenceOf<N>, Output>,
    /// Whether the `ready` line has been printed.
    ready: watch::Receiver<bool>,
}

impl<'a, N: Served> Console<'a, N> {
    /// Creates a console for a node.
    pub(crate) fn new(node: &'a N, output: &'a Output, ready: watch::Receiver<bool>) -> Self {
        let presence = node.presence();
        let subscriptions = Subscriptions::new(presence.clone(), output.clone());
        Self { node, presence, output, subscriptions, ready }
    }

    /// Executes lines until the input ends or a command quits. On a terminal, Ctrl-D ends the console even while a
    /// command is blocked, unless another line was typed ahead. If the input is not a terminal, subscriptions continue
    /// after it ends: `echo 'SUBSCRIBE chat' | headcount node` keeps printing messages.
    pub(crate) async fn run(mut self, mut input: Input) -> End {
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
            let answer = tokio::select! {
                biased;
                answer = self.answer_line(line) => answer,
                () = closed(&mut input, &mut typed_ahead), if is_terminal => {
                    self.output.print(reply::error("ERR the terminal was closed before this command completed")).await;
                    return End::TerminalClosed;
                }
            };
            match answer {
                Ok(text) => self.output.print(text).await,
                Err(Quit) => return End::Quit,
            }
        }
        if input.is_terminal() {
            return End::TerminalClosed;
        }
        self.subscriptions.detach();
        End::InputClosed
    }

    async fn answer_line(&mut self, line: Line) -> Result<String, Quit> {
        match line {
            Line::Text(text) => self.answer(&text).await,
            Line::TooLong => {
                Ok(reply::error(&format!("ERR the line exceeds the limit of {} bytes", input::MAX_LINE_BYTES)))
            }
        }
    }

    /// Executes a line and returns the reply, which is empty for a blank line.
    async fn answer(&mut self, line: &[u8]) -> Result<String, Quit> {
        let words = match line::split(line) {
            Ok(words) if words.is_empty() => return Ok(String::new()),
            Ok(words) => words,
            Err(unbalanced) => return Ok(reply::error(&unbalanced.to_string())),
        };
        let answer = match Request::parse(&words) {
            Ok(Request::Quit) => return Err(Quit),
            Ok(request) => {
                if request.needs_ready() {
                    // This fails only if the sender was dropped, when the process is about to exit.
                    let _ = self.ready.wait_for(|ready| *ready).await;
                }
                self.execute(request).await
            }
            Err(error) => Err(error),
        };
        Ok(answer.unwrap_or_else(|error| reply::error(&error.to_string())))
    }

    async fn execute(&mut self, request: Request) -> Result<String, Error> {
        Ok(match request {
            Request::Subscribe(kind, topics) => self.subscriptions.add(kind, topics).await?,
            Request::Unsubscribe(kind, topics) => self.subscriptions.remove(kind, topics).await,
            request => execute(self.node.asked(), &self.presence, request).await?,
        })
    }
}

/// Completes at end of input. If a line arrives instead, stores it for execution and never completes.
async fn closed(input: &mut Input, typed_ahead: &mut Option<Line>) {
    *typed_ahead = input.next().await;
    if typed_ahead.is_some() {
        pending::<()>().await;
    }
}

/// The console was asked to end.
struct Quit;
