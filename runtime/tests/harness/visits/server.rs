//! The game server that the checker runs. It uses only the public API, and is the same on both backends.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use futures::future::{BoxFuture, join_all};
use futures::{FutureExt as _, StreamExt as _};
use headcount::channel::{Channel, Received};
use headcount::roster::{Guard, List};
use headcount::{AnyNode, Error, Roster};
use tokio::time::{Instant, sleep, sleep_until};

use super::history::{Call, Event, Gap, KickCall, Log, Session, Stop, View};
use super::plan::{Backend, Kick, PLAYERS, Plan, Tab};
use super::reconnects;

/// The name of the only roster.
const ROSTER: &str = "table";

const READ_INTERVAL: Duration = Duration::from_millis(300);
const UPDATE_INTERVAL: Duration = Duration::from_millis(2_300);

/// How long a handler works on an event, so that a deploy finds some in progress.
const HANDLING_TIME: Duration = Duration::from_millis(250);

/// The index of a tab, and the number of its updates.
type Meta = (usize, usize);

/// The time of the plan, as one process knows it.
#[derive(Debug, Clone, Copy)]
pub struct Clock {
    started: Instant,
    started_at: Duration,
    /// The time of the backend's clock at the start of the plan.
    origin: SystemTime,
}

struct Server<'a> {
    index: usize,
    table: Roster<Meta>,
    plan: &'a Plan,
    log: &'a Log,
    clock: Clock,
}

impl Clock {
    /// A clock whose plan has run for `elapsed`, when the backend's clock shows `wall`.
    pub fn new(elapsed: Duration, wall: SystemTime) -> Self {
        Self {
            started: Instant::now(),
            started_at: elapsed,
            origin: wall - elapsed,
        }
    }

    /// In seconds.
    pub fn now(self) -> f64 {
        (self.started_at + self.started.elapsed()).as_secs_f64()
    }

    /// Waits for a time of the plan.
    pub async fn reach(self, at: Duration) {
        sleep_until(self.started + at.saturating_sub(self.started_at)).await;
    }

    /// The time of the plan at a time of the backend's clock.
    pub fn seconds_of(self, wall: SystemTime) -> f64 {
        wall.duration_since(self.origin)
            .unwrap_or_default()
            .as_secs_f64()
    }
}

fn table(node: &AnyNode, plan: &Plan) -> Roster<Meta> {
    let table = node.roster(ROSTER).report_offline();
    let table = table.reconnect_window(plan.window);
    if plan.is_exclusive {
        table.exclusive()
    } else {
        table
    }
}

/// Plays the rest of the plan on a ready node, until that stops.
pub fn serve<'a>(
    node: &AnyNode,
    index: usize,
    plan: &'a Plan,
    log: &'a Log,
    clock: Clock,
) -> BoxFuture<'a, ()> {
    let table = table(node, plan);
    let (reconnects, reconnect_views) = reconnects::serve(node, index, plan, log, clock);
    // In a cluster, a crash is a gap for all subscribers.
    let unrelated = (plan.backend == Backend::Redis).then(|| node.channel::<()>("unrelated"));
    async move {
        let (server, now) = (Server { index, table, plan, log, clock }, clock.now());
        let is_own = |server: usize, at: Duration| server == index && at.as_secs_f64() > now;
        let tabs = (plan.tabs.iter().enumerate()).filter(|(_, it)| is_own(it.server, it.opens_at));
        let kicks = (plan.kicks.iter().enumerate()).filter(|(_, it)| is_own(it.server, it.at));
        let tabs: Vec<_> = tabs.map(|(id, it)| server.open_tab(id, it).boxed()).collect();
        let kicks: Vec<_> = kicks.map(|(id, it)| server.kick(id, it).boxed()).collect();
        let players = async {
            let gaps = server.record_gaps(unrelated).boxed();
            futures::join!(join_all(tabs), join_all(kicks), gaps, reconnects);
            std::future::pending::<()>().await;
        };
        // The players come first, so that each records what its guard has reported.
        tokio::select! {
            biased;
            () = players => {}
            _ = async { futures::join!(server.read(), server.watch(), server.handle_events(), reconnect_views) } => {}
        }
    }
    .boxed()
}

/// Whether as many new players as the roster has seats get one. They quit again.
pub fn admits_its_full_limit(node: &AnyNode) -> BoxFuture<'static, bool> {
    let table = node.roster::<()>(ROSTER);
    async move {
        let mut seats = Vec::new();
        for player in PLAYERS..PLAYERS + 3 {
            seats.push(table.try_track(player.to_string(), &(), 3).await.unwrap());
        }
        seats.iter().all(Option::is_some)
    }
    .boxed()
}

impl Server<'_> {
    async fn open_tab(&self, id: usize, tab: &Tab) {
        self.clock.reach(tab.opens_at).await;
        let Some(guard) = self.log_in(id, tab.player).await else {
            return;
        };
        let notified = tokio::select! {
            biased;
            reason = guard.ended() => Some(reason),
            () = self.clock.reach(tab.closes_at) => None,
            () = self.update(id, &guard) => None,
        };
        let (now, mut call) = (self.clock.now(), Call::new(self.clock.now()));
        let stop = match notified {
            Some(reason) => Stop::Notified(now, reason),
            None if tab.quits => Stop::Quit(call),
            None => Stop::Dropped(now),
        };
        self.session(id, |it| it.stop = Some(stop));
        if matches!(stop, Stop::Quit(_)) {
            self.finish(&mut call, &guard.end().await);
            self.session(id, |it| it.stop = Some(Stop::Quit(call)));
        }
    }

    async fn log_in(&self, id: usize, player: usize) -> Option<Guard<Meta>> {
        let session = Session {
            player,
            server: self.index,
            login: Call::new(self.clock.now()),
            is_refused: false,
            updates: Vec::new(),
            stop: None,
        };
        self.log.lock().sessions.insert(id, session);
        let result = match self.plan.seats {
            Some(seats) => {
                self.table
                    .try_track(player.to_string(), &(id, 0), seats)
                    .await
            }
            None => self
                .table
                .track(player.to_string(), &(id, 0))
                .await
                .map(Some),
        };
        self.session(id, |session| {
            self.finish(&mut session.login, &result);
            session.is_refused = matches!(result, Ok(None));
        });
        result.ok()?
    }

    async fn update(&self, id: usize, guard: &Guard<Meta>) {
        for version in 1..usize::MAX {
            sleep(UPDATE_INTERVAL).await;
            self.session(id, |it| it.updates.push(Call::new(self.clock.now())));
            let result = guard.update(&(id, version)).await;
            self.session(id, |it| self.finish(&mut it.updates[version - 1], &result));
        }
    }

    async fn kick(&self, id: usize, kick: &Kick) {
        self.clock.reach(kick.at).await;
        let (player, server, mut call) = (kick.player, self.index, Call::new(self.clock.now()));
        (self.log.lock().kicks).insert(
            id,
            KickCall {
                player,
                server,
                call,
            },
        );
        self.finish(&mut call, &self.table.kick(player.to_string()).await);
        (self.log.lock().kicks).insert(
            id,
            KickCall {
                player,
                server,
                call,
            },
        );
    }

    async fn read(&self) {
        loop {
            let from = self.clock.now();
            match self.table.list().await {
                Ok(list) => self.record_view(from, &list),
                Err(Error::Closed) => return,
                Err(_) => {}
            }
            sleep(READ_INTERVAL).await;
        }
    }

    async fn watch(&self) {
        let mut updates = loop {
            match self.table.watch().await {
                Ok(updates) => break updates,
                Err(Error::Closed) => return,
                Err(_) => sleep(READ_INTERVAL).await,
            }
        };
        let mut list = List::new();
        loop {
            // A stream that misses a change is silent, so its sum is also judged without an update.
            match tokio::time::timeout(3 * READ_INTERVAL, updates.recv()).await {
                Ok(Some(update)) => {
                    list.extend(update.players);
                    list.retain(|player, _| !update.gone.contains(player));
                }
                Ok(None) => return,
                Err(_) => {}
            }
            self.record_view(self.clock.now(), &list);
        }
    }

    async fn handle_events(&self) {
        let events = loop {
            match self.table.offline(self.plan.after).await {
                Ok(events) => break events,
                Err(Error::Closed) => return,
                Err(_) => sleep(READ_INTERVAL).await,
            }
        };
        events
            .for_each_concurrent(None, |event| async move {
                let player = event.key().parse().unwrap();
                self.log.lock().events.push(Event {
                    server: self.index,
                    at: self.clock.now(),
                    player,
                    since: self.clock.seconds_of(event.since()),
                    cause: event.cause(),
                    meta: event.meta(),
                });
                sleep(HANDLING_TIME).await;
                drop(event.ack().await);
            })
            .await;
    }

    async fn record_gaps(&self, channel: Option<Channel<()>>) {
        let Some(channel) = channel else { return };
        let mut messages = loop {
            match channel.subscribe().await {
                Ok(messages) => break messages,
                Err(Error::Closed) => return,
                Err(_) => sleep(READ_INTERVAL).await,
            }
        };
        while let Some(received) = messages.recv().await {
            if matches!(received, Received::Gap { .. }) {
                let (server, at) = (self.index, self.clock.now());
                self.log.lock().gaps.push(Gap { server, at });
            }
        }
    }

    fn record_view(&self, from: f64, list: &List<Meta>) {
        let mut players = BTreeMap::new();
        for (player, sessions) in list {
            let sessions = sessions.iter().filter_map(|it| Some((it.meta?.0, it.away)));
            players.insert(player.parse().unwrap(), sessions.collect());
        }
        let (server, to) = (self.index, self.clock.now());
        self.log.lock().views.push(View {
            server,
            from,
            to,
            players,
        });
    }

    fn session(&self, id: usize, change: impl FnOnce(&mut Session)) {
        change(self.log.lock().sessions.get_mut(&id).unwrap());
    }

    fn finish<T>(&self, call: &mut Call, result: &Result<T, Error>) {
        call.finish(self.clock.now(), result.is_ok());
    }
}
