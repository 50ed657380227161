//! `EXPIRE`, `TTL`, `PERSIST` and related commands, with millisecond precision.

use headcount_cluster::WallMs;

use self::TimeUnit::{AtMs, AtSeconds, Ms, Seconds};
use crate::commands::arguments::Lowercase;
use crate::commands::prelude::*;
use crate::protocol::error::excerpt;
use crate::store::{Error, SetExpiry, deadline_at, parse_integer};

#[rustfmt::skip]
pub(in crate::commands) const COMMANDS: &[CommandSpec] = &[
    read("ttl", 2, Keys::FIRST, &[KEYSPACE, FAST], |call, args| ttl(call, args, Seconds)),
    read("pttl", 2, Keys::FIRST, &[KEYSPACE, FAST], |call, args| ttl(call, args, Ms)),
    read("expiretime", 2, Keys::FIRST, &[KEYSPACE, FAST], |call, args| ttl(call, args, AtSeconds)),
    read("pexpiretime", 2, Keys::FIRST, &[KEYSPACE, FAST], |call, args| ttl(call, args, AtMs)),
    write("expire", -3, Keys::FIRST, &[KEYSPACE, FAST], |call, args| expire(call, args, Seconds)).role(Role::Expire),
    write("pexpire", -3, Keys::FIRST, &[KEYSPACE, FAST], |call, args| expire(call, args, Ms)),
    write("expireat", -3, Keys::FIRST, &[KEYSPACE, FAST], |call, args| expire(call, args, AtSeconds)),
    write("pexpireat", -3, Keys::FIRST, &[KEYSPACE, FAST], |call, args| expire(call, args, AtMs)),
    write("persist", 2, Keys::FIRST, &[KEYSPACE, FAST], persist),
];

pub(super) const PERSIST: Event = Event::new(Class::GENERIC, "persist");

/// The unit of a time argument, and whether it is relative or a Unix timestamp.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::commands) enum TimeUnit {
    Seconds,
    Ms,
    AtSeconds,
    AtMs,
}

impl TimeUnit {
    /// The unit that an option of `SET` or `GETEX` selects.
    pub(super) fn from_option(option: &str) -> Option<Self> {
        let all = [
            ("ex", Self::Seconds),
            ("px", Self::Ms),
            ("exat", Self::AtSeconds),
            ("pxat", Self::AtMs),
        ];
        all.into_iter()
            .find(|(name, _)| *name == option)
            .map(|(_, unit)| unit)
    }

    fn millis(self) -> i64 {
        if matches!(self, Self::Seconds | Self::AtSeconds) {
            1000
        } else {
            1
        }
    }

    fn base(self, now: WallMs) -> WallMs {
        if matches!(self, Self::Seconds | Self::Ms) {
            now
        } else {
            WallMs(0)
        }
    }

    fn deadline(self, command: &'static str, time: i64, now: WallMs) -> RespResult<WallMs> {
        let at = time
            .checked_mul(self.millis())
            .and_then(|ms| ms.checked_add(self.base(now).0 as i64));
        Ok(deadline_at(
            command,
            at.ok_or(Error::InvalidExpiry { command })?.max(0) as u64,
        )?)
    }

    /// The deadline for a time that must be positive.
    pub(super) fn positive_deadline(
        self,
        command: &'static str,
        time: &[u8],
        now: WallMs,
    ) -> RespResult<WallMs> {
        match parse_integer(time)? {
            ..=0 => Err(Error::InvalidExpiry { command }.into()),
            time => self.deadline(command, time, now),
        }
    }

    /// Like [`positive_deadline`](Self::positive_deadline), but a relative time starts when the
    /// leader executes the command.
    pub(super) fn set_expiry(
        self,
        command: &'static str,
        time: &[u8],
        now: WallMs,
    ) -> RespResult<SetExpiry> {
        let at = self.positive_deadline(command, time, now)?;
        Ok(if self.base(now) == now {
            SetExpiry::AfterMs(at.since_ms(now))
        } else {
            SetExpiry::At(at)
        })
    }
}

fn expire(mut call: WriteContext<'_>, args: Args<'_>, unit: TimeUnit) -> RespResult {
    let [mut if_none, mut if_any, mut if_later, mut if_earlier] = [false; 4];
    for option in &args[2..] {
        match Lowercase::new(option).as_str() {
            "nx" => if_none = true,
            "xx" => if_any = true,
            "gt" => if_later = true,
            "lt" => if_earlier = true,
            _ => return Err(format!("ERR Unsupported option {}", excerpt(option)).into()),
        }
    }
    if if_none && (if_any || if_later || if_earlier) {
        return Err("ERR NX and XX, GT or LT options at the same time are not compatible".into());
    }
    if if_later && if_earlier {
        return Err("ERR GT and LT options at the same time are not compatible".into());
    }
    let at = unit.deadline(call.name(), parse_integer(args[1])?, call.store.now)?;
    let applies = match call.store.expires_at(args[0]) {
        None => false,
        Some(None) => !if_any && !if_later,
        Some(Some(current)) => {
            !if_none && (!if_later || at > current) && (!if_earlier || at < current)
        }
    };
    let is_set = applies && call.store.expire_at(args[0], at)?;
    call.finish_counted(is_set.into(), Event::EXPIRE, args[0])
}

fn persist(mut call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    let had_expiry = call.store.persist(args[0])?;
    call.finish_counted(had_expiry.into(), PERSIST, args[0])
}

fn ttl(call: ReadContext<'_>, args: Args<'_>, unit: TimeUnit) -> RespResult {
    call.out.put(match call.store.expires_at(args[0]) {
        None => -2,
        Some(None) => -1,
        Some(Some(at)) => {
            (at.since_ms(unit.base(call.store.now)) as i64 + unit.millis() / 2) / unit.millis()
        }
    })
}
