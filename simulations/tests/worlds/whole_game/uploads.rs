//! Uploads fill the memory, and only the alarm of a sleeping janitor deletes them.

use std::time::Duration;

use actix::prelude::*;
use futures::FutureExt as _;
use headcount::actors::{ActorError, Actors, Calls, Here, Hosted};
use headcount::{Error, Node, Presence as _};
use headcount_simulations::Client;

use super::connection::{call, pause};
use super::ledger::count;
use super::setup::{SMALL_MEMORY_BYTES, Setup};

const UPLOADS: &str = "uploads";
const UPLOAD_BYTES: usize = SMALL_MEMORY_BYTES / 16;
const CLEANING_INTERVAL: Duration = Duration::from_secs(12);

pub(super) struct Janitor(Here<Self>);

pub(super) fn janitors(node: &Node) -> Actors<Janitor> {
    node.actors("janitor")
}

impl Actor for Janitor {
    type Context = Context<Self>;
}

impl Hosted for Janitor {
    type Saved = ();
    type Event = ();

    const IDLE_TIMEOUT: Option<Duration> = Some(Duration::from_secs(1));

    fn calls(_: &mut Calls<Self>) {}

    fn begin(here: Here<Self>, saved: Option<()>) -> Self {
        if saved.is_none() {
            here.set_alarm(CLEANING_INTERVAL);
        }
        Self(here)
    }

    fn save(&self) {}

    fn alarm(&mut self, _: &mut Context<Self>) {
        let outcome = self.0.presence().del(UPLOADS).now_or_never();
        tracing::info!("deletes the uploads: {outcome:?}");
        self.0.set_alarm(CLEANING_INTERVAL);
    }
}

pub(super) async fn play(client: &Client, setup: Setup) {
    if !setup.has_small_memory {
        return;
    }
    let hire = async |node| janitors(&node).create("janitor").await.map(drop);
    while call(client, hire).await.is_err() {}
    for _ in 0..2 {
        pause(4000..14_000).await;
        if client.is_running()
            && let Err(error) = call(client, fill_memory).await
        {
            error.check("uploads");
        }
    }
}

async fn fill_memory(node: Node) -> Result<(), ActorError> {
    for number in 0..=SMALL_MEMORY_BYTES / UPLOAD_BYTES {
        match node
            .presence()
            .hset(UPLOADS, number, "x".repeat(UPLOAD_BYTES))
            .await
        {
            Err(Error::OutOfMemory { .. }) => {
                tracing::info!("the memory is full");
                count("full memories");
                return Ok(());
            }
            outcome => _ = outcome?,
        }
    }
    panic!("the uploads have exceeded `max_memory_bytes`");
}
