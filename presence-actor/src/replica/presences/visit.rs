//! Visits. A login starts a *visit*, and each session that resumes it belongs to the same one.
//!
//! A resumed session has a reference of its own, so nothing that its predecessor's node still writes can harm
//! it. Its stored value names its visit (version 1): a zero byte, which begins no JSON, then the digits of the
//! visit's first reference, and then the metadata. Readers see only the metadata.

use bytes::Bytes;

use super::login::LoginTime;
use super::reference::StoredRef;

const RESUMED: u8 = 0;

/// The hexadecimal digits of a visit's name, and of the checksum that follows it in a token.
const NAME_DIGITS: usize = 20;
const CHECK_DIGITS: usize = 12;

/// The reference of a visit's first session.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct VisitId(pub StoredRef);

/// A session with its visit.
#[derive(Debug, Clone)]
#[allow(missing_docs)]
pub struct VisitSession {
    pub visit: VisitId,
    pub reference: StoredRef,
    pub meta: Bytes,
}

/// What a client has of its visit: its name, a checksum, and in decimal the limit of a seat, which only the
/// session's own node knows. The checksum keeps a client from changing that limit.
#[derive(Debug, Clone, Copy)]
pub struct Token<'a> {
    text: &'a str,
    /// The limit with which the visit has taken its seat.
    pub seat_limit: Option<u32>,
}

impl VisitId {
    /// Splits a session's stored value into its visit and its metadata.
    #[inline]
    pub fn split(reference: StoredRef, value: &[u8]) -> (Self, &[u8]) {
        // The metadata of a session without a login can be any bytes.
        if let [RESUMED, rest @ ..] = value
            && reference.login().is_some()
            && let Some((digits, meta)) = rest.split_at_checked(StoredRef::DIGITS)
            && let Some(first) = StoredRef::parse(digits)
        {
            return (Self(first), meta);
        }
        (Self(reference), value)
    }

    /// The metadata in a session's stored value.
    #[inline]
    pub fn meta_in(reference: StoredRef, mut value: Bytes) -> Bytes {
        let header_bytes = value.len() - Self::split(reference, &value).1.len();
        bytes::Buf::advance(&mut value, header_bytes);
        value
    }

    /// The stored value of a session that resumes this visit.
    pub fn encode(self, meta: &[u8]) -> Vec<u8> {
        [&[RESUMED][..], &self.0.digits(), meta].concat()
    }

    /// The time of its login. `None` for a session that no roster has tracked.
    pub fn began(self) -> Option<LoginTime> {
        self.0.login().map(|it| it.time)
    }

    /// A hash, under which the cause of its end is stored. It is SHA-1, which a script on Redis can compute.
    pub fn name(self) -> String {
        hash(&self.0.digits(), NAME_DIGITS)
    }

    /// The text of its [`Token`].
    pub fn token(self, seat_limit: Option<u32>) -> String {
        let limit = seat_limit.map_or_default(|it| it.to_string());
        let check = hash(format!("{} {limit}", self.0).as_bytes(), CHECK_DIGITS);
        self.name() + &check + &limit
    }
}

impl VisitSession {
    /// Reads a session's stored value.
    pub fn new(reference: StoredRef, value: &Bytes) -> Self {
        let (visit, meta) = VisitId::split(reference, value);
        Self {
            visit,
            reference,
            meta: value.slice_ref(meta),
        }
    }

    /// Its position among the sessions of its visit. Each has a later time than the one that it resumes.
    pub fn position(reference: StoredRef) -> (Option<LoginTime>, StoredRef) {
        (reference.login().map(|it| it.time), reference)
    }
}

impl<'a> Token<'a> {
    /// `None` for a text that cannot be one.
    pub fn parse(text: &'a str) -> Option<Self> {
        let (digits, limit) = text.split_at_checked(NAME_DIGITS + CHECK_DIGITS)?;
        let seat_limit = match limit {
            "" => None,
            _ => Some(limit.parse().ok()?),
        };
        (digits.bytes().all(|it| it.is_ascii_hexdigit())).then_some(Self { text, seat_limit })
    }

    /// The [name](VisitId::name) of its visit.
    pub fn visit_name(self) -> &'a str {
        &self.text[..NAME_DIGITS]
    }

    /// Whether it is this visit's.
    pub fn names(self, visit: VisitId) -> bool {
        visit.token(self.seat_limit) == self.text
    }
}

fn hash(bytes: &[u8], digits: usize) -> String {
    let mut text = sha1_smol::Sha1::from(bytes).digest().to_string();
    text.truncate(digits);
    text
}

#[cfg(test)]
mod tests {
    use headcount_cluster::Origin;

    use super::*;

    const FIRST: &str = "00000000000000075a2b3c4d5e600963";

    fn visit() -> VisitId {
        VisitId(StoredRef::parse(FIRST.as_bytes()).unwrap())
    }

    #[test]
    fn a_resumed_value_has_the_stored_format_and_only_with_a_login() {
        let value = visit().encode(b"7");
        assert_eq!(value, format!("\0{FIRST}7").as_bytes());
        let resumed = visit().0.login().unwrap().reference(Origin(8));
        assert_eq!(VisitId::split(resumed, &value), (visit(), &b"7"[..]));
        let plain = StoredRef::new(Origin(8), 1);
        assert_eq!(VisitId::split(plain, &value), (VisitId(plain), &value[..]));
    }

    #[test]
    fn a_token_has_a_fixed_text_and_names_nothing_with_another_limit() {
        let names = |text: &str| Token::parse(text).is_some_and(|it| it.names(visit()));
        let (plain, seat) = (visit().token(None), visit().token(Some(4)));
        assert_eq!(seat, "e16472aef81c4cb8d22011df3de3a45e4");
        assert!(names(&plain) && names(&seat));
        for forged in [
            &format!("{plain}4"),
            &format!("{seat}0"),
            &seat[..32],
            "",
            "é",
        ] {
            assert!(!names(forged), "{forged}");
        }
    }
}
