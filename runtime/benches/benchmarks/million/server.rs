//! A server's process. It executes the commands on its input, and replies to each with a line.

use std::rc::Rc;
use std::time::{Duration, Instant};

use headcount::{Config, NodeBuilder, Presence as _, Tracking as _};
use tokio::task::{LocalSet, spawn_blocking};
use tokio::time::sleep;

use super::lock_probe::LockProbe;
use super::player::{GROUPS, Host, PLAYERS_PER_FOLLOWER, ROOM_SIZE, topic_of};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
const TIMEOUT: Duration = Duration::from_mins(10);

/// The final check sends a message to one player in this many.
const PLAYERS_PER_MESSAGE: u64 = 100;

#[tokio::main(flavor = "current_thread")]
pub(super) async fn run(players: u64, address: &str, seeds: &[String]) {
    let mut config = Config::default();
    address.clone_into(&mut config.listen);
    config.seeds = seeds.to_vec();
    let node = NodeBuilder::from(config).start().await.expect("a node");
    let probe = LockProbe::start(&node);
    node.ready().await.expect("it is ready");
    println!();
    let host = Host::new(node, players);
    LocalSet::new().run_until(serve(&host, &probe)).await;
}

async fn serve(host: &Rc<Host>, probe: &LockProbe) {
    let mut groups = Vec::new();
    while let Ok(Some(Ok(line))) = spawn_blocking(|| std::io::stdin().lines().next()).await {
        match line.split(' ').collect::<Vec<_>>()[..] {
            ["connect", group] => {
                let group = group.parse().expect("a number");
                groups.push(group);
                host.connect(group);
            }
            ["await-players"] => until(&line, async || host.has_connected()).await,
            ["start-chatting"] => host.is_chatting.set(true),
            ["longest-lock"] => print_millis(probe.take_longest()),
            ["status-lag"] => print_millis(host.status_lags.take_p99()),
            ["message-lag"] => print_millis(host.message_lags.take_p99()),
            ["leave"] => {
                host.is_leaving.set(true);
                host.node.clone().leave().await;
            }
            ["stop-sessions"] => {
                host.ends_sessions.set(false);
                until(&line, async || host.connecting.get() == 0).await;
            }
            ["check"] => check(host, &groups).await,
            _ => panic!("there is no command `{line}`"),
        }
        println!();
    }
    std::process::exit(0);
}

fn print_millis(time: Duration) {
    print!("{}", time.as_secs_f64() * 1e3);
}

/// Waits until every room, the roster and each list of friends has exactly its players. Then
/// exchanges messages with the other servers.
async fn check(host: &Host, groups: &[u64]) {
    let (presence, players) = (host.node.presence(), host.players);
    until("the counts are exact", async || {
        let mut counts = presence.presence_counts("").await.expect("the counts");
        let is_complete = counts.len() as u64 == players.div_ceil(ROOM_SIZE) + 1;
        counts.retain(|count| {
            let room = str::from_utf8(&count.topic).ok();
            let room = room.and_then(|it| it.strip_prefix("room:")?.parse::<u64>().ok());
            let expected = room.map_or(players.div_ceil(PLAYERS_PER_FOLLOWER), |room| {
                ROOM_SIZE.min(players - room * ROOM_SIZE)
            });
            (count.players as u64, count.sessions as u64) != (expected, expected)
        });
        is_complete && counts.is_empty() && host.missing_friends.get() == 0
    })
    .await;

    let recipients = (0..players).step_by(PLAYERS_PER_MESSAGE as usize);
    for player in recipients.clone() {
        assert_eq!(presence.publish(topic_of(player), "hello").await, Ok(1));
    }
    let own = recipients.filter(|it| groups.contains(&(it % GROUPS)));
    let expected = (own.count() * super::SERVERS) as u64;
    until("all messages arrive", async || {
        host.received.get() == expected
    })
    .await;
}

async fn until(goal: &str, is_reached: impl AsyncFn() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !is_reached().await {
        assert!(Instant::now() < deadline, "timed out: {goal}");
        sleep(POLL_INTERVAL).await;
    }
}
