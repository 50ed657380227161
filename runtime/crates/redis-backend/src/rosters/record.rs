//! A player's *record*: all of their sessions in one roster, as one value.
//!
//! Each session is its reference, its flags as capital letters, and then ` TIME SINCE TILL LENGTH:` and
//! its metadata. The times are microseconds of Redis' clock: that of the login, and those at which a
//! session that is away was dropped and will end. The last two are zero while it is connected.
//!
//! A roster's *listing* is its numbers of players and of sessions, and then the time and the value of its
//! info if it has any, with spaces between them.

use bytes::Bytes;
use headcount_presence::Present;
use headcount_presence::internal::{StoredRef, TopicListing, VisitId, VisitSession};

use super::keys::split_reference;

/// The sessions of a record, the connected ones first. It ends at anything else.
pub(super) fn parse(record: &Bytes) -> Vec<Present> {
    let present = |(reference, value, is_away)| {
        Present::of_backend(reference, VisitId::meta_in(reference, value), is_away)
    };
    let mut sessions: Vec<Present> = stored_sessions(record).map(present).collect();
    sessions.sort_by_key(Present::rank);
    sessions
}

/// The same with their visits, in no particular order.
pub(super) fn parse_visits(record: &Bytes) -> Vec<VisitSession> {
    let sessions = stored_sessions(record);
    (sessions.map(|(reference, value, _)| VisitSession::new(reference, &value))).collect()
}

/// `None` for an empty roster.
pub(super) fn parse_listing(value: &Bytes) -> Option<TopicListing> {
    let mut parts = value.splitn(4, |byte| *byte == b' ');
    let mut count = || str::from_utf8(parts.next()?).ok()?.parse::<usize>().ok();
    Some(TopicListing {
        players: count().filter(|it| *it > 0)?,
        sessions: count()?,
        // A slice would keep the whole reply in memory.
        info: parts.nth(1).map(Bytes::copy_from_slice),
    })
}

/// The time with which an info begins.
pub(super) fn info_time(info: &[u8]) -> Option<u64> {
    let time = info.split(|byte| *byte == b' ').next()?;
    str::from_utf8(time).ok()?.parse().ok()
}

/// Each with its stored value, and whether it is away.
fn stored_sessions(record: &Bytes) -> impl Iterator<Item = (StoredRef, Bytes, bool)> {
    let mut rest = record.clone();
    std::iter::from_fn(move || take_session(&mut rest))
}

fn take_session(record: &mut Bytes) -> Option<(StoredRef, Bytes, bool)> {
    let (reference, mut rest) = split_reference(record)?;
    let header = rest.split_to(rest.iter().position(|byte| *byte == b':')?);
    let mut numbers = str::from_utf8(&header).ok()?.rsplit(' ');
    let (length, till) = (numbers.next()?.parse().ok()?, numbers.next()?);
    let (meta, after) = rest[1..].split_at_checked(length)?;
    *record = rest.slice_ref(after);
    Some((reference, rest.slice_ref(meta), till != "0"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const AWAY: &str = "00000000000000010000000000000002WM 5 6 7 3:a:b";
    const CONNECTED: &str = "00000000000000010000000000000003 8 0 0 0:";

    #[test]
    fn a_record_has_the_stored_layout() {
        let sessions = parse(&[AWAY, CONNECTED].concat().into());
        let states: Vec<_> = sessions
            .iter()
            .map(|it| (it.is_away, &it.meta[..]))
            .collect();
        assert_eq!(states, [(false, &b""[..]), (true, b"a:b")]);
    }

    #[test]
    fn a_listing_has_the_stored_layout() {
        let parse = |text: &'static str| {
            parse_listing(&text.into()).map(|it| (it.players, it.sessions, it.info))
        };
        assert_eq!(parse("0 0"), None);
        assert_eq!(parse("1 2"), Some((1, 2, None)));
        assert_eq!(parse("1 2 3 [4, 5]"), Some((1, 2, Some("[4, 5]".into()))));
    }

    #[test]
    fn a_part_of_a_session_is_none() {
        for length in 0..AWAY.len() {
            assert_eq!(parse(&AWAY[..length].into()), []);
        }
    }
}
