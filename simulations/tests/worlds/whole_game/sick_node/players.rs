//! Logins, rosters and tickets: one login survives, a kick that succeeds has arrived, and the
//! players of an isolated node disappear once.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::FutureExt as _;
use headcount::rooms::Socket;
use headcount::roster::Guard;
use headcount_simulations::World;

use super::bounds::Needs::{self, PromptPeers, SickNode};
use super::bounds::ms;
use super::case::{Case, name};
use super::host::{Host, ledger, on, spawn_on};
use super::run::{FAULT, HEAL, Round};

const GHOSTS_HIDDEN_WITHIN: Duration = ms(11_000);

pub(super) struct Login {
    began: Duration,
    ended: Duration,
    session: Guard<()>,
}

impl Login {
    fn is_current(&self) -> bool {
        self.session.ended().now_or_never().is_none()
    }
}

pub(super) fn start(round: Round) {
    let caller = round.caller();
    spawn_on(caller, async move |host| change_device(host, round).await);
    spawn_on(caller, async move |host| visit(host, round).await);
    spawn_on(caller, async move |host| queue(host, round).await);
}

async fn change_device(host: &Host, round: Round) -> Option<()> {
    let account = round.name("account");
    login(host, &account, Some(PromptPeers)).await?;
    on(round.neighbour(), async move |host| {
        login(host, &account, Some(PromptPeers)).await?;
        let is_replaced = ledger(|it| !it.logins[&account][0].is_current());
        host.check(is_replaced, "login leaves the earlier session", &account);
        if round.calls_sick_node() {
            // The sick node may know of neither session.
            spawn_on(round.case.sick, async move |host| {
                login(host, &account, None).await
            });
        }
        Some(())
    })
    .await
}

/// Without `needs`, its delay is not judged.
async fn login(host: &Host, account: &str, needs: Option<Needs>) -> Option<()> {
    let (online, began) = (host.node.roster("online").exclusive(), host.now());
    let login = online.track(account, &());
    let session = match needs {
        Some(needs) => host.call("login", needs, login).await?,
        None => login.await.ok()?,
    };
    let login = Login {
        began,
        ended: host.now(),
        session,
    };
    ledger(|it| it.logins.entry(account.to_owned()).or_default().push(login));
    Some(())
}

pub(super) fn check_logins() {
    ledger(|ledger| {
        for (account, logins) in &ledger.logins {
            let current: Vec<_> = logins.iter().filter(|it| it.is_current()).collect();
            let latest = logins.iter().map(|it| it.began).max().unwrap();
            if !matches!(current[..], [survivor] if survivor.ended >= latest) {
                let detail = format!("{account} has {} sessions", current.len());
                ledger
                    .report
                    .add_violation("login is not the only survivor", latest, detail);
            }
        }
    });
}

async fn visit(host: &Host, round: Round) -> Option<()> {
    let lobby = round.name("lobby");
    let roster = host.node.roster::<()>(&lobby);
    let guard = host
        .call("track", Needs::HealthyNodes, roster.track("ann", &()))
        .await?;
    tokio::time::sleep(ms(50)).await;
    host.call("end", PromptPeers, guard.end()).await?;
    let there = Host::of(round.neighbour()).node.roster::<()>(&lobby);
    host.check(
        there.count().await == Ok(0),
        "end leaves the player listed",
        &lobby,
    );
    Some(())
}

async fn queue(host: &Host, round: Round) -> Option<()> {
    let (mut redis, player) = (host.redis(), round.name("player"));
    let command = format!(
        r#"MATCH QUEUE arena {player} {{"name":"duel","seats":2}} {{"players":["{player}"]}}"#
    );
    host.call("MATCH QUEUE", PromptPeers, redis.call(&command))
        .await?;
    let command = format!("MATCH CANCEL arena {player}");
    host.call("MATCH CANCEL", SickNode, redis.call(&command))
        .await
        .map(drop)
}

/// The players who were there before the fault.
pub(super) struct Residents {
    case: Case,
    /// One on each node, in a roster with that node's name.
    _guards: Vec<Guard<()>>,
    /// On the sick node, by the round that kicks them.
    sockets: BTreeMap<usize, Socket>,
    /// The nodes that have stopped listing the sick node's player.
    hidden_on: BTreeSet<usize>,
}

impl Residents {
    pub(super) fn new(world: &mut World, case: Case) -> Self {
        let sockets = world.on(&name(case.sick), async move |_| {
            let host = Host::of(case.sick);
            let mut sockets = BTreeMap::new();
            for round in Round::all(case).filter(|it| it.calls_sick_node()) {
                let id = round.name("resident");
                login(&host, &id, None).await.unwrap();
                sockets.insert(round.number, host.rooms.connect(id, "").await.unwrap());
            }
            // These logins precede the first round.
            ledger(|it| {
                for login in it.logins.values_mut().flatten() {
                    (login.began, login.ended) = Default::default();
                }
            });
            sockets
        });
        let track = |node| {
            let roster = world.node(&name(node)).roster::<()>(name(node));
            world.on(&name(node), async move |_| {
                roster.track("bob", &()).await.unwrap()
            })
        };
        Self {
            case,
            _guards: (0..case.nodes).map(track).collect(),
            sockets,
            hidden_on: BTreeSet::new(),
        }
    }

    /// Replaces the login of one player of the sick node, and kicks the socket.
    pub(super) fn disturb(&mut self, round: Round) {
        let socket = self.sockets.remove(&round.number).unwrap();
        spawn_on(round.caller(), async move |host| {
            login(host, &round.name("resident"), Some(PromptPeers)).await
        });
        spawn_on(round.caller(), async move |host| {
            let kick = host.rooms.to(socket.id()).disconnect();
            if host.call("room disconnect", SickNode, kick).await.is_some() {
                let has_arrived = socket.disconnect_reason().is_some();
                host.check(has_arrived, "room disconnect falsely succeeds", socket.id());
            }
        });
    }

    pub(super) fn observe(&mut self, world: &World, round: Round) {
        let Case { fault, sick, .. } = self.case;
        for observer in self.case.healthy_nodes() {
            let host = Host::of(observer);
            for node in (0..self.case.nodes).filter(|it| *it != sick || fault.is_control()) {
                host.check(
                    lists(world, observer, node),
                    "a healthy player is hidden",
                    &name(node),
                );
            }
            if !lists(world, observer, sick) {
                self.hidden_on.insert(observer);
            } else if round.time() < HEAL {
                let is_due = fault.isolates() && round.time() >= FAULT + GHOSTS_HIDDEN_WITHIN;
                host.check(!is_due, "a ghost is listed", &name(sick));
                host.check(
                    !self.hidden_on.remove(&observer),
                    "a ghost flaps",
                    &name(sick),
                );
            }
        }
    }

    pub(super) fn check_all_listed(&self, world: &World) {
        for observer in 0..self.case.nodes {
            for node in 0..self.case.nodes {
                let is_listed = lists(world, observer, node);
                Host::of(observer).check(is_listed, "a player stays hidden", &name(node));
            }
        }
    }
}

fn lists(world: &World, observer: usize, node: usize) -> bool {
    let roster = world.node(&name(observer)).roster::<()>(name(node));
    // The first count yields while it builds an index.
    futures::executor::block_on(roster.count()).unwrap() == 1
}
