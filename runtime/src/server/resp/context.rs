//! The context of a data command while the state lock is held, and its continuation if it has to wait.

use std::sync::Arc;

use futures::future::LocalBoxFuture;
use headcount_cluster::WallMs;
use headcount_presence::core::State;
use headcount_presence::door::{Answer, Edit, HomedCommand};
use rand::rngs::SmallRng;

use super::Door;
use super::error::Outcome;
use super::replies::{Protocol, Replies};

/// The arguments after the command name. Their number has been checked against the command's arity.
pub(super) type Args<'a> = &'a [&'a [u8]];

pub(super) type Read<'a> = Call<'a, &'a State>;
pub(super) type Write<'a> = Call<'a, &'a mut State>;

pub(super) struct Call<'a, S> {
    /// The command's name in lower case.
    pub(super) name: &'static str,
    pub(super) state: S,
    /// The current time. For a read, it is zero while no key has an expiry.
    pub(super) now: WallMs,
    pub(super) out: &'a mut Replies,
    pub(super) rng: &'a mut SmallRng,
    pub(super) door: &'a Arc<Door>,
    pub(super) later: &'a mut Option<Later>,
}

/// The deferred part of a command. It runs without the lock, and the client's next command waits for it.
pub(super) struct Later {
    pub(super) reply: LocalBoxFuture<'static, Outcome<Replies>>,
    /// Whether it is the only command of a transaction.
    pub(super) is_in_array: bool,
    /// Whether `CLIENT REPLY` suppresses its reply.
    pub(super) is_muted: bool,
}

impl Later {
    pub(super) fn new(
        door: &Arc<Door>,
        protocol: Protocol,
        rest: impl AsyncFnOnce(&Door, &mut Replies) -> Outcome + 'static,
    ) -> Self {
        let door = Arc::clone(door);
        let reply = async move {
            let mut out = Replies::new(protocol);
            rest(&door, &mut out).await.map(|()| out)
        };
        Self { reply: Box::pin(reply), is_in_array: false, is_muted: false }
    }
}

impl Write<'_> {
    #[allow(clippy::unnecessary_wraps)] // it ends a command
    pub(super) fn later(self, rest: impl AsyncFnOnce(&Door, &mut Replies) -> Outcome + 'static) -> Outcome {
        *self.later = Some(Later::new(self.door, self.out.protocol, rest));
        Ok(())
    }

    /// Executes a command on the key's home node, immediately if that is this node.
    #[inline]
    pub(super) fn at_home(
        self,
        command: HomedCommand,
        reply: impl FnOnce(&mut Replies, Answer) -> Outcome + 'static,
    ) -> Outcome {
        match self.state.answer_at_once(&command, self.now)? {
            Some(answer) => reply(self.out, answer),
            None => self.later(async move |door, out| reply(out, door.presence.at_home(command).await?)),
        }
    }

    /// Executes an edit on the home node, and replies with its result.
    pub(super) fn edit(self, key: &[u8], edit: Edit) -> Outcome {
        self.at_home(HomedCommand::Edit { key: key.into(), edit }, Replies::put)
    }
}
