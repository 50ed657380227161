//! The game server: it hosts the actors, runs dedicated matches, and executes the players' requests.

use std::pin::pin;

use futures::FutureExt as _;
use futures::future::{LocalBoxFuture, OptionFuture};
use headcount::actors::ActorError;
use headcount::{Error, Node};
use headcount_simulations::net::TcpListener;
use headcount_simulations::{Server, ServerResult};
use tokio::io::AsyncWriteExt as _;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::ledger::ledger;
use super::scoreboards::{NewSheet, OldSheet, scoreboards};
use super::setup::{Scenario, Setup};
use super::{guilds, matches, uploads};
use crate::inspect::secs;

pub(super) const PORT: u16 = 4000;

/// A request is the code of its handler, so that each feature is in one file.
pub(super) type Request = Box<dyn FnOnce(Node) -> LocalBoxFuture<'static, ()>>;

pub(super) async fn serve(server: Server, setup: Setup) -> ServerResult {
    let node = server.node();
    node.ready().await?;
    let backups = setup.backup_nodes();
    let is_upgraded = setup.scenario == Scenario::NewVersion && server.start() > 1;
    let _guilds = if is_upgraded {
        guilds::guilds::<1>(node)
            .backup_nodes(backups)
            .host()
            .await?
    } else {
        guilds::guilds::<0>(node)
            .backup_nodes(backups)
            .host()
            .await?
    };
    let _scoreboards = if is_upgraded {
        scoreboards::<NewSheet>(node)
            .backup_nodes(backups)
            .host()
            .await?
    } else {
        scoreboards::<OldSheet>(node)
            .backup_nodes(backups)
            .host()
            .await?
    };
    if setup.scenario == Scenario::LateServer {
        guilds::create_all(node).await;
    }
    let _battles = matches::battles(node).backup_nodes(backups).host().await?;
    let _janitors = if setup.has_small_memory {
        Some(uploads::janitors(node).backup_nodes(backups).host().await?)
    } else {
        None
    };
    let mut dedicated = loop {
        match matches::offer(&server) {
            Err(ActorError::Node(Error::OutOfMemory { .. } | Error::DiskFull { .. })) => {
                sleep(secs(1)).await;
            }
            outcome => break outcome?,
        }
    };

    let listener = TcpListener::bind(("0.0.0.0", PORT)).await?;
    let (sender, mut requests) = mpsc::unbounded_channel::<Request>();
    let process = ledger(|it| {
        it.processes.push((server.name().to_owned(), sender));
        it.processes.len() - 1
    });
    let mut tasks = JoinSet::new();
    let mut sickness = pin!(OptionFuture::from(
        setup.sickness.map(|it| it.check(&server).fuse())
    ));
    loop {
        tokio::select! {
            accepted = listener.accept() => drop(accepted?.0.write_u64(process as u64).await),
            Some(request) = requests.recv() => drop(tasks.spawn_local(request(node.clone()))),
            Some(assignment) = dedicated.recv() => drop(tasks.spawn_local(matches::run_raid(assignment))),
            Some(outcome) = &mut sickness => outcome?,
            Some(outcome) = tasks.join_next() => outcome?,
        }
    }
}
