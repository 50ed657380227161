//! Bin packing: chooses party sizes that fill every team exactly.
//!
//! The answer depends only on how many parties of each size there are, so it is cached.

use std::collections::{BTreeSet, HashMap};
use std::rc::Rc;

/// The problem is NP-hard, so a search gives up after this many steps. Only matches with many
/// large teams and many different party sizes need as many.
const MAX_STEPS: usize = 50_000;

/// The size class and the team of each party.
pub(crate) type Plan = Rc<[(usize, usize)]>;

pub(crate) struct Packer {
    /// The party sizes that occur, largest first. A position in it is a *size class*.
    sizes: Vec<usize>,
    teams: usize,
    /// Less than the pool's while a search tries a smaller match.
    pub(crate) team_size: usize,
    /// By the number of parties of each class, the class of the first party, and the team size.
    plans: HashMap<Vec<usize>, Option<Plan>>,
    key: Vec<usize>,
}

struct Packing<'a> {
    sizes: &'a [usize],
    counts: &'a [usize],
    /// The free seats of each team.
    free: Vec<usize>,
    plan: Vec<(usize, usize)>,
    dead_ends: BTreeSet<(usize, usize, Vec<usize>)>,
    steps: usize,
}

impl Packer {
    pub(crate) fn new(sizes: &BTreeSet<usize>, teams: usize, team_size: usize) -> Self {
        Self {
            sizes: sizes.iter().rev().copied().collect(),
            teams,
            team_size,
            plans: HashMap::new(),
            key: Vec::new(),
        }
    }

    pub(crate) fn seats(&self) -> usize {
        self.teams * self.team_size
    }

    pub(crate) fn classes(&self) -> usize {
        self.sizes.len()
    }

    pub(crate) fn class_of(&self, size: usize) -> usize {
        self.sizes.partition_point(|other| *other > size)
    }

    /// The largest number of parties of this size in one match.
    pub(crate) fn capacity(&self, size: usize) -> usize {
        self.teams * (self.team_size / size)
    }

    /// Fills the seats that remain once a party of the class `first` is in team 0, with at most
    /// `counts[class]` parties of each class.
    pub(crate) fn pack(&mut self, first: usize, counts: &[usize]) -> Option<Plan> {
        self.key.clear();
        for (count, size) in counts.iter().zip(&self.sizes) {
            self.key.push(self.capacity(*size).min(*count));
        }
        self.key.extend([first, self.team_size]);
        if let Some(plan) = self.plans.get(&self.key) {
            return plan.clone();
        }
        let mut packing = Packing {
            sizes: &self.sizes,
            counts: &self.key[..counts.len()],
            free: vec![self.team_size; self.teams],
            plan: Vec::new(),
            dead_ends: BTreeSet::new(),
            steps: 0,
        };
        packing.free[0] -= self.sizes[first];
        let plan: Option<Plan> = packing.place(0, 0).then(|| packing.plan.into());
        self.plans.insert(self.key.clone(), plan.clone());
        plan
    }
}

impl Packing<'_> {
    /// Places more parties of this class, of which `used` are placed, and then smaller ones.
    fn place(&mut self, class: usize, used: usize) -> bool {
        if self.free.iter().all(|free| *free == 0) {
            return true;
        }
        self.steps += 1;
        if self.steps > MAX_STEPS || !self.has_enough(class, used) {
            return false;
        }
        let mut state = (class, used, self.free.clone());
        state.2.sort_unstable();
        if self.dead_ends.contains(&state) {
            return false;
        }
        let size = self.sizes[class];
        let mut tried = Vec::new();
        for team in 0..self.free.len() {
            let free = self.free[team];
            if used == self.counts[class] || free < size || tried.contains(&free) {
                continue;
            }
            tried.push(free);
            self.free[team] -= size;
            self.plan.push((class, team));
            if self.place(class, used + 1) {
                return true;
            }
            self.plan.pop();
            self.free[team] += size;
        }
        self.dead_ends.insert(state);
        self.place(class + 1, 0)
    }

    /// Whether the remaining parties have enough players, and an odd party for each team with an
    /// odd number of free seats.
    fn has_enough(&self, class: usize, used: usize) -> bool {
        let mut players = 0;
        let mut odd_parties = 0;
        for (at, size) in self.sizes.iter().enumerate().skip(class) {
            let left = self.counts[at] - if at == class { used } else { 0 };
            let usable = left.min(self.free.iter().map(|free| free / size).sum());
            players += usable * size;
            odd_parties += usable * (size % 2);
        }
        players >= self.free.iter().sum()
            && odd_parties >= self.free.iter().map(|free| free % 2).sum()
    }
}
