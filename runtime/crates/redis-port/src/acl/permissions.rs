//! One user's permissions: commands, key patterns and channel patterns.

use std::borrow::Cow;

use super::redis_names;
use crate::commands::{self, prelude::*};
use crate::protocol::error::excerpt;
use crate::store::matches;
use crate::store::reserved_keys::is_protected;

/// The arguments of a command that a user's patterns must match.
#[derive(Clone, Copy)]
pub(crate) enum Resource {
    Keys,
    /// Its keys, which it only reads although it is not in `@read`.
    #[cfg_attr(not(feature = "lua"), allow(dead_code))]
    ReadKeys,
    /// The argument at this index, which is not a stored key but is matched like one.
    Name(usize),
    /// Those of the command that is given as the arguments.
    Wrapped,
    /// Up to this many leading arguments are channels.
    Channels(usize),
    /// As in Redis, each must equal one of the user's channel patterns.
    ChannelPatterns,
}

/// For each command, a bit for each of its subcommands, and this one for all its other uses.
const OTHER_USES: u32 = 1 << 31;

pub(crate) struct Permissions {
    user: String,
    /// The rules that were applied, separated by spaces.
    rules: String,
    /// By the command's index. All bits are set if the whole command is allowed.
    commands: Vec<u32>,
    /// The commands that are allowed with one first argument, as in `+select|0`, by their index.
    first_args: Vec<(usize, String)>,
    /// Whether the last rule for `@dangerous` or `@all` allows it.
    has_dangerous: bool,
    readable_keys: Patterns,
    writable_keys: Patterns,
    channels: Patterns,
}

enum Denial<'a> {
    Command(&'static str),
    Subcommand(&'static str, &'static str),
    Key(&'a [u8]),
    ProtectedKey(&'a [u8]),
    Channel(&'a [u8]),
}

#[derive(Default)]
struct Patterns {
    matches_all: bool,
    /// Those that are a literal prefix and a star, as most are, without the star.
    prefixes: Vec<Box<[u8]>>,
    globs: Vec<Box<[u8]>>,
}

impl Permissions {
    pub(super) fn none(user: &str) -> Self {
        Self {
            user: user.to_owned(),
            rules: String::new(),
            commands: vec![0; commands::all().len()],
            first_args: Vec::new(),
            has_dangerous: false,
            readable_keys: Patterns::default(),
            writable_keys: Patterns::default(),
            channels: Patterns::default(),
        }
    }

    /// Ignores the rules that only a later release knows. They name commands that this one lacks.
    pub(crate) fn from_rules(user: &str, rules: &str) -> Self {
        let mut permissions = Self::none(user);
        for rule in rules.split(' ') {
            drop(permissions.apply(rule));
        }
        permissions
    }

    pub(crate) fn user(&self) -> &str {
        &self.user
    }

    pub(crate) fn rules(&self) -> &str {
        &self.rules
    }

    /// An error quotes the rule only if it cannot be a password.
    pub(super) fn apply(&mut self, rule: &str) -> Result<(), String> {
        match rule.to_ascii_lowercase().as_str() {
            "allcommands" => self.set_commands("@all", true)?,
            "nocommands" => self.set_commands("@all", false)?,
            "allkeys" => self.add_keys("", "*")?,
            "allchannels" => self.channels.add("*")?,
            "resetkeys" => (self.readable_keys, self.writable_keys) = Default::default(),
            "resetchannels" => self.channels = Patterns::default(),
            "clearselectors" => {}
            lower if lower.starts_with(['+', '-']) => {
                self.set_commands(&lower[1..], lower.starts_with('+'))?;
            }
            _ if rule.starts_with('&') => self.channels.add(&rule[1..])?,
            _ if rule.starts_with('(') => {
                return Err("selectors are not supported; define a second user".into());
            }
            _ => {
                let (access, pattern) = (rule
                    .split_once('~')
                    .filter(|_| rule.starts_with(['~', '%'])))
                .ok_or("this is not an ACL rule; a password must begin with `>`")?;
                self.add_keys(access, pattern)?;
            }
        }
        self.rules.extend([rule, " "]);
        Ok(())
    }

    fn add_keys(&mut self, access: &str, pattern: &str) -> Result<(), String> {
        match access.to_ascii_uppercase().as_str() {
            "%R" => self.readable_keys.add(pattern),
            "" | "%RW" | "%WR" => {
                // `%R~*` may precede it.
                drop(self.readable_keys.add(pattern));
                self.writable_keys.add(pattern)
            }
            _ => Err(
                "write-only key patterns are not supported; use `~pattern` or `%R~pattern`".into(),
            ),
        }
    }

    fn set_commands(&mut self, rule: &str, is_allowed: bool) -> Result<(), String> {
        let shown = without_password(rule);
        if rule.starts_with('@') {
            let category = Categories::parse(rule)
                .ok_or_else(|| format!("there is no category `{shown}`; ACL CAT lists them"))?;
            self.set_category(category, is_allowed);
            return Ok(());
        }
        let (name, subcommand) = rule
            .split_once('|')
            .map_or((rule, None), |(name, it)| (name, Some(it)));
        let ignore_if_known = |kind| {
            if redis_names::is_known(name, subcommand) {
                return Ok(());
            }
            Err(format!(
                "there is no {kind} `{shown}` in headcount or Redis 7; correct or remove the rule"
            ))
        };
        let Some(command) = commands::find(name.as_bytes()) else {
            return ignore_if_known("command");
        };
        match subcommand {
            None => self.set_bits(command, u32::MAX, is_allowed),
            Some(arg) if is_allowed && command.all_subcommands().next().is_none() => {
                self.first_args.push((command.index, arg.to_owned()));
            }
            Some(subcommand) => match find_subcommand(command, subcommand.as_bytes()) {
                Some((bit, _)) => self.set_bits(command, bit, is_allowed),
                None => ignore_if_known("subcommand")?,
            },
        }
        Ok(())
    }

    fn set_category(&mut self, category: Categories, is_allowed: bool) {
        if category.intersects(DANGEROUS) {
            self.has_dangerous = is_allowed;
        }
        for command in commands::all() {
            if command.categories().intersects(category) {
                self.set_bits(command, u32::MAX, is_allowed);
                continue;
            }
            for (index, (_, categories)) in command.all_subcommands().enumerate() {
                if categories.intersects(category) {
                    self.set_bits(command, 1 << index, is_allowed);
                }
            }
        }
    }

    fn set_bits(&mut self, command: &CommandSpec, bits: u32, is_allowed: bool) {
        self.first_args.retain(|(index, _)| *index != command.index);
        if is_allowed {
            self.commands[command.index] |= bits;
        } else {
            self.commands[command.index] &= !bits;
        }
    }

    pub(super) fn is_unrestricted(&self) -> bool {
        self.has_dangerous
            && self.writable_keys.matches_all
            && self.channels.matches_all
            && self.commands.iter().all(|it| *it == u32::MAX)
    }

    pub(crate) fn may_read(&self, key: &[u8]) -> bool {
        self.key_denial(key, true).is_none()
    }

    #[inline]
    pub(super) fn allows(&self, command: &CommandSpec, args: Args<'_>) -> bool {
        if self.commands[command.index] == u32::MAX && command.has_only_first_key() {
            return args
                .first()
                .is_none_or(|key| self.key_denial(key, command.is_read_only()).is_none());
        }
        self.denial(command, args).is_none()
    }

    pub(crate) fn check(&self, command: &CommandSpec, args: Args<'_>) -> Result<(), String> {
        let action = match self.denial(command, args) {
            None => return Ok(()),
            Some(Denial::Command(name)) => format!("run the '{name}' command"),
            Some(Denial::Subcommand(name, subcommand)) => {
                format!("run the '{name}|{subcommand}' command")
            }
            Some(Denial::Key(key)) => format!("access the '{}' key", excerpt(key)),
            Some(Denial::ProtectedKey(key)) => format!(
                "write the '{}' key, which the cluster depends on; that needs @dangerous",
                excerpt(key)
            ),
            Some(Denial::Channel(channel)) => format!("access the '{}' channel", excerpt(channel)),
        };
        Err(format!("User {} has no permissions to {action}", self.user))
    }

    fn denial<'a>(&self, command: &CommandSpec, args: Args<'a>) -> Option<Denial<'a>> {
        let allowed = self.commands[command.index];
        if allowed != u32::MAX && !command.has(BEFORE_AUTH) {
            match args.first().and_then(|it| find_subcommand(command, it)) {
                Some((bit, name)) if allowed & bit == 0 => {
                    return Some(Denial::Subcommand(command.name, name));
                }
                None if allowed & OTHER_USES == 0 && !self.allows_first_arg(command, args) => {
                    return Some(Denial::Command(command.name));
                }
                Some(_) | None => {}
            }
        }
        let is_read = command.is_watch()
            || command.categories().intersects(READ)
            || matches!(command.resource, Resource::ReadKeys);
        let mut names = args.iter().copied();
        match command.resource {
            Resource::Keys | Resource::ReadKeys => command
                .key_indexes(args)
                .find_map(|it| self.key_denial(args[it], is_read)),
            Resource::Name(index) => self.key_denial(names.nth(index)?, is_read),
            // The handler refuses an unknown command, and a second prefix.
            Resource::Wrapped => {
                let wrapped = commands::find(names.next()?)
                    .filter(|it| !matches!(it.resource, Resource::Wrapped))?;
                self.denial(wrapped, &args[1..])
            }
            Resource::Channels(count) => names
                .take(count)
                .find(|it| !self.channels.matches(it))
                .map(Denial::Channel),
            Resource::ChannelPatterns => names
                .find(|it| !self.channels.contains(it))
                .map(Denial::Channel),
        }
    }

    fn allows_first_arg(&self, command: &CommandSpec, args: Args<'_>) -> bool {
        args.first().is_some_and(|first| {
            let mut allowed = self.first_args.iter().filter(|it| it.0 == command.index);
            allowed.any(|(_, arg)| first.eq_ignore_ascii_case(arg.as_bytes()))
        })
    }

    #[inline]
    fn key_denial<'a>(&self, key: &'a [u8], is_read: bool) -> Option<Denial<'a>> {
        let patterns = if is_read {
            &self.readable_keys
        } else {
            &self.writable_keys
        };
        if !patterns.matches(key) {
            return Some(Denial::Key(key));
        }
        (!is_read && !self.has_dangerous && is_protected(key)).then_some(Denial::ProtectedKey(key))
    }
}

/// A word of an ACL file, for an error message. If a space is missing, it ends with a password.
pub(super) fn without_password(word: &str) -> Cow<'_, str> {
    match word.find(['>', '<', '#', '!']) {
        Some(at) => format!("{}...", &word[..=at]).into(),
        None => word.into(),
    }
}

/// A subcommand's bit and name.
fn find_subcommand(command: &CommandSpec, name: &[u8]) -> Option<(u32, &'static str)> {
    let (index, (name, _)) = command
        .all_subcommands()
        .enumerate()
        .find(|(_, (it, _))| it.as_bytes().eq_ignore_ascii_case(name))?;
    Some((1 << index, name))
}

impl Patterns {
    fn add(&mut self, pattern: &str) -> Result<(), String> {
        if self.matches_all && pattern != "*" {
            return Err("a pattern after `*` restricts nothing; remove one of the two".into());
        }
        self.matches_all = pattern == "*";
        match pattern
            .strip_suffix('*')
            .filter(|it| !it.contains(['*', '?', '[', '\\']))
        {
            Some(prefix) => self.prefixes.push(prefix.as_bytes().into()),
            None => self.globs.push(pattern.as_bytes().into()),
        }
        Ok(())
    }

    #[inline]
    fn matches(&self, name: &[u8]) -> bool {
        self.matches_all
            || self
                .prefixes
                .iter()
                .any(|it| it.first() == name.first() && name.starts_with(it))
            || self.globs.iter().any(|it| matches(it, name))
    }

    fn contains(&self, pattern: &[u8]) -> bool {
        self.matches_all
            || self
                .prefixes
                .iter()
                .any(|it| pattern.strip_suffix(b"*") == Some(it))
            || self.globs.iter().any(|it| **it == *pattern)
    }
}
