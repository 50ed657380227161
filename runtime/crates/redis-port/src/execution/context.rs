//! The context in which a data command runs while the node's state is locked. A command that has to
//! wait defers the rest of its work, which then runs without the lock.

use std::sync::Arc;

use futures::future::LocalBoxFuture;
use rand::rngs::SmallRng;

use crate::ServerState;
use crate::channels::notifications::Notifier;
use crate::commands::prelude::{Class, CommandSpec, Event};
use crate::execution::blocking::Blocked;
use crate::protocol::error::RespResult;
use crate::protocol::replies::{ReplyWriter, ToResp};
use crate::store::{AtomicCommand, AtomicReply, Database, Error, Reader, Writer};

/// The arguments after the command name. Their number has been checked against the command's arity.
pub(crate) type Args<'a> = &'a [&'a [u8]];

pub(crate) type ReadContext<'a> = CommandContext<'a, Reader<'a>, ()>;
pub(crate) type WriteContext<'a> = CommandContext<'a, Writer<'a>, &'a mut Notifier>;

/// The events that an atomic command has caused on its key.
pub(crate) type Events = &'static [Event];

pub(crate) struct CommandContext<'a, S, N> {
    pub(crate) command: &'static CommandSpec,
    pub(crate) store: S,
    pub(crate) notifier: N,
    pub(crate) out: &'a mut ReplyWriter,
    pub(crate) rng: &'a mut SmallRng,
    pub(crate) server: &'a Arc<ServerState>,
    /// The selected database. Keys in the arguments already have their stored names.
    pub(crate) database: Database,
    /// Whether the primary executes the command. It must then finish without deferring anything,
    /// because it may be part of a script or transaction.
    pub(crate) is_primary: bool,
    /// The size beyond which the replies of the current batch would not reach the client.
    pub(crate) max_reply_bytes: usize,
    pub(crate) deferred: &'a mut Option<Deferred>,
    /// `None` where a command cannot block.
    pub(crate) blocked: Option<&'a mut Option<Blocked>>,
}

/// The deferred part of a command. It runs without the lock, and the client's next command waits
/// for it.
pub(crate) struct Deferred {
    pub(crate) reply: LocalBoxFuture<'static, RespResult<ReplyWriter>>,
    /// Whether it is the only command of a transaction.
    pub(crate) is_in_array: bool,
    /// Whether `CLIENT REPLY` suppresses its reply.
    pub(crate) is_muted: bool,
}

impl Deferred {
    /// The reply will be appended to `out`.
    pub(crate) fn new(
        server: &Arc<ServerState>,
        out: &ReplyWriter,
        continuation: impl AsyncFnOnce(&ServerState, &mut ReplyWriter) -> RespResult + 'static,
    ) -> Self {
        let (server, mut out) = (Arc::clone(server), out.sibling());
        Self {
            reply: Box::pin(async move { continuation(&server, &mut out).await.map(|()| out) }),
            is_in_array: false,
            is_muted: false,
        }
    }
}

impl<S, N> CommandContext<'_, S, N> {
    /// The command's name in lower case.
    pub(crate) fn name(&self) -> &'static str {
        self.command.name
    }
}

impl WriteContext<'_> {
    #[inline]
    pub(crate) fn notify(&mut self, events: &[Event], key: &[u8]) {
        self.notifier.notify(&mut self.store, events, key);
    }

    /// Replies with the number of changed entries, and publishes the event unless it is zero.
    #[inline]
    pub(crate) fn finish_counted(mut self, count: usize, event: Event, key: &[u8]) -> RespResult {
        if count > 0 {
            self.notify(&[event], key);
        }
        self.out.put(count)
    }

    /// Replaces a key with a result of this size, which it replies with. An empty one deletes the key.
    pub(crate) fn store_result(
        mut self,
        class: Class,
        key: &[u8],
        size: usize,
        write: impl FnOnce(&mut Writer<'_>) -> Result<(), Error>,
    ) -> RespResult {
        let existed = self.store.contains(key);
        write(&mut self.store)?;
        if size == 0 && existed {
            self.notify(&[Event::DEL], key);
        }
        let event = Event::new(class, self.name());
        self.finish_counted(size, event, key)
    }

    #[allow(clippy::unnecessary_wraps)] // it ends a command
    pub(crate) fn deferred(
        self,
        continuation: impl AsyncFnOnce(&ServerState, &mut ReplyWriter) -> RespResult + 'static,
    ) -> RespResult {
        *self.deferred = Some(Deferred::new(self.server, self.out, continuation));
        Ok(())
    }

    /// Defers a command that may create its key. The continuation returns its events.
    pub(crate) fn deferred_write(
        self,
        key: &[u8],
        continuation: impl AsyncFnOnce(&ServerState, &mut ReplyWriter) -> RespResult<Events> + 'static,
    ) -> RespResult {
        let (mut notifier, key) = (std::mem::take(self.notifier), key.to_vec());
        self.deferred(async move |server, out| {
            let events = continuation(server, out).await?;
            notifier.notify_unlocked(server, events, &key);
            Ok(())
        })
    }

    /// Blocks the client until a key changes, and then executes the command again. Where commands
    /// cannot block, sends `reply` instead.
    pub(crate) fn block_or(self, blocked: Blocked, reply: impl ToResp) -> RespResult {
        let Some(slot) = self.blocked else {
            return self.out.put(reply);
        };
        *slot = Some(blocked);
        Ok(())
    }

    /// Executes an atomic command, unless that needs another node.
    #[inline]
    pub(crate) fn try_now(
        &mut self,
        command: &AtomicCommand,
    ) -> Result<Option<AtomicReply>, Error> {
        if self.is_primary {
            self.store.execute_as_primary(command).map(Some)
        } else {
            self.store.try_reply_locally(command)
        }
    }

    /// Executes a command on the leader. `finish` writes
    /// the reply and returns the events.
    #[inline]
    pub(crate) fn execute_atomic_with(
        mut self,
        command: AtomicCommand,
        finish: impl FnOnce(&mut ReplyWriter, AtomicReply) -> RespResult<Events> + 'static,
    ) -> RespResult {
        let Some(result) = self.try_now(&command)? else {
            let key = command.key().clone();
            return self.deferred_write(&key, async move |server, out| {
                finish(out, server.presence.execute_atomic(command).await?)
            });
        };
        let events = finish(self.out, result)?;
        self.notify(events, command.key());
        Ok(())
    }

    /// Replies with the result of an atomic command, and publishes the events unless that is null or
    /// false.
    #[inline]
    pub(crate) fn execute_atomic(self, command: AtomicCommand, events: Events) -> RespResult {
        self.execute_atomic_with(command, move |out, result| {
            let is_changed = !matches!(result, AtomicReply::Nil | AtomicReply::Flag(false));
            out.put(result)?;
            Ok(if is_changed { events } else { &[] })
        })
    }
}
