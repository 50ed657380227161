//! Reads of rosters. Each is a script, which also checks that Redis has settled and has lost nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures::Stream;
use headcount_cluster::platform::executor::{sleep, timeout_at};
use headcount_presence::Present;
use headcount_presence::internal::{Eviction, StoredRef, TopicListing, VisitSession};
use redis::Value;
use tokio::time::Instant;

use super::keys::Subject;
use super::outbox::is_stale;
use super::{Registration, record, writer};
use crate::backend::Backend;
use crate::call_order;
use crate::connections::reply;
use crate::error::RedisFault;
use crate::scripts::ScriptCall;

type Result<T> = std::result::Result<T, RedisFault>;

/// How many fields one `HSCAN` visits, which takes Redis about a millisecond.
const SCAN_COUNT: usize = 500;

/// The cursor that begins and ends an `HSCAN`.
const START: Bytes = Bytes::from_static(b"0");

/// A map in Redis that can be read in pages, and copied.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Table {
    /// A roster's records, by player.
    Roster(Bytes),
    /// Its marks, by field.
    Marks(Bytes),
    /// The counts of the rosters with a prefix, by name.
    Counts(Bytes),
}

/// Some entries of a table, as of one moment.
#[derive(Debug)]
pub(super) struct Page {
    /// That of the latest write of any roster.
    pub(super) version: u64,
    /// The number of players in the whole roster.
    pub(super) players: usize,
    /// `None` on the last page.
    pub(super) next: Option<Cursor>,
    pub(super) entries: Vec<(Bytes, Bytes)>,
}

/// A position in a table. It means nothing to another server.
#[derive(Debug)]
pub(super) struct Cursor {
    position: Bytes,
    generation: u64,
}

impl Backend {
    /// The sessions of a player, and the number of players. It follows this node's earlier writes.
    pub(crate) async fn read_player(
        &self,
        roster: &[u8],
        player: Option<&[u8]>,
    ) -> Result<(Vec<Present>, usize)> {
        self.await_sent().await?;
        let mut page = self.read_players(roster, player.as_slice()).await?;
        let sessions = page.entries.pop().map_or_default(|it| record::parse(&it.1));
        Ok((sessions, page.players))
    }

    /// The same sessions, with their visits.
    pub(crate) async fn read_visits(
        &self,
        roster: &[u8],
        player: &[u8],
    ) -> Result<Vec<VisitSession>> {
        self.await_sent().await?;
        let mut page = self.read_players(roster, &[player]).await?;
        Ok((page.entries.pop()).map_or_default(|it| record::parse_visits(&it.1)))
    }

    /// What has ended a player's visit, as `write.lua` stores it.
    pub(crate) async fn read_cause(
        &self,
        subject: &Subject,
        visit: &str,
    ) -> Result<Option<Eviction>> {
        let mut read = redis::cmd("HGET");
        read.arg(self.rosters.keys.named("reasons"));
        read.arg([b"v", visit.as_bytes(), &subject.encode()].concat());
        Ok(reply::bulk(self.link.query(&read).await?)?.and_then(|it| Eviction::parse(&it)))
    }

    /// One roster's listing. It follows this node's earlier writes.
    pub(crate) async fn read_listing(&self, roster: &[u8]) -> Result<Option<TopicListing>> {
        self.await_sent().await?;
        let bound = [b"[", roster].concat();
        let range = |it: ScriptCall| it.arg("counts").arg(roster).arg(&bound).arg(&bound);
        let mut page = self.read(self.rosters.keys.named("names"), range).await?;
        Ok(page
            .entries
            .pop()
            .and_then(|it| record::parse_listing(&it.1)))
    }

    pub(crate) async fn count_marks(&self, roster: &[u8]) -> Result<usize> {
        let key = self.rosters.keys.marks(roster);
        reply::count(self.link.query(redis::cmd("HLEN").arg(key)).await?)
    }

    /// Waits until a read would be executed after this node's earlier writes of rosters.
    pub(super) async fn await_sent(&self) -> Result<()> {
        if !call_order::is_ordered() {
            self.await_writes(self.call_order.all_sent()).await?;
        }
        self.await_writes(self.rosters.all_sent()).await
    }

    pub(super) async fn read_players(
        &self,
        roster: &[u8],
        players: &[impl AsRef<[u8]>],
    ) -> Result<Page> {
        let key = self.rosters.keys.roster(roster);
        let names = || players.iter().map(AsRef::as_ref);
        (self.read(key, |call| call.arg("players").arg(roster).args(names()))).await
    }

    pub(super) async fn read_page(&self, table: &Table, cursor: Option<&Cursor>) -> Result<Page> {
        let (keys, position) = (&self.rosters.keys, cursor.map(|it| &it.position));
        let scan = |action: &'static str, name: &Bytes, call: ScriptCall| {
            call.arg(action).arg(name).arg(position.unwrap_or(&START))
        };
        let page = match table {
            Table::Roster(name) => {
                self.read(keys.roster(name), |it| scan("roster", name, it))
                    .await
            }
            Table::Marks(name) => {
                self.read(keys.marks(name), |it| scan("marks", name, it))
                    .await
            }
            Table::Counts(prefix) => {
                let first = position
                    .cloned()
                    .unwrap_or_else(|| [b"[", &prefix[..]].concat().into());
                let range =
                    |it: ScriptCall| it.arg("counts").arg(prefix).arg(&first).arg(end_of(prefix));
                self.read(keys.named("names"), range).await
            }
        };
        if cursor.is_some_and(|it| it.generation != self.link.generation()) {
            return Err(RedisFault::Disconnected(
                "it was replaced during a read of several pages".into(),
            ));
        }
        page
    }

    /// Reads the pages that follow one. An entry that is added or removed meanwhile may be missing.
    pub(super) async fn read_rest(
        &self,
        table: &Table,
        first: Page,
    ) -> Result<BTreeMap<Bytes, Bytes>> {
        let (mut entries, mut next) = (BTreeMap::from_iter(first.entries), first.next);
        while let Some(cursor) = next {
            let page = self.read_page(table, Some(&cursor)).await?;
            entries.extend(page.entries);
            next = page.next;
        }
        Ok(entries)
    }

    /// Runs `read.lua`, and waits for as long as Redis is settling.
    async fn read(
        &self,
        key: Vec<u8>,
        with_args: impl Fn(ScriptCall) -> ScriptCall,
    ) -> Result<Page> {
        let rosters = &self.rosters;
        loop {
            let call =
                |epoch: &str| with_args(rosters.call(&rosters.read_script, epoch, [key.clone()]));
            match self.run_registered(call).await {
                Err(RedisFault::Rejected { code, detail }) if code == "SETTLING" => {
                    let micros = detail.split(' ').next().and_then(|it| it.parse().ok());
                    sleep(micros.map_or(rosters.settling_time, Duration::from_micros)).await;
                }
                result => {
                    let (reply, generation) = result?;
                    let [version, players, position, entries] = reply::tuple(reply)?;
                    let position = reply::bulk(position)?.filter(|it| !it.is_empty());
                    return Ok(Page {
                        version: reply::unsigned(version)?,
                        players: reply::count(players)?,
                        next: position.map(|position| Cursor {
                            position,
                            generation,
                        }),
                        entries: reply::pairs(entries)?,
                    });
                }
            }
        }
    }

    /// Runs an action of `maintain.lua` that is about a process.
    pub(super) async fn maintain(
        &self,
        action: &str,
        process: u64,
        args: &[&str],
    ) -> Result<Value> {
        let args = || args.iter().map(|it| it.as_bytes());
        let call = |epoch: &str| {
            self.rosters
                .maintenance_call(epoch, action, process)
                .args(args())
        };
        Ok(self.run_registered(call).await?.0)
    }

    /// Runs a script with the epoch in which this process has registered. If that is stale, it has the writer
    /// register again. It repeats the script then, and after a lost connection, so that must be harmless. Also
    /// returns the number of the connection.
    async fn run_registered(&self, call: impl Fn(&str) -> ScriptCall) -> Result<(Value, u64)> {
        let deadline = Instant::now() + self.timeouts.command;
        let mut registrations = self.rosters.registration.subscribe();
        let mut is_repeated = false;
        loop {
            let connection = self.link.connection(deadline).await?;
            let (current, registration) = (
                connection.generation,
                registrations.borrow_and_update().clone(),
            );
            let epoch = match &registration {
                Registration::Done { epoch, generation } if *generation == current => epoch,
                Registration::Refused { generation } if *generation == current => "",
                Registration::Done { .. }
                | Registration::Refused { .. }
                | Registration::Pending => {
                    match timeout_at(deadline, registrations.changed()).await {
                        Ok(_) => continue,
                        Err(_) => return Err(writer::unregistered(self)),
                    }
                }
            };
            // The writes that it followed are repeated too.
            if std::mem::replace(&mut is_repeated, true) {
                self.await_writes(self.rosters.all_sent()).await?;
            }
            match self.run_on(connection, &call(epoch)).await {
                Err(fault @ RedisFault::Disconnected(_)) => {
                    let reconnected = timeout_at(deadline, self.link.wait_for_reconnect(current));
                    reconnected.await.map_err(|_| fault)?;
                }
                Err(fault)
                    if is_stale(&fault) && !epoch.is_empty() && Instant::now() < deadline =>
                {
                    // The writer may have registered again meanwhile.
                    if !registrations.has_changed().unwrap_or(true) {
                        self.rosters
                            .registration
                            .send_replace(Registration::Pending);
                    }
                }
                result => return Ok((result?, current)),
            }
        }
    }
}

/// The pages of a process's session index.
pub(super) fn sessions_of_process(
    backend: &Backend,
    process: u64,
) -> impl Stream<Item = Result<Vec<(StoredRef, Subject)>>> {
    use futures::TryStreamExt as _;

    let parse = |(reference, subject): &(Bytes, Bytes)| {
        StoredRef::parse(reference).zip(Subject::parse(subject))
    };
    scan(backend, backend.rosters.keys.index(process))
        .map_ok(move |page| page.iter().filter_map(parse).collect())
}

/// The pages of any hash. It fails if the connection is replaced.
pub(super) fn scan(
    backend: &Backend,
    key: Vec<u8>,
) -> impl Stream<Item = Result<Vec<(Bytes, Bytes)>>> {
    let generation = backend.link.generation();
    futures::stream::try_unfold((key, Some(START)), move |(key, cursor)| async move {
        let Some(cursor) = cursor else {
            return Ok(None);
        };
        let mut scan = redis::cmd("HSCAN");
        scan.arg(&key).arg(&cursor[..]).arg("COUNT").arg(SCAN_COUNT);
        let [next, page] = reply::tuple(backend.link.query(&scan).await?)?;
        if backend.link.generation() != generation {
            return Err(RedisFault::Disconnected(
                "it was replaced during a scan".into(),
            ));
        }
        let next = reply::bulk(next)?.filter(|it| *it != START);
        Ok(Some((reply::pairs(page)?, (key, next))))
    })
}

/// The bound of `ZRANGE BYLEX` that follows all names with a prefix.
fn end_of(prefix: &[u8]) -> Vec<u8> {
    match prefix.iter().rposition(|byte| *byte < u8::MAX) {
        Some(last) => [b"(", &prefix[..last], &[prefix[last] + 1]].concat(),
        None => b"+".to_vec(),
    }
}
