//! Party grouping: finds queued parties that fill a match exactly and whose ratings are within
//! every party's tolerance.

/// How many candidates beyond the number of seats are tried for each party. This bounds the work
/// for parties that fit nowhere.
const LOOKAHEAD: usize = 16;

#[derive(Debug, Clone, Copy)]
pub(super) struct Party {
    pub(super) seats: usize,
    pub(super) size: usize,
    pub(super) rating: i32,
    /// The largest rating spread that the party accepts in its match.
    pub(super) tolerance: u32,
}

/// Returns groups of indices into `parties`. Among equal ratings, the higher tolerance (the longer
/// wait) goes first.
pub(super) fn find_groups(parties: &[Party]) -> Vec<Vec<usize>> {
    let mut order: Vec<usize> = (0..parties.len()).collect();
    order.sort_by_key(|at| {
        (
            parties[*at].seats,
            parties[*at].rating,
            !parties[*at].tolerance,
        )
    });
    let (mut is_free, mut groups) = (vec![true; parties.len()], Vec::new());
    for (position, lowest) in order.iter().enumerate() {
        if !is_free[*lowest] {
            continue;
        }
        let Party {
            seats,
            rating,
            tolerance,
            ..
        } = parties[*lowest];
        let is_near = |at: &usize| {
            parties[*at].seats == seats && parties[*at].rating.abs_diff(rating) <= tolerance
        };
        let near: Vec<usize> = order[position..]
            .iter()
            .copied()
            .take_while(is_near)
            .filter(|at| is_free[*at])
            .take(seats + LOOKAHEAD)
            .collect();
        let players = near.iter().scan(0, |players, at| {
            *players += parties[*at].size;
            Some(*players)
        });
        let mut ends = players.enumerate().filter(|(_, players)| *players >= seats);
        if let Some(group) = ends.find_map(|(highest, _)| fill_match(parties, &near[..=highest])) {
            for at in &group {
                is_free[*at] = false;
            }
            groups.push(group);
        }
    }
    groups
}

/// Fills a match with the first party in `near` and others that accept the rating spread of all of
/// `near`.
fn fill_match(parties: &[Party], near: &[usize]) -> Option<Vec<usize>> {
    let (lowest, span) = (
        parties[near[0]],
        parties[near[0]]
            .rating
            .abs_diff(parties[*near.last()?].rating),
    );
    let mut missing = lowest.seats.checked_sub(lowest.size)?;
    // Subset sum: for each number of seats, the first party that completed it.
    let mut completed_by: Vec<Option<usize>> = vec![None; missing + 1];
    for at in near[1..]
        .iter()
        .filter(|at| parties[**at].tolerance >= span)
    {
        let size = parties[*at].size;
        for seats in (size..=missing).rev() {
            if seats == size || completed_by[seats - size].is_some() {
                completed_by[seats].get_or_insert(*at);
            }
        }
    }
    let mut group = vec![near[0]];
    while missing > 0 {
        let at = completed_by[missing]?;
        group.push(at);
        missing -= parties[at].size;
    }
    group[1..].reverse();
    Some(group)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn is_valid_group(parties: &[Party], group: &[usize]) -> bool {
        let each = || group.iter().map(|at| parties[*at]);
        let accepts = |one: Party| {
            each().all(|a| each().all(|b| a.rating.abs_diff(b.rating) <= one.tolerance))
        };
        each().map(|party| party.size).sum::<usize>() == 4 && each().all(accepts)
    }

    proptest! {
        #[test]
        fn every_group_is_valid_and_no_valid_group_remains(
            generated in prop::collection::vec((1..=4_usize, -20..20, 0..40_u32), 0..10),
        ) {
            let party = |(size, rating, tolerance)| Party { seats: 4, size, rating, tolerance };
            let parties: Vec<Party> = generated.into_iter().map(party).collect();
            let groups = find_groups(&parties);
            let left: Vec<usize> = (0..parties.len()).filter(|at| !groups.concat().contains(at)).collect();
            prop_assert_eq!(left.len() + groups.concat().len(), parties.len());
            prop_assert!(groups.iter().all(|group| is_valid_group(&parties, group)));
            for chosen in 0..1_u32 << left.len() {
                let group: Vec<usize> = (0..left.len()).filter(|bit| chosen >> bit & 1 == 1).map(|at| left[at]).collect();
                prop_assert!(!is_valid_group(&parties, &group), "{group:?}");
            }
        }
    }
}
