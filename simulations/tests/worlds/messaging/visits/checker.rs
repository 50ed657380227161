//! The driver of the checker of visits in a simulated cluster.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use headcount::backup::{Backup, RestoreOptions};
use headcount::{AnyNode, Presence as _};
use headcount_simulations::{Server, Simulation, World, seeds};
use runtime_harness::visits::{
    Backend, Bounds, Clock, Fault, Incident, IncidentKind, Log, Plan, admits_its_full_limit, judge,
    serve,
};

use super::{MAX_MEMORY_BYTES, assert_nothing_is_left, fill_memory, serve_until_leave};
use crate::inspect::secs;
use crate::tasks::{spawn, wait_for_task};

const NAMES: [&str; 4] = ["n0", "n1", "n2", "n3"];

const BOUNDS: Bounds = Bounds {
    delay: 0.3,
    detection: 4.0,
    cleanup: 2.0,
    recovery: 4.0,
};

struct Driver<'a> {
    world: &'a mut World,
    log: &'a Log,
    servers: usize,
}

async fn run_server(server: Server, plan: Arc<Plan>, log: Log) {
    if server.node().ready().await.is_ok() {
        let index = NAMES.iter().position(|it| *it == server.name()).unwrap();
        let wall = Duration::from_millis(server.node().presence().shared().now().0);
        let clock = Clock::new(server.now(), SystemTime::UNIX_EPOCH + wall);
        let node = AnyNode::from(server.node().clone());
        serve_until_leave(&server, serve(&node, index, &plan, &log, clock)).await;
    }
}

fn play(seed: u64) -> Result<(), String> {
    let (plan, log) = (Arc::new(Plan::new(seed, Backend::Cluster)), Log::default());
    let shared = (Arc::clone(&plan), Arc::clone(&log));
    let simulation = Simulation::of(NAMES[..plan.servers].iter().copied())
        .seed(seed)
        .tick(Duration::from_millis(20))
        .configure(|config| {
            config.limits.max_memory_bytes = MAX_MEMORY_BYTES;
            // A long outage then makes the nodes reincarnate.
            if seed.is_multiple_of(3) {
                config.grace = secs(8);
            }
        })
        .node(move |server| {
            let (plan, log) = shared.clone();
            async move {
                run_server(server, plan, log).await;
                Ok(())
            }
        });
    simulation.run(|world| {
        world.start_all();
        let mut driver = Driver {
            world,
            log: &log,
            servers: plan.servers,
        };
        for (at, fault) in &plan.faults {
            driver.world.run_for(at.saturating_sub(driver.world.now()));
            driver.inject(fault);
        }
        world.run_for(plan.end.saturating_sub(world.now()) + plan.tail());
        judge(&plan, &log.lock(), BOUNDS, world.now().as_secs_f64())?;
        assert_nothing_is_left(world);
        let admitting = spawn(world, "n0", async |node| {
            admits_its_full_limit(&node.into()).await
        });
        wait_for_task(world, admitting)
            .then_some(())
            .ok_or("a seat stays taken".to_owned())
    })
}

impl Driver<'_> {
    fn inject(&mut self, fault: &Fault) {
        let all = 0..self.servers;
        match *fault {
            Fault::Deploy => {
                for server in all {
                    self.record(IncidentKind::Leave, [server], |it| {
                        it.world.leave(NAMES[server]);
                    });
                    self.world.start(NAMES[server]);
                }
            }
            Fault::Crashes {
                server,
                times,
                down_for,
            } => {
                for _ in 0..times {
                    self.record(IncidentKind::Crash, [server], |it| {
                        it.world.crash(NAMES[server]);
                    });
                    self.world.run_for(down_for);
                    self.world.start(NAMES[server]);
                    self.world.run_for(Fault::UPTIME_IN_LOOP);
                }
            }
            Fault::Pause { server, length } => self.record(IncidentKind::Pause, [server], |it| {
                it.world.pause(NAMES[server]);
                it.world.run_for(length);
                it.world.resume(NAMES[server]);
            }),
            Fault::Partition { servers, length } => {
                self.record(IncidentKind::Partition, 0..servers, |it| {
                    it.world
                        .partition(&NAMES[..servers], &NAMES[servers..it.servers]);
                    it.world.run_for(length);
                    it.world.heal();
                });
            }
            Fault::FullMemory { length } => self.record(IncidentKind::FullMemory, all, |it| {
                fill_memory(it.world);
                it.world.run_for(length);
                it.world
                    .on("n0", async |it| it.del("ballast").await)
                    .unwrap();
            }),
            Fault::Restore => {
                self.record(IncidentKind::Restore, all, Self::restore_into_new_cluster);
            }
            Fault::Redis(_) => unreachable!("the plan is for a cluster"),
        }
    }

    /// The backup is that of a node that leaves, so it has sessions that are away.
    fn restore_into_new_cluster(&mut self) {
        let mut backup = None;
        self.record(IncidentKind::Leave, [0], |it| {
            let taking = spawn(it.world, "n0", Backup::of_keys);
            backup = Some(wait_for_task(it.world, taking));
        });
        self.record(IncidentKind::Crash, 0..self.servers, |it| {
            for name in &NAMES[..it.servers] {
                it.world.crash(name);
            }
        });
        self.world.start_all();
        let restoring = spawn(self.world, "n1", async move |node| {
            let options = RestoreOptions::default();
            backup
                .unwrap()
                .restore(&node, &options, |_, _| ())
                .await
                .map(drop)
                .unwrap();
        });
        wait_for_task(self.world, restoring);
    }

    fn record(
        &mut self,
        kind: IncidentKind,
        servers: impl IntoIterator<Item = usize>,
        inject: impl FnOnce(&mut Self),
    ) {
        let from = self.world.now().as_secs_f64();
        inject(self);
        let (servers, to) = (
            servers.into_iter().collect(),
            self.world.now().as_secs_f64(),
        );
        let incidents = &mut self.log.lock().incidents;
        incidents.push(Incident {
            kind,
            servers,
            from,
            to,
        });
        incidents.sort_by(|a, b| a.from.total_cmp(&b.from));
    }
}

#[test]
fn random_visits_keep_their_promises_in_a_cluster() {
    let failure = |seed| play(seed).err().map(|it| format!("{it}\n(seed {seed})"));
    let failures: Vec<_> = seeds(0..8).filter_map(failure).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
}
