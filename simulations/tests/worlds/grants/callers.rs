//! The game server on each node. All servers make the same call at the same moment, so that they
//! compete for each result.

use std::cell::RefCell;
use std::error::Error;
use std::rc::Rc;
use std::time::Duration;

use actix::prelude::*;
use headcount::actors::{Calls, Here, Hosted};
use headcount::{Event, Lock, Presence as _};
use headcount_simulations::{Server, ServerResult, with_state};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::task::spawn_local;
use tokio::time::{sleep, timeout};

use super::cluster::machine_named;
use super::history::{Call, History, Hold, Machine, Operation, Receipt, Reply, Resource};

/// The seats of each room.
pub(super) const SEATS: usize = 2;

/// The room whose players stay for as long as they can.
pub(super) const TABLE: &str = "table";

/// The lock for which every server waits, so that it always has a holder.
pub(super) const QUEUED_LOCK: &str = "queued";

/// The calls that each server makes in a [`Beat::Probe`].
pub(super) const PROBED: [Operation; 3] = [Operation::Count, Operation::Sit, Operation::Save];

/// A new stock. All servers together cannot use it up.
const STOCK: i64 = 1_000;

const POLLED_LOCK: &str = "polled";
const STOCK_TOPIC: &str = "stocks";

/// How often a holder checks its lock.
const LOCK_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// What the scenario shares with the servers.
#[derive(Default)]
pub(super) struct Shared {
    pub(super) history: Rc<RefCell<History>>,
    pub(super) beats: watch::Sender<(u64, Beat)>,
    instances: u64,
}

/// What the servers do next.
#[derive(Debug, Clone, Copy, Default)]
pub(super) enum Beat {
    /// The next call of the workload.
    #[default]
    Work,
    /// This server writes a stock and announces it.
    Announce(Machine),
    Probe,
}

#[derive(Clone)]
struct Caller {
    machine: Machine,
    server: Rc<Server>,
    history: Rc<RefCell<History>>,
}

pub(super) async fn server(server: Server) -> ServerResult {
    let node = server.node().clone();
    node.ready().await?;
    let (history, mut beats) =
        with_state(|it: &mut Shared| (Rc::clone(&it.history), it.beats.subscribe()));
    let caller = Caller {
        machine: machine_named(server.name()),
        server: Rc::new(server),
        history,
    };
    let mut stocks = node.immediate().subscribe(STOCK_TOPIC)?;
    let host = async {
        let _hosting = node.actors::<Vault>("vault").host().await?;
        std::future::pending().await
    };
    let work = async {
        loop {
            tokio::select! {
                biased;
                Some(event) = stocks.recv() => if let Event::Message { payload, .. } = event {
                    let key = String::from_utf8_lossy(&payload).into_owned();
                    spawn_local(caller.clone().decrement(key));
                },
                Ok(()) = beats.changed() => {
                    let (number, beat) = *beats.borrow_and_update();
                    caller.handle_beat(number, beat);
                }
            }
        }
    };
    tokio::select! {
        biased;
        result = host => result,
        result = work => result,
        result = caller.queue_for_lock() => result,
    }
}

impl Caller {
    fn handle_beat(&self, number: u64, beat: Beat) {
        let caller = self.clone();
        match beat {
            Beat::Work => drop(match number % 11 {
                1 => spawn_local(caller.set_nx(number)),
                2 => spawn_local(caller.pop(number)),
                4 => spawn_local(caller.try_lock()),
                5 => spawn_local(caller.sit(TABLE.to_owned(), number)),
                7 => spawn_local(caller.save()),
                // Two beats share a room, so that the second finds it full.
                8 | 10 => spawn_local(caller.sit(format!("duel {}", number / 11), number)),
                _ => spawn_local(caller.count()),
            }),
            Beat::Announce(machine) if machine == self.machine => {
                spawn_local(caller.announce(number));
            }
            Beat::Announce(_) => {}
            Beat::Probe => {
                spawn_local(self.clone().count());
                spawn_local(self.clone().sit(format!("probe {number}"), number));
                spawn_local(caller.save());
            }
        }
    }

    async fn count(self) {
        self.increment(Operation::Count, "orders").await;
    }

    async fn increment(&self, operation: Operation, key: &str) {
        let presence = self.server.presence();
        let call = async { Ok(Reply::Number(presence.atomic().incr(key).await?)) };
        self.record(operation, call).await;
    }

    /// Each key is tried for several seconds, so also after a failover.
    async fn set_nx(self, beat: u64) {
        let key = format!("sword {}", beat / 50);
        let call = async {
            let is_set = self.server.presence().set_nx(&key, self.machine).await?;
            Ok(if is_set {
                Reply::Won(key)
            } else {
                Reply::Refused
            })
        };
        self.record(Operation::SetNx, call).await;
    }

    /// The queue grows, so that each side of a partition has the same jobs at its head.
    async fn pop(self, beat: u64) {
        let presence = self.server.presence();
        let call = async {
            for part in ["a", "b"] {
                let job = format!("job {beat}{part} of {}", self.machine);
                presence.rpush("jobs", job).await?;
            }
            let job = presence.lpop("jobs").await?;
            Ok(job.map_or(Reply::Refused, |it| {
                Reply::Won(String::from_utf8_lossy(&it).into_owned())
            }))
        };
        self.record(Operation::Pop, call).await;
    }

    async fn try_lock(self) {
        let requested = self.server.now();
        let mut lock = None;
        let call = async {
            lock = self.server.node().try_lock(POLLED_LOCK).await?;
            Ok(lock.as_ref().map_or(Reply::Refused, |_| Reply::Held))
        };
        self.record(Operation::TryLock, call).await;
        if let Some(lock) = lock {
            let span = Duration::from_secs(15);
            self.hold(POLLED_LOCK, lock, requested, span).await;
        }
    }

    async fn queue_for_lock(&self) -> ServerResult {
        loop {
            let requested = self.server.now();
            let lock = self.server.node().lock(QUEUED_LOCK).await?;
            let span = Duration::from_secs(2);
            self.hold(QUEUED_LOCK, lock, requested, span).await;
        }
    }

    /// Keeps a lock for `span`, or until it is lost.
    async fn hold(&self, name: &'static str, lock: Lock, requested: Duration, span: Duration) {
        if !lock.is_held() {
            return;
        }
        let from = self.server.now();
        let hold = self.begin_hold(Resource::Lock(name), requested, from);
        let caller = self.clone();
        spawn_local(async move { caller.increment(Operation::TakeToken, "tokens").await });
        while lock.is_held() && self.server.now() < from + span {
            self.history.borrow_mut().holds[hold].until = self.server.now();
            sleep(LOCK_CHECK_INTERVAL).await;
        }
    }

    async fn sit(self, room: String, beat: u64) {
        let requested = self.server.now();
        let roster = self.server.node().roster::<()>(&room);
        let player = format!("player {beat} of {}", self.machine);
        let mut seat = None;
        let call = async {
            seat = roster.try_track(player, &(), SEATS).await?;
            Ok(seat.as_ref().map_or(Reply::Refused, |_| Reply::Held))
        };
        self.record(Operation::Sit, call).await;
        let Some(seat) = seat else { return };
        let span = Duration::from_secs(if room == TABLE { 3_600 } else { 1 });
        let hold = self.begin_hold(Resource::Room(room), requested, Duration::MAX);
        let _ = timeout(span, seat.ended()).await;
        self.history.borrow_mut().holds[hold].until = self.server.now();
    }

    async fn save(self) {
        let vaults = self.server.node().actors::<Vault>("vault");
        let call = async {
            let vault = vaults.create("bank").await?;
            Ok(Reply::Saved(vault.ask(Deposit).await??))
        };
        self.record(Operation::Save, call).await;
    }

    async fn announce(self, beat: u64) {
        let (presence, key) = (self.server.presence(), format!("stock {beat}"));
        if presence.set(&key, STOCK.to_string()).await.is_ok() {
            // It fails only on a node that is leaving.
            let _ = presence.publish(STOCK_TOPIC, key).await;
        }
    }

    async fn decrement(self, key: String) {
        let presence = self.server.presence();
        if let Ok(Some(_)) = presence.get(&key).await {
            let call = async { Ok(Reply::Number(presence.atomic().decr(&key).await?)) };
            self.record(Operation::Decrement, call).await;
        }
    }

    async fn record(
        &self,
        operation: Operation,
        call: impl Future<Output = Result<Reply, Box<dyn Error>>>,
    ) {
        let index = self.history.borrow().calls.len();
        self.history.borrow_mut().calls.push(Call {
            machine: self.machine,
            operation,
            began: self.server.now(),
            end: None,
        });
        let result = call.await.map_err(|it| it.to_string());
        self.history.borrow_mut().calls[index].end = Some((self.server.now(), result));
    }

    /// Returns its index in the history.
    fn begin_hold(&self, resource: Resource, requested: Duration, until: Duration) -> usize {
        let holds = &mut self.history.borrow_mut().holds;
        holds.push(Hold {
            machine: self.machine,
            resource,
            requested,
            from: self.server.now(),
            until,
        });
        holds.len() - 1
    }
}

/// An actor that replies to each deposit once it is saved.
struct Vault {
    here: Here<Self>,
    balance: i64,
    instance: u64,
}

#[derive(Message, Serialize, Deserialize)]
#[rtype(result = "Result<Receipt, String>")]
struct Deposit;

impl Actor for Vault {
    type Context = Context<Self>;
}

impl Hosted for Vault {
    type Saved = i64;
    type Event = ();

    fn calls(calls: &mut Calls<Self>) {
        calls.on::<Deposit>("deposit");
    }

    fn begin(here: Here<Self>, saved: Option<i64>) -> Self {
        let instance = with_state(|it: &mut Shared| {
            it.instances += 1;
            it.instances
        });
        Self {
            here,
            balance: saved.unwrap_or(0),
            instance,
        }
    }

    fn save(&self) -> i64 {
        self.balance
    }
}

impl Handler<Deposit> for Vault {
    type Result = ResponseFuture<Result<Receipt, String>>;

    fn handle(&mut self, _: Deposit, _: &mut Context<Self>) -> Self::Result {
        self.balance += 1;
        let receipt = Receipt {
            balance: self.balance,
            epoch: self.here.epoch(),
            instance: self.instance,
        };
        let saved = self.here.save_and_wait();
        Box::pin(async move { saved.await.map(|()| receipt).map_err(|it| it.to_string()) })
    }
}
