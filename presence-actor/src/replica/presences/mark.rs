//! The values of offline marks, which are the same in a cluster and on Redis.
//!
//! A *login mark* is the reference of a session. An *end mark* is `end:1 REFERENCE SINCE END CAUSE`,
//! with times in milliseconds, and then a space and the metadata if it has any. The values that
//! release 0.1.8 stored read as the login marks of sessions that do not exist.

use bytes::Bytes;
use headcount_cluster::WallMs;

use super::login::SessionOptions;
use super::reference::StoredRef;

const END_PREFIX: &str = "end:1 ";

/// Why a player's last session stopped being connected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Cause {
    /// Its guard was dropped, as when the connection breaks.
    Dropped,
    /// Its guard's `end` was called, or the player was kicked.
    Ended,
    /// Its server left, crashed, or was unreachable for too long.
    ServerGone,
    /// It was tracked without `report_offline`, or by a release before 0.1.9.
    Unknown,
}

/// A player's offline mark.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Mark {
    /// This session was connected when the mark was written.
    Login(StoredRef),
    /// The player's last session is no longer connected.
    End(Departure),
}

/// What an offline event reports.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct Departure {
    pub reference: StoredRef,
    /// When the session stopped being connected.
    pub since: WallMs,
    /// When it stops being listed.
    pub end: WallMs,
    pub cause: Cause,
    pub meta: Option<Bytes>,
}

impl Cause {
    /// Its name in a mark.
    #[doc(hidden)]
    pub fn stored_name(self) -> &'static str {
        match self {
            Self::Dropped => "dropped",
            Self::Ended => "ended",
            Self::ServerGone => "server-gone",
            Self::Unknown => "unknown",
        }
    }
}

impl Mark {
    /// A value in an unknown format reads as a login mark, so its player is still reported.
    pub fn parse(value: &Bytes) -> Self {
        let login = || Self::Login(StoredRef::parse(value).unwrap_or(StoredRef::MIN));
        Departure::parse(value).map_or_else(login, Self::End)
    }

    /// The stored value.
    pub fn encode(&self) -> Vec<u8> {
        match self {
            Self::Login(reference) => reference.digits().to_vec(),
            Self::End(departure) => departure.encode(),
        }
    }
}

impl Departure {
    /// That of a session that has vanished at `since` without replacing its login mark. Without a
    /// mark, there is no reference.
    pub fn of_vanished(reference: Option<StoredRef>, since: WallMs) -> Self {
        let reference = reference.unwrap_or(StoredRef::MIN);
        Self {
            reference,
            since,
            end: since,
            cause: if SessionOptions::of(reference).is_marked {
                Cause::ServerGone
            } else {
                Cause::Unknown
            },
            meta: None,
        }
    }

    fn parse(value: &Bytes) -> Option<Self> {
        let rest = value.strip_prefix(END_PREFIX.as_bytes())?;
        let mut parts = rest.splitn(5, |byte| *byte == b' ');
        let reference = StoredRef::parse(parts.next()?)?;
        let mut time = || Some(WallMs(str::from_utf8(parts.next()?).ok()?.parse().ok()?));
        let (since, end) = (time()?, time()?);
        let name = parts.next()?;
        let mut known = [Cause::Dropped, Cause::Ended, Cause::ServerGone].into_iter();
        let cause = known.find(|it| it.stored_name().as_bytes() == name);
        Some(Self {
            reference,
            since,
            end,
            cause: cause.unwrap_or(Cause::Unknown),
            meta: parts.next().map(|meta| value.slice_ref(meta)),
        })
    }

    fn encode(&self) -> Vec<u8> {
        let (since, end, cause) = (self.since.0, self.end.0, self.cause.stored_name());
        let mut value =
            format!("{END_PREFIX}{} {since} {end} {cause}", self.reference).into_bytes();
        if let Some(meta) = &self.meta {
            value.push(b' ');
            value.extend_from_slice(meta);
        }
        value
    }
}

#[cfg(test)]
mod tests {
    use headcount_cluster::Origin;

    use super::*;

    #[test]
    fn an_end_mark_has_the_stored_format_with_any_metadata() {
        let header = "end:1 00000000000000010000000000000002 3 4 server-gone";
        for (meta, rest) in [(None, ""), (Some(""), " "), (Some("a b\n"), " a b\n")] {
            let mark = Mark::End(Departure {
                reference: StoredRef::new(Origin(1), 2),
                since: WallMs(3),
                end: WallMs(4),
                cause: Cause::ServerGone,
                meta: meta.map(Bytes::from),
            });
            let value = Bytes::from(format!("{header}{rest}"));
            assert_eq!((mark.encode(), Mark::parse(&value)), (value.into(), mark));
        }
    }

    #[test]
    fn any_other_value_is_a_login_mark_whose_cause_is_unknown() {
        let released = "00000000000000010000000000000002";
        for value in [released, "0", "", "end:1 ", "end:2 x"] {
            let Mark::Login(reference) = Mark::parse(&value.into()) else {
                panic!("{value}");
            };
            let departure = Departure::of_vanished(Some(reference), WallMs(1));
            assert_eq!(departure.cause, Cause::Unknown);
        }
    }
}
