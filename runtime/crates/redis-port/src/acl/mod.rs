//! Access control, with the rules of Redis' ACL files.
//!
//! The client's own node checks each command before it executes, queues or forwards it. The primary
//! checks those of a script, by the rules that are forwarded with it.
//!
//! - `permissions`: what one user may do; `users`: the logins; this file: sessions and `ACL`
//! - `redis_names`: commands that only Redis has

mod permissions;
mod redis_names;
#[cfg(test)]
mod tests;
mod users;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::time::Instant;

pub(crate) use self::permissions::{Permissions, Resource};
pub use self::users::{DEFAULT_USER, UserSettings, Users};
use crate::commands::{self, SETUP, prelude::*};
use crate::connection::clients::DisconnectReason;
use crate::connection::session::Session;
use crate::protocol::error::excerpt;
use crate::{ServerState, SettingError};

#[rustfmt::skip]
pub(crate) const COMMANDS: &[CommandSpec] = &[
    unlocked("acl", -2, &[], acl).with(SETUP).secret_after(1)
        .subcommands("whoami cat", "users load dryrun"),
];

/// The server's current users.
pub(crate) struct AccessList {
    users: Mutex<Arc<Users>>,
    /// Counts reloads, so that sessions notice one without taking the lock.
    version: AtomicU64,
}

impl AccessList {
    pub(crate) fn new(users: Users) -> Self {
        Self {
            users: Mutex::new(Arc::new(users)),
            version: AtomicU64::new(0),
        }
    }

    pub(crate) fn users(&self) -> Arc<Users> {
        Arc::clone(&self.users.lock())
    }
}

impl ServerState {
    /// Replaces the users, and disconnects the clients that may no longer receive what they wait for.
    pub(crate) fn reload_users(&self, settings: UserSettings) -> Result<(), SettingError> {
        let new = Arc::new(Users::load(settings)?);
        let old = std::mem::replace(&mut *self.access.users.lock(), Arc::clone(&new));
        self.access.version.fetch_add(1, Ordering::Release);
        self.handle.health.reloaded.notify_one();
        for client in self.clients.all() {
            let user = client.info.lock().user.clone();
            let is_revoked = match [&old, &new].map(|it| it.permissions(&user)) {
                // The client has not logged in yet.
                [None, _] => false,
                [Some(_), None] => true,
                [Some(old), Some(new)] => {
                    !new.is_unrestricted() && !client.subscribed.lock().are_allowed(new)
                        || client.is_blocked() && new.rules() != old.rules()
                }
            };
            if is_revoked {
                client.close(DisconnectReason::Killed);
            }
        }
        Ok(())
    }
}

impl Session {
    /// Logs in as the default user if that needs no password, and otherwise logs out.
    pub(crate) fn reset_user(&mut self) {
        let needs_login = !self.server.access.users().allows_anonymous();
        self.unauthenticated_since = needs_login.then(Instant::now);
        self.set_user(DEFAULT_USER);
    }

    pub(crate) fn log_in(&mut self, user: &[u8], password: &[u8]) -> RespResult {
        let user = String::from_utf8_lossy(user);
        if !self.server.access.users().authenticate(&user, password) {
            self.server.record_failed_login(&self.client.peer_addr());
            return Err("WRONGPASS invalid username-password pair or user is disabled.".into());
        }
        self.unauthenticated_since = None;
        self.set_user(&user);
        Ok(())
    }

    /// Applies a reload of the users, also to the commands that are queued.
    #[inline]
    pub(crate) fn refresh_permissions(&mut self) {
        let current = self.server.access.version.load(Ordering::Acquire);
        if self.access_version.is_none_or(|it| it == current) {
            return;
        }
        let user = self.client.info.lock().user.clone();
        self.set_user(&user);
        if let Some(mut transaction) = self.transaction.take() {
            if !transaction
                .commands()
                .all(|(command, args)| self.may_run(command, &args))
            {
                transaction.abort();
            }
            self.transaction = Some(transaction);
        }
    }

    /// Closes the connection if a reload has forbidden a subscription while it was being added.
    /// Either that reload has seen the subscription, or this sees its version.
    pub(crate) fn recheck_subscriptions(&mut self) {
        let current = self.server.access.version.load(Ordering::Acquire);
        if self.access_version.is_none_or(|it| it == current) {
            return;
        }
        self.refresh_permissions();
        let is_allowed = |it: &Arc<Permissions>| self.client.subscribed.lock().are_allowed(it);
        if !self.is_authenticated() || !self.permissions.as_ref().is_none_or(is_allowed) {
            self.client.close(DisconnectReason::Killed);
            self.is_closed = true;
        }
    }

    fn set_user(&mut self, user: &str) {
        user.clone_into(&mut self.client.info.lock().user);
        self.access_version = Some(self.server.access.version.load(Ordering::Acquire));
        let permissions = self.server.access.users().permissions(user).cloned();
        if permissions.is_none() {
            self.unauthenticated_since.get_or_insert_with(Instant::now);
        }
        self.permissions = permissions.filter(|it| !it.is_unrestricted());
    }

    #[inline]
    pub(crate) fn may_run(&self, command: &CommandSpec, args: Args<'_>) -> bool {
        self.permissions
            .as_ref()
            .is_none_or(|it| it.allows(command, args))
    }

    pub(crate) fn check_permissions(
        &self,
        command: &CommandSpec,
        args: Args<'_>,
    ) -> Result<(), String> {
        self.permissions
            .as_ref()
            .map_or(Ok(()), |it| it.check(command, args))
    }
}

fn acl(session: &mut Session, args: Args<'_>) -> RespResult {
    let users = session.server.access.users();
    let out = &mut session.out;
    match (&args[0].to_ascii_lowercase()[..], &args[1..]) {
        (b"whoami", []) => out.put(session.client.info.lock().user.as_str()),
        (b"users", []) => out.put(users.names().collect::<Vec<_>>()),
        (b"cat", []) => out.put(
            Categories::ALL
                .names()
                .map(|it| &it[1..])
                .collect::<Vec<_>>(),
        ),
        (b"cat", [name]) => {
            let category = Categories::parse(&format!("@{}", excerpt(name)))
                .ok_or_else(|| format!("ERR Unknown category '{}'", excerpt(name)))?;
            out.put(names_in(category))
        }
        (b"load", []) if users.settings.acl_file.is_none() => {
            Err("ERR this node has no ACL file; set resp.acl_file".into())
        }
        (b"load", []) => {
            let reloaded = session.server.reload_users(users.settings.clone());
            reloaded.map_err(|it| format!("ERR the users are unchanged: {}", it.reason))?;
            out.put(())
        }
        (b"dryrun", [user, name, args @ ..]) => {
            let permissions = (users.permissions(&String::from_utf8_lossy(user)))
                .ok_or_else(|| format!("ERR User '{}' not found", excerpt(user)))?;
            let command = commands::find(name)
                .ok_or_else(|| format!("ERR Command '{}' not found", excerpt(name)))?;
            if !command.accepts_arity(args) {
                return Err(ErrorReply::wrong_arity(command.name));
            }
            match permissions.check(command, args) {
                Ok(()) => out.put(()),
                Err(reason) => out.put(reason),
            }
        }
        _ => Err(ErrorReply::unknown_subcommand(
            "ACL",
            args[0],
            "WHOAMI, USERS, CAT, DRYRUN and LOAD; define users in the file resp.acl_file",
        )),
    }
}

/// The commands and subcommands in a category.
fn names_in(category: Categories) -> Vec<String> {
    let mut names = Vec::new();
    for command in commands::all() {
        if command.categories().intersects(category) {
            names.push(command.name.to_owned());
        }
        for (subcommand, categories) in command.all_subcommands() {
            if categories.intersects(category) {
                names.push(format!("{}|{subcommand}", command.name));
            }
        }
    }
    names
}
