//! Party grouping: one *pass* over a pool's queue, which groups its tickets into matches.
//!
//! A group is valid if its parties fill every team exactly, share a bucket of the `index`, pass
//! the game's rule, and have a rating spread within the tolerance of each. A pass has three steps:
//!
//! 1. `backfill`: running matches get the oldest ticket that suits them.
//! 2. Each ticket, oldest first, is the *anchor* of a search among its neighbours by rating
//!    (`windows`, or `rule_search` if the pool has a rule). If an old anchor's only partners do not
//!    accept it yet, they are *held*: they stay out of other groups until their tolerance has grown.
//!    An anchor that has waited long enough gets a smaller match instead (`minimum`).
//! 3. Without a rule, a sweep in `windows` finds every valid group that remains.
//!
//! A match is formed only if a [`Site`] has room for it, so scarce room goes to the oldest tickets.
//!
//! A search looks at a bounded number of neighbours, so a pass takes O(n log n).

// Most items are public only for the matchmaker.
#![allow(missing_docs, missing_debug_implementations)]

mod backfill;
mod balance;
mod index;
mod minimum;
mod packing;
mod rule_search;
#[cfg(test)]
mod tests;
mod ticket;
mod windows;

use std::cmp::Reverse;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use serde_json::Value;

use self::balance::{Member, balance};
use self::index::{BucketNumbers, Index};
use self::packing::Packer;
pub use self::ticket::{
    Criteria, Lineup, Ticket, attribute_error, elements, normalize_numbers, set_attribute,
};

/// How long a ticket must have waited before partners are held for it.
const HOLD_AFTER: Duration = Duration::from_secs(5);

/// How many more parties of each size than a match can take are tried on each side of an anchor.
const EXTRA_NEIGHBOURS: usize = 8;

pub type Rule = dyn Fn(&Lineup<'_>) -> bool + Send + Sync;

/// The input of a pass. Every ticket is valid for the criteria.
pub struct Pass {
    pub criteria: Criteria,
    pub entries: Vec<Entry>,
    pub vacancies: Vec<Vacancy>,
    pub sites: Vec<Site>,
    pub rule: Option<Arc<Rule>>,
    /// How many of the oldest tickets get no wide search; see [`Outcome::wide_until`].
    pub wide_from: usize,
    /// Ends the pass early, with the groups that it has found.
    pub stop: Arc<AtomicBool>,
}

/// A waiting ticket.
#[derive(Debug, Clone)]
pub struct Entry {
    pub ticket: Arc<Ticket>,
    pub waited: Duration,
    /// The rating tolerance at first, and its growth in each second.
    pub widening: (u32, u32),
    pub max_tolerance: Option<u32>,
}

/// Room for new matches: all hosts of a kind, or the servers that have the same attributes.
pub struct Site {
    pub attributes: Value,
    pub free: usize,
}

/// A running match that asks for players.
#[derive(Default)]
pub struct Vacancy {
    /// The tickets of the players who have a seat.
    pub tickets: Vec<Ticket>,
    pub free: usize,
    /// The match's value of each compared attribute.
    pub attributes: Value,
    /// The players who have left or were refused.
    pub excluded: Vec<String>,
}

/// A ticket and its team. In an [`Outcome`], the ticket is a position in [`Pass::entries`]. During
/// the search it is a *rank*: a position in the order of age, oldest first.
pub type Placed = (usize, usize);

#[derive(Debug, Default)]
pub struct Outcome {
    /// The tickets of each new match, by rating.
    pub matches: Vec<Vec<Placed>>,
    /// The position of each new match's site.
    pub sites: Vec<usize>,
    /// The oldest ticket for which no site had room.
    pub without_site: Option<usize>,
    /// Each with the position of its vacancy.
    pub backfills: Vec<(usize, Placed)>,
    /// The groups that become valid by waiting.
    pub held: Vec<Vec<Placed>>,
    /// The tickets that made the rule panic, each with the message.
    pub panics: Vec<(usize, String)>,
    /// The rank at which the budget for wide searches with the rule ran out, if it did.
    pub wide_until: Option<usize>,
}

struct Party<'a> {
    /// Its position in [`Pass::entries`].
    position: usize,
    entry: &'a Entry,
    size: usize,
    class: usize,
    rating: i64,
    tolerance: i64,
    buckets: Vec<usize>,
    is_free: bool,
}

struct Search<'a> {
    pass: &'a Pass,
    /// By rank.
    parties: Vec<Party<'a>>,
    buckets: BucketNumbers<'a>,
    /// By bucket, the sites that suit it.
    suitable_sites: Vec<Vec<usize>>,
    /// By site, how many more matches it takes.
    free: Vec<usize>,
    index: Index,
    packer: Packer,
    /// The remaining steps for searches that fail.
    budget: usize,
    outcome: Outcome,
}

/// The ticket for which a search seeks partners.
#[derive(Clone, Copy)]
struct Anchor {
    rank: usize,
    /// Whether partners count with the tolerance that they will have at the anchor's age.
    is_holding: bool,
}

impl Pass {
    pub fn run(&self) -> Outcome {
        let mut search = Search::new(self);
        search.fill_vacancies();
        for rank in 0..search.parties.len() {
            if search.parties[rank].is_free && !search.is_stopped() {
                search.serve(rank);
            }
        }
        if self.rule.is_none() {
            search.sweep();
        }
        search.outcome
    }
}

impl Entry {
    /// The largest rating spread that the party accepts once it has waited this long.
    pub fn tolerance_after(&self, waited: Duration) -> i64 {
        let (at_first, each_second) = self.widening;
        let tolerance = f64::from(at_first) + f64::from(each_second) * waited.as_secs_f64();
        i64::from(self.max_tolerance.unwrap_or(u32::MAX).min(tolerance as u32))
    }
}

impl<'a> Search<'a> {
    fn new(pass: &'a Pass) -> Self {
        let Pass {
            criteria, entries, ..
        } = pass;
        let sizes = entries.iter().map(|entry| entry.ticket.players.len());
        let packer = Packer::new(&sizes.collect(), criteria.teams, criteria.team_size());
        let mut buckets = BucketNumbers::default();
        let party = |(position, entry): (usize, &'a Entry)| Party {
            position,
            entry,
            size: entry.ticket.players.len(),
            class: packer.class_of(entry.ticket.players.len()),
            rating: entry.ticket.rating.into(),
            tolerance: entry.tolerance_after(entry.waited),
            buckets: buckets.of(criteria, &entry.ticket.attributes),
            is_free: true,
        };
        let mut parties: Vec<Party<'a>> = entries.iter().enumerate().map(party).collect();
        parties.sort_by_cached_key(|party| Reverse(party.entry.waited));
        let index = Index::new(&parties);
        let budget = match pass.rule {
            Some(_) => rule_search::BUDGET,
            None => windows::budget(parties.len()),
        };
        Self {
            pass,
            parties,
            suitable_sites: buckets.sites(criteria, &pass.sites),
            free: pass.sites.iter().map(|site| site.free).collect(),
            buckets,
            index,
            packer,
            budget,
            outcome: Outcome::default(),
        }
    }

    /// Matches a ticket, or holds partners for it.
    fn serve(&mut self, rank: usize) {
        self.index.remove(rank, &self.parties[rank]);
        let mut neighbourhoods = Vec::new();
        let mut has_site = false;
        for at in 0..self.parties[rank].buckets.len() {
            let bucket = self.parties[rank].buckets[at];
            if self.site_for(bucket).is_none() {
                continue;
            }
            has_site = true;
            let neighbours = self.neighbours(rank, bucket, EXTRA_NEIGHBOURS);
            if !self.can_fill(rank, &neighbours) {
                continue;
            }
            let anchor = Anchor {
                rank,
                is_holding: false,
            };
            if let Some(group) = self.find(anchor, bucket, &neighbours) {
                return self.add_match(&group, bucket);
            }
            neighbourhoods.push((bucket, neighbours));
        }
        if !has_site {
            self.outcome
                .without_site
                .get_or_insert(self.parties[rank].position);
        } else if self.match_with_fewer(rank) {
            return;
        }
        if neighbourhoods.is_empty() {
            // The parties within its tolerance cannot fill a match, so no group can include it.
            self.parties[rank].is_free = false;
            return;
        }
        if self.parties[rank].entry.waited >= HOLD_AFTER {
            let anchor = Anchor {
                rank,
                is_holding: true,
            };
            for (bucket, neighbours) in neighbourhoods {
                if let Some(group) = self.find(anchor, bucket, &neighbours) {
                    return self.hold(&group, bucket);
                }
            }
        }
        if self.parties[rank].is_free {
            self.index.insert(rank, &self.parties[rank]);
        }
    }

    /// The suitable site with the most room, if any has room.
    fn site_for(&self, bucket: usize) -> Option<usize> {
        let sites = self.suitable_sites[bucket].iter().copied();
        sites
            .max_by_key(|site| self.free[*site])
            .filter(|site| self.free[*site] > 0)
    }

    fn neighbours(&self, rank: usize, bucket: usize, extra: usize) -> Vec<usize> {
        let party = &self.parties[rank];
        let limit = |size| self.packer.capacity(size) + extra;
        self.index
            .nearest(bucket, party.rating, party.tolerance, limit)
    }

    /// Whether some of these parties have the sizes to complete a match with this one.
    fn can_fill(&mut self, rank: usize, others: &[usize]) -> bool {
        let mut counts = vec![0; self.packer.classes()];
        let mut players = self.parties[rank].size;
        for party in others.iter().map(|other| &self.parties[*other]) {
            counts[party.class] += 1;
            players += party.size;
        }
        let class = self.parties[rank].class;
        players >= self.packer.seats() && self.packer.pack(class, &counts).is_some()
    }

    fn find(&mut self, anchor: Anchor, bucket: usize, neighbours: &[usize]) -> Option<Vec<Placed>> {
        match self.pass.rule {
            Some(_) => self.find_with_rule(anchor, bucket, neighbours),
            None => self.find_by_rating(anchor, neighbours),
        }
    }

    /// The neighbours that accept the anchor's rating, each with the spread that both accept.
    fn candidates(&self, anchor: Anchor, neighbours: &[usize]) -> Vec<(usize, i64)> {
        let own = &self.parties[anchor.rank];
        let candidate = |rank: &usize| {
            let party = &self.parties[*rank];
            let mut tolerance = party.tolerance;
            if anchor.is_holding {
                tolerance = tolerance.max(party.entry.tolerance_after(own.entry.waited));
            }
            (party.is_free && (party.rating - own.rating).abs() <= tolerance)
                .then_some((*rank, tolerance.min(own.tolerance)))
        };
        neighbours.iter().filter_map(candidate).collect()
    }

    fn add_match(&mut self, group: &[Placed], bucket: usize) {
        let (ranks, mut teams): (Vec<usize>, Vec<usize>) = group.iter().copied().unzip();
        let member = |rank: &usize| Member {
            size: self.parties[*rank].size,
            total: self.parties[*rank].rating * self.parties[*rank].size as i64,
        };
        let members: Vec<Member> = ranks.iter().map(member).collect();
        let placed = |teams: &[usize]| -> Vec<Placed> {
            ranks.iter().copied().zip(teams.iter().copied()).collect()
        };
        let panics = self.outcome.panics.len();
        balance(&members, &mut teams, self.pass.criteria.teams, |teams| {
            self.pass.rule.is_none()
                || self.outcome.panics.len() == panics && self.accepts(&[], &placed(teams))
        });
        if self.outcome.panics.len() == panics
            && let Some(site) = self.site_for(bucket)
        {
            self.free[site] -= 1;
            self.outcome.sites.push(site);
            let group = self.take_group(placed(&teams));
            self.outcome.matches.push(group);
        }
    }

    fn hold(&mut self, group: &[Placed], bucket: usize) {
        let parties = || group.iter().map(|(rank, _)| &self.parties[*rank]);
        let ratings = || parties().map(|party| party.rating);
        let spread = ratings().max().unwrap_or(0) - ratings().min().unwrap_or(0);
        // A bounded search may have missed this group, although it is valid already.
        if parties().all(|party| spread <= party.tolerance) {
            return self.add_match(group, bucket);
        }
        let group = self.take_group(group.to_vec());
        self.outcome.held.push(group);
    }

    /// Takes a group's tickets, and returns it in the form of an [`Outcome`].
    fn take_group(&mut self, mut group: Vec<Placed>) -> Vec<Placed> {
        group.sort_unstable_by_key(|(rank, _)| (self.parties[*rank].rating, *rank));
        for (rank, _) in &mut group {
            self.take(*rank);
            *rank = self.parties[*rank].position;
        }
        group
    }

    /// Removes a ticket from the rest of the pass.
    fn take(&mut self, rank: usize) {
        self.parties[rank].is_free = false;
        self.index.remove(rank, &self.parties[rank]);
    }

    fn is_stopped(&self) -> bool {
        self.pass.stop.load(Ordering::Relaxed)
    }
}
