//! Per-client session state and in-order command execution.
//!
//! A session does no I/O. Consecutive data commands run in a batch under one acquisition of the state lock, up to the
//! first that has to wait for another node.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::LocalBoxFuture;
use headcount_cluster::WallMs;
use headcount_presence::core::State;
use rand::rngs::SmallRng;
use tokio::time::Instant;

use super::Door;
use super::clients::{Client, Entered};
use super::commands::{self, Command, Run, Traits};
use super::context::{Args, Call, Later};
use super::error::{Outcome, Refusal};
use super::output::LARGE_BYTES;
use super::parser::{Bounds, Requests};
use super::replies::Replies;
use super::subscriptions::Subscriptions;
use super::transaction::{self, Transaction};

/// The maximum number of commands in a batch.
const SLICE: usize = 256;

/// The time after which a client yields to the others on its thread.
const TURN: Duration = Duration::from_millis(1);

/// Input limits before authentication. Only one request is parsed at a time, so the one after `AUTH` gets the new
/// limits.
const OF_STRANGERS: Bounds = Bounds { requests: 1, words: 10, bytes: 16 * 1024, name: "before AUTH" };

/// The client id of the console. Those of Redis clients begin at 1.
const CONSOLE_ID: u64 = 0;

#[allow(clippy::struct_excessive_bools)] // they are independent of each other
pub(super) struct Session {
    pub(super) door: Arc<Door>,
    pub(super) client: Arc<Client>,
    pub(super) out: Replies,
    pub(super) reply_mode: ReplyMode,
    /// When the authentication timeout started. `None` if the client is authenticated or does not need to be.
    pub(super) stranger_since: Option<Instant>,
    /// Whether the session accepts no more requests.
    pub(super) is_over: bool,
    /// Whether the client may believe that it uses another database. It gets no access to keys until `SELECT 0`.
    pub(super) is_select_refused: bool,
    /// Whether the client may believe that it watches keys. Its next `EXEC` executes nothing.
    pub(super) is_watch_refused: bool,
    pub(super) transaction: Option<Transaction>,
    pub(super) subscriptions: Subscriptions,
    pub(super) later: Option<Later>,
    /// Holds back the output until all nodes know of the client's subscriptions.
    pub(super) unconfirmed: Option<LocalBoxFuture<'static, ()>>,
    /// The name of the most recently started command.
    command: &'static str,
    is_node_ready: bool,
    rng: SmallRng,
}

/// Which replies the client wants, as set by `CLIENT REPLY`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ReplyMode {
    On,
    Off,
    /// Suppresses the replies to `CLIENT REPLY SKIP` itself and to the next command.
    SkipTwo,
    SkipOne,
}

impl Session {
    pub(super) fn new(Entered { door, client }: &Entered) -> Self {
        Self::for_client(door, client)
    }

    /// Creates an authenticated session that is not registered as a client.
    pub(super) fn for_console(door: &Arc<Door>) -> Self {
        let client = Arc::new(Client::new(CONSOLE_ID, None, None, door.settings.max_unread_bytes));
        Self { stranger_since: None, ..Self::for_client(door, &client) }
    }

    fn for_client(door: &Arc<Door>, client: &Arc<Client>) -> Self {
        Self {
            door: Arc::clone(door),
            client: Arc::clone(client),
            out: Replies::default(),
            reply_mode: ReplyMode::On,
            stranger_since: (!door.users.is_open()).then_some(client.since),
            is_over: false,
            is_select_refused: false,
            is_watch_refused: false,
            transaction: None,
            subscriptions: Subscriptions::new(door, client),
            later: None,
            unconfirmed: None,
            command: "",
            is_node_ready: false,
            rng: rand::make_rng(),
        }
    }

    pub(super) fn is_admitted(&self) -> bool {
        self.stranger_since.is_none()
    }

    pub(super) fn bounds(&self) -> Bounds {
        let limits = &self.door.limits;
        // Allow for names and length prefixes, so that a command just beyond a limit gets that limit's error.
        let bytes = limits.max_message_bytes.max(limits.max_command_bytes) + 16 * 1024 * 1024;
        let of_users = Bounds { requests: SLICE, words: 1 << 20, bytes, name: "in one command" };
        if self.is_admitted() { of_users } else { OF_STRANGERS }
    }

    /// Whether the output buffer is full, so that the client must read before more commands run.
    pub(super) fn is_clogged(&self) -> bool {
        self.out.output.len() > if self.is_admitted() { self.door.settings.max_unread_bytes } else { LARGE_BYTES }
    }

    pub(super) fn is_unconfirmed(&self) -> bool {
        self.unconfirmed.is_some()
    }

    pub(super) fn is_waiting(&self) -> bool {
        self.later.is_some() || self.is_unconfirmed()
    }

    pub(super) fn may_work(&self) -> bool {
        self.may_go_on() && !self.is_unconfirmed()
    }

    fn may_go_on(&self) -> bool {
        !self.is_over && self.later.is_none() && !self.is_clogged()
    }

    /// Ends the session if it is blocked, and returns whether it was. An element in flight is returned to its list.
    pub(super) fn abandon_blocked(&mut self) -> bool {
        let was_blocked = self.later.take_if(|_| self.client.is_blocked()).is_some();
        self.is_over |= was_blocked;
        was_blocked
    }

    /// Polls the operations that are waiting for other nodes. Returns whether any completed.
    pub(super) fn poll_waits(&mut self, context: &mut Context<'_>) -> bool {
        let is_confirmed = self.unconfirmed.take_if(|wait| wait.as_mut().poll(context).is_ready()).is_some();
        let Some(later) = &mut self.later else { return is_confirmed };
        let Poll::Ready(outcome) = later.reply.as_mut().poll(context) else { return is_confirmed };
        let Later { is_in_array, is_muted, .. } = *later;
        self.later = None;
        let mut reply = outcome.unwrap_or_else(|refusal| {
            let mut reply = Replies::new(self.out.protocol);
            self.note_refused(self.command.as_bytes(), &refusal);
            reply.error(&refusal);
            reply
        });
        if !is_muted {
            if is_in_array {
                self.out.array(1);
            }
            self.out.output.append(&mut reply.output);
        }
        true
    }

    /// Executes up to one batch of requests. Returns whether there were any.
    pub(super) fn work(&mut self, requests: &mut Requests) -> bool {
        if let Err(malformed) = requests.parse(self.bounds()) {
            self.door.note_dropped(&self.client.from(), &format!("got {}", malformed.0));
            self.out.error(&malformed);
            self.is_over = true;
            return true;
        }
        let (mut done, mut began) = (0, None);
        while self.may_go_on() && requests.has_whole() {
            if done > 0 && began.get_or_insert_with(Instant::now).elapsed() > TURN {
                break;
            }
            done += self.work_on_next(requests);
        }
        self.door.node.resp.commands.fetch_add(done, Ordering::Relaxed);
        done > 0
    }

    /// Executes one command of the console, and waits until its reply is in the output.
    pub(super) async fn execute_for_console(&mut self, name: &[u8], args: Args<'_>) {
        let admitted = match commands::find(name) {
            Some(command) if command.is(Traits::CONNECTION) => Err(Refusal::needs_connection(command.name)),
            _ => self.admit(name, args),
        };
        let shared = Arc::clone(&self.door.node.shared);
        match admitted {
            Err(refusal) => self.out.error(&refusal),
            Ok(command) => {
                self.prepare(command, args);
                match command.run {
                    Run::Read(_) => shared.read(|state, now| self.read(command, args, state, now)),
                    Run::Write(_) => shared.write_and_send(|state, now| {
                        self.run(command, args, state, now);
                        state.settle(now);
                    }),
                    Run::Local(run) | Run::Alone(run) => {
                        let outcome = run(self, args);
                        self.out.settle(0, outcome);
                    }
                }
            }
        }
        poll_fn(|context| {
            self.poll_waits(context);
            if self.is_waiting() { Poll::Pending } else { Poll::Ready(()) }
        })
        .await;
    }

    /// Executes the next request, and any that can share its lock acquisition. Returns how many ran.
    fn work_on_next(&mut self, requests: &mut Requests) -> u64 {
        let Some(words) = requests.front() else { return 0 };
        let (args, mark) = (&words[1..], self.out.mark());
        let admitted = self.admit(words[0], args);
        let is_unmuted = admitted.as_ref().is_ok_and(|command| command.is(Traits::UNMUTED));
        let outcome = match admitted {
            Err(refusal) => {
                self.transaction.iter_mut().for_each(Transaction::spoil);
                Err(refusal)
            }
            Ok(command) if self.transaction.is_some() && !command.is(Traits::UNQUEUED) => {
                transaction::queue(self, command, args)
            }
            Ok(Command { name, run: Run::Local(run) | Run::Alone(run), .. }) => {
                self.command = name;
                run(self, args)
            }
            Ok(command) => {
                self.prepare(command, args);
                drop(words);
                let done = self.work_on_slice(command, requests);
                self.apply_reply_mode(Some(mark));
                return done;
            }
        };
        self.settle(words[0], mark, outcome);
        self.apply_reply_mode((!is_unmuted).then_some(mark));
        drop(words);
        requests.pop();
        1
    }

    /// Ends a command: discards its reply, which begins at `mark`, unless the client wants it.
    fn apply_reply_mode(&mut self, mark: Option<usize>) {
        self.reply_mode = match self.reply_mode {
            ReplyMode::On => return,
            ReplyMode::Off => ReplyMode::Off,
            ReplyMode::SkipTwo => ReplyMode::SkipOne,
            ReplyMode::SkipOne => ReplyMode::On,
        };
        if let Some(mark) = mark {
            self.out.output.tail.truncate(mark);
        }
        if let Some(later) = &mut self.later {
            later.is_muted = true;
        }
    }

    fn admit(&mut self, name: &[u8], args: Args<'_>) -> Outcome<&'static Command> {
        let Some(command) = commands::find(name) else {
            // A web page can make a browser send HTTP here, with commands in its body.
            self.is_over = name.eq_ignore_ascii_case(b"post") || name.eq_ignore_ascii_case(b"host:");
            self.is_watch_refused |= name.eq_ignore_ascii_case(b"watch");
            return Err(commands::absent(name, args));
        };
        if !command.takes(args) {
            return Err(Refusal::arity(command.name));
        }
        if !self.is_admitted() && !command.is(Traits::BEFORE_AUTH) {
            return Err("NOAUTH Authentication required.".into());
        }
        if self.is_only_listening() && !command.is(Traits::WHILE_SUBSCRIBED) {
            let allowed = "only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context";
            return Err(format!("ERR Can't execute '{}': {allowed}", command.name).into());
        }
        if self.is_select_refused && command.uses_database() {
            return Err("ERR this connection has no database, because its SELECT was refused. headcount has one \
                        database: configure the client for database 0, and give the keys a prefix"
                .into());
        }
        self.is_node_ready = self.is_node_ready || self.door.node.is_ready();
        if !self.is_node_ready && !command.is(Traits::WHILE_LOADING) {
            // Some clients recognize the error by this prefix.
            let why =
                self.door.node.shortfall().map_or("has not joined its cluster yet".to_owned(), |why| why.to_string());
            return Err(format!("LOADING Redis is loading the dataset in memory: this node {why}").into());
        }
        Ok(command)
    }

    /// Whether the client is in RESP2 subscriber mode, where it cannot distinguish a reply from a message.
    pub(super) fn is_only_listening(&self) -> bool {
        !self.out.is_resp3() && !self.subscriptions.is_empty()
    }

    /// Does the work that a command needs before the lock is taken.
    pub(super) fn prepare(&self, command: &Command, args: Args<'_>) {
        if command.is(Traits::ORDERED) {
            self.door.orders.keep(&self.door.presence, args[0]);
        }
    }

    /// Executes a batch. Readers share the lock, so a batch that begins with a read ends before the first write.
    fn work_on_slice(&mut self, first: &'static Command, requests: &mut Requests) -> u64 {
        let shared = Arc::clone(&self.door.node.shared);
        if let Run::Read(_) = first.run {
            let is_read = |command: &Command| matches!(command.run, Run::Read(_));
            return shared.read(|state, now| {
                self.run_all(first, requests, is_read, |session, command, args| session.read(command, args, state, now))
            });
        }
        let is_on_data = |command: &Command| matches!(command.run, Run::Read(_) | Run::Write(_));
        shared.write_and_send(|state, now| {
            self.run_all(first, requests, is_on_data, |session, command, args| {
                session.run(command, args, state, now);
                // A blocked pop gets an element before the next command can take it.
                state.settle(now);
            })
        })
    }

    #[inline]
    fn run_all(
        &mut self,
        mut command: &'static Command,
        requests: &mut Requests,
        fits: impl Fn(&Command) -> bool,
        mut run: impl FnMut(&mut Self, &Command, Args<'_>),
    ) -> u64 {
        let mut done = 0;
        loop {
            let Some(words) = requests.front() else { break };
            if done > 0 {
                let is_plain = |next: &&Command| fits(next) && next.takes(&words[1..]) && !next.is(Traits::LONG);
                let next = if command.is_named(words[0]) { Some(command) } else { commands::find(words[0]) };
                let Some(next) = next.filter(is_plain).filter(|_| self.may_go_on()) else { break };
                command = next;
            }
            run(self, command, &words[1..]);
            drop(words);
            requests.pop();
            done += 1;
            if command.is(Traits::LONG) || !self.may_batch() {
                break;
            }
        }
        done
    }

    /// Whether the next command may join the current batch, and so skip [`admit`](Self::admit).
    #[inline]
    fn may_batch(&self) -> bool {
        !self.is_select_refused && self.reply_mode == ReplyMode::On
    }

    /// Runs a command while the lock is held.
    #[inline]
    pub(super) fn run(&mut self, command: &Command, args: Args<'_>, state: &mut State, now: WallMs) {
        let mark = self.out.mark();
        let outcome = match command.run {
            Run::Read(_) => return self.read(command, args, state, now),
            Run::Write(write) => write(self.call(command, state, now), args),
            Run::Local(run) => run(self, args),
            Run::Alone(_) => unreachable!("a command that runs alone is never part of a batch or a transaction"),
        };
        self.settle(command.name.as_bytes(), mark, outcome);
    }

    #[inline]
    fn read(&mut self, command: &Command, args: Args<'_>, state: &State, now: WallMs) {
        let Run::Read(read) = command.run else { unreachable!("the caller checked that this is a read command") };
        let mark = self.out.mark();
        let outcome = read(self.call(command, state, now), args);
        self.settle(command.name.as_bytes(), mark, outcome);
    }

    /// If a command failed, replaces everything that it wrote since `mark` with its error.
    #[inline]
    fn settle(&mut self, command: &[u8], mark: usize, outcome: Outcome) {
        if let Err(refusal) = &outcome {
            self.note_refused(command, refusal);
        }
        self.out.settle(mark, outcome);
    }

    /// Counts and logs an error reply. Errors of unauthenticated clients are not logged, so that they cannot fill the
    /// log. Nor is `LOADING`, which is normal at startup.
    #[cold]
    fn note_refused(&self, command: &[u8], refusal: &Refusal) {
        if self.client.id == CONSOLE_ID {
            return;
        }
        self.door.node.resp.refused.fetch_add(1, Ordering::Relaxed);
        if self.is_admitted() && !refusal.0.starts_with("LOADING") {
            self.door.refusals.record(&self.client, command, refusal);
        }
    }

    #[inline]
    fn call<S>(&mut self, command: &Command, state: S, now: WallMs) -> Call<'_, S> {
        self.command = command.name;
        let Self { door, out, rng, later, .. } = self;
        Call { name: command.name, state, now, out, rng, door, later }
    }

    /// Defers the rest of a command.
    pub(super) fn wait_for(&mut self, rest: impl AsyncFnOnce(&Door, &mut Replies) -> Outcome + 'static) {
        self.later = Some(Later::new(&self.door, self.out.protocol, rest));
    }
}
