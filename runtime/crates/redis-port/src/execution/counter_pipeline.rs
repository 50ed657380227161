//! Pipelined counters in local mode: consecutive increments wait for the leader together.
//!
//! As in Redis Cluster, commands on different keys may then be executed in any order. A batch ends
//! before a second command on a pending key, because the leader refuses a resent call that a later one
//! has overtaken. All other commands wait for the whole batch, so a lock is never released before the
//! increments that it guards.

use std::cell::{Cell, RefCell};
use std::sync::Arc;

use tokio::time::Instant;

use crate::ServerState;
use crate::channels::notifications::Notifier;
use crate::commands::data::counters::parse_counter;
use crate::commands::prelude::{Args, CommandSpec, Events, RespResult};
use crate::connection::session::Session;
use crate::monitoring::command_stats::Counter;
use crate::protocol::parser::RequestParser;
use crate::store::{AtomicCall, AtomicReply, Blob, CallGuard, Writer};

/// The increments of a batch whose replies are not written yet, in order.
#[derive(Default)]
pub(crate) struct CounterPipeline(Vec<Increment>);

struct Increment {
    command: &'static CommandSpec,
    /// The key as the client sent it.
    name: Blob,
    call: RespResult<Call>,
}

enum Call {
    Executed(AtomicReply),
    Pending {
        call: CallGuard,
        key: Blob,
        notifier: Notifier,
        events: Events,
    },
}

impl CounterPipeline {
    /// Begins the increments at the front of the parser, and returns how many.
    pub(crate) fn begin(
        &mut self,
        session: &mut Session,
        first: &'static CommandSpec,
        parser: &mut RequestParser,
        store: &mut Writer<'_>,
    ) -> u64 {
        let (batch, has_room) = (RefCell::new(&mut self.0), Cell::new(true));
        let is_eligible = |_: &Session, next: &CommandSpec, args: Args<'_>| {
            let is_same_key = |earlier: &Increment| {
                matches!(earlier.call, Ok(Call::Pending { .. })) && *earlier.name == *args[0]
            };
            next.is_counter() && has_room.get() && !batch.borrow().iter().any(is_same_key)
        };
        session.run_batch(first, parser, is_eligible, |session, command, args| {
            let start = session.start_command();
            let call = command.with_stored_keys(session.database, args, |args| {
                session.warn_of_reserved_keys(command, args);
                Call::begin(&session.server, command, args, store)
            });
            session.finish_command(command, args, start, Ok(()));
            has_room.set(store.may_overlap_calls());
            batch.borrow_mut().push(Increment {
                command,
                name: args[0].into(),
                call,
            });
        })
    }

    /// Makes the session wait for the replies. The state lock must not be held.
    pub(crate) fn finish(self, session: &mut Session) {
        if self.0.is_empty() {
            return;
        }
        let client = Arc::clone(&session.client);
        let deadline = Instant::now() + session.server.settings.limits.home_wait;
        session.defer(async move |server, out| {
            for Increment { command, call, .. } in self.0 {
                let reply = match call {
                    Ok(call) => call.reply(server, deadline).await,
                    Err(error) => Err(error),
                };
                if let Err(error) = reply.and_then(|reply| out.put(reply)) {
                    server.record_error(&client, command.name.as_bytes(), &error);
                    (server.command_stats.meter()).add(command, Counter::Failed, 1);
                    out.error(&error);
                }
            }
            Ok(())
        });
    }
}

impl Call {
    fn begin(
        server: &ServerState,
        command: &CommandSpec,
        args: Args<'_>,
        store: &mut Writer<'_>,
    ) -> RespResult<Self> {
        let mut notifier = Notifier::for_command(store.reader(), command, args);
        let (increment, events) = parse_counter(command, args)?;
        Ok(match store.begin_atomic(&server.presence, increment)? {
            AtomicCall::Executed(reply) => {
                notifier.notify(store, events, args[0]);
                Self::Executed(reply)
            }
            AtomicCall::Pending(call) => Self::Pending {
                call,
                key: args[0].into(),
                notifier,
                events,
            },
        })
    }

    async fn reply(self, server: &ServerState, deadline: Instant) -> RespResult<AtomicReply> {
        match self {
            Self::Executed(reply) => Ok(reply),
            Self::Pending {
                call,
                key,
                mut notifier,
                events,
            } => {
                let reply = call.reply(deadline - Instant::now()).await?;
                notifier.notify_unlocked(server, events, &key);
                Ok(reply)
            }
        }
    }
}
