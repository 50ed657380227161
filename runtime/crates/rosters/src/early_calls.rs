//! A roster's calls of several steps before the node is ready. The steps up to the write wait as
//! one call, so that it keeps its place among the others, and sees the cluster's sessions and kicks.

use futures::future::BoxFuture;
use headcount_presence::ClusterPresence;
use headcount_presence::Result;
use headcount_presence::api::handle::Access;

use super::Roster;
use super::login::WrittenLogin;
use super::resumption::WrittenSuccessor;

impl<M> Roster<M> {
    /// The node's handle, if calls must wait until the node is ready.
    #[inline]
    pub(crate) fn early(&self) -> Option<&ClusterPresence> {
        self.backend.replica().filter(|it| it.is_early())
    }

    /// The same roster without `M`, which need not be `'static`.
    #[cold]
    pub(crate) fn untyped(&self) -> Roster<()> {
        let codec = &self.decoding.codec;
        Roster {
            options: self.options,
            ..Roster::new(self.backend.clone(), &self.services, codec, self.name())
        }
    }

    /// Opens a stream, or reads, once the node is ready.
    pub(crate) async fn open_stream<T: Send + 'static, F>(&self, opening: F) -> Result<T>
    where
        F: Future<Output = Result<T>> + Send + 'static,
    {
        match self.early() {
            Some(presence) => presence.when_ready(Access::Read, |_| opening).await,
            None => opening.await,
        }
    }
}

impl Roster<()> {
    pub(crate) fn write_login_when_ready(
        self,
        presence: &ClusterPresence,
        key: String,
        meta: Vec<u8>,
    ) -> BoxFuture<'static, Result<WrittenLogin>> {
        presence.when_ready(Access::Write, async move |_| {
            self.write_login(&key, &meta).await
        })
    }

    pub(crate) fn take_seat_when_ready(
        self,
        presence: &ClusterPresence,
        key: String,
        meta: Vec<u8>,
        limit: usize,
    ) -> BoxFuture<'static, Result<Option<WrittenLogin>>> {
        presence.when_ready(Access::Write, async move |_| {
            self.take_seat(&key, meta, limit).await
        })
    }

    pub(crate) fn write_successor_when_ready(
        self,
        presence: &ClusterPresence,
        key: String,
        token: String,
    ) -> BoxFuture<'static, Result<WrittenSuccessor>> {
        presence.when_ready(Access::Write, async move |_| {
            self.write_successor(&key, &token).await
        })
    }

    pub(crate) fn set_info_when_ready(
        self,
        presence: &ClusterPresence,
        info: Vec<u8>,
    ) -> BoxFuture<'static, Result<()>> {
        presence.when_ready(Access::Write, async move |_| {
            self.backend.set_info(self.name(), &info).await
        })
    }

    pub(crate) fn kick_when_ready(
        self,
        presence: &ClusterPresence,
        key: String,
        reason: String,
    ) -> BoxFuture<'static, Result<usize>> {
        presence.when_ready(Access::Write, async move |_| {
            self.kick_with_reason(key, reason).await
        })
    }
}
