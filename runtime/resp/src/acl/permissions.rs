//! One user's permissions: commands, key patterns and channel patterns.

use crate::commands::{self, prelude::*};
use crate::error::excerpt;
use crate::store::matches;

/// The arguments of a command that a user's patterns must match.
#[derive(Clone, Copy)]
pub(crate) enum Resource {
    Keys,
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
    readable_keys: Patterns,
    writable_keys: Patterns,
    channels: Patterns,
}

enum Denial<'a> {
    Command(&'static str),
    Subcommand(&'static str, &'static str),
    Key(&'a [u8]),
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

    fn set_commands(&mut self, name: &str, is_allowed: bool) -> Result<(), String> {
        let mut set = |command: &CommandSpec, bits: u32| {
            let allowed = &mut self.commands[command.index];
            *allowed = if is_allowed {
                *allowed | bits
            } else {
                *allowed & !bits
            };
        };
        if name.starts_with('@') {
            let category = Categories::parse(name)
                .ok_or_else(|| format!("there is no category `{name}`; ACL CAT lists them"))?;
            for command in commands::all() {
                if command.categories().intersects(category) {
                    set(command, u32::MAX);
                } else if category.intersects(ADMIN) || category.intersects(DANGEROUS) {
                    set(
                        command,
                        (1 << command.admin_subcommands.split_whitespace().count()) - 1,
                    );
                }
            }
            return Ok(());
        }
        let (name, subcommand) = name
            .split_once('|')
            .map_or((name, None), |(name, it)| (name, Some(it)));
        match (commands::find(name.as_bytes()), subcommand) {
            (Some(command), None) => set(command, u32::MAX),
            (Some(command), Some(subcommand)) => {
                let (bit, _) =
                    find_subcommand(command, subcommand.as_bytes()).ok_or_else(|| {
                        format!(
                            "headcount has no subcommand `{name}|{subcommand}`; remove the rule"
                        )
                    })?;
                set(command, bit);
            }
            // No user can execute it.
            (None, _) if commands::advice_for(name.as_bytes()).is_some() => {}
            (None, _) => {
                return Err(format!(
                    "headcount has no command `{name}`; correct or remove the rule"
                ));
            }
        }
        Ok(())
    }

    pub(super) fn is_unrestricted(&self) -> bool {
        self.writable_keys.matches_all
            && self.channels.matches_all
            && self.commands.iter().all(|it| *it == u32::MAX)
    }

    pub(super) fn has_channels_of(&self, other: &Self) -> bool {
        let (own, other) = (&self.channels, &other.channels);
        own.matches_all
            || other.prefixes.iter().all(|it| own.prefixes.contains(it))
                && other.globs.iter().all(|it| own.globs.contains(it))
    }

    #[inline]
    pub(super) fn allows(&self, command: &CommandSpec, args: Args<'_>) -> bool {
        if self.commands[command.index] == u32::MAX && command.has_only_first_key() {
            let keys = if command.is_read_only() {
                &self.readable_keys
            } else {
                &self.writable_keys
            };
            return args.first().is_none_or(|key| keys.matches(key));
        }
        self.denial(command, args).is_none()
    }

    pub(super) fn check(&self, command: &CommandSpec, args: Args<'_>) -> Result<(), String> {
        let action = match self.denial(command, args) {
            None => return Ok(()),
            Some(Denial::Command(name)) => format!("run the '{name}' command"),
            Some(Denial::Subcommand(name, subcommand)) => {
                format!("run the '{name}|{subcommand}' command")
            }
            Some(Denial::Key(key)) => format!("access the '{}' key", excerpt(key)),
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
                None if allowed & OTHER_USES == 0 => return Some(Denial::Command(command.name)),
                Some(_) | None => {}
            }
        }
        let is_read = command.is_watch() || command.categories().intersects(READ);
        let keys = if is_read {
            &self.readable_keys
        } else {
            &self.writable_keys
        };
        let mut names = args.iter().copied();
        match command.resource {
            Resource::Keys => command
                .key_indexes(args)
                .map(|it| args[it])
                .find(|it| !keys.matches(it))
                .map(Denial::Key),
            Resource::Name(index) => names
                .nth(index)
                .filter(|it| !keys.matches(it))
                .map(Denial::Key),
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
}

/// A subcommand's bit and name. Administrative subcommands have the lowest bits.
fn find_subcommand(command: &CommandSpec, name: &[u8]) -> Option<(u32, &'static str)> {
    let names = [command.admin_subcommands, command.subcommands]
        .into_iter()
        .flat_map(str::split_whitespace);
    let (index, name) = names
        .enumerate()
        .find(|(_, it)| it.as_bytes().eq_ignore_ascii_case(name))?;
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
