//! DNS records, load balancers, and nodes with their own settings and disks.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use headcount::Presence as _;
use headcount_simulations::{Simulation, World};

const SECOND: Duration = Duration::from_secs(1);
const BALANCER: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 96, 0, 1));

/// Runs a scenario in which `a` is a cluster of its own, and `b` has only this seed and must join.
fn with_seed(seed: &str, scenario: impl FnOnce(&mut World) + Send) {
    Simulation::of(["a", "b"])
        .expect_start_errors()
        .run(|world| {
            world.configure("a", |config| config.seeds.truncate(1));
            world.configure("b", |config| {
                (config.seeds, config.require_join) = (vec![seed.to_owned()], true);
            });
            world.start("a");
            scenario(world);
        });
}

#[track_caller]
fn assert_start_fails(world: &mut World, reason: &str) {
    world.boot("b");
    world.until("b has exited", 30 * SECOND, |world| world.is_stopped("b"));
    let error = world.start_error("b").unwrap();
    assert!(error.contains(reason), "{error}");
}

#[track_caller]
fn assert_joins(world: &mut World) {
    world.start("b");
    world.settle();
    assert_eq!(world.start_error("b"), None);
}

#[test]
fn a_name_resolves_only_while_it_has_records_and_dns_works() {
    with_seed("game:7946", |world| {
        world.set_dns("game", &["a"]);
        world.set_dns("game", &[]);
        assert_start_fails(world, "has no such name");
        world.set_dns("game", &["a"]);
        world.fail_dns(SECOND);
        assert_start_fails(world, "does not answer");
        world.restore_dns();
        assert_joins(world);
    });
}

#[test]
fn a_search_domain_takes_precedence() {
    with_seed("game:7946", |world| {
        world.set_dns("game", &["b"]);
        world.set_dns("game.staging", &["a"]);
        world.set_search_domain("b", "staging");
        assert_joins(world);
    });
}

#[test]
fn a_load_balancer_passes_connections_to_its_targets() {
    with_seed(&format!("{BALANCER}:7946"), |world| {
        world.set_balancer(BALANCER, &[]);
        assert_start_fails(world, "refused");
        world.set_balancer(BALANCER, &["a"]);
        assert_joins(world);
    });
}

#[test]
fn a_released_address_is_silent_until_its_machine_starts() {
    with_seed("10.0.0.1:7946", |world| {
        world.begin_leave("a");
        world.until("a has left", 15 * SECOND, |world| world.is_stopped("a"));
        world.release_address("a");
        assert_start_fails(world, "timed out");
        world.start("a");
        assert_joins(world);
    });
}

#[test]
fn a_node_takes_its_name_and_its_disk_to_another_machine() {
    let simulation = Simulation::of(["a", "b"]).configure(|it| it.data_dir = Some("data".into()));
    simulation.run(|world| {
        for machine in ["a", "b"] {
            let own = vec![world.address(machine).to_string()];
            world.configure(machine, |it| {
                (it.name, it.seeds) = (Some("game".into()), own);
            });
        }
        world.start("a");
        world.on("a", async |it| it.sadd("k", "v").await).unwrap();
        world.leave("a");
        world.swap_disks("a", "b");
        world.start("b");
        assert_eq!(world.node("b").me().node.to_string(), "game");
        assert_eq!(world.read("b", async |it| it.scard("k").await), Ok(1));
    });
}

#[test]
fn the_log_begins_at_the_last_start() {
    Simulation::of(["a", "b"]).run(|world| {
        let has_met_b = |world: &World| world.log("a").iter().any(|it| it == "b is up");
        world.start_all();
        assert!(has_met_b(world), "{:?}", world.log("a"));
        world.crash("a");
        assert!(has_met_b(world));
        world.boot("a");
        assert_eq!(world.log("a"), [""; 0]);
    });
}

#[test]
fn machines_can_start_one_by_one_in_any_order() {
    let kinds: [fn(Simulation) -> Simulation; 3] =
        [|it| it, Simulation::dns_seed, Simulation::balanced_seed];
    for with_seed_kind in kinds {
        for order in [["n0", "n1", "n2", "n3"], ["n3", "n1", "n2", "n0"]] {
            with_seed_kind(Simulation::new(1).nodes(4)).run(|world| {
                world.start(order[0]);
                let added = world.on(order[0], async |it| it.sadd("k", "v").await);
                assert_eq!(added, Ok(1));
                for name in &order[1..] {
                    world.start(name);
                    assert_eq!(world.read(name, async |it| it.scard("k").await), Ok(1));
                }
            });
        }
    }
}

#[test]
fn a_node_waits_for_seeds_that_have_stopped_or_that_the_scenario_has_chosen() {
    let preparations: [fn(&mut World); 2] = [
        |world| world.configure("n0", |_| ()),
        |world| {
            world.start_all();
            world.crash("n0");
            world.crash("n1");
        },
    ];
    for prepare in preparations {
        Simulation::new(1).nodes(2).run(|world| {
            prepare(world);
            world.boot("n0");
            world.run_for(15 * SECOND);
            assert!(!world.is_ready("n0"));
        });
    }
}
