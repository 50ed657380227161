//! Console access to the command table, whether or not the Redis port is open.
//!
//! Each command runs in a session of its own, on a worker thread that starts with the first
//! command. The session needs no password, because any user of the console already has full access
//! to the data. It is not a Redis client, so it appears neither in `CLIENT LIST` nor in the port's
//! metrics.

use std::sync::Arc;

use bytes::Bytes;
use headcount_cluster::platform::spawner::Spawner;
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use crate::commands::prelude::*;
use crate::connection::session::Session;
use crate::protocol::parser::RequestParser;
pub use crate::protocol::replies::Kind;
use crate::protocol::replies::ReplyWriter;
use crate::store::Error;
use crate::{ServerHandle, ServerState, commands};

/// A command line, and the channel for its reply.
#[derive(Debug)]
pub(crate) struct ConsoleCommand {
    tokens: Vec<Bytes>,
    reply: oneshot::Sender<ReplyWriter>,
}

/// The reply to a command.
#[derive(Debug)]
pub struct Reply(ReplyWriter);

impl Reply {
    /// Its values in order, each with its text.
    pub fn values(&self) -> impl Iterator<Item = (Kind, &[u8])> {
        self.0.captured()
    }
}

/// The command table's information about a command line.
#[derive(Debug)]
pub struct CommandInfo {
    /// Whether the number of arguments is valid.
    pub has_valid_arity: bool,
    /// Whether the command must wait until the node is ready.
    pub needs_ready: bool,
    /// Whether it only reads.
    pub is_read: bool,
}

/// Looks up a command line in the table. An unsupported command is found too if its error suggests
/// an alternative.
pub fn lookup(tokens: &[Bytes]) -> Option<CommandInfo> {
    let (name, args) = tokens.split_first()?;
    let Some(command) = commands::find(name) else {
        return commands::advice_for(name).map(|_| CommandInfo {
            has_valid_arity: false,
            needs_ready: false,
            is_read: false,
        });
    };
    let args: Vec<&[u8]> = args.iter().map(AsRef::as_ref).collect();
    Some(CommandInfo {
        has_valid_arity: command.accepts_arity(&args),
        needs_ready: !command.has(WHILE_LOADING) && !command.has(NEEDS_CONNECTION),
        is_read: command.categories().intersects(READ),
    })
}

/// Executes a command. Dropping the future cancels it, as closing a connection does. Returns `None`
/// for a simulated node without a Redis port, which has no command table.
pub async fn execute(server: &ServerHandle, tokens: Vec<Bytes>) -> Option<Result<Reply, Error>> {
    let (reply, replied) = oneshot::channel();
    let queue = server.console.get()?;
    if queue.send(ConsoleCommand { tokens, reply }).is_err() {
        return Some(Err(Error::Closed));
    }
    // The node has stopped if the sender is dropped, and the command may have run by then.
    Some(replied.await.map(Reply).or(Err(Error::OutcomeUnknown)))
}

/// Hands the console's commands to the worker thread, which runs until `ended` is cancelled.
pub(crate) async fn serve(
    server: Arc<ServerState>,
    mut queue: mpsc::UnboundedReceiver<ConsoleCommand>,
    ended: CancellationToken,
) {
    let mut thread = None;
    while let Some(command) = queue.recv().await {
        match thread.take().map_or_else(
            || Spawner::on_new_thread("headcount-console", ended.clone()),
            Ok,
        ) {
            Ok(spawner) => {
                let server = Arc::clone(&server);
                thread.insert(spawner).spawn(move || run(server, command));
            }
            Err(error) => {
                let mut out = ReplyWriter::default();
                out.is_capturing = true;
                let reason = "the command was not executed, because no thread can be started";
                out.error(&format!("ERR {reason}: {error}").into());
                drop(command.reply.send(out));
            }
        }
    }
}

/// Executes the commands of a simulated node's console on the node's own thread.
pub(crate) async fn serve_simulated(
    server: Arc<ServerState>,
    mut queue: mpsc::UnboundedReceiver<ConsoleCommand>,
) {
    while let Some(command) = queue.recv().await {
        tokio::task::spawn_local(run(Arc::clone(&server), command));
    }
}

async fn run(server: Arc<ServerState>, ConsoleCommand { tokens, mut reply }: ConsoleCommand) {
    let tokens: Vec<&[u8]> = tokens.iter().map(AsRef::as_ref).collect();
    let Some((name, args)) = tokens.split_first() else {
        return;
    };
    let mut session = Session::for_console(&server);
    session.out.is_capturing = true;
    if let Some(Err(refusal)) = commands::find(name).map(|command| check_allowed(command, args)) {
        session.out.error(&refusal);
    } else {
        let (mut request, mut parser) = (ReplyWriter::default(), RequestParser::default());
        // The console reports command names in lowercase.
        request.request(&name.to_ascii_lowercase(), args);
        parser.read_buffer().extend_from_slice(&request.output.tail);
        tokio::select! {
            biased;
            () = session.execute_all(&mut parser) => {}
            () = reply.closed() => return,
        }
    }
    drop(reply.send(std::mem::take(&mut session.out)));
}

fn check_allowed(command: &CommandSpec, args: Args<'_>) -> RespResult {
    let reason = match command.console_refusal {
        Some(refusal) => refusal(args),
        None if command.has(NEEDS_CONNECTION) => Some(
            "needs a connection of its own, which the console does not have; use the Redis port",
        ),
        None if command.has(PRIMARY_ONLY) => {
            Some("is executed only by the primary; use the Redis port of a node in primary mode")
        }
        None => None,
    };
    reason.map_or(Ok(()), |reason| {
        Err(format!("ERR '{}' {reason}", command.name).into())
    })
}
