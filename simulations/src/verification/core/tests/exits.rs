//! The idle connections of the core world.

use super::{cut, world};
use crate::shared::plan::Fault;
use crate::shared::stage::Stage;

#[test]
fn a_crash_is_an_exit_and_no_other_fault_is() {
    let crash = Fault::Crash { node: 1 };
    for fault in [
        crash,
        Fault::PowerOff { node: 1 },
        Fault::Pause { node: 1 },
        cut(0, 1),
    ] {
        let mut world = world(2);
        world.net.firewalls_reject = true;
        let origin = world.probe(1).unwrap().me.origin();
        world.inject(&fault);
        world.run_for(if fault == crash { 500 } else { 10_000 });
        let presence = world.probe(0).unwrap().presence;
        let has_exited = presence.shared().read(|state, _| state.has_exited(origin));
        assert_eq!(has_exited, fault == crash, "{fault:?}");
    }
}

#[test]
#[should_panic(expected = "has reported the exit of n1, which is running")]
fn an_exit_of_a_running_process_fails_the_run() {
    let mut world = world(2);
    world.inject(&Fault::Pause { node: 1 });
    let process_id = world.machines[1].process.as_ref().unwrap().id();
    for end in world.net.endpoints_of(1, process_id) {
        world.net.close(end, "a forged FIN");
    }
    world.run_for(1_000);
}
