//! A TCP server that sells items, keeps accounts in actors and runs a job under a lock, with four
//! bugs that can be planted.

use std::collections::BTreeMap;
use std::error::Error;
use std::time::Duration;

use actix::prelude::*;
use headcount::actors::{Calls, Here, Hosted};
use headcount::{HomeRequires, Node, Presence as _};
use headcount_simulations::net::{TcpListener, TcpStream};
use headcount_simulations::{
    Client, Exploration, Server, ServerResult, Simulation, reached, with_state,
};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::{sleep, timeout};

use crate::inspect::secs;

type Fallible<T> = Result<T, Box<dyn Error + Send + Sync>>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Bug {
    CheckThenSet,
    RetryDepositsTwice,
    IgnoredLostLock,
    ReplyBeforeSave,
}

#[derive(Default)]
struct Observations {
    bug: Option<Bug>,
    buyers: BTreeMap<u64, Vec<String>>,
    deposits: BTreeMap<String, u64>,
    /// How many times the job has begun.
    jobs: u64,
}

fn has(bug: Bug) -> bool {
    with_state(|it: &mut Observations| it.bug == Some(bug))
}

/// The numbers of its deposits, of one gold each.
struct Account(Here<Self>, Vec<u64>);

#[derive(Message, Serialize, Deserialize)]
#[rtype(result = "Result<u64, String>")]
struct Deposit(Option<u64>);

impl Actor for Account {
    type Context = Context<Self>;
}

impl Hosted for Account {
    type Saved = Vec<u64>;
    type Event = ();

    fn calls(calls: &mut Calls<Self>) {
        calls.on::<Deposit>("deposit");
    }

    fn begin(here: Here<Self>, saved: Option<Vec<u64>>) -> Self {
        Self(here, saved.unwrap_or_default())
    }

    fn save(&self) -> Vec<u64> {
        self.1.clone()
    }
}

impl Handler<Deposit> for Account {
    type Result = ResponseFuture<Result<u64, String>>;

    fn handle(&mut self, Deposit(number): Deposit, ctx: &mut Context<Self>) -> Self::Result {
        self.1
            .extend(number.filter(|it| !self.1.contains(it) || has(Bug::RetryDepositsTwice)));
        let gold = self.1.len() as u64;
        if has(Bug::ReplyBeforeSave) {
            // A reply would wait for a save of the handler itself.
            ctx.run_later(Duration::from_millis(10), |account, _| account.0.save());
            return Box::pin(async move { Ok(gold) });
        }
        let saved = self.0.save_and_wait();
        Box::pin(async move { saved.await.map(|()| gold).map_err(|it| it.to_string()) })
    }
}

async fn serve(server: Server) -> ServerResult {
    let node = server.node();
    node.ready().await?;
    let _hosting = node.actors::<Account>("account").host().await?;
    tokio::spawn(run_job(node.clone()));
    let listener = TcpListener::bind("0.0.0.0:4000").await?;
    loop {
        tokio::spawn(answer(node.clone(), listener.accept().await?.0));
    }
}

async fn answer(node: Node, mut stream: TcpStream) -> Fallible<()> {
    let mut request = String::new();
    stream.read_to_string(&mut request).await?;
    let presence = node.presence();
    let reply = match request.split(' ').collect::<Vec<_>>()[..] {
        [player, "buy", item] if has(Bug::CheckThenSet) => {
            let is_free = presence.get(item).await?.is_none();
            if is_free {
                presence.set(item, player).await?;
            }
            is_free.into()
        }
        [player, "buy", item] => presence.set_nx(item, player).await?.into(),
        [player, "deposit", number] => deposit(&node, player, Some(number.parse()?)).await?,
        _ => return Err("an unknown request".into()),
    };
    Ok(stream.write_u64(reply).await?)
}

async fn deposit(node: &Node, player: &str, number: Option<u64>) -> Fallible<u64> {
    let account = node.actors::<Account>("account").create(player).await?;
    Ok(account.ask(Deposit(number)).await??)
}

async fn run_job(node: Node) {
    loop {
        if let Ok(lock) = node.lock("job").await {
            let mut number = None;
            while lock.is_held() || has(Bug::IgnoredLostLock) {
                with_state(|it: &mut Observations| {
                    it.jobs += u64::from(number.is_none());
                    assert!(
                        *number.get_or_insert(it.jobs) == it.jobs,
                        "the job runs on two servers"
                    );
                });
                sleep(secs(1) / 5).await;
            }
        }
        sleep(secs(1)).await;
    }
}

async fn request(client: &Client, command: &str, argument: u64) -> Fallible<u64> {
    sleep(Duration::from_millis(rand::random_range(50..400))).await;
    let exchange = async {
        let mut stream = TcpStream::connect(client.any_server(4000)).await?;
        stream
            .write_all(format!("{} {command} {argument}", client.name()).as_bytes())
            .await?;
        stream.shutdown().await?;
        stream.read_u64().await
    };
    Ok(timeout(secs(2), exchange).await??)
}

async fn shop(client: Client) -> ServerResult {
    let (name, opened_at) = (client.name(), std::time::Instant::now());
    for number in (1..).take_while(|_| client.is_running()) {
        let item = opened_at.elapsed().as_secs() / 3;
        if let Ok(1) = request(&client, "buy", item).await {
            tracing::info!("bought item {item}");
            with_state(|it: &mut Observations| {
                it.buyers.entry(item).or_default().push(name.into());
            });
        }
        let mut outcome = request(&client, "deposit", number).await;
        while let Err(error) = outcome {
            tracing::info!("retrying deposit {number}: {error}");
            reached("a retry");
            outcome = request(&client, "deposit", number).await;
        }
        reached("a deposit");
        let gold = outcome.unwrap();
        assert!(gold <= number, "a deposit has counted twice");
        assert!(gold >= number, "a confirmed deposit is lost");
        with_state(|it: &mut Observations| it.deposits.insert(name.into(), number));
    }
    Ok(())
}

pub(super) fn exploration(bug: Option<Bug>, home_requires: HomeRequires) -> Exploration {
    let simulation = Simulation::new(0)
        .tick(Duration::from_millis(20))
        .configure(|config| {
            config.home_requires = home_requires;
            config.set_cluster_size(3);
            config.data_dir = Some("data".into());
        });
    let server = move |server| {
        with_state(|it: &mut Observations| it.bug = bug);
        serve(server)
    };
    simulation
        .node(server)
        .clients(3, shop)
        .explore()
        .always("an item is sold once", |_| {
            with_state(|it: &mut Observations| {
                for (item, buyers) in &it.buyers {
                    assert!(buyers.len() == 1, "{buyers:?} have bought item {item}");
                }
            });
        })
        .at_end("the accounts have all deposits", |world| {
            let name = world.running()[0].to_owned();
            for (player, count) in with_state(|it: &mut Observations| it.deposits.clone()) {
                let node = world.node(&name);
                let gold = world.on(&name, async move |_| deposit(&node, &player, None).await);
                assert_eq!(gold.unwrap(), count, "a confirmed deposit is lost");
            }
        })
        .sometimes("a deposit")
        .sometimes("a retry")
}
