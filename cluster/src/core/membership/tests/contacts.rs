//! The addresses that are contacted although gossip does not list them.

use rand::SeedableRng;
use rand::rngs::SmallRng;

use super::*;

/// A seed that restarts after a long time must be found before it continues alone.
#[test]
fn down_members_and_missing_seeds_are_contacted_even_if_the_seed_is_gone() {
    let mut harness = Harness::new();
    let (up, down, gone) = (member("b", 1), member("c", 2), member("d", 3));
    harness.see(&[up.clone(), down.clone(), gone.clone()]);
    harness
        .core
        .handle_declared_gone(gone.origin(), GoneReason::GraceOver);
    harness.see(std::slice::from_ref(&up));
    let seeds = [member("me", 5).addr, up.addr, down.addr, gone.addr];
    let mut rng = SmallRng::seed_from_u64(1);
    assert_eq!(
        harness.core.addrs_to_contact(&seeds, &mut rng),
        [down.addr, gone.addr]
    );
}

#[test]
#[ignore = "slow"]
fn about_two_nodes_contact_a_missing_seed_per_round_at_any_cluster_size() {
    let mut rng = SmallRng::seed_from_u64(1);
    for nodes in [3_u64, 30, 300] {
        let mut harness = Harness::new();
        let others: Vec<Member> = (1..nodes)
            .map(|n| member(&format!("n{n}"), 100 + n))
            .collect();
        harness.see(&others);
        let seed = [member("seed", 1).addr];
        let contacts: usize = (0..100 * nodes)
            .map(|_| harness.core.addrs_to_contact(&seed, &mut rng).len())
            .sum();
        assert!(
            (150..250).contains(&contacts),
            "{contacts} of {nodes} nodes in a hundred rounds"
        );
    }
}
