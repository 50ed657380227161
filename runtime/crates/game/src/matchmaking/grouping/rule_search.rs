//! Grouping with a game's rule, by backtracking.
//!
//! The rule is opaque, so the search adds one ticket at a time, oldest first, and asks the rule
//! after each. Every anchor gets a *narrow* search among its nearest neighbours. While the budget
//! lasts, a *wide* search follows, which finds scarce tickets such as the only healer.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use super::{Anchor, Lineup, Placed, Search, Ticket};

/// The steps that the failing wide searches of a pass may take.
pub(crate) const BUDGET: usize = 300_000;

/// How many more parties of each size than a match can take a wide search tries on each side.
pub(crate) const WIDE_NEIGHBOURS: usize = 2000;

/// The steps of a search, beyond two for each candidate.
const NARROW_STEPS: usize = 50;
const WIDE_STEPS: usize = 2000;

/// A wide search among so few candidates gets enough steps to be exhaustive for two teams.
const FEW_CANDIDATES: usize = 9;
const EXHAUSTIVE_STEPS: usize = 30_000;

struct Attempt {
    /// Each with its tolerance, oldest first.
    candidates: Vec<(usize, i64)>,
    group: Vec<Placed>,
    /// The free seats of each team.
    free: Vec<usize>,
    steps: usize,
}

/// The ratings of a group, and the largest spread that its members accept.
#[derive(Clone, Copy)]
struct Spread {
    low: i64,
    high: i64,
    tolerance: i64,
}

impl Search<'_> {
    pub(crate) fn find_with_rule(
        &mut self,
        anchor: Anchor,
        bucket: usize,
        neighbours: &[usize],
    ) -> Option<Vec<Placed>> {
        if let Some(group) = self.backtrack(anchor, neighbours, NARROW_STEPS) {
            return Some(group);
        }
        if anchor.rank < self.pass.wide_from {
            return None;
        }
        if self.budget == 0 {
            self.outcome.wide_until.get_or_insert(anchor.rank);
            return None;
        }
        let neighbours = self.neighbours(anchor.rank, bucket, WIDE_NEIGHBOURS);
        let steps = if neighbours.len() <= FEW_CANDIDATES {
            EXHAUSTIVE_STEPS
        } else {
            WIDE_STEPS
        };
        self.backtrack(anchor, &neighbours, steps)
    }

    fn backtrack(
        &mut self,
        anchor: Anchor,
        neighbours: &[usize],
        extra_steps: usize,
    ) -> Option<Vec<Placed>> {
        let criteria = &self.pass.criteria;
        let own = &self.parties[anchor.rank];
        if !own.is_free {
            return None;
        }
        let steps = 2 * neighbours.len() + extra_steps;
        let mut attempt = Attempt {
            candidates: self.candidates(anchor, neighbours),
            group: vec![(anchor.rank, 0)],
            free: vec![self.packer.team_size; criteria.teams],
            steps,
        };
        attempt.candidates.sort_unstable();
        attempt.free[0] -= own.size;
        let spread = Spread {
            low: own.rating,
            high: own.rating,
            tolerance: own.tolerance,
        };
        if self.accepts(&[], &attempt.group) && self.extend(&mut attempt, 0, spread) {
            return Some(attempt.group);
        }
        if extra_steps > NARROW_STEPS {
            let spent = neighbours.len() + steps - attempt.steps;
            self.budget = self.budget.saturating_sub(spent);
        }
        None
    }

    /// Completes the group with the candidates from this position on.
    fn extend(&mut self, attempt: &mut Attempt, from: usize, spread: Spread) -> bool {
        if attempt.free.iter().all(|free| *free == 0) {
            return true;
        }
        let team_size = self.packer.team_size;
        let panics = self.outcome.panics.len();
        for at in from..attempt.candidates.len() {
            if attempt.steps == 0 {
                return false;
            }
            attempt.steps -= 1;
            let (rank, tolerance) = attempt.candidates[at];
            let size = self.parties[rank].size;
            let spread = Spread {
                low: spread.low.min(self.parties[rank].rating),
                high: spread.high.max(self.parties[rank].rating),
                tolerance: spread.tolerance.min(tolerance),
            };
            if spread.high - spread.low > spread.tolerance {
                continue;
            }
            for team in 0..attempt.free.len() {
                let free = attempt.free[team];
                if free >= size {
                    attempt.free[team] -= size;
                    attempt.group.push((rank, team));
                    if self.accepts(&[], &attempt.group) && self.extend(attempt, at + 1, spread) {
                        return true;
                    }
                    attempt.group.pop();
                    attempt.free[team] = free;
                }
                // A panic may have removed members of the group.
                if self.outcome.panics.len() > panics {
                    return false;
                }
                // The remaining teams are empty too.
                if free == team_size {
                    break;
                }
            }
        }
        false
    }

    /// Whether the rule accepts these tickets, together with those already seated in a match.
    ///
    /// After a panic, the tickets for which the rule also panics alone are removed from the pass.
    /// If there are none, the whole group is.
    pub(crate) fn accepts(&mut self, seated: &[Ticket], group: &[Placed]) -> bool {
        let message = match self.ask_rule(seated, group) {
            Ok(is_accepted) => return is_accepted,
            Err(message) => message,
        };
        let ranks = || group.iter().map(|(rank, _)| *rank);
        let panics_alone = |rank: &usize| self.ask_rule(&[], &[(*rank, 0)]).is_err();
        let mut culprits: Vec<usize> = ranks().filter(panics_alone).collect();
        if culprits.is_empty() {
            culprits.extend(ranks());
        }
        for rank in culprits {
            self.take(rank);
            let position = self.parties[rank].position;
            self.outcome.panics.push((position, message.clone()));
        }
        false
    }

    /// Fails with the message of the rule's panic.
    pub(crate) fn ask_rule(&self, seated: &[Ticket], group: &[Placed]) -> Result<bool, String> {
        let Some(rule) = &self.pass.rule else {
            return Ok(true);
        };
        if self.is_stopped() {
            return Ok(false);
        }
        let entry = |rank: usize| self.parties[rank].entry;
        let mut teams = vec![Vec::new(); self.pass.criteria.teams];
        let mut players = 0;
        let seated = seated.iter().map(|ticket| (ticket, ticket.team));
        let added = (group.iter()).map(|(rank, team)| (&*entry(*rank).ticket, *team));
        for (ticket, team) in seated.chain(added) {
            teams[team].push(ticket);
            players += ticket.players.len();
        }
        let lineup = Lineup {
            teams,
            is_full: players == self.packer.seats(),
            waited: group
                .first()
                .map_or(Duration::ZERO, |(rank, _)| entry(*rank).waited),
        };
        catch_unwind(AssertUnwindSafe(|| rule(&lineup))).map_err(|panic| {
            let text = panic.downcast_ref::<String>().map(String::as_str);
            let text = text.or(panic.downcast_ref::<&str>().copied());
            format!("{:.300}", text.unwrap_or("no message"))
        })
    }
}
