//! Client eviction: one memory budget for the buffers of all clients of a node, as with Redis'
//! `maxmemory-clients`.
//!
//! Every buffer has one [`Charge`], so the total counts a shared message once. A client's [`Usage`]
//! includes all that it keeps alive, shared or not, and decides who is evicted first.
//!
//! Only a client's own task can free its buffers. Until the evicted ones have done so, the other
//! clients wait, because each could add a large reply. The budget takes no lock but its own, and
//! within the limit only when a client connects or disconnects.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::task::{Context, Poll, Waker};

use futures::task::AtomicWaker;
use parking_lot::Mutex;

/// Why a client was evicted. It follows the client's address in the log.
pub const EVICTION_REASON: &str = "had the largest buffers when all clients together exceeded \
                                   limits.max_client_memory_bytes";

#[derive(Debug)]
pub struct ClientBudget {
    limit: usize,
    used: AtomicUsize,
    evictions: AtomicU64,
    accounts: Mutex<Accounts>,
}

#[derive(Debug, Default)]
struct Accounts {
    last_id: u64,
    /// Those that have not been evicted.
    open: BTreeMap<u64, Arc<Usage>>,
    /// The sizes of those that have been evicted, until they close.
    closing: BTreeMap<u64, usize>,
    /// The sum of those sizes.
    closing_bytes: usize,
    /// The next to evict, the largest last. Thousands may have to go before a shared message is freed,
    /// so they are not searched one by one.
    candidates: Vec<u64>,
    waiting: Vec<Waker>,
}

/// Bytes that count towards the budget until this is dropped.
#[derive(Debug)]
pub struct Charge {
    budget: Arc<ClientBudget>,
    bytes: usize,
}

/// The memory that one client keeps alive.
#[derive(Debug)]
pub struct Usage {
    budget: Arc<ClientBudget>,
    /// What its [`Account`] has reported.
    buffered: AtomicUsize,
    /// Its queue of messages, or the sum of its [`Allocation`]s.
    queued: AtomicUsize,
    is_evicted_last: AtomicBool,
    is_evicted: AtomicBool,
    task: AtomicWaker,
}

/// A buffer of one client, which is counted until this is dropped.
#[derive(Debug)]
pub struct Allocation {
    usage: Arc<Usage>,
    charge: Charge,
}

/// Makes a client subject to eviction. Its task must drop this after its buffers.
#[derive(Debug)]
pub struct Account {
    id: u64,
    usage: Arc<Usage>,
    charge: Charge,
    registered: Waker,
}

/// The client must be disconnected.
#[derive(Debug)]
pub struct Evicted;

impl ClientBudget {
    pub fn new(limit: usize) -> Arc<Self> {
        Arc::new(Self {
            limit,
            used: AtomicUsize::new(0),
            evictions: AtomicU64::new(0),
            accounts: Mutex::default(),
        })
    }

    #[inline]
    pub fn used(&self) -> usize {
        self.used.load(Relaxed)
    }

    pub fn evictions(&self) -> u64 {
        self.evictions.load(Relaxed)
    }

    /// Whether idle clients may keep their empty buffers for reuse.
    #[inline]
    pub fn allows_spare_buffers(&self) -> bool {
        self.used() < self.limit / 4
    }

    /// Waits while the budget is exceeded and evicted clients are closing.
    pub async fn wait_for_room(&self) {
        poll_fn(|context| self.poll_room(context)).await;
    }

    #[inline]
    fn poll_room(&self, context: &Context<'_>) -> Poll<()> {
        if self.used() > self.limit {
            let mut accounts = self.accounts.lock();
            if !accounts.closing.is_empty() {
                accounts.waiting.push(context.waker().clone());
                return Poll::Pending;
            }
        }
        Poll::Ready(())
    }

    #[inline]
    fn enforce(&self) {
        if self.used() > self.limit {
            self.evict(&mut self.accounts.lock());
        }
    }

    /// Evicts as few clients as may suffice. They free less if they share messages with others, so
    /// this runs again when one has closed.
    #[cold]
    fn evict(&self, accounts: &mut Accounts) {
        while self.used().saturating_sub(accounts.closing_bytes) > self.limit {
            if accounts.candidates.is_empty() {
                accounts.find_candidates(self.limit);
            }
            let Some(id) = accounts.candidates.pop() else {
                return;
            };
            if let Some(usage) = accounts.open.remove(&id) {
                let bytes = usage.bytes();
                accounts.closing.insert(id, bytes);
                accounts.closing_bytes += bytes;
                self.evictions.fetch_add(1, Relaxed);
                usage.is_evicted.store(true, Relaxed);
                usage.task.wake();
            }
        }
    }

    fn close(&self, id: u64) {
        let mut accounts = self.accounts.lock();
        accounts.open.remove(&id);
        accounts.closing_bytes -= accounts.closing.remove(&id).unwrap_or(0);
        self.evict(&mut accounts);
        if accounts.closing.is_empty() || self.used() <= self.limit {
            accounts.candidates.clear();
            let waiting = std::mem::take(&mut accounts.waiting);
            drop(accounts);
            waiting.into_iter().for_each(Waker::wake);
        }
    }
}

impl Accounts {
    /// Lists the largest client, and those that are nearly as large.
    ///
    /// A client within an equal share of the limit is never listed. If all are, the excess is a
    /// message that is being delivered or freed.
    fn find_candidates(&mut self, limit: usize) {
        let share = limit / self.open.len().max(1);
        let mut ranked: Vec<_> = (self.open.iter())
            .map(|(id, it)| (!it.is_evicted_last.load(Relaxed), it.bytes(), *id))
            .filter(|(_, bytes, _)| *bytes > share)
            .collect();
        ranked.sort_unstable();
        if let Some(&(is_ordinary, largest, _)) = ranked.last() {
            ranked.retain(|it| *it >= (is_ordinary, largest / 2, 0));
        }
        self.candidates = ranked.into_iter().map(|(.., id)| id).collect();
    }
}

impl Charge {
    /// Evicts nobody. That happens once the bytes are part of a client's [`Usage`].
    pub fn new(budget: &Arc<ClientBudget>, bytes: usize) -> Self {
        budget.used.fetch_add(bytes, Relaxed);
        Self {
            budget: Arc::clone(budget),
            bytes,
        }
    }

    #[inline]
    pub fn set(&mut self, bytes: usize) {
        let old = std::mem::replace(&mut self.bytes, bytes);
        if bytes > old {
            self.budget.used.fetch_add(bytes - old, Relaxed);
        } else if bytes < old {
            self.budget.used.fetch_sub(old - bytes, Relaxed);
        }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}

impl Usage {
    pub fn new(budget: &Arc<ClientBudget>) -> Arc<Self> {
        Arc::new(Self {
            budget: Arc::clone(budget),
            buffered: AtomicUsize::new(0),
            queued: AtomicUsize::new(0),
            is_evicted_last: AtomicBool::new(false),
            is_evicted: AtomicBool::new(false),
            task: AtomicWaker::new(),
        })
    }

    pub fn budget(&self) -> &Arc<ClientBudget> {
        &self.budget
    }

    pub fn bytes(&self) -> usize {
        self.buffered.load(Relaxed) + self.queued.load(Relaxed)
    }

    #[inline]
    pub fn is_evicted(&self) -> bool {
        self.is_evicted.load(Relaxed)
    }

    pub fn set_evicted_last(&self, is_last: bool) {
        self.is_evicted_last.store(is_last, Relaxed);
    }

    /// Reports the size of the client's only queue, whose contents are already charged.
    #[inline]
    pub fn set_queued(&self, bytes: usize) {
        self.queued.store(bytes, Relaxed);
        self.budget.enforce();
    }

    /// Reports that the client's task has emptied that queue. The contents stay attributed to the client
    /// until its [`Account`] reports them.
    pub fn take_queued(&self) {
        self.buffered.fetch_add(self.queued.load(Relaxed), Relaxed);
        self.queued.store(0, Relaxed);
    }

    /// Counts and charges one buffer, for a client that does not use [`set_queued`](Self::set_queued).
    pub fn allocate(self: &Arc<Self>, bytes: usize) -> Allocation {
        let mut allocation = Allocation {
            usage: Arc::clone(self),
            charge: Charge::new(&self.budget, 0),
        };
        allocation.resize(bytes);
        allocation
    }
}

impl Allocation {
    pub fn resize(&mut self, bytes: usize) {
        self.usage.queued.fetch_sub(self.charge.bytes, Relaxed);
        self.usage.queued.fetch_add(bytes, Relaxed);
        self.charge.set(bytes);
        self.usage.budget.enforce();
    }
}

impl Drop for Allocation {
    fn drop(&mut self) {
        self.usage.queued.fetch_sub(self.charge.bytes, Relaxed);
    }
}

impl Account {
    pub fn open(usage: &Arc<Usage>) -> Self {
        let mut accounts = usage.budget.accounts.lock();
        accounts.last_id += 1;
        let id = accounts.last_id;
        accounts.open.insert(id, Arc::clone(usage));
        Self {
            id,
            usage: Arc::clone(usage),
            charge: Charge::new(&usage.budget, 0),
            registered: Waker::noop().clone(),
        }
    }

    /// Reports the task's buffers. The `shared` bytes are already charged.
    #[inline]
    pub fn report(&mut self, own: usize, shared: usize) {
        self.usage.buffered.store(own + shared, Relaxed);
        self.charge.set(own);
        self.usage.budget.enforce();
    }

    /// Ready when the client may be served. The task is also woken by a later eviction.
    #[inline]
    pub fn poll_turn(&mut self, context: &Context<'_>) -> Poll<Result<(), Evicted>> {
        if !self.registered.will_wake(context.waker()) {
            self.registered.clone_from(context.waker());
            self.usage.task.register(context.waker());
        }
        if self.usage.is_evicted() {
            return Poll::Ready(Err(Evicted));
        }
        self.usage.budget.poll_room(context).map(Ok)
    }

    /// Runs a client's work, which an eviction cancels.
    pub async fn run<T>(mut self, work: impl Future<Output = T>) -> Result<T, Evicted> {
        let mut work = std::pin::pin!(work);
        poll_fn(|context| {
            std::task::ready!(self.poll_turn(context))?;
            work.as_mut().poll(context).map(Ok)
        })
        .await
    }
}

impl Drop for Account {
    fn drop(&mut self) {
        self.charge.set(0);
        self.usage.budget.close(self.id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn accounts<const N: usize>(budget: &Arc<ClientBudget>) -> [Account; N] {
        std::array::from_fn(|_| Account::open(&Usage::new(budget)))
    }

    fn turn(account: &mut Account) -> Poll<bool> {
        account
            .poll_turn(&Context::from_waker(Waker::noop()))
            .map(|it| it.is_ok())
    }

    #[test]
    fn one_byte_beyond_the_limit_evicts_the_largest_while_the_others_wait() {
        let budget = ClientBudget::new(100);
        let [mut large, mut small] = accounts(&budget);
        large.report(60, 0);
        small.report(40, 0);
        assert_eq!(turn(&mut large), Poll::Ready(true));
        small.report(41, 0);
        assert_eq!(turn(&mut large), Poll::Ready(false));
        assert_eq!(turn(&mut small), Poll::Pending);
        drop(large);
        assert_eq!(turn(&mut small), Poll::Ready(true));
        assert_eq!((budget.used(), budget.evictions()), (41, 1));
    }

    #[test]
    fn a_message_beyond_the_limit_evicts_its_holders_and_nobody_else() {
        let budget = ClientBudget::new(100);
        let [mut first, mut second, mut other] = accounts(&budget);
        other.report(5, 0);
        let _message = Charge::new(&budget, 200);
        first.report(0, 200);
        second.report(0, 200);
        assert_eq!(turn(&mut first), Poll::Ready(false));
        drop(first);
        assert_eq!(turn(&mut second), Poll::Ready(false));
        drop(second);
        assert_eq!(turn(&mut other), Poll::Ready(true));
    }
}
