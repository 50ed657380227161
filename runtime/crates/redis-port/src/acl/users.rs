//! The users of the Redis port, from the settings and the ACL file. No error quotes a password.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use headcount_cluster::platform::text;
use sha2::{Digest as _, Sha256};
use subtle::ConstantTimeEq as _;
use xxhash_rust::xxh3::xxh3_64;

use super::permissions::{Permissions, without_password};
use crate::{SettingError, commands};

/// The user name assumed if a client gives none.
pub const DEFAULT_USER: &str = "default";

const MAX_FILE_BYTES: usize = 1 << 20;

/// Where the users are defined.
#[derive(Clone, Default)]
#[allow(missing_debug_implementations)] // it has passwords
pub struct UserSettings {
    /// Users with all permissions, each with a password.
    pub logins: Vec<(String, String)>,
    /// A file in Redis' ACL syntax.
    pub acl_file: Option<PathBuf>,
    /// Whether other machines can connect, so that every user needs a password.
    pub is_exposed: bool,
}

/// The enabled users.
#[allow(missing_debug_implementations)] // it has passwords
pub struct Users {
    pub(crate) settings: UserSettings,
    by_name: BTreeMap<String, User>,
}

struct User {
    is_enabled: bool,
    /// Their SHA-256 hashes. `None` if any password is accepted.
    passwords: Option<BTreeSet<[u8; 32]>>,
    permissions: Arc<Permissions>,
}

impl Users {
    /// Reads and validates the users.
    pub fn load(settings: UserSettings) -> Result<Self, SettingError> {
        let mut by_name = BTreeMap::new();
        for (name, password) in &settings.logins {
            let user = by_name
                .entry(name.clone())
                .or_insert_with(|| User::unrestricted(name));
            user.passwords
                .get_or_insert_default()
                .insert(Sha256::digest(password).into());
        }
        if let Some(path) = &settings.acl_file {
            read_file(path, &mut by_name).map_err(|reason| SettingError {
                setting: "resp.acl_file",
                reason: format!("{}: {reason}", path.display()),
            })?;
        } else if by_name.is_empty() {
            by_name.insert(DEFAULT_USER.to_owned(), User::unrestricted(DEFAULT_USER));
        }
        if settings.is_exposed
            && let Some((name, _)) = by_name.iter().find(|it| it.1.passwords.is_none())
        {
            let name = without_password(name);
            return Err(SettingError {
                setting: "resp.listen",
                reason: format!(
                    "other machines can connect, but the user {name} needs no password; give it one"
                ),
            });
        }
        Ok(Self { settings, by_name })
    }

    /// Whether every user may delete all data.
    pub fn can_all_flush(&self) -> bool {
        let flush = commands::find(b"flushall");
        self.by_name
            .values()
            .all(|user| flush.is_some_and(|it| user.permissions.allows(it, &[])))
    }

    /// A checksum for comparing nodes. It is too short to confirm a guessed password.
    pub fn checksum(&self) -> u16 {
        let users = self
            .by_name
            .iter()
            .map(|(name, it)| (name, &it.passwords, it.permissions.rules()));
        xxh3_64(&headcount_cluster::primitives::codec::encode(
            &users.collect::<Vec<_>>(),
        )) as u16
    }

    /// Whether clients need no password.
    pub(crate) fn allows_anonymous(&self) -> bool {
        self.by_name
            .get(DEFAULT_USER)
            .is_some_and(|it| it.passwords.is_none())
    }

    pub(super) fn authenticate(&self, user: &str, password: &[u8]) -> bool {
        let given = Sha256::digest(password);
        let is_among = |all: &BTreeSet<[u8; 32]>| all.iter().any(|it| it.ct_eq(&given[..]).into());
        self.by_name
            .get(user)
            .is_some_and(|it| it.passwords.as_ref().is_none_or(is_among))
    }

    pub(super) fn permissions(&self, user: &str) -> Option<&Arc<Permissions>> {
        Some(&self.by_name.get(user)?.permissions)
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.by_name.keys().map(String::as_str)
    }
}

/// Adds the file's enabled users.
fn read_file(path: &Path, users: &mut BTreeMap<String, User>) -> Result<(), String> {
    let mut bytes = Vec::new();
    File::open(path)
        .and_then(|it| it.take(MAX_FILE_BYTES as u64 + 1).read_to_end(&mut bytes))
        .map_err(|error| format!("it must be a readable file: {error}"))?;
    if bytes.len() > MAX_FILE_BYTES {
        return Err(format!("it is larger than {MAX_FILE_BYTES} bytes"));
    }
    let text = text::decode(&bytes).map_err(|error| error.to_string())?;
    // With CR alone as its line end, a file would be one user with the rules of all, or one comment.
    let text = text.replace("\r\n", "\n");
    for (number, line) in (1..).zip(text.split(['\n', '\r'])) {
        match &line.split_ascii_whitespace().collect::<Vec<_>>()[..] {
            [] => {}
            [first, ..] if first.starts_with('#') => {}
            ["user", name, ..] if users.contains_key(*name) => {
                let name = without_password(name);
                return Err(format!(
                    "line {number}: the user {name} is already defined, in this file or by `resp.password` \
                     or `resp.users`; keep one definition, which can have several passwords"
                ));
            }
            ["user", name, rules @ ..] if name.bytes().all(|it| it.is_ascii_graphic()) => {
                let user = User::parse(name, rules)
                    .map_err(|reason| format!("line {number}, {reason}"))?;
                users.insert((*name).to_owned(), user);
            }
            _ => {
                return Err(format!(
                    "line {number} must begin with `user` and an ASCII name"
                ));
            }
        }
    }
    users.retain(|_, user| user.is_enabled);
    if users.is_empty() {
        return Err("no user is `on`, so no client could log in".into());
    }
    Ok(())
}

impl User {
    fn unrestricted(name: &str) -> Self {
        let permissions = Arc::new(Permissions::from_rules(name, "~* &* +@all"));
        Self {
            is_enabled: true,
            passwords: None,
            permissions,
        }
    }

    fn parse(name: &str, rules: &[&str]) -> Result<Self, String> {
        let initial = || (false, Some(BTreeSet::new()), Permissions::none(name));
        let (mut is_enabled, mut passwords, mut permissions) = initial();
        for (number, rule) in (1..).zip(rules) {
            let located = |reason| {
                let name = without_password(name);
                format!("rule {number} of the user {name}: {reason}")
            };
            match rule.to_ascii_lowercase().as_str() {
                "on" => is_enabled = true,
                "off" => is_enabled = false,
                "nopass" => passwords = None,
                "resetpass" => passwords = Some(BTreeSet::new()),
                "reset" => (is_enabled, passwords, permissions) = initial(),
                // `ACL SAVE` in Redis writes these. They concern `RESTORE`, which does not exist here.
                "sanitize-payload" | "skip-sanitize-payload" => {}
                _ if rule.starts_with(['>', '#']) => {
                    passwords
                        .get_or_insert_default()
                        .insert(parse_password(rule).map_err(located)?);
                }
                _ if rule.starts_with(['<', '!']) => {
                    passwords
                        .get_or_insert_default()
                        .remove(&parse_password(rule).map_err(located)?);
                }
                _ => permissions.apply(rule).map_err(located)?,
            }
        }
        Ok(Self {
            is_enabled,
            passwords,
            permissions: Arc::new(permissions),
        })
    }
}

fn parse_password(rule: &str) -> Result<[u8; 32], String> {
    match rule.split_at(1) {
        (">" | "<", "") => Err("the password is empty".into()),
        (">" | "<", password) => Ok(Sha256::digest(password).into()),
        (_, hex) => {
            let byte = |at: usize| u8::from_str_radix(hex.get(at..at + 2)?, 16).ok();
            let bytes: Option<Vec<u8>> = (0..hex.len()).step_by(2).map(byte).collect();
            (bytes.and_then(|it| it.try_into().ok()))
                .ok_or("a password's SHA-256 hash must have 64 hexadecimal digits, and a comment needs its own line".into())
        }
    }
}
