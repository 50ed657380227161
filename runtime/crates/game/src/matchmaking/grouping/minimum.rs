//! Minimum size: the largest match with smaller teams, for a ticket that has waited long enough.

use super::{Anchor, EXTRA_NEIGHBOURS, Placed, Search};

impl Search<'_> {
    /// Returns whether the ticket has left the pass.
    pub(crate) fn match_with_fewer(&mut self, rank: usize) -> bool {
        let criteria = &self.pass.criteria;
        let party = &self.parties[rank];
        let Some((players, _)) = criteria
            .minimum
            .filter(|(_, after)| party.entry.waited >= *after)
        else {
            return false;
        };
        let mut smallest = party.size.max(players / criteria.teams);
        let mut best = None;
        for bucket in party.buckets.clone() {
            if self.site_for(bucket).is_none() {
                continue;
            }
            self.packer.team_size = criteria.team_size();
            let neighbours = self.neighbours(rank, bucket, EXTRA_NEIGHBOURS);
            let sizes = neighbours
                .iter()
                .chain([&rank])
                .map(|it| self.parties[*it].size);
            let largest = (sizes.sum::<usize>() / criteria.teams).min(criteria.team_size() - 1);
            // The smallest size goes first, because failing searches may use up the budget.
            let mut sizes = smallest..=largest;
            let mut find = |size| Some((size, self.find_of_size(rank, bucket, &neighbours, size)?));
            let fallback = sizes.next().and_then(&mut find);
            if let Some((size, group)) = sizes.rev().find_map(find).or(fallback) {
                smallest = size + 1;
                best = Some((size, group, bucket));
            }
        }
        // A panic of the rule may have removed members.
        if let Some((size, group, bucket)) = best
            && group.iter().all(|(rank, _)| self.parties[*rank].is_free)
        {
            self.packer.team_size = size;
            self.add_match(&group, bucket);
        }
        self.packer.team_size = criteria.team_size();
        !self.parties[rank].is_free
    }

    fn find_of_size(
        &mut self,
        rank: usize,
        bucket: usize,
        neighbours: &[usize],
        team_size: usize,
    ) -> Option<Vec<Placed>> {
        self.packer.team_size = team_size;
        let anchor = Anchor {
            rank,
            is_holding: false,
        };
        self.can_fill(rank, neighbours)
            .then(|| self.find(anchor, bucket, neighbours))?
    }
}
