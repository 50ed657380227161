//! A trade between two actors that neither creates nor destroys gold, whatever crashes.
//!
//! The buyer puts the price aside and saves that, before it sends its request. The seller
//! decides once for each trade, and saves that before it replies. Until the buyer has the reply, its
//! alarm asks again. An exploration runs this under random faults, and then counts gold and swords.
//! With `--with-a-bug`, the actors continue without a save. That run is expected to fail.

use std::collections::BTreeMap;
use std::time::Duration;

use actix::prelude::*;
use headcount::actors::{ActorError, Calls, Here, Hosted};
use headcount_simulations::{Server, ServerResult, Simulation, World, reached, seeds};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

const PLAYERS: [&str; 4] = ["ann", "bob", "cat", "dan"];
const GOLD: u64 = 1000;
const SWORDS: u64 = 2;
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const STORM: Duration = Duration::from_secs(20);

struct Player {
    here: Here<Self>,
    state: State,
}

#[derive(Clone, Serialize, Deserialize)]
struct State {
    gold: u64,
    swords: u64,
    /// How many trades this player has begun.
    trades: u64,
    /// The trade whose price has been put aside.
    open: Option<Buy>,
    /// By buyer, the number of the last trade, and whether it was a sale.
    decisions: BTreeMap<String, (u64, bool)>,
}

/// Begins a trade, unless one is open or the gold does not suffice.
#[derive(Clone, Message, Serialize, Deserialize)]
#[rtype(result = "bool")]
struct Buy {
    seller: String,
    price: u64,
}

/// Returns whether a sword was sold, or `None` if the buyer must ask again.
#[derive(Message, Serialize, Deserialize)]
#[rtype(result = "Option<bool>")]
struct Sell {
    buyer: String,
    number: u64,
    price: u64,
}

#[derive(Message, Serialize, Deserialize)]
#[rtype(result = "State")]
struct Inspect;

impl Actor for Player {
    type Context = Context<Self>;
}

impl Hosted for Player {
    type Saved = State;
    type Event = ();

    fn calls(calls: &mut Calls<Self>) {
        calls
            .on::<Buy>("buy")
            .on::<Sell>("sell")
            .on::<Inspect>("inspect");
    }

    fn begin(here: Here<Self>, saved: Option<State>) -> Self {
        let state = saved.unwrap_or(State {
            gold: GOLD,
            swords: SWORDS,
            trades: 0,
            open: None,
            decisions: BTreeMap::new(),
        });
        Self { here, state }
    }

    fn save(&self) -> State {
        self.state.clone()
    }

    fn alarm(&mut self, ctx: &mut Context<Self>) {
        self.ask_seller(ctx);
    }
}

impl Handler<Buy> for Player {
    type Result = bool;

    fn handle(&mut self, buy: Buy, ctx: &mut Context<Self>) -> bool {
        if self.state.open.is_some() || self.state.gold < buy.price {
            return false;
        }
        self.state.gold -= buy.price;
        self.state.trades += 1;
        self.state.open = Some(buy);
        self.ask_seller(ctx);
        true
    }
}

impl Handler<Sell> for Player {
    type Result = ResponseFuture<Option<bool>>;

    fn handle(
        &mut self,
        Sell {
            buyer,
            number,
            price,
        }: Sell,
        _: &mut Context<Self>,
    ) -> Self::Result {
        let (last, is_sold) = self.state.decisions.entry(buyer).or_default();
        if number > *last {
            (*last, *is_sold) = (number, self.state.swords > 0);
            if *is_sold {
                self.state.swords -= 1;
                self.state.gold += price;
            }
        }
        let decision = (number == *last).then_some(*is_sold);
        // A repeated request waits too, because the first one's save may have failed.
        let saved = self.save_and_wait();
        Box::pin(async move { saved.await.ok().and(decision) })
    }
}

impl Handler<Inspect> for Player {
    type Result = MessageResult<Inspect>;

    fn handle(&mut self, _: Inspect, _: &mut Context<Self>) -> Self::Result {
        MessageResult(self.state.clone())
    }
}

impl Player {
    fn ask_seller(&self, ctx: &mut Context<Self>) {
        let Some(Buy { seller, price }) = self.state.open.clone() else {
            return;
        };
        self.here.set_alarm(RETRY_INTERVAL);
        let (buyer, number) = (self.here.id().to_owned(), self.state.trades);
        let seller = self.here.actors::<Self>("player").get(seller);
        let saved = self.save_and_wait();
        let decision = async move {
            saved.await.ok()?;
            seller
                .ask(Sell {
                    buyer,
                    number,
                    price,
                })
                .await
                .ok()?
        };
        // Not `ctx.wait`: the seller may be buying from this player at the same moment.
        ctx.spawn(decision.into_actor(self).map(move |decision, player, _| {
            if let Some(is_sold) = decision {
                player.settle(number, is_sold);
            }
        }));
    }

    fn settle(&mut self, number: u64, is_sold: bool) {
        let Some(Buy { price, .. }) = self.state.open.take_if(|_| number == self.state.trades)
        else {
            return;
        };
        if is_sold {
            reached("a sale");
            self.state.swords += 1;
        } else {
            reached("a refund");
            self.state.gold += price;
        }
        // If a crash undoes this, the alarm asks again and gets the same decision.
        self.here.cancel_alarm();
        self.here.save();
    }

    fn save_and_wait(&self) -> impl Future<Output = Result<(), ActorError>> + use<> {
        let has_bug = self.here.data::<bool>() == Some(&true);
        let saved = (!has_bug).then(|| self.here.save_and_wait());
        async move {
            match saved {
                Some(saved) => saved.await,
                None => Ok(()),
            }
        }
    }
}

/// Hosts players, and makes them trade for as long as the faults last.
async fn serve(server: Server, has_bug: bool) -> ServerResult {
    let players = server.node().actors::<Player>("player");
    let _hosting = players.host_with(has_bug).await?;
    for turn in (0..).take_while(|_| server.now() < STORM) {
        let [buyer, seller] = [turn, turn + 1 + turn / 4 % 3].map(|it| PLAYERS[it % PLAYERS.len()]);
        let buy = Buy {
            seller: seller.to_owned(),
            price: 1 + turn as u64 % 9,
        };
        if let (Ok(buyer), Ok(_)) = (players.create(buyer).await, players.create(seller).await) {
            drop(buyer.ask(buy).await);
        }
        sleep(Duration::from_millis(150)).await;
    }
    std::future::pending().await
}

fn count_everything(world: &mut World) {
    world.run_for(3 * RETRY_INTERVAL);
    let server = world.running()[0].to_owned();
    let players = world.node(&server).actors::<Player>("player");
    let totals = world.on(&server, async move |_| {
        let mut totals = [0, 0];
        for name in PLAYERS {
            let state = players.get(name).ask(Inspect).await.expect("a reply");
            assert!(state.open.is_none(), "a trade of {name} has not ended");
            totals = [totals[0] + state.gold, totals[1] + state.swords];
        }
        totals
    });
    assert_eq!(
        totals,
        [GOLD, SWORDS].map(|it| it * PLAYERS.len() as u64),
        "the gold and the swords"
    );
}

fn main() {
    let has_bug = std::env::args().any(|argument| argument == "--with-a-bug");
    let simulation = Simulation::new(0)
        .nodes(3)
        .tick(Duration::from_millis(20))
        .configure(|config| {
            config.set_cluster_size(3);
            config.data_dir = Some("data".into());
        });
    simulation
        .node(move |server| serve(server, has_bug))
        .explore()
        .duration(STORM)
        .at_end("gold and swords are conserved", count_everything)
        .sometimes("a sale")
        .sometimes("a refund")
        .run(seeds(0..20));
    println!("no trade has created or destroyed gold or a sword");
}
