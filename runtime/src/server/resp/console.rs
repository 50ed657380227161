//! Console access to the command table, whether or not the Redis port is open.
//!
//! Each command runs in a session of its own, on a worker thread that starts with the first
//! command. The session needs no password, because any user of the console already has full access
//! to the data. It is not a Redis client, so it appears neither in `CLIENT LIST` nor in the port's
//! metrics.

use std::sync::Arc;

use bytes::Bytes;
use headcount_presence::Error;
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use super::ServerState;
use super::commands::{self, CommandFlags};
use super::context::Args;
use super::error::RespResult;
use super::replies::ReplyWriter;
use super::session::Session;
use crate::game::lease::Spawner;
use crate::node::{Node, TableCommand};

/// The command table's information about a command line.
pub(crate) struct CommandInfo {
    /// Whether the number of arguments is valid.
    pub(crate) has_valid_arity: bool,
    /// Whether the command must wait until the node is ready.
    pub(crate) needs_ready: bool,
}

/// Looks up a command line in the table. An unsupported command is found too if its error suggests
/// an alternative.
pub(crate) fn lookup(tokens: &[Bytes]) -> Option<CommandInfo> {
    let (name, args) = tokens.split_first()?;
    let Some(command) = commands::find(name) else {
        return commands::advice_for(name).map(|_| CommandInfo {
            has_valid_arity: false,
            needs_ready: false,
        });
    };
    let args: Vec<&[u8]> = args.iter().map(AsRef::as_ref).collect();
    Some(CommandInfo {
        has_valid_arity: command.accepts_arity(&args),
        needs_ready: !command.has_flag(CommandFlags::WHILE_LOADING)
            && !command.has_flag(CommandFlags::CONNECTION),
    })
}

/// Refuses the commands that need a connection, and those that delete all keys. The console keeps no
/// state between commands, so it could not stop a script that ignores a refused `SELECT` from
/// flushing database 0.
pub(super) fn check_allowed(command: &commands::CommandSpec, args: Args<'_>) -> RespResult {
    let name = command.name;
    let reason = match name {
        "select" if matches!(args, [b"0"]) => return Ok(()),
        "select" => {
            "accepts only 0 in the console, so the following commands still run on database 0; \
             use the Redis port for the other databases"
        }
        "flushdb" | "flushall" => {
            "is not available in the console, so nothing was deleted; use \
                                   the Redis port"
        }
        "multi" => {
            "needs a connection of its own, which the console does not have, so the \
                    following commands run immediately; use the Redis port for a transaction"
        }
        _ if command.has_flag(CommandFlags::CONNECTION) => {
            "needs a connection of its own, which the console does not have; use the Redis port"
        }
        _ if command.has_flag(CommandFlags::PRIMARY_ONLY) => {
            "is executed only by the primary; use the Redis port of a node in primary mode"
        }
        _ => return Ok(()),
    };
    Err(format!("ERR '{name}' {reason}").into())
}

/// Executes a command and returns its reply in RESP2. Dropping the future cancels the command, as
/// closing a connection does. Returns `None` for a simulated node, which has no command table.
pub(crate) async fn execute(node: &Node, tokens: Vec<Bytes>) -> Option<Result<Vec<u8>, Error>> {
    let (reply, replied) = oneshot::channel();
    if node
        .resp
        .console
        .get()?
        .send(TableCommand {
            argv: tokens,
            reply,
        })
        .is_err()
    {
        return Some(Err(Error::Closed));
    }
    // The node has stopped if the sender is dropped, and the command may have run by then.
    Some(replied.await.map_err(|_| Error::OutcomeUnknown))
}

/// Hands the console's commands to the worker thread, which runs until `ended` is cancelled.
pub(super) async fn serve(
    server: Arc<ServerState>,
    mut queue: mpsc::UnboundedReceiver<TableCommand>,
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
                out.error(
                    &format!(
                        "ERR the command was not executed, because no thread can be started: \
                         {error}"
                    )
                    .into(),
                );
                drop(command.reply.send(out.output.into_bytes()));
            }
        }
    }
}

async fn run(
    server: Arc<ServerState>,
    TableCommand {
        argv: tokens,
        mut reply,
    }: TableCommand,
) {
    let tokens: Vec<&[u8]> = tokens.iter().map(AsRef::as_ref).collect();
    let Some((name, args)) = tokens.split_first() else {
        return;
    };
    let mut session = Session::for_console(&server);
    tokio::select! {
        biased;
        () = session.execute_for_console(name, args) => {}
        () = reply.closed() => return,
    }
    drop(reply.send(std::mem::take(&mut session.out.output).into_bytes()));
}
