//! What the players of the two healthy servers do, and how long it takes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use headcount::AnyNode;
use headcount::channel::Received;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::{interval, timeout};

/// Each kind of call starts this often, whether or not the previous one has ended.
const CALL_INTERVAL: Duration = Duration::from_millis(20);

/// A call that takes longer has failed.
const CALL_TIMEOUT: Duration = Duration::from_secs(12);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Call {
    /// Enters the roster of online players, and subscribes to a channel of the player's own.
    Login,
    /// Enters an exclusive roster.
    ExclusiveLogin,
    /// One player on each server sits down at a new table.
    Seats,
    /// A message is published on one server, and received on the other.
    Chat,
}

impl Call {
    pub(super) fn label(self) -> &'static str {
        match self {
            Self::Login => "login",
            Self::ExclusiveLogin => "exclusive login",
            Self::Seats => "two seats",
            Self::Chat => "chat",
        }
    }
}

/// Calls in progress. Each returns its latency, unless it fails.
pub(super) type Samples = JoinSet<(Call, Option<Duration>)>;

pub(super) struct Callers {
    pub(super) nodes: [AnyNode; 2],
    next_number: AtomicUsize,
    unreceived: Arc<Mutex<BTreeMap<usize, oneshot::Sender<()>>>>,
}

impl Callers {
    pub(super) async fn new(nodes: [AnyNode; 2]) -> Arc<Self> {
        let chat = nodes[1].channel::<usize>("chat").subscribe().await;
        let mut chat = chat.expect("a subscription");
        let callers = Self {
            nodes,
            next_number: AtomicUsize::new(0),
            unreceived: Arc::default(),
        };
        let unreceived = Arc::clone(&callers.unreceived);
        tokio::spawn(async move {
            while let Some(received) = chat.recv().await {
                if let Received::Message(number) = received
                    && let Some(caller) = unreceived.lock().remove(&number)
                {
                    let _ = caller.send(());
                }
            }
        });
        Arc::new(callers)
    }

    /// Starts calls for this long, and does not wait for their ends.
    pub(super) async fn call_for(self: &Arc<Self>, duration: Duration, samples: &mut Samples) {
        let calls = [Call::Login, Call::Seats, Call::Chat, Call::ExclusiveLogin];
        let mut ticks = interval(CALL_INTERVAL);
        for _ in 0..duration.as_millis() / CALL_INTERVAL.as_millis() {
            ticks.tick().await;
            let number = self.next_number.fetch_add(1, Ordering::Relaxed);
            for call in calls {
                let callers = Arc::clone(self);
                let began = Instant::now();
                samples.spawn(async move {
                    let outcome = timeout(CALL_TIMEOUT, Box::pin(callers.call(call, number))).await;
                    (call, outcome.ok().flatten().map(|()| began.elapsed()))
                });
            }
        }
    }

    async fn call(&self, call: Call, number: usize) -> Option<()> {
        let node = &self.nodes[number % 2];
        let player = format!("player:{number}");
        match call {
            Call::Login => {
                let _session = node.roster("online").track(&player, &()).await.ok()?;
                node.channel::<()>(player).subscribe().await.ok().map(drop)
            }
            Call::ExclusiveLogin => {
                let accounts = node.roster("accounts").exclusive();
                accounts.track(player, &()).await.ok().map(drop)
            }
            Call::Seats => {
                let [here, there] =
                    (self.nodes.each_ref()).map(|it| it.roster(format!("table:{number}")));
                let (ann, bob) = tokio::join!(
                    here.try_track("ann", &(), 6),
                    there.try_track("bob", &(), 6)
                );
                ann.ok()?.and(bob.ok()?).map(drop)
            }
            Call::Chat => {
                let (sender, received) = oneshot::channel();
                self.unreceived.lock().insert(number, sender);
                self.nodes[0].channel("chat").publish(&number).await.ok()?;
                received.await.ok()
            }
        }
    }
}
