//! Tests: small queues against an exhaustive search, and large ones by example.

use std::sync::Arc;
use std::time::Duration;

use proptest::prelude::*;
use serde_json::json;

use super::{
    Criteria, Entry, HOLD_AFTER, Lineup, Outcome, Pass, Placed, Site, Ticket, Vacancy, elements,
};

impl std::fmt::Debug for Pass {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        (&self.criteria, &self.entries).fmt(f)
    }
}

fn entry(size: usize, rating: i32, waited_ms: u64) -> Entry {
    let players = (0..size).map(|at| format!("{rating}/{waited_ms}/{at}"));
    Entry {
        ticket: Arc::new(Ticket {
            players: players.collect(),
            rating,
            ..Ticket::default()
        }),
        waited: Duration::from_millis(waited_ms),
        widening: (50, 25),
        max_tolerance: None,
    }
}

fn with(mut entry: Entry, attributes: serde_json::Value) -> Entry {
    Arc::make_mut(&mut entry.ticket).attributes = attributes;
    entry
}

fn pass(teams: usize, team_size: usize, entries: Vec<Entry>) -> Pass {
    Pass {
        criteria: Criteria {
            teams,
            ..Criteria::new(teams * team_size)
        },
        entries,
        vacancies: Vec::new(),
        sites: vec![Site {
            attributes: json!(null),
            free: usize::MAX,
        }],
        rule: None,
        wide_from: 0,
        stop: Arc::default(),
    }
}

fn members(groups: &[Vec<Placed>]) -> Vec<Vec<usize>> {
    let sorted = |group: &Vec<Placed>| {
        let mut members: Vec<usize> = group.iter().map(|(at, _)| *at).collect();
        members.sort_unstable();
        members
    };
    groups.iter().map(sorted).collect()
}

fn healers(team: &[&Ticket]) -> usize {
    let is_healer = |ticket: &&&Ticket| ticket.attributes["healer"] == true;
    team.iter().filter(is_healer).count()
}

fn one_healer_each(lineup: &Lineup<'_>) -> bool {
    let is_valid = |count| count == 1 || count == 0 && !lineup.is_full();
    lineup.teams().iter().all(|team| is_valid(healers(team)))
}

/// The definition of a valid group, with tolerances after at least this waiting time.
fn is_valid(pass: &Pass, group: &[Placed], waited: Duration) -> bool {
    let entries = || group.iter().map(|(at, _)| &pass.entries[*at]);
    let tickets = || entries().map(|entry| &*entry.ticket);
    let is_team_valid = |team| {
        let placed = group.iter().filter(|placed| placed.1 == team);
        let team: Vec<&Ticket> = placed.map(|(at, _)| &*pass.entries[*at].ticket).collect();
        team.iter().map(|it| it.players.len()).sum::<usize>() == pass.criteria.team_size()
            && (pass.rule.is_none() || healers(&team) == 1)
    };
    if !(0..pass.criteria.teams).all(is_team_valid) {
        return false;
    }
    let ratings = || tickets().map(|ticket| i64::from(ticket.rating));
    let spread = ratings().max().unwrap() - ratings().min().unwrap();
    let first = tickets().next().unwrap();
    let is_shared =
        |region| tickets().all(|it| elements(&it.attributes["regions"]).contains(region));
    entries().all(|entry| spread <= entry.tolerance_after(entry.waited.max(waited)))
        && tickets().all(|ticket| ticket.attributes["mode"] == first.attributes["mode"])
        && elements(&first.attributes["regions"]).iter().any(is_shared)
}

/// Tries every assignment of these tickets to a team or to none.
fn valid_groups(pass: &Pass, tickets: &[usize]) -> Vec<Vec<Placed>> {
    let mut groups: Vec<Vec<Placed>> = vec![Vec::new()];
    for ticket in tickets {
        for at in 0..groups.len() {
            for team in 0..pass.criteria.teams {
                let group = [&groups[at][..], &[(*ticket, team)]].concat();
                let in_team = group.iter().filter(|placed| placed.1 == team);
                let sizes = in_team.map(|(at, _)| pass.entries[*at].ticket.players.len());
                if sizes.sum::<usize>() <= pass.criteria.team_size() {
                    groups.push(group);
                }
            }
        }
    }
    groups.retain(|group| is_valid(pass, group, Duration::ZERO));
    groups
}

fn imbalance(pass: &Pass, group: &[Placed]) -> i64 {
    let mut totals = vec![0; pass.criteria.teams];
    for (at, team) in group {
        let ticket = &pass.entries[*at].ticket;
        totals[*team] += i64::from(ticket.rating) * ticket.players.len() as i64;
    }
    totals.iter().map(|total| total * total).sum()
}

/// Replays the queue by age. Each ticket that has a valid group among the rest must get one.
fn check_against_exhaustive_search(pass: &Pass) {
    let Outcome { matches, held, .. } = pass.run();
    let mut rest: Vec<usize> = (0..pass.entries.len()).collect();
    rest.sort_by_key(|at| std::cmp::Reverse(pass.entries[*at].waited));
    let mut unexplained = matches.len() + held.len();
    for oldest in rest.clone() {
        if !rest.contains(&oldest) {
            continue;
        }
        let has_oldest = |group: &&Vec<Placed>| group.iter().any(|(at, _)| *at == oldest);
        let possible = valid_groups(pass, &rest);
        let waited = pass.entries[oldest].waited;
        let group = if possible.iter().any(|group| has_oldest(&group)) {
            let group = matches.iter().find(has_oldest).expect("it is matched");
            assert!(is_valid(pass, group, Duration::ZERO));
            let own = members(std::slice::from_ref(group)).remove(0);
            let splits = valid_groups(pass, &own);
            let best = splits.iter().map(|split| imbalance(pass, split)).min();
            assert_eq!(Some(imbalance(pass, group)), best);
            group
        } else if let Some(group) = held.iter().find(has_oldest) {
            let longest = group.iter().map(|(at, _)| pass.entries[*at].waited).max();
            assert!(waited >= HOLD_AFTER && is_valid(pass, group, longest.unwrap()));
            group
        } else {
            continue;
        };
        assert!(group.iter().all(|(at, _)| rest.contains(at)), "used twice");
        rest.retain(|ticket| group.iter().all(|(at, _)| at != ticket));
        unexplained -= 1;
    }
    assert_eq!(unexplained, 0);
    assert!(valid_groups(pass, &rest).is_empty());
}

fn small_queue() -> impl Strategy<Value = Pass> {
    let ticket = (
        prop_oneof![3 => Just(1_usize), 2 => 1..=4_usize],
        (-60..60, 0..9000_u64, 0..80_u32, 0..20_u32),
        (prop::bool::weighted(0.1), 1..8_u8, any::<bool>()),
    );
    let shapes = vec![(1, 1), (1, 2), (1, 4), (2, 1), (2, 2), (2, 3), (3, 2)];
    let queue = prop::collection::vec(ticket, 0..9);
    (prop::sample::select(shapes), queue).prop_map(|((teams, team_size), tickets)| {
        let mut pass = pass(teams, team_size, Vec::new());
        pass.criteria.equal = vec!["mode".into()];
        pass.criteria.overlapping = vec!["regions".into()];
        for (size, (rating, waited, at_first, each_second), (mode, regions, healer)) in tickets {
            let regions: Vec<u8> = (0..3).filter(|bit| regions >> bit & 1 == 1).collect();
            let mut entry = entry(size.min(team_size), rating, waited);
            entry.widening = (at_first, each_second);
            let attributes = json!({ "mode": mode, "regions": regions, "healer": healer });
            pass.entries.push(with(entry, attributes));
        }
        pass
    })
}

proptest! {
    #[test]
    fn a_pass_agrees_with_an_exhaustive_search(pass in small_queue()) {
        check_against_exhaustive_search(&pass);
    }

    #[test]
    fn a_pass_with_a_rule_agrees_with_an_exhaustive_search(mut pass in small_queue()) {
        pass.rule = Some(Arc::new(one_healer_each));
        check_against_exhaustive_search(&pass);
    }

    #[test]
    fn a_match_gets_the_oldest_ticket_that_suits_it(mut pass in small_queue(), rating in -60..60) {
        let attributes = json!({ "mode": false, "regions": [0, 1] });
        let seated = Ticket::clone(&with(entry(1, rating, 9999), attributes).ticket);
        let Criteria { seats, teams, .. } = pass.criteria;
        pass.vacancies.push(Vacancy { attributes: seated.attributes.clone(), tickets: vec![seated], free: seats - 1, excluded: Vec::new() });
        let largest = seats / teams - usize::from(teams == 1);
        let suits = |entry: &&Entry| {
            let ticket = &entry.ticket;
            ticket.players.len() <= largest
                && ticket.attributes["mode"] == false
                && ticket.attributes["regions"][0] != 2
                && i64::from((ticket.rating - rating).abs()) <= entry.tolerance_after(entry.waited)
        };
        let oldest = pass.entries.iter().filter(suits).map(|entry| entry.waited).max();
        let outcome = pass.run();
        let chosen = outcome.backfills.first().map(|(_, (at, _))| *at);
        prop_assert_eq!(chosen.map(|at| pass.entries[at].waited), oldest);
        prop_assert!(chosen.is_none_or(|at| !members(&outcome.matches).concat().contains(&at)));
    }
}

#[test]
fn no_number_of_trios_hides_two_duos_from_each_other() {
    for (trios, step) in [(25, 1), (40, 0), (3000, 0)] {
        let mut entries = vec![entry(2, 1500, 4000), entry(2, 1501 + step * trios, 0)];
        entries.extend((1..=trios).map(|at| entry(3, 1500 + step * at, 2000)));
        assert_eq!(members(&pass(1, 4, entries).run().matches), [[0, 1]]);
    }
}

#[test]
fn neighbours_with_a_narrow_tolerance_do_not_hide_a_partner() {
    let mut entries = vec![entry(1, 0, 2000), entry(1, 100, 2000)];
    for rating in 1..100 {
        let mut narrow = entry(1, rating, 0);
        narrow.widening = (0, 0);
        entries.push(narrow);
    }
    assert_eq!(members(&pass(1, 2, entries).run().matches), [[0, 1]]);
}

#[test]
fn a_newcomer_is_held_for_a_ticket_that_has_waited_long() {
    let run = |waited: u64, newcomer: u64| {
        let old = entry(1, 1650, waited);
        let outcome = pass(1, 2, vec![old, entry(1, 1500, newcomer), entry(1, 1500, 0)]).run();
        (members(&outcome.matches), members(&outcome.held))
    };
    assert_eq!(run(4999, 1), (vec![vec![1, 2]], vec![]));
    assert_eq!(run(5000, 1), (vec![], vec![vec![0, 1]]));
    assert_eq!(run(9000, 4000), (vec![vec![0, 1]], vec![]));
}

#[test]
fn twenty_five_squads_are_filled_only_if_each_trio_has_a_single_player() {
    let matches = |singles: usize| {
        let sizes = [vec![3; 40], vec![2; 11], vec![1; singles]].concat();
        let entries = sizes.into_iter().map(|size| entry(size, 0, 0));
        pass(25, 4, entries.collect()).run().matches.len()
    };
    assert_eq!([matches(19), matches(20)], [0, 1]);
}

#[test]
fn a_thousand_players_with_extreme_ratings_are_split_evenly() {
    let entries = (0..1000).map(|at| Entry {
        widening: (u32::MAX, u32::MAX),
        waited: Duration::MAX,
        ..entry(1, if at < 500 { i32::MIN } else { i32::MAX }, 0)
    });
    let matches = pass(2, 500, entries.collect()).run().matches;
    let is_weak_in_first = |(at, team): &&Placed| *at < 500 && *team == 0;
    assert_eq!(matches[0].iter().filter(is_weak_in_first).count(), 250);
}

#[test]
fn a_rule_finds_two_healers_among_a_thousand_others() {
    let mut entries: Vec<Entry> = (0..1000).map(|at| entry(1, at % 40, 1000)).collect();
    entries.extend([0, 39].map(|rating| with(entry(1, rating, 0), json!({ "healer": true }))));
    let mut pass = pass(2, 5, entries);
    pass.rule = Some(Arc::new(|lineup| {
        let mut teams = lineup.teams().iter();
        teams.all(|team| healers(team) <= 1 && team.len() - healers(team) <= 4)
    }));
    let outcome = pass.run();
    let oldest_and_healers = [0, 1, 2, 3, 4, 5, 6, 7, 1000, 1001];
    assert_eq!(members(&outcome.matches), [oldest_and_healers]);
}

#[test]
fn a_panic_of_the_rule_removes_only_the_ticket_that_causes_it() {
    let bad = with(entry(1, 0, 2), json!({ "bad": true }));
    let mut pass = pass(
        1,
        2,
        vec![entry(1, 0, 3), bad, entry(1, 0, 1), entry(1, 0, 0)],
    );
    pass.rule = Some(Arc::new(|lineup| {
        assert!(lineup.tickets().all(|it| it.attributes.is_null()), "bad");
        true
    }));
    let outcome = pass.run();
    assert_eq!(outcome.panics, [(1, "bad".to_owned())]);
    assert_eq!(members(&outcome.matches), [[0, 2]]);
}

#[test]
fn an_outlier_holds_the_oldest_of_many_newcomers_with_one_rating() {
    let newcomers = (0..40).map(|at| entry(1, 1500, 1000 - at));
    let entries = std::iter::once(entry(1, 1650, 6000)).chain(newcomers);
    let outcome = pass(2, 1, entries.collect()).run();
    assert_eq!(members(&outcome.held), [[0, 1]]);
}

#[test]
fn a_rule_that_panics_on_a_running_match_fails_no_waiting_ticket() {
    let mut pass = pass(1, 2, vec![entry(1, 1000, 0)]);
    pass.rule = Some(Arc::new(|lineup: &Lineup<'_>| {
        assert!(lineup.teams()[0].iter().all(|it| it.rating == 1000));
        true
    }));
    pass.vacancies.push(Vacancy {
        tickets: vec![Ticket::clone(&entry(1, 1001, 0).ticket)],
        free: 1,
        ..Vacancy::default()
    });
    assert_eq!(pass.run().panics, []);
}

#[test]
fn scarce_room_goes_to_the_oldest_tickets_that_a_site_suits() {
    let regions = [
        json!("asia"),
        json!(["asia", "eu"]),
        json!("eu"),
        json!("eu"),
        json!("eu"),
        json!("us"),
        json!("us"),
    ];
    let entries = (0..)
        .zip(regions)
        .map(|(at, region)| with(entry(1, 0, 900 - at), json!({ "region": region })));
    let mut pass = pass(1, 2, entries.collect());
    pass.criteria.overlapping = vec!["region".into()];
    let site = |region| Site {
        attributes: json!({ "region": region }),
        free: 1,
    };
    pass.sites = vec![site(json!(["us", "br"])), site(json!("eu"))];
    let outcome = pass.run();
    assert_eq!(members(&outcome.matches), [[1, 2], [5, 6]]);
    assert_eq!((outcome.sites, outcome.without_site), (vec![1, 0], Some(0)));
}

#[test]
fn after_the_wait_the_largest_match_with_equal_teams_starts() {
    for has_rule in [false, true] {
        for (sizes, waited_ms, expected) in [
            (&[1; 7][..], 2999, 0),
            (&[1; 7], 3000, 6),
            (&[1; 3], 3000, 0),
            (&[1; 11], 3000, 10),
            (&[3, 1, 1], 3000, 0),
            (&[3, 1, 2], 3000, 6),
        ] {
            let mut entries: Vec<_> = (0..)
                .zip(sizes)
                .map(|(at, size)| entry(*size, at, 0))
                .collect();
            entries[0].waited = Duration::from_millis(waited_ms);
            let mut pass = pass(2, 5, entries);
            pass.criteria.minimum = Some((4, Duration::from_secs(3)));
            pass.rule = has_rule.then(|| Arc::new(|_: &Lineup<'_>| true) as _);
            let mut teams = [0; 2];
            for (at, team) in pass.run().matches.concat() {
                teams[team] += sizes[at];
            }
            assert_eq!(teams, [expected / 2; 2], "{sizes:?}");
        }
    }
}

#[test]
fn the_tolerance_stops_growing_at_its_cap() {
    for (rating, matches) in [(200, 1), (201, 0)] {
        let mut entries = vec![entry(1, 0, 600_000), entry(1, rating, 600_000)];
        entries[1].max_tolerance = Some(200);
        let outcome = pass(1, 2, entries).run();
        assert_eq!((outcome.matches.len(), outcome.held.len()), (matches, 0));
    }
}
