//! Each operation of a plan does what it says, and a deploy keeps the data.

use headcount::Presence as _;
use headcount_simulations::{Simulation, with_state};

use crate::inspect::secs;

/// Runs a plan of one step. `expected` has each final server with the number of its starts.
fn assert_servers_after(step: &str, simulation: Simulation, expected: &'static str) {
    assert_servers_after_steps(&format!("[7000, {step}]"), simulation, expected);
}

fn assert_servers_after_steps(steps: &str, simulation: Simulation, expected: &'static str) {
    type Starts = std::collections::BTreeMap<String, u64>;

    let simulation = simulation.tick(secs(1) / 20).node(async |server| {
        with_state(|it: &mut Starts| it.insert(server.name().to_owned(), server.start()));
        server.node().ready().await?;
        server.presence().incr("starts").await?;
        Ok(())
    });
    let exploration = simulation.explore().at_end("the servers", move |world| {
        let starts = with_state(|it: &mut Starts| it.clone());
        let servers: Vec<_> = world
            .running()
            .iter()
            .map(|it| format!("{it}:{}", starts[*it]))
            .collect();
        assert_eq!(servers.join(" "), expected);
        let counted = world.on(&servers[0][..2], async |it| {
            it.atomic().incrby("starts", 0).await
        });
        assert_eq!(counted, Ok(starts.values().sum::<u64>() as i64));
    });
    exploration.replay(&format!(
        r#"{{"version": 1, "seed": 1, "storm_ms": 9000, "steps": [{steps}]}}"#
    ));
}

fn with_disks(nodes: usize) -> Simulation {
    Simulation::new(0).nodes(nodes).configure(|config| {
        config.data_dir = Some("data".into());
    })
}

#[test]
fn deploys_and_scaling_change_the_servers_as_named() {
    for (step, expected) in [
        (r#""rolling_deploy""#, "n0:2 n1:2 n2:2"),
        (r#""new_names""#, "n3:1 n4:1 n5:1"),
        (r#""blue_green_deploy""#, "n3:1 n4:1 n5:1"),
        (r#""scale_out""#, "n0:1 n1:1 n2:1 n3:1"),
        (r#"{"scale_in": {"node": 1}}"#, "n0:1 n2:1"),
        (r#"{"lose_disk": {"node": 1}}"#, "n0:1 n1:2 n2:1"),
        (r#""full_restart""#, "n0:2 n1:2 n2:2"),
    ] {
        assert_servers_after(step, with_disks(3), expected);
    }
}

#[test]
fn five_voters_are_replaced_at_once() {
    assert_servers_after(
        r#""blue_green_deploy""#,
        with_disks(5),
        "n5:1 n6:1 n7:1 n8:1 n9:1",
    );
}

#[test]
fn named_voters_keep_their_names() {
    let simulation = with_disks(4)
        .configure(|config| config.voters = ["n0", "n1", "n2"].map(String::from).into());
    assert_servers_after(r#""blue_green_deploy""#, simulation, "n0:2 n1:2 n2:2 n4:1");
}

#[test]
fn a_zone_fails_as_a_whole_but_crashes_spare_the_majority() {
    let simulation = Simulation::new(0).zone("n0", "a").zone("n2", "a");
    assert_servers_after(
        r#"{"lose_zone": {"node": 0, "ms": 500}}"#,
        simulation,
        "n0:2 n1:1 n2:2",
    );
    let crashes = r#"{"faults": [{"crash": {"node": 0}}, {"crash": {"node": 1}}]}"#;
    assert_servers_after(crashes, Simulation::new(0), "n0:2 n1:1 n2:1");
}

#[test]
fn a_server_with_the_only_copy_of_its_writes_is_not_stopped() {
    let cut = r#"{"faults": [{"cut": {"from": 0, "to": 1}}, {"cut": {"from": 1, "to": 0}}]}"#;
    for stop in [
        r#"{"faults": [{"crash": {"node": 0}}]}"#,
        r#"{"lose_zone": {"node": 0, "ms": 500}}"#,
    ] {
        let steps = format!("[4000, {cut}], [8500, {stop}]");
        let simulation = || Simulation::new(0).nodes(2);
        assert_servers_after_steps(&steps, simulation(), "n0:1 n1:1");
        let persistent = simulation().configure(|it| it.data_dir = Some("data".into()));
        assert_servers_after_steps(&steps, persistent, "n0:2 n1:1");
    }
    // At this time the peer is Down, but its link has not ended yet.
    let steps = format!(r#"[4000, {cut}], [7700, {{"lose_disk": {{"node": 0}}}}]"#);
    assert_servers_after_steps(&steps, Simulation::new(0).nodes(2), "n0:1 n1:1");
}

#[test]
fn a_slow_disk_delays_a_save_and_a_lost_one_is_empty() {
    let simulation = Simulation::new(1)
        .nodes(1)
        .configure(|config| config.data_dir = Some("data".into()));
    simulation.run(|world| {
        world.start_all();
        world.slow_disk("n0", secs(2));
        let (node, before) = (world.node("n0"), world.now());
        world.on("n0", async move |presence| {
            presence.set("k", "v").await.unwrap();
            node.save(1, secs(10)).await.unwrap();
        });
        assert!(world.now() >= before + secs(2));
        world.lose_disk("n0");
        world.start("n0");
        assert_eq!(world.read("n0", async |it| it.get("k").await), Ok(None));
    });
}

#[test]
fn a_full_disk_fails_a_save_until_the_faults_end() {
    let simulation = Simulation::new(0)
        .nodes(1)
        .tick(secs(1) / 10)
        .configure(|config| config.data_dir = Some("data".into()));
    let simulation = simulation.node(async |server| {
        // A full disk refuses new data, so the unsaved write is a deletion.
        let key = "k".repeat(200);
        server.presence().set(&key, "v").await?;
        tokio::time::sleep(secs(8).saturating_sub(server.now())).await;
        assert_eq!(server.presence().del(&key).await, Ok(1));
        assert!(server.node().save(1, secs(2)).await.is_err());
        Ok(())
    });
    let exploration = simulation.explore().at_end("it saves again", |world| {
        let node = world.node("n0");
        world
            .on("n0", async move |_| node.save(1, secs(50)).await)
            .unwrap();
    });
    let step = r#"{"fill_disk": {"node": 0, "free_bytes": 99, "ms": 999000}}"#;
    exploration.replay(&format!(
        r#"{{"version": 1, "seed": 1, "storm_ms": 11000, "steps": [[7000, {step}]]}}"#
    ));
}
