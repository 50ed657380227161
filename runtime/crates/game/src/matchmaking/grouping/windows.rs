//! Grouping without a game's rule, by sliding a window over the ratings.
//!
//! The member with the lowest tolerance limits a group's spread. Parties are therefore considered
//! in order of falling tolerance: each new one sets the width of the window, and all earlier ones
//! accept that width. Within a window only the party sizes matter. If the parties use the same
//! widening, this is the order of age, so the oldest partners are chosen.

use std::cmp::Reverse;

use super::index::Index;
use super::{Anchor, Placed, Search};

/// The steps that the failing searches of a pass may take. The sweep finds what they then miss.
pub(crate) fn budget(tickets: usize) -> usize {
    1_000_000 + 100 * tickets
}

impl Search<'_> {
    pub(crate) fn find_by_rating(
        &mut self,
        anchor: Anchor,
        neighbours: &[usize],
    ) -> Option<Vec<Placed>> {
        let mut players = self.parties[anchor.rank].size;
        if players == self.packer.seats() {
            return Some(vec![(anchor.rank, 0)]);
        }
        if self.budget == 0 {
            return None;
        }
        let mut candidates = self.candidates(anchor, neighbours);
        candidates.sort_unstable_by_key(|(rank, tolerance)| (Reverse(*tolerance), *rank));
        let mut by_rating: Vec<usize> = Vec::new();
        let mut steps = 0;
        for (rank, width) in candidates {
            let party = &self.parties[rank];
            let at = by_rating.partition_point(|other| self.parties[*other].rating < party.rating);
            by_rating.insert(at, rank);
            players += party.size;
            if players < self.packer.seats() {
                continue;
            }
            if let Some(group) = self.fit_window(anchor.rank, &by_rating, width) {
                return Some(group);
            }
            steps += by_rating.len();
        }
        self.budget = self.budget.saturating_sub(steps);
        None
    }

    /// Forms groups until no valid one remains.
    ///
    /// Replacing a member with a nearer party of the same size keeps a group valid, so it is enough
    /// to try as many neighbours of each size as a match can take.
    pub(crate) fn sweep(&mut self) {
        let mut ranks: Vec<usize> = (0..self.parties.len()).collect();
        ranks.retain(|rank| self.parties[*rank].is_free);
        ranks.sort_by_key(|rank| Reverse(self.parties[*rank].tolerance));
        self.index = Index::new(&[]);
        for rank in ranks {
            if self.is_stopped() {
                return;
            }
            let group = (0..self.parties[rank].buckets.len()).find_map(|at| {
                let bucket = self.parties[rank].buckets[at];
                self.site_for(bucket)?;
                let mut others = self.neighbours(rank, bucket, 0);
                others.sort_unstable_by_key(|other| self.parties[*other].rating);
                self.fit_window(rank, &others, self.parties[rank].tolerance)
                    .zip(Some(bucket))
            });
            match group {
                Some((group, bucket)) => self.add_match(&group, bucket),
                None => self.index.insert(rank, &self.parties[rank]),
            }
        }
    }

    /// Completes a match for a party with others, all within a window of this width.
    fn fit_window(&mut self, rank: usize, by_rating: &[usize], width: i64) -> Option<Vec<Placed>> {
        let parties = &self.parties;
        let own = &parties[rank];
        let ratings = by_rating.iter().map(|other| parties[*other].rating);
        let lower = ratings.filter(|rating| (own.rating - width..own.rating).contains(rating));
        let mut counts = vec![0; self.packer.classes()];
        let mut players = own.size;
        let mut window = 0..0;
        for low in lower.chain([own.rating]) {
            while let Some(party) = by_rating.get(window.end).map(|other| &parties[*other])
                && party.rating <= low + width
            {
                counts[party.class] += 1;
                players += party.size;
                window.end += 1;
            }
            while let Some(party) = by_rating[window.clone()].first().map(|it| &parties[*it])
                && party.rating < low
            {
                counts[party.class] -= 1;
                players -= party.size;
                window.start += 1;
            }
            if players >= self.packer.seats()
                && let Some(plan) = self.packer.pack(own.class, &counts)
            {
                let mut oldest_first = by_rating[window].to_vec();
                oldest_first.sort_unstable_by_key(|other| (parties[*other].class, *other));
                // The plan is in the order of the classes too.
                let mut others = oldest_first.into_iter();
                let mut group = vec![(rank, 0)];
                for (class, team) in plan.iter() {
                    let other = others.find(|other| parties[*other].class == *class)?;
                    group.push((other, *team));
                }
                return Some(group);
            }
        }
        None
    }
}
