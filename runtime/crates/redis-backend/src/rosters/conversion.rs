//! The conversion of the sessions, kick orders and offline marks of release 0.1 (format 1).
//!
//! The first lease of this release has ended all old origins, and has set the key `nodes` to `converting`.
//! Every node that starts until that is `converted` runs these steps, which can be repeated: it adds each
//! entry to the new format, and then removes it from the old.
//!
//! Only `SCAN`, which the ACL need not allow, could find the rosters that have marks but no session. So
//! each roster's marks are moved before they are used.

use std::pin::pin;

use bytes::Bytes;
use futures::TryStreamExt as _;
use futures::future::try_join_all;
use headcount_presence::Error;
use headcount_presence::internal::{
    KickOrder, SessionOptions, StoredRef, marks_key, parse_field, split_names, topic_key,
};
use headcount_presence::types::reserved_keys::KICKS_KEY;
use redis::{Cmd, Value};

use super::keys::Subject;
use super::operation::Operation;
use super::outbox::Change;
use super::own_sessions::{flags, micros};
use super::reads;
use crate::backend::Backend;
use crate::connections::reply;
use crate::error::RedisFault;

/// How many sessions are converted at once.
const SESSIONS_PER_STEP: usize = 500;

/// A field of a presence topic.
struct OldSession {
    key: Bytes,
    field: Bytes,
    reference: StoredRef,
    subject: Subject,
    /// In milliseconds, if it is away.
    deadline: Option<u64>,
}

struct Conversion<'a>(&'a Backend);

pub(super) async fn convert(backend: &Backend) -> Result<(), Error> {
    let conversion = Conversion(backend);
    let state = conversion
        .query(&conversion.command("GET", "nodes"), reply::text)
        .await?;
    if state != "converting" {
        return Ok(());
    }
    conversion.convert_away_sessions().await?;
    for origin in conversion
        .query(&conversion.command("SMEMBERS", "dead"), reply::bulks)
        .await?
    {
        conversion
            .convert_sessions_of(&String::from_utf8_lossy(&origin))
            .await?;
    }
    conversion.convert_kicks().await?;
    let finish = backend.meta_script(&backend.scripts.converted);
    backend
        .run(&finish)
        .await
        .map_err(|fault| backend.error(fault))?;
    Ok(())
}

/// Moves the marks that release 0.1, or an export from a cluster, has written for a roster.
pub(super) async fn move_marks(backend: &Backend, roster: &[u8]) -> Result<(), RedisFault> {
    let rosters = &backend.rosters;
    let (old, new) = (
        backend.prefixed(&marks_key(roster)),
        rosters.keys.marks(roster),
    );
    let mut cursor = "0".to_owned();
    while reply::flag(backend.link.query(redis::cmd("EXISTS").arg(&old)).await?)? {
        let call = rosters.move_marks_script.call([&old[..], &new]);
        cursor = reply::text(backend.run(&call.arg(cursor)).await?)?;
    }
    Ok(())
}

impl Conversion<'_> {
    async fn convert_away_sessions(&self) -> Result<(), Error> {
        loop {
            let mut first = self.command("ZRANGE", "lingering:1");
            first.arg(0).arg(SESSIONS_PER_STEP - 1);
            let slots = self.query(&first, reply::bulks).await?;
            if slots.is_empty() {
                return Ok(());
            }
            let read = async |slot: &Bytes| {
                let mut score = self.command("ZSCORE", "lingering:1");
                let deadline = self.query(score.arg(&slot[..]), parse_score).await?;
                let session = split_names(slot).and_then(|(key, field)| self.parse(key, field));
                Ok::<_, Error>(session.zip(deadline).map(|(it, ms)| OldSession {
                    deadline: Some(ms),
                    ..it
                }))
            };
            let sessions = try_join_all(slots.iter().map(read)).await?;
            try_join_all(sessions.iter().flatten().map(|it| self.convert_session(it))).await?;
            let mut removal = self.command("ZREM", "lingering:1");
            self.query(
                removal.arg(Vec::from_iter(slots.iter().map(|it| &it[..]))),
                Ok,
            )
            .await?;
        }
    }

    /// Each session was an owner of its own. The sweep of its origin removes those records.
    async fn convert_sessions_of(&self, origin: &str) -> Result<(), Error> {
        let owners = self
            .query(
                &self.command("SMEMBERS", &format!("owners:{origin}")),
                reply::bulks,
            )
            .await?;
        let convert_owner = async |owner: &Bytes| {
            let key = [&self.0.meta_prefix[..], b"owned:", owner].concat();
            let mut pages = pin!(reads::scan(self.0, key));
            while let Some(page) = pages.try_next().await.map_err(|it| self.0.error(it))? {
                for (slot, _) in page {
                    let entry = split_names(&slot);
                    if let Some(session) =
                        entry.and_then(|(key, it)| self.parse(key, it.strip_prefix(b"h")?))
                    {
                        self.convert_session(&session).await?;
                    }
                }
            }
            Ok::<_, Error>(())
        };
        for owners in owners.chunks(SESSIONS_PER_STEP) {
            try_join_all(owners.iter().map(convert_owner)).await?;
        }
        Ok(())
    }

    fn parse(&self, key: &[u8], field: &[u8]) -> Option<OldSession> {
        let roster = key.strip_prefix(&self.0.prefixed(&topic_key(b""))[..])?;
        let (reference, player) = parse_field(field)?;
        Some(OldSession {
            key: Bytes::copy_from_slice(key),
            field: Bytes::copy_from_slice(field),
            reference,
            subject: Subject::new(roster, player),
            deadline: None,
        })
    }

    async fn convert_session(&self, session: &OldSession) -> Result<(), Error> {
        let OldSession {
            key,
            field,
            reference,
            subject,
            deadline,
        } = session;
        let on_field = |name| redis::cmd(name).arg(&key[..]).arg(&field[..]).take();
        if let Some(meta) = self.query(&on_field("HGET"), reply::bulk).await? {
            (move_marks(self.0, &subject.roster).await).map_err(|fault| self.0.error(fault))?;
            let time = reference.login().map_or(1, |it| it.time.wall().0 * 1_000);
            let window = SessionOptions::of(*reference).window().unwrap_or_default();
            let operation = Operation::new("convert", subject, Some(*reference));
            let operation = operation.arg(flags(*reference)).arg(meta).number(time);
            let operation = operation
                .number(deadline.map(|ms| ms * 1_000))
                .number(micros(window));
            self.0.rosters.write(Change::Once(operation)).await?;
            self.query(&on_field("HDEL"), Ok).await?;
        }
        if deadline.is_some() {
            let of_player = headcount_presence::internal::join_names(key, &subject.player);
            let of_player = [&self.0.meta_prefix[..], b"lingering:1:", &of_player].concat();
            self.query(redis::cmd("DEL").arg(of_player), Ok).await?;
        }
        Ok(())
    }

    /// An order from a clock that was ahead must not end the logins that follow.
    async fn convert_kicks(&self) -> Result<(), Error> {
        let (backend, key) = (self.0, self.0.prefixed(KICKS_KEY));
        let mut pages = pin!(reads::scan(backend, key.clone()));
        while let Some(page) = pages.try_next().await.map_err(|it| backend.error(it))? {
            let convert = |(name, time): &(Bytes, Bytes)| {
                let time = KickOrder::parse(time)?.time.wall().min(backend.clock.now());
                let operation = Operation::new("kick", &Subject::parse(name)?, None);
                Some(backend.rosters.write(Change::Once(
                    operation.number(time.0.saturating_sub(1) * 1_000),
                )))
            };
            try_join_all(page.iter().filter_map(convert).collect::<Vec<_>>()).await?;
        }
        self.query(redis::cmd("DEL").arg(key), Ok).await.map(drop)
    }

    /// A command on one of the backend's own keys.
    fn command(&self, name: &str, key: &str) -> Cmd {
        redis::cmd(name)
            .arg([&self.0.meta_prefix[..], key.as_bytes()].concat())
            .take()
    }

    async fn query<T>(
        &self,
        command: &Cmd,
        parse: fn(Value) -> Result<T, RedisFault>,
    ) -> Result<T, Error> {
        (self.0.link.query(command).await.and_then(parse)).map_err(|fault| self.0.error(fault))
    }
}

/// `None` if another node has converted the member meanwhile.
fn parse_score(score: Value) -> Result<Option<u64>, RedisFault> {
    Ok(match score {
        Value::Double(ms) => Some(ms as u64),
        score => reply::text(score)?.parse::<f64>().ok().map(|ms| ms as u64),
    })
}
