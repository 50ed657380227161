//! The longest waits on one node, while it does the work for another's players.

use std::error::Error;
use std::time::{Duration, Instant};

use headcount::{Node, Presence as _, Roster};
use tokio::time::sleep;

const WINDOW: Duration = Duration::from_secs(5);
const AFTER: Duration = Duration::from_secs(1);
const PHASE: Duration = Duration::from_secs(4);
const PROBE_INTERVAL: Duration = Duration::from_millis(1);

type Outcome<T = ()> = Result<T, Box<dyn Error>>;

pub(super) async fn run(players: usize) -> Outcome {
    let survivor = start("survivor", Vec::new()).await?;
    let lost = start("lost", vec![survivor.me().addr.to_string()]).await?;
    let mut guards = Vec::with_capacity(players);
    let crowded = online(&lost);
    for player in 0..players {
        guards.push(crowded.track(format!("player-{player}"), &7).await?);
        if player % 1_000 == 0 {
            sleep(10 * PROBE_INTERVAL).await;
        }
    }
    let online = online(&survivor);
    while online.count().await? < players {
        sleep(PROBE_INTERVAL).await;
    }

    // A seat needs the node's thread, and a read only its state lock.
    let (table, presence) = (survivor.roster::<()>("table"), survivor.presence());
    let seat = async || table.try_track("ann", &(), 1).await.map(drop);
    let read = async || presence.get("probe").await.map(drop);
    println!("{players} players; the longest call:");
    measure("a seat, without a handler", &seat, sleep(PHASE)).await?;
    let opening = async { tokio::join!(online.offline(AFTER), sleep(PHASE)).0 };
    let mut events = measure("a seat, while a handler starts", &seat, opening).await??;
    lost.kill();
    let reporting = async {
        for _ in 0..players {
            events
                .recv()
                .await
                .ok_or("the node has stopped")?
                .ack()
                .await?;
            tokio::task::yield_now().await;
        }
        Outcome::Ok(())
    };
    measure("a read, until all are reported", &read, reporting).await?
}

async fn start(name: &str, seeds: Vec<String>) -> Outcome<Node> {
    let builder = Node::builder(name).listen("127.0.0.1:0").seeds(seeds);
    let node = builder.start().await?;
    node.ready().await?;
    Ok(node)
}

fn online(node: &Node) -> Roster<u32> {
    node.roster("online")
        .reconnect_window(WINDOW)
        .report_offline()
}

/// Prints the duration of the longest call during some work.
async fn measure<T>(
    title: &str,
    call: impl AsyncFn() -> Result<(), headcount::Error>,
    work: impl Future<Output = T>,
) -> Outcome<T> {
    let (started_at, mut longest) = (Instant::now(), Duration::ZERO);
    let probe = async {
        loop {
            let called_at = Instant::now();
            call().await?;
            longest = longest.max(called_at.elapsed());
            sleep(PROBE_INTERVAL).await;
        }
    };
    let result = tokio::select! {
        result = work => Ok(result),
        failure = probe => failure,
    };
    println!(
        "{title:<32} {longest:>8.1?} in {:.1?}",
        started_at.elapsed()
    );
    result
}
