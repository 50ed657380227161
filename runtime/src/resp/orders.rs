//! The order of sorted sets, which are [rankings](crate::Ranking): hashes of whole numbers.
//!
//! A small one is sorted for each command. A large one is sorted once, outside the lock of the state, and then follows
//! its hash until no client has asked for ten minutes. The table is locked after the state, so a follower is neither
//! made nor dropped while it is locked: both take the lock of the state.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use headcount_cluster::WallMs;
use headcount_presence::ClusterPresence;
use headcount_presence::core::State;
use headcount_presence::integer::integer;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::refusal::Outcome;
use crate::ranking::{Follower, Order};

/// Members up to which no order is kept.
const SMALL: usize = 64;

const UNUSED: Duration = Duration::from_mins(10);

#[derive(Default)]
pub(super) struct Orders(Mutex<BTreeMap<Bytes, (Follower, Instant)>>);

impl Orders {
    /// Keeps the order of a key from now on, if it is large. Beyond `max_watches` each command sorts.
    pub(super) fn keep(&self, presence: &ClusterPresence, key: &[u8]) {
        if let Some((_, used)) = self.0.lock().get_mut(key) {
            *used = Instant::now();
            return;
        }
        if presence.shared().read(|state, now| state.hlen(key, now)).is_ok_and(|members| members > SMALL)
            && let Ok(follower) = Follower::start(presence, key)
        {
            let of_another_thread = self.0.lock().insert(Bytes::copy_from_slice(key), (follower, Instant::now()));
            drop(of_another_thread);
        }
    }

    /// Reads the order of a key, while the lock of the state is held.
    pub(super) fn read<T>(&self, state: &State, key: &[u8], now: WallMs, read: impl Fn(&Order) -> T) -> Outcome<T> {
        let hash = state.hash(key, now)?;
        // A key expires before its follower hears of that.
        let if_whole = |order: &Order| (order.len() == hash.len()).then(|| read(order));
        if let Some(Some(kept)) = self.0.lock().get(key).and_then(|(follower, _)| follower.read_at_once(if_whole)) {
            return Ok(kept);
        }
        let scored = hash.iter().map(|(member, value)| Ok((score_of(&value)?, Bytes::copy_from_slice(member))));
        Ok(read(&scored.collect::<Outcome<Order>>()?))
    }

    pub(super) async fn drop_unused(&self) {
        loop {
            sleep(UNUSED / 10).await;
            let unused: Vec<_> = self.0.lock().extract_if(.., |_, (_, used)| used.elapsed() > UNUSED).collect();
            drop(unused);
        }
    }
}

/// The score that a field holds.
pub(super) fn score_of(value: &[u8]) -> Outcome<i64> {
    let wrong = "WRONGTYPE Operation against a key holding the wrong kind of value: a sorted set is a hash of whole \
                 numbers, and this hash has another value";
    integer(value).map_err(|_| wrong.into())
}
