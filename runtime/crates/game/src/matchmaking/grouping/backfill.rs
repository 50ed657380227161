//! Backfill search: finds the oldest ticket that suits a running match.
//!
//! The ticket's rating is compared with the match's average and not with its spread. A match whose
//! players had waited long has a wide spread, which no newcomer would accept.

use std::cmp::Reverse;

use super::rule_search::WIDE_NEIGHBOURS;
use super::{Placed, Search, Vacancy};

/// How many parties of each size are tried on each side of a match's average rating, if the pool
/// has no rule.
const NEIGHBOURS: usize = 64;

impl<'a> Search<'a> {
    /// Gives each vacancy at most one ticket.
    pub(crate) fn fill_vacancies(&mut self) {
        for (at, vacancy) in self.pass.vacancies.iter().enumerate() {
            if self.is_stopped() {
                return;
            }
            if let Some((rank, team)) = self.find_for(vacancy) {
                self.take(rank);
                let position = self.parties[rank].position;
                self.outcome.backfills.push((at, (position, team)));
            }
        }
    }

    fn find_for(&mut self, vacancy: &'a Vacancy) -> Option<Placed> {
        let criteria = &self.pass.criteria;
        let seated = &vacancy.tickets;
        let mut free = vec![criteria.team_size(); criteria.teams];
        let mut total = 0;
        let mut players = 0;
        for ticket in seated {
            let size = ticket.players.len();
            let team_free = free.get_mut(ticket.team)?;
            *team_free = team_free.saturating_sub(size);
            total += i64::from(ticket.rating) * size as i64;
            players += size as i64;
        }
        let average = total.checked_div(players)?;
        let mut teams: Vec<usize> = (0..criteria.teams).collect();
        teams.sort_by_key(|team| Reverse(free[*team]));
        let largest = vacancy.free.min(free[teams[0]]);
        let limit = |size| match self.pass.rule {
            _ if size > largest => 0,
            Some(_) => WIDE_NEIGHBOURS,
            None => NEIGHBOURS,
        };
        let mut ranks = Vec::new();
        for bucket in self.buckets.of(criteria, &vacancy.attributes) {
            ranks.extend(self.index.nearest(bucket, average, i64::MAX, limit));
        }
        ranks.retain(|rank| {
            let party = &self.parties[*rank];
            (party.rating - average).abs() <= party.tolerance
        });
        ranks.sort_unstable();
        ranks.dedup();
        // A panic on the seated tickets is not a candidate's fault.
        if ranks.is_empty() || self.ask_rule(seated, &[]).is_err() {
            return None;
        }
        for rank in ranks {
            let party = &self.parties[rank].entry.ticket.players;
            let mut barred = seated
                .iter()
                .flat_map(|ticket| &ticket.players)
                .chain(&vacancy.excluded);
            if barred.any(|player| party.contains(player)) {
                continue;
            }
            for team in teams.iter().filter(|team| free[**team] >= party.len()) {
                if self.parties[rank].is_free && self.accepts(seated, &[(rank, *team)]) {
                    return Some((rank, *team));
                }
            }
        }
        None
    }
}
