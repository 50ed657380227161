//! Actor host: a task on the node's thread that reconciles the local actors of one kind with their claims.
//!
//! The task only decides which ids to reconcile: those whose claim changed, those whose actor exited, or all of them
//! after a lease has ended. An id is retried if reconciling it failed or had an unknown outcome.
//!
//! - `dispatch`: dispatches incoming calls; `placement`: reconciles one actor

mod dispatch;
mod placement;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use futures::{FutureExt as _, StreamExt as _};
use headcount_presence::{Error, Watch, WatchEvent};
use tokio::sync::{Mutex, mpsc};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};
use tokio_util::sync::CancellationToken;

use self::dispatch::Creation;
use super::cell::{Cells, Wish};
use super::context::Data;
use super::kind::Kind;
use super::{ActorError, Hosted};
use crate::game::lease::renewal::Term;
use crate::rpc::{ServeError, Serving};

/// The maximum number of claims that a host changes concurrently.
const BATCH: usize = 500;

const TICK: Duration = Duration::from_millis(50);

/// How long a moving actor has to send its outstanding replies, and then again to finish any `ctx.wait`.
const FINISH: Duration = Duration::from_secs(1);

/// How long a new host waits for the data files of absent nodes.
const COLD_START: Duration = Duration::from_mins(1);

/// Capacity of the queue of claim changes. If it overflows, the host rereads all claims.
const CHANGES: usize = 1 << 17;

struct Host<A: Hosted> {
    kind: Arc<Kind>,
    cells: Arc<Cells<A>>,
    data: Data,
    stop: CancellationToken,
    exits: mpsc::UnboundedSender<Arc<str>>,
    /// The terms named by claims whose lease existed when last checked.
    terms: RefCell<BTreeSet<Box<str>>>,
    /// The claims found at startup. They are not taken over while an absent node's data file may hold newer snapshots.
    inherited: RefCell<BTreeSet<Bytes>>,
    in_minority_at: Cell<Option<Instant>>,
}

/// The ids to reconcile, each with the time since which it has been pending.
type Unsettled = BTreeMap<Arc<str>, Instant>;

/// The event sources that wake a host.
struct Inputs {
    claims: Watch,
    creations: mpsc::Receiver<Creation>,
    exits: mpsc::UnboundedReceiver<Arc<str>>,
}

/// Starts hosting a kind. When `stop` is cancelled, the host hands over its actors.
pub(super) async fn host<A: Hosted>(kind: Arc<Kind>, data: Data, stop: CancellationToken) -> Result<(), ActorError> {
    let (site, cells) = (Arc::clone(&kind.site), Cells::<A>::of(&kind));
    let (create, creations) = mpsc::channel(site.exchange.limits().max_handled_requests.max(1));
    let claims = site.presence.watch_prefix_with_queue(kind.key("actor", "").as_bytes(), CHANGES)?;
    let serving =
        site.exchange.serve(&kind.served, dispatch::receiver(Arc::clone(&kind), Arc::clone(&cells), create)).await;
    let serving = serving.map_err(|error| match error {
        ServeError::AlreadyServed { .. } => ActorError::invalid(format!("this node already hosts {:?}", kind.name)),
        ServeError::NameTooLong { .. } => ActorError::invalid(error),
        ServeError::Closed => Error::Closed.into(),
    })?;
    let (hosting, turn) = (site.hosts.token(), site.part(&kind.name, || Mutex::new(())));
    site.threads.of_node.spawn(async move || {
        // An earlier host of this kind may still be handing over its actors.
        let _turn = turn.lock().await;
        let (exit, exits) = mpsc::unbounded_channel();
        let (terms, inherited, in_minority_at) = Default::default();
        let host = Host { kind, cells, data, stop, exits: exit, terms, inherited, in_minority_at };
        tokio::select! {
            biased;
            () = host.dismiss_at_stop(serving) => {}
            () = host.run(Inputs { claims, creations, exits }) => {}
        }
        drop(hosting);
    });
    Ok(())
}

impl<A: Hosted> Host<A> {
    async fn dismiss_at_stop(&self, serving: Serving) {
        self.stop.cancelled().await;
        drop(serving);
        for wish in [Wish::Finish, Wish::Move, Wish::Vanish] {
            self.cells.by_id.read().values().for_each(|cell| cell.wish(wish));
            sleep(FINISH).await;
        }
        std::future::pending::<()>().await;
    }

    async fn run(&self, Inputs { mut claims, mut creations, mut exits }: Inputs) {
        let (mut now, mut later, mut asked) = (Unsettled::new(), Unsettled::new(), Vec::new());
        let (mut term, mut ticks) = (None, interval(TICK));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let began = Instant::now();
        if self.lacks_files() {
            self.inherited.replace(claims.current().into_iter().flatten().filter_map(|claim| claim.new).collect());
        }
        while !(self.stop.is_cancelled() && self.cells.by_id.read().is_empty() && now.is_empty() && later.is_empty()) {
            tokio::select! {
                biased;
                _ = ticks.tick() => {
                    now.append(&mut later);
                    self.in_minority_at.update(|at| self.is_in_minority().then(Instant::now).or(at));
                    let has_waited = began.elapsed() > COLD_START || !self.lacks_files();
                    if self.have_terms_changed(&mut term) || has_waited && !self.inherited.take().is_empty() {
                        self.note(None, &mut claims, &mut now);
                    }
                }
                1.. = creations.recv_many(&mut asked, BATCH) => {}
                Some(id) = exits.recv() => drop(now.insert(id, Instant::now())),
                Some(event) = claims.next() => self.note(Some(event), &mut claims, &mut now),
                () = tokio::task::yield_now(), if !now.is_empty() => {}
            }
            // Finish creations first. Concurrent reconciliation would mistake a new claim for one without an actor.
            join_all(asked.drain(..).map(|creation| self.create(creation))).await;
            now.extend(std::iter::from_fn(|| exits.try_recv().ok()).map(|id| (id, Instant::now())));
            while let Some(Some(event)) = claims.next().now_or_never() {
                self.note(Some(event), &mut claims, &mut now);
            }
            let batch = std::iter::from_fn(|| now.pop_first()).take(BATCH);
            let settle = async |(id, since): (Arc<str>, Instant)| {
                (self.settle(&id, since).await != Ok(true)).then_some((id, since))
            };
            later.extend(join_all(batch.map(settle)).await.into_iter().flatten());
        }
    }

    fn lacks_files(&self) -> bool {
        self.kind.site.presence.shared().read(|state, _| state.lacks_files())
    }

    /// Whether this node has a new term, or another node's term has ended.
    fn have_terms_changed(&self, own: &mut Option<Arc<Term>>) -> bool {
        let before = std::mem::replace(own, self.kind.site.term());
        let is_new = own.as_ref().is_some_and(|own| before.is_none_or(|before| before.name != own.name));
        self.terms.borrow_mut().extract_if(.., |term| !self.kind.site.sees_lease(term)).count() > 0 || is_new
    }

    /// Marks the id of a changed claim for reconciliation. Without a specific change, marks all ids.
    fn note(&self, event: Option<WatchEvent>, claims: &mut Watch, ids: &mut Unsettled) {
        let mut note = |id: Arc<str>| _ = ids.entry(id).or_insert_with(Instant::now);
        let changes = if let Some(WatchEvent::Change(change)) = event {
            vec![change]
        } else {
            self.cells.by_id.read().keys().cloned().for_each(&mut note);
            claims.current().unwrap_or_default()
        };
        let prefix = self.kind.key("actor", "").len();
        changes.iter().filter_map(|change| str::from_utf8(&change.key[prefix..]).ok()).for_each(|id| note(id.into()));
    }
}
