//! Users and their passwords. All users may do the same.

use subtle::ConstantTimeEq as _;

use crate::config::RespConfig;

/// The user of a client that names none.
pub(super) const DEFAULT_USER: &str = "default";

pub(super) struct Users(Vec<(String, String)>);

impl Users {
    pub(super) fn new(settings: &RespConfig) -> Self {
        Self(settings.logins(DEFAULT_USER).map(|(user, password)| (user.to_owned(), password.to_owned())).collect())
    }

    /// Whether clients need no password.
    pub(super) fn is_open(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether a login is right. A user may have several passwords, so that an operator can change one without a gap.
    pub(super) fn admit(&self, user: &[u8], password: &[u8]) -> bool {
        let fits = |(name, secret): &(String, String)| name.as_bytes().ct_eq(user) & secret.as_bytes().ct_eq(password);
        self.0.iter().any(|login| fits(login).into()) || self.is_open() && user == DEFAULT_USER.as_bytes()
    }
}
