//! A player's *record*: all of their sessions in one roster, as one value.
//!
//! Each session is its reference, its flags as capital letters, and then ` TIME SINCE TILL LENGTH:` and
//! its metadata. The times are microseconds of Redis' clock: that of the login, and those at which a
//! session that is away was dropped and will end. The last two are zero while it is connected.

use bytes::Bytes;
use headcount_presence::Present;

use super::keys::split_reference;

/// The sessions of a record, the connected ones first. It ends at anything else.
pub(super) fn parse(record: &Bytes) -> Vec<Present> {
    let mut rest = record.clone();
    let mut sessions: Vec<Present> = std::iter::from_fn(|| take_session(&mut rest)).collect();
    sessions.sort_by_key(Present::rank);
    sessions
}

fn take_session(record: &mut Bytes) -> Option<Present> {
    let (reference, mut rest) = split_reference(record)?;
    let header = rest.split_to(rest.iter().position(|byte| *byte == b':')?);
    let mut numbers = str::from_utf8(&header).ok()?.rsplit(' ');
    let (length, till) = (numbers.next()?.parse().ok()?, numbers.next()?);
    let (meta, after) = rest[1..].split_at_checked(length)?;
    *record = rest.slice_ref(after);
    Some(Present::of_backend(
        reference,
        rest.slice_ref(meta),
        till != "0",
    ))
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
    fn a_part_of_a_session_is_none() {
        for length in 0..AWAY.len() {
            assert_eq!(parse(&AWAY[..length].into()), []);
        }
    }
}
