//! Team balancing: moves parties between teams to bring the teams' total ratings close together.
//!
//! It minimizes the sum of the squared totals. Swaps find a good split of any match, and an
//! exhaustive search then finds the best split of a small one.

const MAX_SWAP_ROUNDS: usize = 8;

/// The exhaustive search runs for at most this many parties.
const MAX_EXHAUSTIVE_PARTIES: usize = 12;

/// Enough to try every split into two teams.
const MAX_EXHAUSTIVE_STEPS: usize = 4000;

#[derive(Clone, Copy)]
pub(crate) struct Member {
    pub(crate) size: usize,
    /// The sum of its players' ratings.
    pub(crate) total: i64,
}

struct Splits<'a, F> {
    members: &'a [Member],
    is_allowed: F,
    best: &'a mut [usize],
    best_cost: i128,
    teams: Vec<usize>,
    free: Vec<usize>,
    totals: Vec<i64>,
    steps: usize,
}

/// Improves `teams`, the team of each member in a full match. Every change must pass `is_allowed`.
pub(crate) fn balance(
    members: &[Member],
    teams: &mut [usize],
    team_count: usize,
    mut is_allowed: impl FnMut(&[usize]) -> bool,
) {
    if team_count == 1 {
        return;
    }
    let mut totals = vec![0; team_count];
    for (member, team) in members.iter().zip(&*teams) {
        totals[*team] += member.total;
    }
    for _ in 0..MAX_SWAP_ROUNDS {
        if !swap_pairs(members, teams, &mut totals, &mut is_allowed) {
            break;
        }
    }
    if members.len() <= MAX_EXHAUSTIVE_PARTIES {
        let seats: usize = members.iter().map(|member| member.size).sum();
        let mut splits = Splits {
            members,
            is_allowed,
            best: teams,
            best_cost: cost(&totals),
            teams: Vec::new(),
            free: vec![seats / team_count; team_count],
            totals: vec![0; team_count],
            steps: 0,
        };
        splits.search(0);
    }
}

/// Swaps parties of equal size wherever that helps. Returns whether any were swapped.
fn swap_pairs(
    members: &[Member],
    teams: &mut [usize],
    totals: &mut [i64],
    is_allowed: &mut impl FnMut(&[usize]) -> bool,
) -> bool {
    let mut has_swapped = false;
    for a in 0..members.len() {
        for b in 0..a {
            let gap = totals[teams[a]] - totals[teams[b]];
            let moved = members[a].total - members[b].total;
            if members[a].size != members[b].size || (gap - 2 * moved).abs() >= gap.abs() {
                continue;
            }
            teams.swap(a, b);
            if is_allowed(teams) {
                totals[teams[a]] += moved;
                totals[teams[b]] -= moved;
                has_swapped = true;
            } else {
                teams.swap(a, b);
            }
        }
    }
    has_swapped
}

impl<F: FnMut(&[usize]) -> bool> Splits<'_, F> {
    /// Tries each team for the next member. `used` teams have members, and the others are alike.
    fn search(&mut self, used: usize) {
        self.steps += 1;
        let Some(&member) = self.members.get(self.teams.len()) else {
            let cost = cost(&self.totals);
            if cost < self.best_cost && (self.is_allowed)(&self.teams) {
                self.best_cost = cost;
                self.best.copy_from_slice(&self.teams);
            }
            return;
        };
        for team in 0..self.free.len().min(used + 1) {
            if self.free[team] < member.size || self.steps > MAX_EXHAUSTIVE_STEPS {
                continue;
            }
            self.free[team] -= member.size;
            self.totals[team] += member.total;
            self.teams.push(team);
            self.search(used.max(team + 1));
            self.teams.pop();
            self.totals[team] -= member.total;
            self.free[team] += member.size;
        }
    }
}

fn cost(totals: &[i64]) -> i128 {
    totals.iter().map(|total| i128::from(*total).pow(2)).sum()
}
