//! Durable rooms, with a stand-in for the npm package that runs them, and with the keys that hosts
//! of release 0.1.3 write.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};
use std::time::Duration;

use headcount::actors::ActorError;
use headcount::actors::durable_rooms::{
    DurableRoom, DurableRooms, RoomEvent, RoomExit, RoomOptions, RoomStatus,
};
use headcount::{Node, Presence as _, Watching as _};
use headcount_simulations::{Simulation, World, seeds};
use tokio::time::{Instant, sleep, timeout};

use super::saves::full_memory::{LIMIT_BYTES, fill_memory};
use super::tally::{NODES, run_scenario};
use crate::actors::split_brain::{PROCEED_TIME, proceeding};
use crate::inspect::{run_command, secs, value};
use crate::startup::start_without_absent_nodes;

const OLD_PREFIX: &str = "headcount:colyseus:durable:1:";

/// A room with this state throws as soon as it has started.
const THROWS: &str = "throws";

thread_local! {
    static PROCESSES: RefCell<BTreeMap<String, Weak<Process>>> = RefCell::default();
    /// The id of each room that was started, and when.
    static STARTS: RefCell<Vec<(String, Instant)>> = RefCell::default();
    /// How many of the next starts cannot restore their room.
    static UNREADABLE: Cell<u32> = Cell::default();
}

struct Process {
    handle: DurableRooms,
    /// By number, each with its state.
    rooms: RefCell<BTreeMap<u64, (DurableRoom, String)>>,
    /// Whether it leaves pings unanswered.
    is_stalled: Cell<bool>,
}

impl Process {
    async fn run(node: &Node, name: &str, capacity: Option<usize>) -> Result<(), ActorError> {
        drop(node.ready().await);
        let process = Rc::new(Self {
            handle: node.durable_rooms("game"),
            rooms: RefCell::default(),
            is_stalled: Cell::default(),
        });
        PROCESSES.with_borrow_mut(|all| all.insert(name.to_owned(), Rc::downgrade(&process)));
        let options = RoomOptions {
            capacity,
            handover_timeout: secs(2),
            ..RoomOptions::default()
        };
        let mut events = process.handle.host(options).await?;
        loop {
            match timeout(Duration::from_millis(50), events.recv()).await {
                Ok(Some(event)) => process.handle_event(event),
                Ok(None) => return std::future::pending().await,
                Err(_) => {}
            }
            let mut rooms = process.rooms.borrow_mut();
            for (_, (room, state)) in rooms.extract_if(.., |_, (room, _)| !room.is_active()) {
                room.exit(RoomExit::Moved(state.into()));
            }
        }
    }

    fn handle_event(&self, event: RoomEvent) {
        let mut rooms = self.rooms.borrow_mut();
        match event {
            RoomEvent::Start(room, snapshot) => {
                STARTS.with_borrow_mut(|all| all.push((room.id().to_owned(), Instant::now())));
                let state = String::from_utf8(snapshot.into()).unwrap();
                if UNREADABLE.replace(UNREADABLE.get().saturating_sub(1)) > 0 {
                    room.exit(RoomExit::Unreadable("no database".into()));
                } else if state == THROWS {
                    room.exit(RoomExit::Threw("TypeError".into()));
                } else {
                    rooms.insert(room.number(), (room, state));
                }
            }
            RoomEvent::Rebalance(number) => {
                rooms.get(&number).inspect(|(room, _)| room.accept_move());
            }
            RoomEvent::Save(number) => {
                (rooms.get(&number)).inspect(|(room, state)| room.save(state.as_bytes()).unwrap());
            }
            RoomEvent::Move(number) => {
                if let Some((room, state)) = rooms.remove(&number) {
                    room.exit(RoomExit::Moved(state.into()));
                }
            }
            RoomEvent::Abort(number) => drop(rooms.remove(&number)),
        }
    }
}

fn cluster(seed: u64, capacity: Option<usize>) -> Simulation {
    Simulation::new(seed)
        .tick(Duration::from_millis(5))
        .node(move |server| async move {
            let name = server.node().me().node.to_string();
            Ok(Process::run(server.node(), &name, capacity).await?)
        })
}

fn process(node: &str) -> Option<Rc<Process>> {
    PROCESSES.with_borrow(|all| all.get(node)?.upgrade())
}

fn create(world: &mut World, node: &str, id: &str, state: &str) -> Result<(), ActorError> {
    let process = process(node).unwrap();
    let [id, state] = [id, state].map(str::to_owned);
    let created = world.on(node, async move |_| {
        process.handle.create(&id, state.as_bytes()).await
    });
    world.run_for(secs(1) / 2);
    created
}

/// Hands a process's rooms over, and makes its node leave.
fn shut_down(world: &mut World, node: &str) {
    let process = process(node).unwrap();
    world.on(node, async move |_| process.handle.stop());
    world.run_for(secs(1));
    world.leave(node);
}

fn status(world: &mut World, node: &str, id: &'static str) -> RoomStatus {
    let process = process(node).unwrap();
    world.on(node, async move |_| process.handle.status(id))
}

/// The nodes that run a room, each with the room's state there.
fn instances(id: &str) -> Vec<(&'static str, String)> {
    let on = |node| {
        let process = process(node)?;
        let rooms = process.rooms.borrow();
        let (_, state) = rooms.values().find(|(room, _)| room.id() == id)?;
        Some((node, state.clone()))
    };
    NODES.into_iter().filter_map(on).collect()
}

/// The host of a room that runs exactly once, with this state.
#[track_caller]
fn host_of(id: &str, state: &str) -> &'static str {
    let instances = instances(id);
    assert!(
        matches!(&instances[..], [(_, actual)] if actual == state),
        "{id}: {instances:?}"
    );
    instances[0].0
}

/// Acts on a running room, in its node's process.
fn with_room(
    world: &mut World,
    node: &str,
    id: &'static str,
    action: impl FnOnce(&DurableRoom, &mut String) + 'static,
) {
    let process = process(node).unwrap();
    world.on(node, async move |_| {
        let mut rooms = process.rooms.borrow_mut();
        let (room, state) = (rooms.values_mut().find(|(room, _)| room.id() == id)).unwrap();
        action(room, state);
    });
    world.run_for(secs(1) / 2);
}

fn change(world: &mut World, node: &str, id: &'static str, next: &'static str, saves: bool) {
    with_room(world, node, id, move |room, state| {
        next.clone_into(state);
        if saves {
            room.save(next.as_bytes()).unwrap();
        }
    });
}

/// Changes the state of a node's only room. Returns whether its snapshot was confirmed.
fn save_and_confirm(world: &mut World, node: &str, next: &str, needs_all_nodes: bool) -> bool {
    let (process, next) = (process(node).unwrap(), next.to_owned());
    world.on(node, async move |_| {
        let confirming = {
            let mut rooms = process.rooms.borrow_mut();
            let (room, state) = rooms.values_mut().next().unwrap();
            *state = next;
            if room.save(state.as_bytes()).is_err() {
                return false;
            }
            room.confirm(needs_all_nodes)
        };
        confirming.await
    })
}

/// Starts the watchdog of each process.
fn watch_event_loops(world: &mut World, move_after: Option<Duration>) {
    for node in NODES {
        let process = process(node).unwrap();
        world.on(node, async move |_| {
            tokio::task::spawn_local(async move {
                let ping = || {
                    if !process.is_stalled.get() {
                        process.handle.pong();
                    }
                };
                process.handle.watch_event_loop(move_after, ping).await;
            });
        });
    }
}

fn set_stalled(node: &str, is_stalled: bool) {
    let process = process(node).unwrap();
    process.is_stalled.set(is_stalled);
    process.handle.pong();
}

fn start_times(id: &str) -> Vec<Instant> {
    STARTS.with_borrow(|all| all.iter().filter(|it| it.0 == id).map(|it| it.1).collect())
}

fn old_claim(id: &str, name: &str, term: Option<&str>) -> String {
    let term = term.map_or("null".to_owned(), |term| format!("{term:?}"));
    format!(
        r#"{{"roomId":"{id}","name":"{name}","birth":"b-{id}","epoch":3,"term":{term},"isDoubtful":false,"failedOn":[]}}"#
    )
}

/// Writes a room as release 0.1.3 does. Its state is its id.
fn store_old_room(world: &mut World, node: &str, id: &'static str, claim: Option<String>) {
    world.on(node, async move |presence| {
        let member = format!("b-{id}:{id}");
        let snapshots = format!("{OLD_PREFIX}saved:{member}");
        let index = presence.sadd(format!("{OLD_PREFIX}rooms"), &member);
        index.await.unwrap();
        presence.hset(&snapshots, 1, "outdated").await.unwrap();
        presence.hset(&snapshots, 3, id).await.unwrap();
        if let Some(claim) = claim {
            let key = format!("{OLD_PREFIX}claim:{id}");
            presence.set(key, claim).await.unwrap();
        }
    });
}

/// Keeps the lease `old` alive for this long.
fn renew_old_lease(world: &mut World, node: &str, seconds: u64) {
    world.on(node, async move |presence| {
        let key = "headcount:lease:1:old";
        presence.set(key, "6001 0 old").await.unwrap();
        tokio::task::spawn_local(async move {
            for count in 1..=seconds {
                sleep(secs(1)).await;
                let renewal = presence.set(key, format!("6001 {count} old"));
                renewal.await.unwrap();
            }
        });
    });
}

fn keys_with(world: &World, node: &str, prefix: &str) -> Vec<String> {
    let entries = world.read(node, async |presence| {
        presence.watch_prefix(prefix).await.unwrap().current()
    });
    let key = |entry: headcount::presence::Change| String::from_utf8(entry.key.into()).unwrap();
    entries.unwrap().into_iter().map(key).collect()
}

#[test]
fn a_room_resumes_from_its_final_snapshot_after_a_leave_and_from_its_last_after_a_crash() {
    run_scenario(cluster(1, None), |world| {
        create(world, "n1", "a", "created").unwrap();
        assert_eq!(host_of("a", "created"), "n1");
        create(world, "n2", "a", "duplicate").unwrap();
        change(world, "n1", "a", "unsaved", false);
        shut_down(world, "n1");
        let host = host_of("a", "unsaved");
        change(world, host, "a", "saved", true);
        change(world, host, "a", "lost", false);
        world.crash(host);
        world.run_for(secs(8));
        host_of("a", "saved");
    });
}

#[test]
#[ignore = "slow"]
fn a_paused_host_never_overwrites_a_room_that_has_moved_and_a_lone_one_loses_nothing() {
    for seed in seeds(0..2) {
        run_scenario(cluster(seed, None), |world| {
            create(world, "n0", "a", "saved").unwrap();
            change(world, "n0", "a", "late", false);
            world.pause("n0");
            world.run_for(secs(14));
            world.resume("n0");
            world.run_for(secs(8));
            world.crash(host_of("a", "saved"));
            world.run_for(secs(14));
            host_of("a", "saved");
        });
    }
    run_scenario(cluster(1, None).nodes(1), |world| {
        create(world, "n0", "a", "saved").unwrap();
        change(world, "n0", "a", "late", false);
        world.pause("n0");
        world.run_for(secs(14));
        world.resume("n0");
        world.run_for(secs(3));
        host_of("a", "late");
    });
}

#[test]
fn a_stalled_host_is_reported_keeps_its_rooms_and_adopts_none() {
    run_scenario(cluster(1, None), |world| {
        watch_event_loops(world, None);
        create(world, "n0", "a", "kept").unwrap();
        let others = ["b", "c", "d", "e"];
        for id in others {
            create(world, "n1", id, id).unwrap();
        }
        set_stalled("n0", true);
        world.run_for(secs(3));
        assert_eq!(status(world, "n2", "a"), RoomStatus::Stalled);
        shut_down(world, "n1");
        world.run_for(secs(10));
        assert_eq!(others.map(|id| host_of(id, id)), ["n2"; 4]);

        set_stalled("n0", false);
        world.run_for(secs(1));
        assert_eq!(status(world, "n2", "a"), RoomStatus::Claimed);
        assert_eq!(start_times("a").len(), 1);
    });
}

#[test]
fn a_room_leaves_a_stalled_host_only_once() {
    run_scenario(cluster(1, None), |world| {
        watch_event_loops(world, Some(secs(5)));
        create(world, "n0", "a", "saved").unwrap();
        set_stalled("n0", true);
        world.run_for(secs(4));
        assert_eq!(host_of("a", "saved"), "n0");
        world.run_for(secs(4));
        let second = host_of("a", "saved");
        assert_ne!(second, "n0");

        create(world, second, "b", "neighbour").unwrap();
        set_stalled(second, true);
        world.run_for(secs(15));
        assert_eq!(host_of("a", "saved"), second);
        assert!(!["n0", second].contains(&host_of("b", "neighbour")));
    });
}

#[test]
#[ignore = "slow"]
fn the_majority_sides_room_survives_a_partition_and_is_saved_again() {
    for (seed, lone) in seeds(0..2).zip(["n0", "n1"].into_iter().cycle()) {
        run_scenario(proceeding(cluster(seed, None)), |world| {
            create(world, "n0", "a", "before").unwrap();
            let others: Vec<_> = NODES.into_iter().filter(|node| *node != lone).collect();
            world.partition(&[lone], &others);
            world.run_for(PROCEED_TIME);
            assert_eq!(instances("a").len(), 2);
            for (node, _) in instances("a") {
                let side = if node == lone { "minority" } else { "majority" };
                change(world, node, "a", side, true);
            }
            world.heal();
            world.run_for(secs(10));
            world.crash(host_of("a", "majority"));
            world.run_for(secs(8));
            host_of("a", "majority");
        });
    }
}

#[test]
fn a_room_that_keeps_throwing_backs_off_and_fails_while_its_neighbour_runs() {
    run_scenario(cluster(1, None), |world| {
        create(world, "n0", "good", "fine").unwrap();
        create(world, "n0", "bad", THROWS).unwrap();
        world.run_for(secs(15));
        assert_eq!(
            [start_times("bad").len(), start_times("good").len()],
            [6, 1]
        );
        assert_eq!(status(world, "n1", "bad"), RoomStatus::Absent);
        let refusal = create(world, "n1", "bad", "blank").unwrap_err().to_string();
        assert!(refusal.ends_with("it threw TypeError"), "{refusal}");
    });
}

#[test]
fn a_room_that_has_ended_a_process_is_not_restored_on_the_last_replica() {
    run_scenario(cluster(1, None), |world| {
        shut_down(world, "n2");
        for id in ["crashing", "good"] {
            create(world, "n0", id, id).unwrap();
        }
        let dying = process("n0").unwrap();
        world.on("n0", async move |_| {
            dying.handle.report_crash("crashing", "Oops").await;
        });
        shut_down(world, "n0");
        world.run_for(secs(3));
        assert_eq!(host_of("good", "good"), "n1");
        assert_eq!(instances("crashing"), []);
        let failed = run_command(world, "n1", "ACTORS FAILED").join("\n");
        assert!(failed.contains("which has no data_dir: Oops"), "{failed}");
    });
}

#[test]
#[ignore = "slow"]
fn a_room_fails_after_ending_two_processes_or_losing_unsaved_state_until_it_is_restarted() {
    run_scenario(cluster(1, None), |world| {
        for id in ["crashing", "unsaved", "good"] {
            create(world, "n0", id, id).unwrap();
        }
        with_room(world, "n0", "unsaved", |room, _| {
            room.report_unsaved("it is circular");
        });
        for _ in 0..2 {
            let host = host_of("crashing", "crashing");
            let dying = process(host).unwrap();
            world.on(host, async move |_| {
                dying.handle.report_crash("crashing", "Oops").await;
            });
            world.restart(host);
            world.run_for(secs(8));
        }
        host_of("good", "good");
        let failed = run_command(world, "n1", "ACTORS FAILED").join("\n");
        for reason in ["have ended 2 processes: Oops", "is older: it is circular"] {
            assert!(failed.contains(reason), "{failed}");
        }
        assert_eq!([instances("crashing"), instances("unsaved")], [[], []]);
        let restarted = run_command(world, "n1", "ACTORS RESTART colyseus/game");
        assert_eq!(restarted, ["(integer) 2"]);
        world.run_for(secs(3));
        host_of("crashing", "crashing");
        host_of("unsaved", "unsaved");
    });
}

#[test]
fn a_room_that_could_not_be_restored_is_tried_again_every_ten_seconds() {
    run_scenario(cluster(1, None).nodes(1), |world| {
        UNREADABLE.set(2);
        create(world, "n0", "a", "state").unwrap();
        assert_eq!(status(world, "n0", "a"), RoomStatus::Unclaimed);
        world.run_for(secs(25));
        host_of("a", "state");
        let times = start_times("a");
        let gaps: Vec<_> = times
            .windows(2)
            .map(|it| (it[1] - it[0]).as_secs())
            .collect();
        assert_eq!(gaps, [10, 10]);
    });
}

#[test]
fn full_and_draining_hosts_create_rooms_elsewhere_until_none_has_room() {
    run_scenario(cluster(1, Some(1)), |world| {
        let draining = process("n2").unwrap();
        world.on("n2", async move |_| draining.handle.drain().await);
        world.run_for(secs(1));
        for (id, host) in [("a", "n0"), ("b", "n1")] {
            create(world, "n0", id, id).unwrap();
            assert_eq!(host_of(id, id), host);
        }
        let refusal = create(world, "n2", "c", "c").unwrap_err().to_string();
        assert!(refusal.contains("at their capacity"), "{refusal}");
    });
}

#[test]
fn rooms_are_rebalanced_with_their_state() {
    run_scenario(cluster(1, None), |world| {
        let ids: Vec<_> = (0..24).map(|id| id.to_string()).collect();
        for id in &ids {
            create(world, "n0", id, id).unwrap();
        }
        world.run_for(secs(5));
        let hosts: Vec<_> = ids.iter().map(|id| host_of(id, id)).collect();
        for node in NODES {
            let count = hosts.iter().filter(|host| **host == node).count();
            assert!((3..=14).contains(&count), "{hosts:?}");
        }
    });
}

#[test]
#[ignore = "slow"]
fn only_the_rooms_without_a_running_host_wait_for_a_missing_data_file() {
    let simulation = cluster(1, None).configure(|it| it.data_dir = Some("data".into()));
    run_scenario(simulation, |world| {
        create(world, "n2", "a", "stored").unwrap();
        store_old_room(
            world,
            "n2",
            "old",
            Some(old_claim("old", "game", Some("old"))),
        );
        renew_old_lease(world, "n2", 5);
        world.run_for(secs(2));
        for node in NODES {
            world.power_off(node);
        }
        start_without_absent_nodes(world, "n0");
        world.run_for(secs(10));
        for id in ["a", "old"] {
            assert!(matches!(status(world, "n0", id), RoomStatus::Suspended(_)));
        }
        create(world, "n0", "b", "new").unwrap();
        world.start("n1");
        world.run_for(secs(3));
        world.crash("n0");
        world.run_for(secs(10));
        assert_eq!(host_of("b", "new"), "n1");
        assert_eq!([instances("a"), instances("old")], [[], []]);
        world.run_for(secs(55));
        host_of("a", "stored");
        host_of("old", "old");
    });
}

#[test]
#[ignore = "slow"]
fn rooms_of_release_0_1_3_are_migrated_once_they_have_no_host() {
    run_scenario(cluster(1, None), |world| {
        renew_old_lease(world, "n0", 10);
        let interrupted = "headcount:migrating:game";
        for (id, name, term) in [
            ("released", "game", None),
            ("crashed", "game", Some("ended")),
            ("interrupted", interrupted, Some("ended")),
            ("running", "game", Some("old")),
            ("foreign", "chat", None),
        ] {
            store_old_room(world, "n0", id, Some(old_claim(id, name, term)));
        }
        store_old_room(world, "n0", "late-write", None);
        world.run_for(secs(5));
        create(world, "n1", "running", "duplicate").unwrap();
        assert_eq!(instances("running"), []);
        assert_eq!(status(world, "n1", "running"), RoomStatus::Claimed);
        world.run_for(secs(40));
        for id in ["released", "crashed", "interrupted", "running"] {
            host_of(id, id);
            assert_eq!(start_times(id).len(), 1);
        }
        let mut left = keys_with(world, "n2", OLD_PREFIX);
        left.retain(|key| !key.contains("foreign"));
        assert_eq!(left, [format!("{OLD_PREFIX}rooms")]);
    });
}

#[test]
#[ignore = "slow"]
fn a_node_that_fails_at_any_step_of_a_migration_loses_no_room() {
    for step in 0..12 {
        run_scenario(cluster(step, None), |world| {
            renew_old_lease(world, "n2", 0);
            store_old_room(world, "n2", "a", Some(old_claim("a", "game", Some("old"))));
            let claim = |world: &World| value(world, "n2", &format!("{OLD_PREFIX}claim:a"));
            world.until("the claim is marked", secs(20), |world| {
                claim(world).is_some_and(|claim| claim.contains("migrating"))
            });
            let marked = claim(world).unwrap();
            let term = marked
                .split('"')
                .skip_while(|it| *it != "term")
                .nth(2)
                .unwrap();
            let lease = value(world, "n2", &format!("headcount:lease:1:{term}")).unwrap();
            let migrator = lease.rsplit(' ').next().unwrap();
            world.run_for(Duration::from_millis(10 * (step / 2)));
            if step % 2 == 0 {
                world.restart(migrator);
            } else {
                world.pause(migrator);
                world.run_for(secs(12));
                world.resume(migrator);
            }
            world.run_for(secs(10));
            host_of("a", "a");
            assert_eq!(claim(world), None);
        });
    }
}

#[test]
#[ignore = "slow"]
fn a_confirmed_save_of_a_room_is_on_its_backup_nodes_or_on_all() {
    for needs_all_nodes in [false, true] {
        run_scenario(cluster(1, None).nodes(5), |world| {
            create(world, "n0", "a", "first").unwrap();
            assert!(save_and_confirm(world, "n0", "second", needs_all_nodes));

            let has_copy = |node: &&str| world.node(node).stats().presence.actor_copies > 0;
            let copies = world.running().into_iter().filter(has_copy).count();
            let entries = world.read("n1", async |presence| {
                let watch = presence.watch_prefix("headcount:saved:").await;
                watch.unwrap().current().unwrap()
            });
            let mut values = entries.into_iter().filter_map(|entry| entry.new);
            assert_eq!(values.any(|it| it.ends_with(b"second")), needs_all_nodes);
            assert!(needs_all_nodes || copies == 2);
            world.crash("n0");
            world.run_for(secs(3));
            let restored = ["n1", "n2", "n3", "n4"].into_iter().flat_map(|node| {
                let process = process(node).unwrap();
                let rooms = process.rooms.borrow();
                rooms.values().map(|it| it.1.clone()).collect::<Vec<_>>()
            });
            assert_eq!(restored.collect::<Vec<_>>(), ["second"]);
        });
    }
}

#[test]
fn an_awaited_save_of_a_room_is_confirmed_only_on_the_larger_side() {
    run_scenario(cluster(1, None), |world| {
        create(world, "n2", "a", "first").unwrap();
        world.partition(&["n2"], &["n0", "n1"]);
        assert!(!save_and_confirm(world, "n2", "discarded", true));
        world.run_for(secs(6));
        let (next, _) = instances("a")
            .into_iter()
            .find(|(node, _)| *node != "n2")
            .unwrap();
        assert!(save_and_confirm(world, next, "kept", true));
    });
}

#[test]
fn an_awaited_save_of_a_room_survives_if_its_host_is_paused_through_the_heal() {
    run_scenario(proceeding(cluster(1, None)), |world| {
        create(world, "n0", "a", "first").unwrap();
        world.partition(&["n2"], &["n0", "n1"]);
        world.until("n2 runs it", PROCEED_TIME, |_| instances("a").len() == 2);
        assert!(save_and_confirm(world, "n0", "kept", true));
        world.pause("n0");
        world.heal();
        world.run_for(secs(8));
        world.resume("n0");
        world.run_for(secs(7));
        host_of("a", "kept");
    });
}

#[test]
fn at_the_memory_limit_a_room_is_saved_unless_it_keeps_growing() {
    // With four nodes, a snapshot first goes to the backup nodes.
    for nodes in [3, 4] {
        let simulation = cluster(1, None)
            .nodes(nodes)
            .configure(|config| config.limits.max_memory_bytes = LIMIT_BYTES);
        run_scenario(simulation, |world| {
            create(world, "n0", "a", &"x".repeat(8000)).unwrap();
            fill_memory(world);
            let saved = [9000, 10_100, 10_000]
                .map(|bytes| save_and_confirm(world, "n0", &"x".repeat(bytes), true));
            assert_eq!(saved, [true, false, true]);
        });
    }
}

#[test]
fn an_unpolled_confirmation_does_not_block_later_ones() {
    run_scenario(cluster(1, None), |world| {
        create(world, "n0", "a", "created").unwrap();
        let host = host_of("a", "created");
        with_room(world, host, "a", |room, _| {
            room.save(b"first").unwrap();
            std::mem::forget(crate::unpolled_calls::begin(room.confirm(true)));
        });
        assert!(save_and_confirm(world, host, "second", true));
    });
}
