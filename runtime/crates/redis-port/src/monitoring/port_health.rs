//! Health of the Redis port: whether it turns new clients away, or soon will.
//!
//! Open connections still work, and the other nodes usually have the same limit and files. None of
//! this affects readiness, which would turn a partial outage into a complete one.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};
use tokio::time::{Instant, timeout};
use tracing::{info, warn};

use crate::listener::tls::Tls;
use crate::store::{Condition, Symptom};
use crate::{ServerHandle, ServerState, SettingError, UserSettings, Users};

/// How long an event is reported. A client that is turned away retries within this time.
const RECENT: Duration = Duration::from_secs(30);

const FILE_CHECK_INTERVAL: Duration = Duration::from_secs(5);

pub(crate) const AT_LIMIT: &str = "the Redis port has reached its connection limit";

#[derive(Debug, Default)]
pub(crate) struct PortHealth {
    /// One for each further connection that the listener accepts.
    pub(crate) permits: OnceLock<Arc<Semaphore>>,
    /// Why the listener did not accept a connection.
    pub(crate) refusal: RecentEvent,
    /// A client's TLS alert. A successful handshake clears it, because the client was then at fault.
    pub(crate) tls_alert: RecentEvent,
    /// The address of a client that gave a wrong user or password.
    pub(crate) failed_login: RecentEvent,
    /// A client that the node has disconnected, and the reason.
    pub(crate) disconnect: RecentEvent,
    pub(crate) reloaded: Notify,
    file_error: Mutex<Option<String>>,
}

/// The description of the last event of its kind.
#[derive(Debug, Default)]
pub(crate) struct RecentEvent(Mutex<Option<(Instant, String)>>);

impl ServerHandle {
    /// The health conditions of the Redis port.
    pub fn symptoms(&self) -> Vec<Symptom> {
        let health = &self.health;
        let is_full = health
            .permits
            .get()
            .is_some_and(|it| it.available_permits() == 0);
        let refusal = is_full
            .then(|| AT_LIMIT.to_owned())
            .or_else(|| {
                Some(format!(
                    "{}, within the last {RECENT:?}",
                    health.refusal.get()?
                ))
            })
            .or_else(|| health.tls_alert.get());
        let file_error = health.file_error.lock().clone();
        let symptoms = [
            refusal.map(|it| Condition::RefusingClients.because(it)),
            self.tls.get().and_then(|it| it.validity().symptom()),
            file_error.map(|it| Condition::CredentialsNotLoaded.because(it)),
        ];
        symptoms.into_iter().flatten().collect()
    }

    /// The last client that failed to log in, within 30 s.
    pub fn recent_failed_login(&self) -> Option<String> {
        self.health.failed_login.get()
    }

    /// The last client that the node has disconnected within 30 s, and the reason.
    pub fn recent_disconnect(&self) -> Option<String> {
        self.health.disconnect.get()
    }

    /// When the TLS certificate in use expires, in Unix seconds.
    pub fn certificate_expiry(&self) -> Option<u64> {
        Some(self.tls.get()?.validity().not_after)
    }
}

/// Until the server stops, loads a renewed certificate, and checks the ACL and TLS files so that an
/// invalid one is found before a restart fails on it.
#[allow(clippy::disallowed_methods)] // a simulated node has no listener
pub(crate) async fn watch_files(server: Arc<ServerState>) {
    let (health, node) = (&server.handle.health, server.node.me().node);
    let describe = |it: SettingError| format!("`{}`: {}", it.setting, it.reason);
    let mut previous = Ok(false);
    loop {
        let _ = timeout(FILE_CHECK_INTERVAL, health.reloaded.notified()).await;
        let wanted = server.wanted_users.lock().clone();
        let users = server.access.users();
        let handle = Arc::clone(&server.handle);
        let checking = tokio::task::spawn_blocking(move || {
            let renewal = handle.tls.get().map_or(Ok(false), Tls::reload_if_changed);
            (check_users(wanted, &users), renewal)
        });
        let Ok((users, renewal)) = checking.await else {
            continue;
        };
        let renewal = renewal.map_err(describe);
        match &renewal {
            Ok(true) => {
                info!(%node, "this node has loaded a renewed TLS certificate, and new Redis connections use it");
            }
            Err(why) if renewal != previous => {
                warn!(%node, "the node keeps its current TLS certificate: {why}");
            }
            Ok(false) | Err(_) => {}
        }
        *health.file_error.lock() = users.err().map(describe).or(renewal.clone().err());
        previous = renewal;
    }
}

fn check_users(wanted: UserSettings, in_use: &Users) -> Result<(), SettingError> {
    if Users::load(wanted)?.checksum() != in_use.checksum() {
        return Err(SettingError {
            setting: "resp.acl_file",
            reason: "it has changed, and was not reloaded".to_owned(),
        });
    }
    Ok(())
}

impl RecentEvent {
    pub(crate) fn set(&self, description: impl Into<String>) {
        *self.0.lock() = Some((Instant::now(), description.into()));
    }

    pub(crate) fn clear(&self) {
        *self.0.lock() = None;
    }

    fn get(&self) -> Option<String> {
        let last = self.0.lock();
        let (at, description) = last.as_ref()?;
        (at.elapsed() < RECENT).then(|| description.clone())
    }
}
