//! One server's process. The application runs on the main thread, and executes the benchmark's commands.

mod headcount_store;
mod players;
mod report;
mod store;
mod valkey_store;

use std::sync::Arc;

use serde_json::{Value, json};
use tokio::sync::mpsc;

use self::headcount_store::HeadcountStore;
use self::players::Server;
use self::store::{Result, Store};
use self::valkey_store::ValkeyStore;
use super::protocol::{Command, Settings, StoreKind};

pub(super) fn run(settings: &str) -> Result<()> {
    let settings: Settings = serde_json::from_str(settings)?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    runtime.block_on(async {
        match settings.store {
            StoreKind::Valkey => serve(ValkeyStore::open(&settings).await?, settings).await,
            StoreKind::Cluster | StoreKind::Backend => {
                serve(HeadcountStore::open().await?, settings).await
            }
        }
    })
}

async fn serve<S: Store>(store: S, settings: Settings) -> Result<()> {
    let (sender, mut lines) = mpsc::unbounded_channel();
    std::thread::spawn(move || {
        std::io::stdin()
            .lines()
            .try_for_each(|line| sender.send(line))
    });
    let server = Arc::new(Server::new(store, settings));
    println!("{}", Value::Null);
    while let Some(line) = lines.recv().await {
        let executing = execute(Arc::clone(&server), serde_json::from_str(&line?)?);
        println!("{}", tokio::spawn(executing).await??);
    }
    Ok(())
}

async fn execute<S: Store>(server: Arc<Server<S>>, command: Command) -> Result<Value> {
    match command {
        Command::Fill { concurrency } => server.fill(concurrency).await?,
        Command::Step(operation) => server.run(operation, report::now()).await,
        Command::Play {
            weights,
            rate,
            seconds,
        } => server.play(&weights, rate, seconds).await,
        Command::Saturate {
            weights,
            concurrency,
            seconds,
        } => server.saturate(&weights, concurrency, seconds).await,
        Command::Progress => return Ok(json!(report::with(|it| it.notices))),
        Command::Online => {
            let rooms = server.store.list_rooms("room:0:").await?;
            return Ok(serde_json::from_str::<Value>(&rooms)?["online"].take());
        }
        Command::Report => return Ok(json!(report::with(std::mem::take))),
    }
    Ok(Value::Null)
}
