//! Actor host: a task on the node's thread that reconciles the local actors of one kind with their
//! claims. A *claim* is the replicated record of which node runs an actor. To *reconcile* an actor
//! is to start, resume or stop it, or to take it over, as its claim requires.
//!
//! The task only decides which actor ids to reconcile: those whose claim changed, those whose actor
//! exited, or all of them after a lease has ended. An id is retried if reconciling it failed or had
//! an unknown outcome.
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

use self::dispatch::CreateRequest;
use super::cell::{ActorCells, DesiredState};
use super::context::HostData;
use super::kind::ActorKind;
use super::{ActorError, Hosted};
use crate::game::lease::renewal::LeaseTerm;
use crate::rpc::{ServeError, Serving};

/// The maximum number of claims that a host changes concurrently.
const MAX_CONCURRENT_CLAIMS: usize = 500;

const TICK_INTERVAL: Duration = Duration::from_millis(50);

/// How long a moving actor has to send its outstanding replies, and then again to finish any
/// `ctx.wait`.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a new host waits for the data files of absent nodes.
const COLD_START_TIMEOUT: Duration = Duration::from_mins(1);

/// Capacity of the queue of claim changes. If it overflows, the host rereads all claims.
const MAX_QUEUED_CHANGES: usize = 1 << 17;

struct ActorHost<A: Hosted> {
    kind: Arc<ActorKind>,
    cells: Arc<ActorCells<A>>,
    data: HostData,
    stop: CancellationToken,
    exits: mpsc::UnboundedSender<Arc<str>>,
    /// The terms named by claims whose lease existed when last checked.
    live_terms: RefCell<BTreeSet<Box<str>>>,
    /// The claims found at startup. They are not taken over while an absent node's data file may
    /// hold newer snapshots.
    inherited: RefCell<BTreeSet<Bytes>>,
    in_minority_at: Cell<Option<Instant>>,
}

/// The ids to reconcile, each with the time since which it has been pending.
type PendingIds = BTreeMap<Arc<str>, Instant>;

/// The event sources that wake a host.
struct Inputs {
    claims: Watch,
    creations: mpsc::Receiver<CreateRequest>,
    exits: mpsc::UnboundedReceiver<Arc<str>>,
}

/// Starts hosting a kind. When `stop` is cancelled, the host hands over its actors.
pub(super) async fn start_host<A: Hosted>(
    kind: Arc<ActorKind>,
    data: HostData,
    stop: CancellationToken,
) -> Result<(), ActorError> {
    let (services, cells) = (Arc::clone(&kind.services), ActorCells::<A>::for_kind(&kind));
    let (create, creations) =
        mpsc::channel(services.dispatcher.limits().max_handled_requests.max(1));
    let claims = services
        .presence
        .watch_prefix_with_queue(kind.key("actor", "").as_bytes(), MAX_QUEUED_CHANGES)?;
    let serving = services
        .dispatcher
        .serve(
            &kind.request_name,
            dispatch::receiver(Arc::clone(&kind), Arc::clone(&cells), create),
        )
        .await;
    let serving = serving.map_err(|error| match error {
        ServeError::AlreadyServed { .. } => {
            ActorError::invalid(format!("this node already hosts {:?}", kind.name))
        }
        ServeError::NameTooLong { .. } => ActorError::invalid(error),
        ServeError::Closed => Error::Closed.into(),
    })?;
    let (hosting, host_lock) = (
        services.hosts.token(),
        services.shared_instance(&kind.name, || Mutex::new(())),
    );
    services.threads.node.spawn(async move || {
        // An earlier host of this kind may still be handing over its actors.
        let _guard = host_lock.lock().await;
        let (exit, exits) = mpsc::unbounded_channel();
        let (live_terms, inherited, in_minority_at) = Default::default();
        let host = ActorHost {
            kind,
            cells,
            data,
            stop,
            exits: exit,
            live_terms,
            inherited,
            in_minority_at,
        };
        tokio::select! {
            biased;
            () = host.hand_over_on_stop(serving) => {}
            () = host.run(Inputs { claims, creations, exits }) => {}
        }
        drop(hosting);
    });
    Ok(())
}

impl<A: Hosted> ActorHost<A> {
    async fn hand_over_on_stop(&self, serving: Serving) {
        self.stop.cancelled().await;
        drop(serving);
        for desired in [DesiredState::Drain, DesiredState::Move, DesiredState::Abort] {
            self.cells
                .by_id
                .read()
                .values()
                .for_each(|cell| cell.request_state(desired));
            sleep(DRAIN_TIMEOUT).await;
        }
        std::future::pending::<()>().await;
    }

    async fn run(
        &self,
        Inputs {
            mut claims,
            mut creations,
            mut exits,
        }: Inputs,
    ) {
        let (mut pending, mut retry, mut requests) =
            (PendingIds::new(), PendingIds::new(), Vec::new());
        let (mut term, mut ticks) = (None, interval(TICK_INTERVAL));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let started = Instant::now();
        if self.is_missing_files() {
            self.inherited.replace(
                claims
                    .current()
                    .into_iter()
                    .flatten()
                    .filter_map(|claim| claim.new)
                    .collect(),
            );
        }
        while !(self.stop.is_cancelled()
            && self.cells.by_id.read().is_empty()
            && pending.is_empty()
            && retry.is_empty())
        {
            tokio::select! {
                biased;
                _ = ticks.tick() => {
                    pending.append(&mut retry);
                    self.in_minority_at.update(|at| self.is_in_minority().then(Instant::now).or(at));
                    let has_waited = started.elapsed() > COLD_START_TIMEOUT || !self.is_missing_files();
                    if self.refresh_terms(&mut term) || has_waited && !self.inherited.take().is_empty() {
                        self.mark_pending(None, &mut claims, &mut pending);
                    }
                }
                1.. = creations.recv_many(&mut requests, MAX_CONCURRENT_CLAIMS) => {}
                Some(id) = exits.recv() => drop(pending.insert(id, Instant::now())),
                Some(event) = claims.next() => self.mark_pending(Some(event), &mut claims, &mut pending),
                () = tokio::task::yield_now(), if !pending.is_empty() => {}
            }
            // Finish creations first. Concurrent reconciliation would mistake a new claim for one
            // without an actor.
            join_all(requests.drain(..).map(|creation| self.create(creation))).await;
            pending.extend(
                std::iter::from_fn(|| exits.try_recv().ok()).map(|id| (id, Instant::now())),
            );
            while let Some(Some(event)) = claims.next().now_or_never() {
                self.mark_pending(Some(event), &mut claims, &mut pending);
            }
            let batch = std::iter::from_fn(|| pending.pop_first()).take(MAX_CONCURRENT_CLAIMS);
            let reconcile = async |(id, since): (Arc<str>, Instant)| {
                (self.reconcile(&id, since).await != Ok(true)).then_some((id, since))
            };
            retry.extend(join_all(batch.map(reconcile)).await.into_iter().flatten());
        }
    }

    fn is_missing_files(&self) -> bool {
        self.kind
            .services
            .presence
            .shared()
            .read(|state, _| state.is_missing_files())
    }

    /// Whether this node has a new term, or another node's term has ended.
    fn refresh_terms(&self, own: &mut Option<Arc<LeaseTerm>>) -> bool {
        let before = std::mem::replace(own, self.kind.services.term());
        let is_new = own
            .as_ref()
            .is_some_and(|own| before.is_none_or(|before| before.name != own.name));
        self.live_terms
            .borrow_mut()
            .extract_if(.., |term| !self.kind.services.is_lease_visible(term))
            .count()
            > 0
            || is_new
    }

    /// Marks the id of a changed claim for reconciliation. Without a specific change, marks all
    /// ids.
    fn mark_pending(&self, event: Option<WatchEvent>, claims: &mut Watch, ids: &mut PendingIds) {
        let mut mark = |id: Arc<str>| _ = ids.entry(id).or_insert_with(Instant::now);
        let changes = if let Some(WatchEvent::Change(change)) = event {
            vec![change]
        } else {
            self.cells.by_id.read().keys().cloned().for_each(&mut mark);
            claims.current().unwrap_or_default()
        };
        let prefix = self.kind.key("actor", "").len();
        changes
            .iter()
            .filter_map(|change| str::from_utf8(&change.key[prefix..]).ok())
            .for_each(|id| mark(id.into()));
    }
}
