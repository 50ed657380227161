//! `EXPIRE`, `TTL`, `PERSIST` and related commands, with millisecond precision.

use headcount_cluster::WallMs;
use headcount_presence::Error;
use headcount_presence::checks::deadline_at;
use headcount_presence::integer::parse_integer;
use headcount_presence::internal::SetExpiry;

use super::arguments::Lowercase;
use crate::server::resp::context::{Args, ReadContext, WriteContext};
use crate::server::resp::error::{RespResult, excerpt};

/// The unit of a time argument, and whether it is relative or a Unix timestamp.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TimeUnit {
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
    /// key's home node executes the command.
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

pub(super) fn expire(call: WriteContext<'_>, args: Args<'_>, unit: TimeUnit) -> RespResult {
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
    let at = unit.deadline(call.name, parse_integer(args[1])?, call.now)?;
    let applies = match call.state.expires_at(args[0], call.now) {
        None => false,
        Some(None) => !if_any && !if_later,
        Some(Some(current)) => {
            !if_none && (!if_later || at > current) && (!if_earlier || at < current)
        }
    };
    call.out
        .put(applies && call.state.replica.expire_at(args[0], at, call.now)?)
}

pub(super) fn persist(call: WriteContext<'_>, args: Args<'_>) -> RespResult {
    call.out.put(call.state.replica.persist(args[0], call.now)?)
}

pub(super) fn ttl(call: ReadContext<'_>, args: Args<'_>, unit: TimeUnit) -> RespResult {
    call.out
        .put(match call.state.expires_at(args[0], call.now) {
            None => -2,
            Some(None) => -1,
            Some(Some(at)) => {
                (at.since_ms(unit.base(call.now)) as i64 + unit.millis() / 2) / unit.millis()
            }
        })
}
