//! The context in which a data command runs while the node's state is locked. A command that has to
//! wait defers the rest of its work, which then runs without the lock.

use std::sync::Arc;

use futures::future::LocalBoxFuture;
use headcount_cluster::WallMs;
use headcount_presence::core::State;
use headcount_presence::internal::{AtomicCommand, AtomicReply, Database, Edit};
use rand::rngs::SmallRng;

use super::ServerState;
use super::blocking::Blocked;
use super::error::RespResult;
use super::replies::{Protocol, ReplyWriter, ToResp};

/// The arguments after the command name. Their number has been checked against the command's arity.
pub(super) type Args<'a> = &'a [&'a [u8]];

pub(super) type ReadContext<'a> = CommandContext<'a, &'a State>;
pub(super) type WriteContext<'a> = CommandContext<'a, &'a mut State>;

pub(super) struct CommandContext<'a, S> {
    /// The command's name in lower case.
    pub(super) name: &'static str,
    pub(super) state: S,
    /// The current time. For a read, it is zero while no key has an expiry.
    pub(super) now: WallMs,
    pub(super) out: &'a mut ReplyWriter,
    pub(super) rng: &'a mut SmallRng,
    pub(super) server: &'a Arc<ServerState>,
    /// The selected database. Keys in the arguments already have their stored names.
    pub(super) database: Database,
    /// Whether the primary executes the command. It must then finish without deferring anything,
    /// because it may be part of a script or transaction.
    pub(super) is_primary: bool,
    /// The size beyond which the replies of the current batch would not reach the client.
    pub(super) max_reply_bytes: usize,
    pub(super) deferred: &'a mut Option<Deferred>,
    /// `None` where a command cannot block.
    pub(super) blocked: Option<&'a mut Option<Blocked>>,
}

/// The deferred part of a command. It runs without the lock, and the client's next command waits
/// for it.
pub(super) struct Deferred {
    pub(super) reply: LocalBoxFuture<'static, RespResult<ReplyWriter>>,
    /// Whether it is the only command of a transaction.
    pub(super) is_in_array: bool,
    /// Whether `CLIENT REPLY` suppresses its reply.
    pub(super) is_muted: bool,
}

impl Deferred {
    pub(super) fn new(
        server: &Arc<ServerState>,
        protocol: Protocol,
        continuation: impl AsyncFnOnce(&ServerState, &mut ReplyWriter) -> RespResult + 'static,
    ) -> Self {
        let server = Arc::clone(server);
        let reply = async move {
            let mut out = ReplyWriter::new(protocol);
            continuation(&server, &mut out).await.map(|()| out)
        };
        Self {
            reply: Box::pin(reply),
            is_in_array: false,
            is_muted: false,
        }
    }
}

impl WriteContext<'_> {
    #[allow(clippy::unnecessary_wraps)] // it ends a command
    pub(super) fn deferred(
        self,
        continuation: impl AsyncFnOnce(&ServerState, &mut ReplyWriter) -> RespResult + 'static,
    ) -> RespResult {
        *self.deferred = Some(Deferred::new(self.server, self.out.protocol, continuation));
        Ok(())
    }

    /// Blocks the client until a key changes, and then executes the command again. Where commands
    /// cannot block, sends `reply` instead.
    pub(super) fn block_or(self, blocked: Blocked, reply: impl ToResp) -> RespResult {
        let Some(slot) = self.blocked else {
            return self.out.put(reply);
        };
        *slot = Some(blocked);
        Ok(())
    }

    /// Executes an atomic command on the primary, which this node must be.
    #[inline]
    pub(super) fn execute_now(&mut self, command: &AtomicCommand) -> RespResult<AtomicReply> {
        debug_assert!(self.is_primary);
        Ok(self.state.execute_as_primary(command, self.now)?)
    }

    /// Executes a command on the key's home node, immediately if that is this node.
    #[inline]
    pub(super) fn execute_atomic(
        mut self,
        command: AtomicCommand,
        reply: impl FnOnce(&mut ReplyWriter, AtomicReply) -> RespResult + 'static,
    ) -> RespResult {
        if self.is_primary {
            let result = self.execute_now(&command)?;
            return reply(self.out, result);
        }
        match self.state.try_reply_locally(&command, self.now)? {
            Some(result) => reply(self.out, result),
            None => self.deferred(async move |server, out| {
                reply(out, server.presence.execute_atomic(command).await?)
            }),
        }
    }

    /// Executes an edit on the home node, and replies with its result.
    pub(super) fn edit(self, key: &[u8], edit: Edit) -> RespResult {
        self.execute_atomic(
            AtomicCommand::Edit {
                key: key.into(),
                edit,
            },
            ReplyWriter::put,
        )
    }
}
