//! Award receipts: a leaderboard's recently counted matches, which its records have no room for.
//!
//! Receipts are stored in sets, one for each *generation*. A hash lists the generations by number,
//! with the time at which each began. The first write after a minute begins a new generation and
//! deletes the oldest. Old receipts are deleted by count instead of by age, so that neither a
//! cluster shutdown nor a clock jump deletes those of matches that are about to be restored.
//!
//! All writes are ordinary ones: nodes that begin a generation concurrently give it the same
//! number.

use std::collections::BTreeMap;

use headcount_locks::store::Store;
use headcount_presence::internal::award_record::receipts_key;
use headcount_presence::types::integer::parse_integer;
use headcount_presence::{Error, Ttl};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::record::{MatchHash, Record, Salt};

const GENERATION_MS: u64 = 60_000;

/// The current generation and 15 complete ones, so a receipt is kept for at least 15 minutes.
const KEPT_GENERATIONS: usize = 16;

/// The TTL of all keys, which frees the receipts of a leaderboard that gets no more awards.
const TTL_SECONDS: i64 = 7 * 24 * 3600;

/// A receipt is this much of the player's salted hash, then the match's hash. The 15 bytes are
/// stored without an allocation.
const PLAYER_HASH_BYTES: usize = 7;

/// One player's receipts on a leaderboard.
pub(super) struct Receipts<'a> {
    store: &'a Store,
    index_key: String,
    player_hash: [u8; 8],
}

impl<'a> Receipts<'a> {
    pub(super) fn new(store: &'a Store, leaderboard: &str, player: &str, salt: Salt) -> Self {
        let mut seed = [0; 8];
        seed[..salt.len()].copy_from_slice(&salt);
        Self {
            store,
            index_key: receipts_key(leaderboard),
            player_hash: xxh3_64_with_seed(player.as_bytes(), u64::from_le_bytes(seed))
                .to_le_bytes(),
        }
    }

    /// Returns those of the matches that have a receipt in the local replica.
    pub(super) fn find(&self, matches: &[MatchHash]) -> Result<Vec<MatchHash>, Error> {
        let receipts = self.receipts(matches);
        let mut found = Vec::new();
        for generation in self.generations()?.into_keys() {
            let key = self.generation_key(generation);
            self.store.read(|view| {
                for (hash, receipt) in matches.iter().zip(&receipts) {
                    if view.sismember(key.as_bytes(), receipt)? {
                        found.push(*hash);
                    }
                }
                Ok::<_, Error>(())
            })?;
        }
        Ok(found)
    }

    /// Writes receipts and their generation's index entry, also if they exist: a later caller of
    /// an atomic command is sure to see this node's writes, but not those that this node has read.
    pub(super) fn add(&self, matches: &[MatchHash]) -> Result<(), Error> {
        if matches.is_empty() {
            return Ok(());
        }
        let now_ms = self.store.now().0.cast_signed();
        let mut generations = self.generations()?;
        let (current, began_ms) = match generations.last_key_value() {
            Some((last, began_ms)) if now_ms.abs_diff(*began_ms) < GENERATION_MS => {
                (*last, *began_ms)
            }
            Some((last, _)) => (last.saturating_add(1), now_ms),
            None => (0, now_ms),
        };
        let key = self.generation_key(current);
        self.store.hset(&self.index_key, current, began_ms)?;
        for receipts in self.receipts(matches).chunks(self.max_arguments()) {
            self.store.sadd(&key, receipts)?;
        }
        if !matches!(self.store.ttl(&key)?, Ttl::Remaining(_)) {
            self.store.expire(&key, TTL_SECONDS)?;
            self.store.expire(&self.index_key, TTL_SECONDS)?;
        }
        generations.insert(current, began_ms);
        for old in generations.into_keys().rev().skip(KEPT_GENERATIONS) {
            self.store.del(self.generation_key(old))?;
            self.store.hdel(&self.index_key, old)?;
        }
        Ok(())
    }

    /// Removes all the player's receipts. Only a full record requires a scan for them.
    pub(super) fn remove_all(&self, record: Record<'_>) -> Result<(), Error> {
        for generation in self.generations()?.into_keys() {
            let key = self.generation_key(generation);
            let receipts = if record.is_full() {
                self.scan(&key)?
            } else {
                self.receipts(record.matches)
            };
            for receipts in receipts.chunks(self.max_arguments()) {
                self.store.srem(&key, receipts)?;
            }
        }
        Ok(())
    }

    fn scan(&self, key: &str) -> Result<Vec<Vec<u8>>, Error> {
        self.store.read(|view| {
            let members = view.members_of(key.as_bytes())?.iter();
            Ok(members
                .filter(|(receipt, _)| receipt.starts_with(self.prefix()))
                .map(|(receipt, _)| receipt.to_vec())
                .collect())
        })
    }

    /// The generations, and when each began.
    fn generations(&self) -> Result<BTreeMap<i64, i64>, Error> {
        let fields = self.store.hgetall(&self.index_key)?;
        fields
            .iter()
            .map(|(number, began_ms)| Ok((parse_integer(number)?, parse_integer(began_ms)?)))
            .collect()
    }

    fn generation_key(&self, generation: i64) -> String {
        format!("{}:{generation}", self.index_key)
    }

    fn receipts(&self, matches: &[MatchHash]) -> Vec<Vec<u8>> {
        let receipt = |hash: &MatchHash| [self.prefix(), hash].concat();
        matches.iter().map(receipt).collect()
    }

    fn prefix(&self) -> &[u8] {
        &self.player_hash[..PLAYER_HASH_BYTES]
    }

    fn max_arguments(&self) -> usize {
        self.store.read(|view| view.limits().max_arguments.max(1))
    }
}
