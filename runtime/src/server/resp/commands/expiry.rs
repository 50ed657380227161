//! `EXPIRE`, `TTL`, `PERSIST` and related commands, with millisecond precision.

use headcount_cluster::WallMs;
use headcount_presence::Error;
use headcount_presence::checks::moment;
use headcount_presence::door::Lifetime;
use headcount_presence::integer::integer;

use super::arguments::Lower;
use crate::server::resp::context::{Args, Read, Write};
use crate::server::resp::error::{Outcome, shown};

/// The unit of a time argument, and whether it is relative or a Unix timestamp.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Unit {
    Seconds,
    Ms,
    AtSeconds,
    AtMs,
}

impl Unit {
    /// The unit that an option of `SET` or `GETEX` selects.
    pub(super) fn of_option(option: &str) -> Option<Self> {
        let all = [("ex", Self::Seconds), ("px", Self::Ms), ("exat", Self::AtSeconds), ("pxat", Self::AtMs)];
        all.into_iter().find(|(name, _)| *name == option).map(|(_, unit)| unit)
    }

    fn ms(self) -> i64 {
        if matches!(self, Self::Seconds | Self::AtSeconds) { 1000 } else { 1 }
    }

    fn zero(self, now: WallMs) -> WallMs {
        if matches!(self, Self::Seconds | Self::Ms) { now } else { WallMs(0) }
    }

    fn deadline(self, command: &'static str, time: i64, now: WallMs) -> Outcome<WallMs> {
        let at = time.checked_mul(self.ms()).and_then(|ms| ms.checked_add(self.zero(now).0 as i64));
        Ok(moment(command, at.ok_or(Error::InvalidExpiry { command })?.max(0) as u64)?)
    }

    /// The deadline for a time that must be positive.
    pub(super) fn positive(self, command: &'static str, time: &[u8], now: WallMs) -> Outcome<WallMs> {
        match integer(time)? {
            ..=0 => Err(Error::InvalidExpiry { command }.into()),
            time => self.deadline(command, time, now),
        }
    }

    /// Like [`positive`](Self::positive), but a relative time starts when the key's home node executes the command.
    pub(super) fn lifetime(self, command: &'static str, time: &[u8], now: WallMs) -> Outcome<Lifetime> {
        let at = self.positive(command, time, now)?;
        Ok(if self.zero(now) == now { Lifetime::ForMs(at.since_ms(now)) } else { Lifetime::Until(at) })
    }
}

pub(super) fn expire(call: Write<'_>, args: Args<'_>, unit: Unit) -> Outcome {
    let [mut if_none, mut if_any, mut if_later, mut if_earlier] = [false; 4];
    for option in &args[2..] {
        match Lower::of(option).as_str() {
            "nx" => if_none = true,
            "xx" => if_any = true,
            "gt" => if_later = true,
            "lt" => if_earlier = true,
            _ => return Err(format!("ERR Unsupported option {}", shown(option)).into()),
        }
    }
    if if_none && (if_any || if_later || if_earlier) {
        return Err("ERR NX and XX, GT or LT options at the same time are not compatible".into());
    }
    if if_later && if_earlier {
        return Err("ERR GT and LT options at the same time are not compatible".into());
    }
    let at = unit.deadline(call.name, integer(args[1])?, call.now)?;
    let applies = match call.state.expires_at(args[0], call.now) {
        None => false,
        Some(None) => !if_any && !if_later,
        Some(Some(former)) => !if_none && (!if_later || at > former) && (!if_earlier || at < former),
    };
    call.out.put(applies && call.state.replica.expire_at(args[0], at, call.now)?)
}

pub(super) fn persist(call: Write<'_>, args: Args<'_>) -> Outcome {
    call.out.put(call.state.replica.persist(args[0], call.now)?)
}

pub(super) fn ttl(call: Read<'_>, args: Args<'_>, unit: Unit) -> Outcome {
    call.out.put(match call.state.expires_at(args[0], call.now) {
        None => -2,
        Some(None) => -1,
        Some(Some(at)) => (at.since_ms(unit.zero(call.now)) as i64 + unit.ms() / 2) / unit.ms(),
    })
}
