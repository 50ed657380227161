//! The table of events: for each write command, Redis' event names and classes, in Redis' order.

use std::collections::BTreeSet;

use headcount_cluster::WallMs;
use headcount_presence::core::State;
use headcount_presence::integer::parse_integer;
use headcount_presence::internal::{
    Database, NotificationFlags as Class, ReplaceScore, Score, ScoreUpdate,
};

use super::{Event, EventPlan, KeyCondition, Success};
use crate::server::resp::context::Args;

impl EventPlan {
    /// Plans the events of a command that is about to run under the lock. `args` has stored keys.
    /// It has the command's arity, but may be invalid in any other way.
    #[cold]
    pub(in crate::server::resp) fn for_write(
        command: &'static str,
        args: Args<'_>,
        database: Database,
        state: &State,
        now: WallMs,
    ) -> Option<Self> {
        let mut planner = Planner {
            plan: Self::new(database),
            state,
            now,
            created: BTreeSet::new(),
        };
        planner.add_command(command, args)?;
        Some(planner.plan)
    }

    /// Plans the events of a pop that names its key in its reply, which needs no data.
    pub(in crate::server::resp) fn for_multi_key_pop(
        command: &str,
        args: Args<'_>,
        database: Database,
    ) -> Option<Self> {
        let end_after_keys = |count_index: usize| {
            let count = usize::try_from(parse_integer(args.get(count_index)?).ok()?).ok()?;
            args.get(count.checked_add(count_index + 1)?).copied()
        };
        let (class, name) = match command {
            "blpop" => (Class::LIST, "lpop"),
            "brpop" => (Class::LIST, "rpop"),
            "lmpop" => (Class::LIST, list_pop(end_after_keys(0)?)),
            "blmpop" => (Class::LIST, list_pop(end_after_keys(1)?)),
            "bzpopmin" => (Class::SORTED_SET, "zpopmin"),
            "bzpopmax" => (Class::SORTED_SET, "zpopmax"),
            "zmpop" => (Class::SORTED_SET, sorted_set_pop(end_after_keys(0)?)),
            "bzmpop" => (Class::SORTED_SET, sorted_set_pop(end_after_keys(1)?)),
            _ => return None,
        };
        let mut plan = Self::new(database);
        plan.add_removal(class, name, None);
        Some(plan)
    }

    /// Plans the events of both commands of a transaction that consists of an increment and an
    /// `EXPIRE`. The second runs even if the first fails.
    pub(in crate::server::resp) fn for_increment_with_expiry(
        key: &[u8],
        is_hash: bool,
        is_new: bool,
    ) -> [Self; 2] {
        let mut increment = Self::new(Database::default());
        if is_new {
            increment.add(Class::NEW_KEY, "new", key);
        }
        if is_hash {
            increment.add(Class::HASH, "hincrby", key);
        } else {
            increment.add(Class::STRING, "incrby", key);
        }
        let mut expiry = Self::new(Database::default());
        expiry.success = Success::Any;
        expiry.add_expiry(key);
        [increment, expiry]
    }

    fn new(database: Database) -> Self {
        Self {
            database,
            success: Success::NonEmpty,
            events: Vec::new(),
        }
    }

    fn add(&mut self, class: Class, name: &'static str, key: &[u8]) {
        self.add_if(KeyCondition::Any, class, name, Some(key));
    }

    /// Adds an event that removes entries, and `del` in case those were the last.
    fn add_removal(&mut self, class: Class, name: &'static str, key: Option<&[u8]>) {
        self.add_if(KeyCondition::Any, class, name, key);
        self.add_if(KeyCondition::Missing, Class::GENERIC, "del", key);
    }

    /// Adds `expire`, or `del` in case the time is in the past.
    fn add_expiry(&mut self, key: &[u8]) {
        self.add_if(KeyCondition::Exists, Class::GENERIC, "expire", Some(key));
        self.add_if(KeyCondition::Missing, Class::GENERIC, "del", Some(key));
    }

    fn add_if(
        &mut self,
        condition: KeyCondition,
        class: Class,
        name: &'static str,
        key: Option<&[u8]>,
    ) {
        self.events.push(Event {
            class,
            name,
            key: key.map(Into::into),
            condition,
        });
    }
}

/// Builds a plan from the data as it is before the command.
struct Planner<'a> {
    plan: EventPlan,
    state: &'a State,
    now: WallMs,
    /// The keys that already have the event `new` in the plan.
    created: BTreeSet<Vec<u8>>,
}

impl Planner<'_> {
    /// Returns `None` if the command cannot cause an event.
    fn add_command(&mut self, command: &'static str, args: Args<'_>) -> Option<()> {
        let key = *args.first()?;
        // The replies of these commands can be zero or null after a write.
        if matches!(
            command,
            "getset" | "append" | "incr" | "decr" | "incrby" | "decrby" | "hset" | "hincrby"
        ) {
            self.plan.success = Success::Any;
        }
        match command {
            "set" => self.add_set(key, &args[2..])?,
            "setex" | "psetex" => self.add_set(key, &[b"ex"])?,
            "setnx" | "getset" => self.add_write(Class::STRING, "set", key),
            "mset" | "msetnx" => {
                for key in args.iter().step_by(2) {
                    self.add_write(Class::STRING, "set", key);
                }
            }
            "setrange" if args[2].is_empty() => return None,
            "append" | "setrange" | "incrbyfloat" => self.add_write(Class::STRING, command, key),
            "incr" | "decr" | "incrby" | "decrby" => self.add_write(Class::STRING, "incrby", key),
            "getdel" | "delex" => self.plan.add(Class::GENERIC, "del", key),
            "getex" if is_word(args.get(1)?, "persist") => {
                self.state.expires_at(key, self.now).flatten()?;
                self.plan.add(Class::GENERIC, "persist", key);
            }
            "getex" | "expire" | "pexpire" | "expireat" | "pexpireat" => self.plan.add_expiry(key),
            "persist" => self.plan.add(Class::GENERIC, command, key),
            "del" | "unlink" => {
                let mut seen = BTreeSet::new();
                for key in args {
                    if self.exists(key) && seen.insert(key) {
                        self.plan.add(Class::GENERIC, "del", key);
                    }
                }
            }
            "rename" | "renamenx" | "smove" if key == args[1] => return None,
            "rename" | "renamenx" => self.add_move(["rename_from", "rename_to"], key, args[1]),
            "move" => self.add_move(["move_from", "move_to"], key, &in_database(args[1], key)?),
            "copy" => {
                let target = match args[2..].iter().rposition(|arg| is_word(arg, "db")) {
                    Some(at) => in_database(args.get(at + 3)?, args[1])?,
                    None => args[1].to_vec(),
                };
                self.add_write(Class::GENERIC, "copy_to", &target);
            }
            "hset" | "hmset" | "hsetnx" => self.add_write(Class::HASH, "hset", key),
            "hincrby" | "hincrbyfloat" => self.add_write(Class::HASH, command, key),
            "hdel" => self.plan.add_removal(Class::HASH, command, Some(key)),
            "sadd" => self.add_write(Class::SET, command, key),
            "srem" | "spop" => self.plan.add_removal(Class::SET, command, Some(key)),
            "smove" => {
                self.plan.add_removal(Class::SET, "srem", Some(key));
                if self.state.sismember(args[1], args[2], self.now) == Ok(false) {
                    self.add_write(Class::SET, "sadd", args[1]);
                }
            }
            "sinterstore" | "sunionstore" | "sdiffstore" => {
                self.add_store(Class::SET, command, key);
            }
            "lpush" | "lpushx" => self.add_write(Class::LIST, "lpush", key),
            "rpush" | "rpushx" => self.add_write(Class::LIST, "rpush", key),
            "lset" | "linsert" => self.plan.add(Class::LIST, command, key),
            "ltrim" if !self.exists(key) => return None,
            "ltrim" | "lrem" | "lpop" | "rpop" => {
                self.plan.add_removal(Class::LIST, command, Some(key));
            }
            "lmove" | "blmove" => self.add_list_move(args, args[2], args[3]),
            "rpoplpush" | "brpoplpush" => self.add_list_move(args, b"right", b"left"),
            "zadd" => self.add_zadd(key, &args[1..])?,
            "zincrby" => self.add_zadd(key, &[b"incr", args[1], args[2]])?,
            "zrem" | "zremrangebyrank" | "zremrangebyscore" | "zremrangebylex" | "zpopmin"
            | "zpopmax" => self.plan.add_removal(Class::SORTED_SET, command, Some(key)),
            "zinterstore" | "zunionstore" | "zdiffstore" | "zrangestore" => {
                self.add_store(Class::SORTED_SET, command, key);
            }
            "xadd" => self.add_write(Class::STREAM, command, key),
            "xtrim" | "xdel" | "xsetid" => self.plan.add(Class::STREAM, command, key),
            _ => self.plan = EventPlan::for_multi_key_pop(command, args, self.plan.database)?,
        }
        Some(())
    }

    fn add_set(&mut self, key: &[u8], options: Args<'_>) -> Option<()> {
        let mut options = options.iter();
        let mut has_get = false;
        let mut has_expiry = false;
        // With GET, the reply is the previous value, whether or not the condition held.
        let mut previous = Success::Any;
        while let Some(option) = options.next() {
            match &*option.to_ascii_lowercase() {
                b"get" => has_get = true,
                b"nx" => previous = Success::Null,
                b"xx" => previous = Success::NonEmpty,
                b"ifeq" => previous = Success::Equal((*options.next()?).into()),
                b"ex" | b"px" | b"exat" | b"pxat" => has_expiry = true,
                _ => {}
            }
        }
        if has_get {
            self.plan.success = previous;
        }
        self.add_write(Class::STRING, "set", key);
        if has_expiry {
            self.plan.add(Class::GENERIC, "expire", key);
        }
        Some(())
    }

    /// The reply of `ZADD` does not always tell whether a score changed, so that is predicted.
    fn add_zadd(&mut self, key: &[u8], args: Args<'_>) -> Option<()> {
        let is_score = |arg: &&[u8]| Score::parse(arg).is_ok();
        let (options, pairs) = args.split_at(args.iter().position(is_score)?);
        let has = |word| options.iter().any(|option| is_word(option, word));
        let is_increment = has("incr");
        let if_missing = !has("xx");
        let replace = [
            ("nx", ReplaceScore::Never),
            ("gt", ReplaceScore::IfHigher),
            ("lt", ReplaceScore::IfLower),
        ]
        .into_iter()
        .find_map(|(word, replace)| has(word).then_some(replace))
        .unwrap_or(ReplaceScore::Always);
        let scores = self.state.hash(key, self.now).ok()?;
        let is_changed = |[score, member]: &[&[u8]; 2]| {
            let previous = scores.get(member).and_then(|old| Score::parse(&old).ok());
            let new = Score::parse(score).ok().and_then(|score| {
                let update = ScoreUpdate {
                    score,
                    is_increment,
                    if_missing,
                    replace,
                };
                update.apply(previous).ok().flatten()
            });
            new.is_some() && new != previous
        };
        let is_reply_exact = !is_increment && (has("ch") || replace == ReplaceScore::Never);
        let is_predicted = !is_reply_exact && pairs.as_chunks().0.iter().any(is_changed);
        match (is_increment, is_predicted) {
            (true, false) => return None,
            (false, true) => self.plan.success = Success::Any,
            _ => {}
        }
        let name = if is_increment { "zincr" } else { "zadd" };
        self.add_write(Class::SORTED_SET, name, key);
        Some(())
    }

    /// Adds the events of a command that replaces a key with its result, which may be empty.
    fn add_store(&mut self, class: Class, name: &'static str, key: &[u8]) {
        self.plan.success = Success::Any;
        self.add_new(key);
        let plan = &mut self.plan;
        plan.add_if(KeyCondition::Exists, class, name, Some(key));
        if self.state.type_of(key, self.now).is_some() {
            plan.add_if(KeyCondition::Missing, Class::GENERIC, "del", Some(key));
        }
    }

    fn add_move(&mut self, [from, to]: [&'static str; 2], source: &[u8], target: &[u8]) {
        self.add_new(target);
        self.plan.add(Class::GENERIC, from, source);
        self.plan.add(Class::GENERIC, to, target);
    }

    fn add_list_move(&mut self, keys: Args<'_>, from: &[u8], to: &[u8]) {
        let push = if is_word(to, "left") {
            "lpush"
        } else {
            "rpush"
        };
        self.add_write(Class::LIST, push, keys[1]);
        self.plan
            .add_removal(Class::LIST, list_pop(from), Some(keys[0]));
    }

    /// Adds an event that may create its key.
    fn add_write(&mut self, class: Class, name: &'static str, key: &[u8]) {
        self.add_new(key);
        self.plan.add(class, name, key);
    }

    fn add_new(&mut self, key: &[u8]) {
        if !self.exists(key) && self.created.insert(key.to_vec()) {
            self.plan
                .add_if(KeyCondition::Exists, Class::NEW_KEY, "new", Some(key));
        }
    }

    fn exists(&self, key: &[u8]) -> bool {
        self.state.type_of(key, self.now).is_some()
    }
}

/// The stored key with the same name in the database with this number.
fn in_database(number: &[u8], stored: &[u8]) -> Option<Vec<u8>> {
    let database = Database::new(parse_integer(number).ok()?)?;
    Some(database.stored_key(Database::name_of(stored)).into_owned())
}

fn list_pop(end: &[u8]) -> &'static str {
    if is_word(end, "left") { "lpop" } else { "rpop" }
}

fn sorted_set_pop(end: &[u8]) -> &'static str {
    if is_word(end, "min") {
        "zpopmin"
    } else {
        "zpopmax"
    }
}

fn is_word(arg: &[u8], word: &str) -> bool {
    arg.eq_ignore_ascii_case(word.as_bytes())
}
