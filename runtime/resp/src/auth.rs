//! Authentication. All users have the same permissions.

use subtle::ConstantTimeEq as _;

/// The user name assumed if a client gives none.
pub const DEFAULT_USER: &str = "default";

pub(super) struct Users(Vec<(String, String)>);

impl Users {
    pub(super) fn new(logins: Vec<(String, String)>) -> Self {
        Self(logins)
    }

    /// Whether clients need no password.
    pub(super) fn allows_anonymous(&self) -> bool {
        self.0.is_empty()
    }

    /// Checks a login. A user may have several passwords, so that they can be rotated without
    /// downtime.
    pub(super) fn authenticate(&self, user: &[u8], password: &[u8]) -> bool {
        let is_match = |(name, secret): &(String, String)| {
            name.as_bytes().ct_eq(user) & secret.as_bytes().ct_eq(password)
        };
        self.0.iter().any(|login| is_match(login).into())
            || self.allows_anonymous() && user == DEFAULT_USER.as_bytes()
    }
}
