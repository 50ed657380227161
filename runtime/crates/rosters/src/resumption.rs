//! The steps of `resume`: it finds the latest session of a token's visit, and writes a successor.

use bytes::Bytes;
use headcount_presence::internal::{Eviction, Token, VisitSession};
use headcount_presence::{DisconnectReason, Error, Result, TryAgain};

use super::login::WrittenLogin;
use super::{Guard, Roster};

/// An attempt fails only if another call has just resumed or ended the session.
const MAX_ATTEMPTS: usize = 8;

/// A session that has not reached its caller, the one that it resumes, and the limit of its seat.
pub(crate) type WrittenSuccessor = (WrittenLogin, VisitSession, Option<u32>);

impl<M> Roster<M> {
    /// Returns the guard, and the session's metadata.
    pub(crate) async fn resume_visit(&self, key: &str, token: &str) -> Result<(Guard<M>, Bytes)> {
        let (written, previous, seat_limit) = if let Some(presence) = self.early() {
            (self.untyped())
                .write_successor_when_ready(presence, key.into(), token.into())
                .await?
        } else {
            self.write_successor(key, token).await?
        };
        let guard = (self.finish_login(key, written, seat_limit, Some(previous.visit))).await?;
        match guard.eviction().get() {
            Some(eviction) if eviction.reason != DisconnectReason::Resumed => {
                Err(eviction.refusal())
            }
            Some(_) | None => Ok((guard, previous.meta)),
        }
    }

    pub(crate) async fn write_successor(&self, key: &str, token: &str) -> Result<WrittenSuccessor> {
        let (visit, options) = (self.visit(key), self.options.for_reference()?);
        let token = Token::parse(token).ok_or_else(|| refusal(DisconnectReason::Expired))?;
        for _ in 0..MAX_ATTEMPTS {
            let previous = self.find_session(key, token).await?;
            let limit = token.seat_limit.map(|it| it as usize);
            if let Some(written) = self
                .backend
                .resume(visit, &previous, options, limit)
                .await?
            {
                return Ok((written, previous, token.seat_limit));
            }
        }
        Err(Error::TryAgain(TryAgain::SessionNotLocated))
    }

    /// A session is called unknown only after this node has asked all that may have it.
    async fn find_session(&self, key: &str, token: Token<'_>) -> Result<VisitSession> {
        let (visit, mut fetched) = (self.visit(key), None);
        loop {
            let listed = self.backend.visit_sessions(visit).await?;
            let own = listed.iter().filter(|it| token.names(it.visit));
            if let Some(latest) = own.max_by_key(|it| VisitSession::position(it.reference)) {
                return Ok(latest.clone());
            }
            if let Some(end) = self.backend.visit_end(visit, token.visit_name()).await? {
                return Err(end.refusal());
            }
            match fetched {
                None => fetched = Some(self.backend.fetch_sessions(self.options.window).await),
                Some(Err(error)) => return Err(error),
                Some(Ok(())) if self.options.is_exclusive && !listed.is_empty() => {
                    return Err(refusal(DisconnectReason::Replaced));
                }
                Some(Ok(())) => return Err(refusal(DisconnectReason::Expired)),
            }
        }
    }
}

pub(crate) fn refusal(reason: DisconnectReason) -> Error {
    Eviction::from(reason).refusal()
}
