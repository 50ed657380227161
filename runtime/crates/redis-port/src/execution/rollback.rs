//! Rollback of scripts and transactions.
//!
//! Redis has no rollback, and applications rely on a script or transaction to finish once it has
//! begun. headcount has limits that Redis lacks, so whatever reaches one of them is undone as a
//! whole. Any other error keeps the earlier writes, as in Redis.

use crate::connection::session::Session;
use crate::protocol::error::{ErrorReply, RespResult};
use crate::store::{Reader, Writer};

/// What is rolled back as a whole. A script inside `MULTI` is a part of its transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scope {
    #[cfg_attr(not(feature = "lua"), allow(dead_code))]
    Script,
    Transaction,
}

/// The state of a session's running script or transaction.
#[derive(Debug, Default)]
pub(crate) struct Rollback {
    outermost: Option<Scope>,
    innermost: Option<Scope>,
    /// The first error that requires a rollback.
    cause: Option<ErrorReply>,
}

impl Scope {
    /// The maximum size of its operations and messages. Other nodes buffer all operations of a
    /// transaction before they apply any.
    fn max_written_mib(self) -> usize {
        match self {
            Self::Script => 64,
            Self::Transaction => 240,
        }
    }
}

impl Rollback {
    /// Notes a command's error.
    pub(crate) fn record(&mut self, error: &ErrorReply) {
        // Full memory fails only a script's first write, and the script may handle that. Redis
        // refuses a transaction before it starts.
        let is_fatal = match self.innermost {
            None => false,
            Some(Scope::Script) => error.is_limit(),
            Some(Scope::Transaction) => error.is_limit() || error.is_out_of_memory(),
        };
        if is_fatal && self.cause.is_none() {
            self.cause = Some(error.clone());
        }
    }
}

impl Session {
    /// Runs a script or transaction, and fails with the cause if it is rolled back.
    pub(crate) fn run_staged<T>(
        &mut self,
        scope: Scope,
        store: &mut Writer<'_>,
        run: impl FnOnce(&mut Self, &mut Writer<'_>) -> T,
    ) -> RespResult<T> {
        if store.is_in_staged_transaction() {
            let outer = self.rollback.innermost.replace(scope);
            let result = run(self, store);
            self.rollback.innermost = outer;
            return Ok(result);
        }
        self.rollback = Rollback {
            outermost: Some(scope),
            innermost: Some(scope),
            cause: None,
        };
        store.transaction(|store| {
            let result = run(self, store);
            if self.out.output.len() > self.max_reply_bytes {
                self.rollback.record(&ErrorReply::limit(format!(
                    "ERR the reply exceeds the {} bytes that the primary can send to this node \
                     (max_message_bytes). Request less at a time",
                    self.max_reply_bytes
                )));
            }
            std::mem::take(&mut self.rollback)
                .cause
                .map_or(Ok(result), Err)
        })
    }

    /// Fails if the reply of a single forwarded command is too large. The replies before it in the
    /// batch are small, and must still be delivered.
    #[cold]
    pub(crate) fn check_reply_is_deliverable(&self) -> RespResult {
        if self.rollback.outermost.is_some() {
            // A script may read more than it returns.
            return Ok(());
        }
        Err(format!(
            "ERR the command was executed, but its reply exceeds the {} bytes that the primary can \
             send to this node (max_message_bytes); request less at a time",
            self.max_reply_bytes
        )
        .into())
    }

    /// Checks the limit on writes, and returns whether the running script or transaction has failed.
    #[inline]
    pub(crate) fn must_roll_back(&mut self, store: Reader<'_>) -> bool {
        let Some(scope) = self.rollback.outermost else {
            return false;
        };
        let max_mib = scope.max_written_mib();
        if store.staged_bytes() > max_mib << 20 {
            self.rollback.record(&ErrorReply::limit(format!(
                "ERR the writes and messages exceed the limit of {max_mib} MiB, where APPEND, \
                 SETRANGE, SETBIT and BITFIELD count with the whole value. Write less at a time"
            )));
        }
        self.rollback.cause.is_some()
    }
}
