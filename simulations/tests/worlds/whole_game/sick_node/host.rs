//! A game server, which runs its players' calls and records them.
//!
//! Players reach every server within a tick, so all delays are the cluster's.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::rc::Rc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::LocalBoxFuture;
use headcount::{Asked, Leaderboard, Node, Rooms};
use headcount_simulations::{Server, ServerResult, with_state};
use tokio::sync::{mpsc, oneshot};

use super::bounds::{Call, Needs};
use super::messages::Listener;
use super::players::Login;
use super::report::Report;
use crate::redis_clients::connection::Connection;

/// What the players of one run have seen.
#[derive(Default)]
pub(super) struct Ledger {
    pub(super) mailboxes: BTreeMap<usize, mpsc::UnboundedSender<Job>>,
    /// The time of the first round, from which all other times count.
    pub(super) epoch: Duration,
    pub(super) report: Report,
    pub(super) listeners: BTreeMap<String, Listener>,
    pub(super) logins: BTreeMap<String, Vec<Login>>,
    pub(super) confirmed_saves: Vec<usize>,
    pub(super) hosts: BTreeMap<usize, Rc<Host>>,
}

type Job = Box<dyn FnOnce(Rc<Host>) -> LocalBoxFuture<'static, ()>>;

pub(super) fn ledger<T>(access: impl FnOnce(&mut Ledger) -> T) -> T {
    with_state(access)
}

pub(super) struct Host {
    server: Server,
    pub(super) index: usize,
    pub(super) node: Node,
    pub(super) rooms: Rooms,
    pub(super) wins: Leaderboard,
}

pub(super) async fn serve(server: Server) -> ServerResult {
    let node = server.node().clone();
    node.ready().await?;
    let _serving = node
        .requests()
        .serve("ping", |_: Asked<()>| async {})
        .await?;
    let host = Rc::new(Host {
        index: server.name()[1..].parse()?,
        rooms: node.rooms("/").await?,
        wins: node.leaderboard("wins").await?,
        node,
        server,
    });
    let (mailbox, mut jobs) = mpsc::unbounded_channel();
    ledger(|it| {
        it.mailboxes.insert(host.index, mailbox);
        it.hosts.insert(host.index, Rc::clone(&host));
    });
    while let Some(job) = jobs.recv().await {
        tokio::task::spawn_local(job(Rc::clone(&host)));
    }
    Ok(())
}

/// Starts a task on a node.
pub(super) fn spawn_on<T>(node: usize, task: impl AsyncFnOnce(&Host) -> T + 'static) {
    let job: Job = Box::new(|host| async move { drop(task(&host).await) }.boxed_local());
    ledger(|it| drop(it.mailboxes[&node].send(job)));
}

/// Runs a step on another node.
pub(super) async fn on<T: 'static>(
    node: usize,
    step: impl AsyncFnOnce(&Host) -> Option<T> + 'static,
) -> Option<T> {
    let (sender, outcome) = oneshot::channel();
    spawn_on(node, async |host| sender.send(step(host).await));
    outcome.await.ok()?
}

impl Host {
    pub(super) fn of(node: usize) -> Rc<Self> {
        ledger(|it| Rc::clone(&it.hosts[&node]))
    }

    pub(super) fn now(&self) -> Duration {
        self.server.now().saturating_sub(ledger(|it| it.epoch))
    }

    pub(super) fn redis(&self) -> Connection {
        Connection::to(&self.node)
    }

    /// Makes a call, and records its delay and its error for the verdict.
    pub(super) async fn call<T, E: Display>(
        &self,
        name: &'static str,
        needs: Needs,
        call: impl Future<Output = Result<T, E>>,
    ) -> Option<T> {
        let number = self.begin_call(name, needs);
        let outcome = call.await;
        self.end_call(number, outcome.as_ref().err().map(ToString::to_string));
        outcome.ok()
    }

    fn begin_call(&self, name: &'static str, needs: Needs) -> usize {
        let call = Call {
            name,
            needs,
            node: self.index,
            began: self.now(),
            ended: None,
            error: None,
        };
        ledger(|it| {
            it.report.calls.push(call);
            it.report.calls.len() - 1
        })
    }

    fn end_call(&self, number: usize, error: Option<String>) {
        let now = self.now();
        ledger(|it| {
            it.report.calls[number].ended = Some(now);
            it.report.calls[number].error = error;
        });
    }

    /// Records a violation unless the condition holds. The run continues, so that it finds them all.
    pub(super) fn check(&self, holds: bool, violation: &str, subject: &str) {
        if !holds {
            let (now, detail) = (self.now(), format!("{subject} on n{}", self.index));
            ledger(|it| it.report.add_violation(violation, now, detail));
        }
    }
}
