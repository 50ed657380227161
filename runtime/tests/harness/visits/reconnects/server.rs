//! The server of these clients.

use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{BoxFuture, join_all};
use headcount::roster::Guard;
use headcount::{AnyNode, Error, Roster};
use tokio::time::sleep;

use super::{Connection, Meta, Reconnects, View};
use crate::visits::history::{Call, KickCall, Log, Session, Stop};
use crate::visits::plan::{Kick, Plan, Tab};
use crate::visits::server::Clock;

const READ_INTERVAL: Duration = Duration::from_millis(500);

/// How long after it has its guard a connection writes its metadata.
const UPDATE_DELAY: Duration = Duration::from_millis(200);

#[derive(Clone)]
struct Server<'a> {
    index: usize,
    party: Roster<Meta>,
    plan: &'a Plan,
    log: &'a Log,
    clock: Clock,
}

/// Returns the future that plays the rest of the plan, and the one that reads until the node stops.
pub(in crate::visits) fn serve<'a>(
    node: &AnyNode,
    index: usize,
    plan: &'a Plan,
    log: &'a Log,
    clock: Clock,
) -> (BoxFuture<'a, ()>, BoxFuture<'a, ()>) {
    log.lock().reconnects.get_or_insert_default();
    let party = node.roster("party").reconnect_window(plan.window);
    let party = if plan.reconnects.is_exclusive {
        party.exclusive()
    } else {
        party
    };
    let server = Server {
        index,
        party,
        plan,
        log,
        clock,
    };
    (server.clone().play().boxed(), server.read().boxed())
}

impl Server<'_> {
    async fn play(self) {
        let (plan, now) = (&self.plan.reconnects, self.clock.now());
        let is_own = |server: usize, at: Duration| {
            server == self.index && at.as_secs_f64() > now && at <= self.plan.end
        };
        let mut all = Vec::new();
        for (id, (visit, tab)) in plan.tabs.iter().enumerate() {
            all.extend(
                is_own(tab.server, tab.opens_at).then(|| self.open_tab(id, *visit, tab).boxed()),
            );
        }
        for (id, kick) in plan.kicks.iter().enumerate() {
            all.extend(is_own(kick.server, kick.at).then(|| self.kick(id, kick).boxed()));
        }
        join_all(all).await;
    }

    async fn open_tab(&self, id: usize, visit: usize, tab: &Tab) {
        self.clock.reach(tab.opens_at).await;
        let Some(guard) = self.connect(id, visit, tab.player).await else {
            return;
        };
        let notified = tokio::select! {
            biased;
            reason = guard.ended() => Some(reason),
            () = self.clock.reach(tab.closes_at) => None,
            () = self.update(id, visit, &guard) => None,
        };
        let (now, mut call) = (self.clock.now(), Call::new(self.clock.now()));
        let stop = match notified {
            Some(reason) => Stop::Notified(now, reason),
            None if tab.quits => Stop::Quit(call),
            None => Stop::Dropped(now),
        };
        self.connection(id, |it| it.session.stop = Some(stop));
        if matches!(stop, Stop::Quit(_)) {
            let has_succeeded = guard.end().await.is_ok();
            call.finish(self.clock.now(), has_succeeded);
            self.connection(id, |it| it.session.stop = Some(Stop::Quit(call)));
        }
    }

    /// A client whose login has not given it a token does not reconnect.
    async fn connect(&self, id: usize, visit: usize, player: usize) -> Option<Guard<Meta>> {
        let token = self.record(|it| it.connections.get(&visit)?.token.clone());
        if id != visit && token.is_none() {
            return None;
        }
        let session = Session {
            player,
            server: self.index,
            login: Call::new(self.clock.now()),
            is_refused: false,
            updates: Vec::new(),
            stop: None,
        };
        let connection = Connection {
            id,
            visit,
            session,
            token: None,
            outcome: None,
        };
        self.record(|it| it.connections.insert(id, connection));
        let (name, meta, mut outcome) = (player.to_string(), (visit, id), None);
        let result = match (token, self.plan.reconnects.seats) {
            (Some(token), _) => match self.party.resume(name, token).await {
                Ok((guard, meta)) => {
                    outcome = Some(Ok(meta));
                    Ok(Some(guard))
                }
                Err(Error::NotResumed { reason, .. }) => {
                    outcome = Some(Err(reason));
                    Ok(None)
                }
                Err(error) => Err(error),
            },
            (None, Some(seats)) => self.party.try_track(name, &meta, seats).await,
            (None, None) => self.party.track(name, &meta).await.map(Some),
        };
        self.connection(id, |it| {
            it.session.login.finish(self.clock.now(), result.is_ok());
            it.session.is_refused = matches!(result, Ok(None));
            it.token = result
                .as_ref()
                .ok()
                .and_then(|it| Some(it.as_ref()?.token()));
            it.outcome = outcome;
        });
        result.ok()?
    }

    async fn update(&self, id: usize, visit: usize, guard: &Guard<Meta>) {
        sleep(UPDATE_DELAY).await;
        let mut call = Call::new(self.clock.now());
        let has_succeeded = guard.update(&(visit, id)).await.is_ok();
        call.finish(self.clock.now(), has_succeeded);
        self.connection(id, |it| it.session.updates.push(call));
        std::future::pending::<()>().await;
    }

    async fn kick(&self, id: usize, kick: &Kick) {
        self.clock.reach(kick.at).await;
        let (player, server, mut call) = (kick.player, self.index, Call::new(self.clock.now()));
        let record = |call| {
            self.record(|it| {
                it.kicks.insert(
                    id,
                    KickCall {
                        player,
                        server,
                        call,
                    },
                )
            })
        };
        record(call);
        let has_succeeded = self.party.kick(player.to_string()).await.is_ok();
        call.finish(self.clock.now(), has_succeeded);
        record(call);
    }

    async fn read(self) {
        loop {
            let from = self.clock.now();
            match self.party.list().await {
                Ok(list) => {
                    let visits = list
                        .values()
                        .flatten()
                        .map(|it| it.meta.unwrap().0)
                        .collect();
                    let (server, to) = (self.index, self.clock.now());
                    self.record(|it| {
                        it.views.push(View {
                            server,
                            from,
                            to,
                            visits,
                        });
                    });
                }
                Err(Error::Closed) => return,
                Err(_) => {}
            }
            sleep(READ_INTERVAL).await;
        }
    }

    fn connection(&self, id: usize, change: impl FnOnce(&mut Connection)) {
        self.record(|it| change(it.connections.get_mut(&id).unwrap()));
    }

    fn record<T>(&self, change: impl FnOnce(&mut Reconnects) -> T) -> T {
        change(self.log.lock().reconnects.as_mut().unwrap())
    }
}
