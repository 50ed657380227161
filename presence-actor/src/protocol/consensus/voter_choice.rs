//! The automatic choice of voters: up to five, spread over zones and machines.
//!
//! Invariant: the choice is stable. A voter is exchanged only if that makes the set strictly better,
//! so choosing again from the same nodes changes nothing.

use std::cmp::Reverse;

use crate::format::consensus::{Location, VoterId};

/// The number of voters, if the cluster has so many nodes.
pub(super) const MAX_AUTOMATIC_VOTERS: usize = 5;

/// With fewer zones or machines, one of them has half of any voters.
const MIN_DOMAINS: usize = 3;

/// So many voters are in primary mode if possible: one to lead, and one to take over.
const NEEDED_PRIMARIES: usize = 2;

/// A running node that may vote.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Candidate {
    pub(super) id: VoterId,
    pub(super) location: Location,
    pub(super) has_disk: bool,
    pub(super) is_in_primary_mode: bool,
}

/// How good a set of voters is. Greater is better.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Score {
    /// Redis clients in primary mode need a leader that can execute their commands.
    needed_primaries: usize,
    disks: usize,
    pairs_in_one_zone: Reverse<usize>,
    pairs_on_one_machine: Reverse<usize>,
    primaries: usize,
}

/// Whether two nodes fail together.
type SharesDomain = fn(&Candidate, &Candidate) -> bool;

const SHARES_ZONE: SharesDomain = |one, other| one.location.zone == other.location.zone;
const SHARES_MACHINE: SharesDomain = |one, other| one.location == other.location;

/// Improves the `voters` with `spares`, of which earlier ones are preferred. The leader stays.
pub(super) fn choose(
    mut voters: Vec<Candidate>,
    mut spares: Vec<Candidate>,
    leader: Option<VoterId>,
) -> Vec<Candidate> {
    while voters.len() < MAX_AUTOMATIC_VOTERS
        && let Some(best) = first_best(0..spares.len(), |it| score_with(&voters, None, spares[it]))
    {
        voters.push(spares.remove(best));
    }
    while let Some((voter, spare)) = best_exchange(&voters, &spares, leader) {
        spares.push(voters.remove(voter));
        voters.push(spares.remove(spare));
    }
    while let Some(surplus) = find_surplus(&voters, leader) {
        voters.remove(surplus);
    }
    voters
}

fn best_exchange(
    voters: &[Candidate],
    spares: &[Candidate],
    leader: Option<VoterId>,
) -> Option<(usize, usize)> {
    let followers = (0..voters.len()).rev();
    let followers = followers.filter(|it| Some(voters[*it].id) != leader);
    let exchanges = followers.flat_map(|voter| (0..spares.len()).map(move |spare| (voter, spare)));
    let score_of = |(voter, spare): (usize, usize)| score_with(voters, Some(voter), spares[spare]);
    first_best(exchanges, score_of).filter(|it| score_of(*it) > score(voters.iter()))
}

/// The last voter of a zone or machine that has half of the votes, although there are three.
fn find_surplus(voters: &[Candidate], leader: Option<VoterId>) -> Option<usize> {
    let domains = |shares: &SharesDomain| {
        let is_first = |it: &usize| {
            !voters[..*it]
                .iter()
                .any(|other| shares(&voters[*it], other))
        };
        (0..voters.len()).filter(is_first).count()
    };
    let shares =
        ([SHARES_ZONE, SHARES_MACHINE].into_iter()).find(|it| domains(it) >= MIN_DOMAINS)?;
    // The durability of results comes first.
    let needs_disks = voters.iter().any(|it| !it.has_disk);
    let primaries = score(voters.iter()).needed_primaries;
    voters.iter().rposition(|voter| {
        2 * voters.iter().filter(|it| shares(voter, it)).count() >= voters.len()
            && Some(voter.id) != leader
            && !(voter.has_disk && needs_disks)
            && score(voters.iter().filter(|it| it.id != voter.id)).needed_primaries == primaries
    })
}

fn first_best<T: Copy>(choices: impl Iterator<Item = T>, score: impl Fn(T) -> Score) -> Option<T> {
    choices.min_by_key(|it| Reverse(score(*it)))
}

/// The score after a node is added, or takes the place of the voter at an index.
fn score_with(voters: &[Candidate], removed: Option<usize>, added: Candidate) -> Score {
    let kept = voters.iter().enumerate();
    let kept = kept.filter(|(index, _)| Some(*index) != removed);
    score(kept.map(|(_, it)| it).chain([&added]))
}

fn score<'a>(voters: impl Iterator<Item = &'a Candidate> + Clone) -> Score {
    let pairs = |shares: SharesDomain| {
        let partners = |one| voters.clone().filter(|other| shares(one, other)).count();
        Reverse(voters.clone().map(partners).sum())
    };
    let primaries = voters.clone().filter(|it| it.is_in_primary_mode).count();
    let (pairs_in_one_zone, pairs_on_one_machine) = (pairs(SHARES_ZONE), pairs(SHARES_MACHINE));
    Score {
        needed_primaries: primaries.min(NEEDED_PRIMARIES),
        disks: voters.filter(|it| it.has_disk).count(),
        pairs_in_one_zone,
        pairs_on_one_machine,
        primaries,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn candidate(id: usize, zone: u64, machine: u8) -> Candidate {
        Candidate {
            id: VoterId(id as u64),
            location: Location {
                zone,
                machine: [10, 0, 0, machine].into(),
            },
            has_disk: false,
            is_in_primary_mode: false,
        }
    }

    fn on_machines(machines: &[u8]) -> Vec<Candidate> {
        let nodes = machines.iter().enumerate();
        nodes.map(|(id, it)| candidate(id, 0, *it)).collect()
    }

    /// The choice after the nodes have joined one by one.
    fn grow(nodes: &[Candidate]) -> Vec<Candidate> {
        (1..=nodes.len()).fold(vec![nodes[0]], |voters, joined| {
            choose_again(&voters, &nodes[..joined])
        })
    }

    fn choose_again(voters: &[Candidate], nodes: &[Candidate]) -> Vec<Candidate> {
        let spares = nodes.iter().filter(|it| !voters.contains(it));
        let mut chosen = choose(voters.to_vec(), spares.copied().collect(), Some(VoterId(0)));
        chosen.sort_by_key(|it| it.id);
        chosen
    }

    fn ids(voters: &[Candidate]) -> Vec<u64> {
        voters.iter().map(|it| it.id.0).collect()
    }

    #[test]
    fn voters_are_spread_so_that_none_of_three_machines_has_half() {
        for (machines, voters) in [
            (&[0; 7][..], &[0, 1, 2, 3, 4][..]),
            (&[0, 0, 0, 1, 1, 1], &[0, 1, 2, 3, 4]),
            (&[0, 0, 0, 1, 1, 1, 2, 2, 2], &[0, 1, 3, 4, 6]),
            (&[0, 0, 0, 0, 1, 2], &[0, 4, 5]),
            (&[0, 0, 1, 2], &[0, 2, 3]),
            (&[0, 1, 2, 3], &[0, 1, 2, 3]),
        ] {
            assert_eq!(ids(&grow(&on_machines(machines))), voters, "{machines:?}");
        }
    }

    #[test]
    fn zones_come_before_machines() {
        let zones = [0, 0, 0, 0, 0, 1, 2].into_iter().zip(0..);
        let nodes = zones.map(|(zone, id)| candidate(id, zone, id as u8));
        assert_eq!(ids(&grow(&nodes.collect::<Vec<_>>())), [0, 5, 6]);
    }

    #[test]
    fn disks_come_before_the_spread() {
        let mut nodes = on_machines(&[1, 2, 3, 4, 5, 0, 0, 0]);
        nodes[5..].iter_mut().for_each(|it| it.has_disk = true);
        assert_eq!(ids(&grow(&nodes)), [0, 1, 5, 6, 7]);
    }

    #[test]
    fn a_voter_is_in_primary_mode_even_without_a_disk() {
        let mut nodes = on_machines(&[0; 7]);
        nodes[..6].iter_mut().for_each(|it| it.has_disk = true);
        nodes[6].is_in_primary_mode = true;
        assert_eq!(ids(&grow(&nodes)), [0, 1, 2, 3, 6]);
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 500, ..ProptestConfig::default() })]

        #[test]
        fn choosing_again_changes_nothing(
            nodes in prop::collection::vec((0..3u64, 0..3u8, any::<bool>(), any::<bool>()), 1..12),
        ) {
            let nodes = nodes.into_iter().enumerate();
            let nodes: Vec<_> = nodes
                .map(|(id, (zone, machine, has_disk, is_in_primary_mode))| Candidate {
                    has_disk,
                    is_in_primary_mode,
                    ..candidate(id, zone, machine)
                })
                .collect();
            let voters = choose_again(&nodes[..1], &nodes);
            prop_assert_eq!(voters[0].id, VoterId(0));
            prop_assert_eq!(&choose_again(&voters, &nodes), &voters);
        }
    }
}
