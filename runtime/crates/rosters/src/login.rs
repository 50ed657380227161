//! The steps that `track`, `try_track` and `resume` share, before and after a session is written.

use std::sync::Arc;
use std::time::Duration;

use headcount_presence::internal::{Login, SessionOptions, VisitId};
use headcount_presence::{Error, Result, Tracked};
use tokio::sync::SetOnce;

use super::backend::Visit;
use super::guard::Connection;
use super::{Guard, Roster};

/// What a roster's handle does with its sessions.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Options {
    /// For how long a session is away.
    pub(crate) window: Duration,
    pub(crate) reports_offline: bool,
    pub(crate) is_exclusive: bool,
}

/// A session that has not reached its caller.
pub(crate) type WrittenLogin = (Login, Tracked);

impl Options {
    pub(crate) fn for_reference(self) -> Result<SessionOptions> {
        if self.window > SessionOptions::MAX_WINDOW {
            let (name, allowed) = ("reconnect_window", "at most ten minutes");
            return Err(Error::InvalidDuration { name, allowed });
        }
        let seconds = self.window.as_secs() + u64::from(self.window.subsec_nanos() > 0);
        Ok(SessionOptions {
            window_seconds: seconds as u16,
            lingers: seconds > 0,
            is_marked: self.reports_offline,
            is_exclusive: self.is_exclusive,
        })
    }
}

impl<M> Roster<M> {
    /// The steps of `track` up to the write of its session.
    pub(crate) async fn write_login(&self, key: &str, meta: &[u8]) -> Result<WrittenLogin> {
        let options = self.options.for_reference()?;
        self.backend.track(self.visit(key), meta, options).await
    }

    /// The same for `try_track`.
    pub(crate) async fn take_seat(
        &self,
        key: &str,
        meta: Vec<u8>,
        limit: usize,
    ) -> Result<Option<WrittenLogin>> {
        let options = self.options.for_reference()?;
        (self
            .backend
            .take_seat(self.visit(key), meta.into(), options, limit))
        .await
    }

    pub(crate) fn visit<'a>(&'a self, player: &'a str) -> Visit<'a> {
        Visit {
            roster: self.name(),
            player,
        }
    }

    /// Only a login that reaches its caller lingers, and replaces those of its player that are away. A session
    /// that has `resumed` a visit lingers at once, because it is about to be all that is left of that.
    pub(crate) async fn finish_login(
        &self,
        key: &str,
        (login, mut tracked): WrittenLogin,
        seat_limit: Option<u32>,
        resumed: Option<VisitId>,
    ) -> Result<Guard<M>> {
        let (roster, is_exclusive) = (&self.decoding.name, self.options.is_exclusive);
        if resumed.is_some() {
            tracked.hand_over(self.options.window, false)?;
        }
        if is_exclusive || resumed.is_some() {
            let reference = tracked.reference().stored();
            let id = resumed.unwrap_or(VisitId(reference));
            Box::pin(self.backend.order_login(self.visit(key), id, reference)).await?;
        }
        if resumed.is_none() {
            tracked.hand_over(self.options.window, true)?;
        }
        if self.options.reports_offline {
            self.services.note_mark(roster);
        }
        let connection = Connection {
            tracked,
            roster: Arc::clone(roster),
            player: key.as_bytes().into(),
            time: login.time,
            is_exclusive,
            seat_limit,
            resumed: resumed.map(Box::new),
            ended: SetOnce::new(),
        };
        Ok(Guard::new(connection, &self.backend, &self.services))
    }
}
