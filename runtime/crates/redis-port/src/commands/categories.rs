//! Redis' ACL categories.

/// A set of categories.
#[derive(Clone, Copy)]
pub(crate) struct Categories(u32);

macro_rules! categories {
    ($($constant:ident $name:literal),*) => {
        #[allow(clippy::upper_case_acronyms)]
        enum Bit { $($constant),* }

        $(pub(crate) const $constant: Categories = Categories(1 << Bit::$constant as u32);)*

        const NAMES: &[(Categories, &str)] = &[$(($constant, $name)),*];
    };
}

// In the order in which Redis lists them.
categories! {
    KEYSPACE "@keyspace", READ "@read", WRITE "@write", SET "@set", SORTEDSET "@sortedset",
    LIST "@list", HASH "@hash", STRING "@string", BITMAP "@bitmap",
    HYPERLOGLOG "@hyperloglog", GEO "@geo", STREAM "@stream",
    PUBSUB "@pubsub", ADMIN "@admin", FAST "@fast", SLOW "@slow", BLOCKING "@blocking",
    DANGEROUS "@dangerous", CONNECTION "@connection", TRANSACTION "@transaction",
    SCRIPTING "@scripting"
}

/// The categories of commands that read or write keys.
pub(super) const DATA: Categories =
    Categories::union(&[KEYSPACE, SET, SORTEDSET, LIST, HASH, STRING, BITMAP, STREAM]);

impl Categories {
    pub(crate) const ALL: Self = Self(u32::MAX);

    pub(crate) fn parse(name: &str) -> Option<Self> {
        match name.to_ascii_lowercase().as_str() {
            "@all" => Some(Self::ALL),
            name => NAMES.iter().find(|it| it.1 == name).map(|it| it.0),
        }
    }

    pub(super) const fn union(all: &[Self]) -> Self {
        match all {
            [] => Self(0),
            [first, rest @ ..] => Self(first.0 | Self::union(rest).0),
        }
    }

    pub(crate) fn intersects(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }

    pub(crate) fn names(self) -> impl Iterator<Item = &'static str> {
        let included = NAMES.iter().filter(move |(it, _)| self.intersects(*it));
        included.map(|(_, name)| *name)
    }
}
