//! The definition of a command: everything that the dispatcher, `COMMAND`, transactions, scripts
//! and the console know about it.

use super::categories::{self, Categories};
use super::key_positions::Keys;
use crate::acl::Resource;
use crate::connection::session::Session;
use crate::execution::context::{Args, ReadContext, WriteContext};
use crate::protocol::error::{ErrorReply, RespResult};
use crate::store::{Blob, Writer};

pub(super) type ReadHandler = fn(ReadContext<'_>, Args<'_>) -> RespResult;
type WriteHandler = fn(WriteContext<'_>, Args<'_>) -> RespResult;
pub(crate) type ScriptHandler = fn(&mut Session, &mut Writer<'_>, Args<'_>) -> RespResult;
type SessionHandler = fn(&mut Session, Args<'_>) -> RespResult;

/// Parses the arguments of a counter command into its hash field and its increment.
pub(crate) type ParseIncrement = fn(Args<'_>) -> RespResult<(Option<Blob>, i64)>;

#[derive(Clone, Copy)]
pub(crate) struct CommandSpec {
    /// At most 16 lowercase letters.
    pub(crate) name: &'static str,
    /// As in Redis: the number of arguments including the name. A negative value gives the minimum.
    pub(super) arity: i8,
    /// The dispatcher translates these arguments for the selected database.
    pub(super) keys: Keys,
    categories: Categories,
    /// What ACL patterns apply to.
    pub(crate) resource: Resource,
    /// The names that ACL rules can use, separated by spaces.
    subcommands: &'static str,
    /// Further ones, which are also in `@admin` and `@dangerous`.
    admin_subcommands: &'static str,
    flags: Flags,
    pub(crate) handler: Handler,
    /// Replaces a handler that blocks or takes the lock, inside a transaction or script.
    transaction_handler: Option<Handler>,
    pub(crate) role: Role,
    /// Whether the command runs on the leader in local mode, given its arguments.
    pub(crate) is_atomic: fn(Args<'_>) -> bool,
    /// Runs when the command is queued. An error aborts the transaction.
    pub(crate) check_queued: SessionHandler,
    /// Why the console refuses the command, if the flags do not say it.
    pub(crate) console_refusal: Option<fn(Args<'_>) -> Option<&'static str>>,
    /// The number of leading arguments that cannot be a password.
    pub(crate) public_args: usize,
    /// Its position in the command table.
    pub(crate) index: usize,
}

#[derive(Clone, Copy)]
pub(crate) enum Handler {
    /// Runs under the read lock.
    Read(ReadHandler),
    /// Runs under the write lock. Only an atomic command may defer work.
    Write(WriteHandler),
    /// Runs on the primary under the write lock, and may run other commands.
    #[cfg_attr(not(feature = "lua"), allow(dead_code))]
    Script(ScriptHandler),
    /// Never takes the lock, so it can also run while a transaction holds it.
    Unlocked(SessionHandler),
    /// Takes the lock itself, or waits.
    Standalone(SessionHandler),
}

/// The special meaning that a command has for transactions and batches.
#[derive(Clone, Copy)]
pub(crate) enum Role {
    None,
    Multi,
    Exec,
    Watch,
    Select,
    Publish,
    /// In local mode, it can be combined with an [`Expire`](Self::Expire) of the same key.
    Increment(ParseIncrement),
    Expire,
}

#[derive(Clone, Copy)]
pub(crate) struct Flags(u16);

pub(crate) mod flags {
    use super::Flags;

    pub(crate) const BEFORE_AUTH: Flags = Flags(1);
    pub(crate) const WHILE_SUBSCRIBED: Flags = Flags(1 << 1);
    pub(crate) const WHILE_LOADING: Flags = Flags(1 << 2);
    /// Inside `MULTI`, it runs immediately instead of being queued.
    pub(crate) const UNQUEUED: Flags = Flags(1 << 3);
    /// Its running time grows with the data, so it is not batched with other commands.
    pub(crate) const UNBATCHED: Flags = Flags(1 << 4);
    /// It reads its key's sorted index. That includes [`UNBATCHED`].
    pub(crate) const USES_INDEX: Flags = Flags(1 << 5 | UNBATCHED.0);
    /// It touches no key, although it takes the lock or waits.
    pub(crate) const ANY_DATABASE: Flags = Flags(1 << 6);
    /// It mixes messages into the output, so `CLIENT REPLY` cannot suppress what it writes.
    pub(crate) const UNMUTED: Flags = Flags(1 << 7);
    /// It reads or changes the state of the client's connection. Neither the console nor the
    /// primary can execute it for a client.
    pub(crate) const NEEDS_CONNECTION: Flags = Flags(1 << 8);
    /// The primary can execute it inside a transaction, despite [`NEEDS_CONNECTION`].
    pub(crate) const FORWARDABLE: Flags = Flags(1 << 9);
    /// It changes nothing, and has the write lock only in order to wait.
    pub(crate) const READ_ONLY: Flags = Flags(1 << 10);
    /// It is refused in local mode.
    pub(crate) const PRIMARY_ONLY: Flags = Flags(1 << 11);
    /// In primary mode it runs on the primary, although it takes the lock itself.
    pub(crate) const ON_PRIMARY: Flags = Flags(1 << 12);
    /// It writes at most one operation, and so needs no transaction markers.
    pub(crate) const ONE_WRITE: Flags = Flags(1 << 13);
    /// A script cannot call it.
    pub(crate) const NO_SCRIPT: Flags = Flags(1 << 14);
    /// Each call is logged with its client.
    pub(crate) const LOGGED: Flags = Flags(1 << 15);
}

/// The constructors of commands. Each takes a name, an arity, and ACL categories other than `@read`,
/// `@write` and `@slow`, which follow from the rest.
pub(crate) mod define {
    use super::flags::PRIMARY_ONLY;
    use super::{
        Categories, CommandSpec, Handler, Keys, ReadHandler, SessionHandler, WriteHandler,
    };

    /// A command that reads the replica of the client's node, or in primary mode the primary's.
    pub(crate) const fn read(
        name: &'static str,
        arity: i8,
        keys: Keys,
        acl: &[Categories],
        handler: ReadHandler,
    ) -> CommandSpec {
        CommandSpec::new(name, arity, keys, acl, Handler::Read(handler))
    }

    /// A command that writes to that replica.
    pub(crate) const fn write(
        name: &'static str,
        arity: i8,
        keys: Keys,
        acl: &[Categories],
        handler: WriteHandler,
    ) -> CommandSpec {
        CommandSpec::new(name, arity, keys, acl, Handler::Write(handler))
    }

    /// A write that runs on the leader in local mode.
    pub(crate) const fn atomic(
        name: &'static str,
        arity: i8,
        keys: Keys,
        acl: &[Categories],
        handler: WriteHandler,
    ) -> CommandSpec {
        write(name, arity, keys, acl, handler).atomic_if(|_| true)
    }

    /// A write that local mode refuses.
    pub(crate) const fn primary_only(
        name: &'static str,
        arity: i8,
        keys: Keys,
        acl: &[Categories],
        handler: WriteHandler,
    ) -> CommandSpec {
        write(name, arity, keys, acl, handler).with(&[PRIMARY_ONLY])
    }

    pub(crate) const fn standalone(
        name: &'static str,
        arity: i8,
        keys: Keys,
        acl: &[Categories],
        handler: SessionHandler,
    ) -> CommandSpec {
        CommandSpec::new(name, arity, keys, acl, Handler::Standalone(handler))
    }

    pub(crate) const fn unlocked(
        name: &'static str,
        arity: i8,
        acl: &[Categories],
        handler: SessionHandler,
    ) -> CommandSpec {
        CommandSpec::new(name, arity, Keys::NONE, acl, Handler::Unlocked(handler))
    }
}

impl CommandSpec {
    pub(crate) const fn new(
        name: &'static str,
        arity: i8,
        keys: Keys,
        categories: &[Categories],
        handler: Handler,
    ) -> Self {
        Self {
            name,
            arity,
            keys,
            categories: Categories::union(categories),
            resource: Resource::Keys,
            subcommands: "",
            admin_subcommands: "",
            flags: Flags(0),
            handler,
            transaction_handler: None,
            role: Role::None,
            is_atomic: |_| false,
            check_queued: |_, _| Ok(()),
            console_refusal: None,
            public_args: usize::MAX,
            index: 0,
        }
    }

    pub(crate) const fn with(mut self, mut flags: &[Flags]) -> Self {
        while let [first, rest @ ..] = flags {
            self.flags.0 |= first.0;
            flags = rest;
        }
        self
    }

    pub(crate) const fn atomic_if(self, is_atomic: fn(Args<'_>) -> bool) -> Self {
        Self { is_atomic, ..self }
    }

    pub(crate) const fn in_transaction(mut self, handler: Handler) -> Self {
        self.transaction_handler = Some(handler);
        self
    }

    pub(crate) const fn resource(self, resource: Resource) -> Self {
        Self { resource, ..self }
    }

    pub(crate) const fn subcommands(mut self, ordinary: &'static str, admin: &'static str) -> Self {
        self.subcommands = ordinary;
        self.admin_subcommands = admin;
        self
    }

    pub(crate) const fn role(self, role: Role) -> Self {
        Self { role, ..self }
    }

    pub(crate) const fn when_queued(mut self, check: SessionHandler) -> Self {
        self.check_queued = check;
        self
    }

    pub(crate) const fn in_console(
        mut self,
        refusal: fn(Args<'_>) -> Option<&'static str>,
    ) -> Self {
        self.console_refusal = Some(refusal);
        self
    }

    pub(crate) const fn secret_after(mut self, public_args: usize) -> Self {
        self.public_args = public_args;
        self
    }

    pub(super) fn at(self, index: usize) -> Self {
        Self { index, ..self }
    }

    /// The form of this command that runs inside transactions and scripts.
    pub(super) fn for_transactions(self) -> Self {
        let Some(handler) = self.transaction_handler else {
            return self;
        };
        let variant = Self { handler, ..self };
        if (self.is_atomic)(&[]) {
            // Only the primary can execute it without waiting.
            variant.with(&[flags::PRIMARY_ONLY])
        } else {
            variant
        }
    }

    #[inline]
    pub(crate) fn accepts_arity(&self, args: Args<'_>) -> bool {
        let (count, arity) = (args.len() + 1, usize::from(self.arity.unsigned_abs()));
        count == arity || self.arity < 0 && count > arity
    }

    #[inline]
    pub(crate) fn has(&self, flag: Flags) -> bool {
        self.flags.0 & flag.0 == flag.0
    }

    #[inline]
    pub(crate) fn is_named(&self, name: &[u8]) -> bool {
        self.name.as_bytes().eq_ignore_ascii_case(name)
    }

    #[inline]
    pub(crate) fn is_counter(&self) -> bool {
        matches!(self.role, Role::Increment(_))
    }

    #[inline]
    pub(crate) fn is_exec(&self) -> bool {
        matches!(self.role, Role::Exec)
    }

    pub(crate) fn is_multi(&self) -> bool {
        matches!(self.role, Role::Multi)
    }

    pub(crate) fn is_publish(&self) -> bool {
        matches!(self.role, Role::Publish)
    }

    #[inline]
    pub(crate) fn is_script(&self) -> bool {
        matches!(self.handler, Handler::Script(_))
    }

    pub(crate) fn is_watch(&self) -> bool {
        matches!(self.role, Role::Watch)
    }

    #[inline]
    pub(crate) fn is_read(&self) -> bool {
        matches!(self.handler, Handler::Read(_))
    }

    /// Whether it changes nothing, so that executing it twice is harmless.
    pub(crate) fn is_read_only(&self) -> bool {
        self.is_read() || self.has(flags::READ_ONLY)
    }

    /// Whether it runs under the state lock, which its caller takes.
    #[inline]
    pub(crate) fn takes_lock(&self) -> bool {
        match self.handler {
            Handler::Read(_) | Handler::Write(_) | Handler::Script(_) => true,
            Handler::Unlocked(_) | Handler::Standalone(_) => false,
        }
    }

    /// Whether it may read or write keys of the selected database.
    #[inline]
    pub(crate) fn uses_database(&self) -> bool {
        !matches!(self.handler, Handler::Unlocked(_))
            && !self.has(flags::WHILE_LOADING)
            && !self.has(flags::ANY_DATABASE)
    }

    /// The subcommand that these arguments begin with, if any.
    pub(crate) fn subcommand(&self, args: Args<'_>) -> Option<&'static str> {
        let first = args
            .first()
            .filter(|_| !self.subcommands.is_empty() || !self.admin_subcommands.is_empty())?;
        let mut names = self.all_subcommands().map(|(name, _)| name);
        names.find(|name| first.eq_ignore_ascii_case(name.as_bytes()))
    }

    /// Its subcommands, each with its ACL categories.
    pub(crate) fn all_subcommands(&self) -> impl Iterator<Item = (&'static str, Categories)> {
        let own = self.categories();
        let admin = Categories::union(&[own, categories::ADMIN, categories::DANGEROUS]);
        let each = |names: &'static str, categories| {
            names.split_whitespace().map(move |it| (it, categories))
        };
        each(self.subcommands, own).chain(each(self.admin_subcommands, admin))
    }

    /// All its ACL categories.
    pub(crate) fn categories(&self) -> Categories {
        let access = match (
            self.categories.intersects(categories::DATA),
            self.is_read_only(),
        ) {
            (false, _) => Categories::union(&[]),
            (true, true) => categories::READ,
            (true, false) => categories::WRITE,
        };
        let is_fast = self.categories.intersects(categories::FAST);
        let speed = if is_fast {
            categories::FAST
        } else {
            categories::SLOW
        };
        Categories::union(&[self.categories, access, speed])
    }
}

/// Checks that a subcommand has a minimum number of arguments. As in Redis, one that has too few
/// aborts a transaction.
pub(crate) fn check_subcommand(
    name: &str,
    args: Args<'_>,
    minimums: &[(&str, usize)],
) -> RespResult {
    let violated = minimums.iter().find(|(subcommand, minimum)| {
        args.len() <= *minimum && args[0].eq_ignore_ascii_case(subcommand.as_bytes())
    });
    violated.map_or(Ok(()), |(subcommand, _)| {
        Err(ErrorReply::wrong_arity(&format!("{name}|{subcommand}")))
    })
}
