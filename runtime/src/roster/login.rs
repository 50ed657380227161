//! The steps of a login that `track` and `try_track` share, before and after its session is written.

use std::sync::Arc;
use std::time::Duration;

use headcount_presence::api::track::LocalTopic;
use headcount_presence::internal::{Login, LoginTime, SessionOptions};
use headcount_presence::{Error, Present, Result, Tracked};
use tokio::sync::SetOnce;

use super::logins::Connection;
use super::{Guard, Roster};
use crate::simulation::SimulatedCall;

/// What a roster's handle does with its sessions.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Options {
    /// For how long a session is away.
    pub(super) window: Duration,
    pub(super) reports_offline: bool,
    pub(super) is_exclusive: bool,
}

/// A login whose session has not reached its caller.
pub(super) struct PendingLogin {
    pub(super) login: Login,
    is_seat: bool,
    /// Where an exclusive login finds its player's other sessions.
    exclusive_in: Option<Box<LocalTopic>>,
}

/// Such a login and its session.
pub(super) type WrittenLogin = (PendingLogin, Tracked);

impl Options {
    fn for_reference(self) -> Result<SessionOptions> {
        if self.window > SessionOptions::MAX_WINDOW {
            let (name, allowed) = ("reconnect_window", "at most ten minutes");
            return Err(Error::InvalidDuration { name, allowed });
        }
        let seconds = self.window.as_secs() + u64::from(self.window.subsec_nanos() > 0);
        Ok(SessionOptions {
            window_seconds: seconds as u16,
            lingers: seconds > 0,
            is_marked: self.reports_offline,
        })
    }
}

impl<M> Roster<M> {
    /// The steps of `track` up to the write of its session.
    pub(super) async fn write_login(&self, key: &str, meta: &[u8]) -> Result<WrittenLogin> {
        let pending = self.begin_login(key).await?;
        let tracking = (self.presence).track_login(self.name(), key, meta, pending.login);
        Ok((pending, tracking.await?))
    }

    /// The same for `try_track`.
    pub(super) async fn take_seat(
        &self,
        key: &str,
        meta: Vec<u8>,
        limit: usize,
    ) -> Result<Option<WrittenLogin>> {
        let pending = PendingLogin {
            is_seat: true,
            ..self.begin_login(key).await?
        };
        self.services.follow_lost_seats();
        let login = pending.login;
        let admit =
            |meta: Vec<u8>| (self.admission).admit(self.name(), key, meta.into(), limit, login);
        let seat = if self.decoding.is_simulated {
            let mut call = SimulatedCall::new("try_track", false);
            if self.presence.has_simulated_outages() {
                call.draw_failure(false);
            }
            call.args(&[self.name().as_bytes(), key.as_bytes(), &meta]);
            call.arg(&limit);
            Box::pin(call.run(admit(meta))).await
        } else {
            Box::pin(admit(meta)).await
        };
        Ok(seat?.map(|tracked| (pending, tracked)))
    }

    async fn begin_login(&self, key: &str) -> Result<PendingLogin> {
        let options = self.options.for_reference()?;
        let (mut exclusive_in, mut listed) = (None, Vec::new());
        if self.options.is_exclusive {
            let local = Box::pin(self.presence.local_topic(self.name())).await?;
            Box::pin(local.presence.count_players(&local.topic)).await?;
            listed = local.sessions_of(key.as_bytes());
            exclusive_in = Some(Box::new(local));
        } else if let Some(replica) = self.presence.cluster().filter(|_| options.lingers) {
            // A node's first query builds the index, in which the guard finds its player's sessions.
            Box::pin(replica.count_players(self.name().as_bytes())).await?;
        }
        let time = self.time_after(key, &listed);
        Ok(PendingLogin {
            login: Login { time, options },
            is_seat: false,
            exclusive_in,
        })
    }

    /// A new login time, which is later than the player's kick order and than these sessions.
    pub(super) fn time_after(&self, key: &str, sessions: &[Present]) -> LoginTime {
        let logins = sessions.iter().filter_map(|it| it.reference.login());
        let order = self.services.kick_order(self.name(), key.as_bytes());
        let floor = logins.map(|it| it.time).max().max(order);
        self.services.logins.next_time(self.presence.now(), floor)
    }

    /// Only a session that reaches its caller lingers, and replaces those of its player that are away.
    pub(super) async fn finish_login(
        &self,
        key: &str,
        PendingLogin {
            login,
            is_seat,
            exclusive_in,
        }: PendingLogin,
        mut tracked: Tracked,
    ) -> Result<Guard<M>> {
        let (services, roster) = (&self.services, &self.decoding.name);
        if exclusive_in.is_some() {
            Box::pin(self.presence.precede_later_logins(login.time)).await;
        }
        tracked.hand_over(self.options.window)?;
        if self.options.reports_offline {
            services.note_mark(roster);
        }
        let connection = Connection {
            tracked,
            roster: Arc::clone(roster),
            player: key.as_bytes().into(),
            time: login.time,
            is_exclusive: exclusive_in.is_some(),
            has_simulated_outages: self.presence.has_simulated_outages(),
            ended: SetOnce::new(),
        };
        let guard = Guard::new(connection, is_seat, services);
        if let Some(local) = exclusive_in {
            services.add_exclusive(roster, &local, key.as_bytes());
        }
        Ok(guard)
    }
}
