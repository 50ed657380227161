//! The commands at the top of the `Dockerfile`.

use std::fs;

use super::{
    Machine, assert_needs_key, assignment, image_command, option_values, run_printed_commands,
};
use crate::deploys::files::DOCKERFILE;
use crate::deploys::network::{terminate, with_network};

#[test]
#[ignore = "needs namespaces"]
fn containers_on_three_machines_keep_their_data_when_all_are_recreated() {
    with_network(|network| {
        let workstation = network.host("workstation", 100, &[]);
        let calls = run_printed_commands(&workstation, "/", DOCKERFILE);
        let run = calls.last().unwrap();
        let option = |name| option_values(run, name).next().unwrap();
        assert_eq!(option("--network"), "host");
        assert_eq!(run.last(), calls[0].iter().rev().nth(1), "the image");
        let file = fs::read_to_string(workstation.path(option("--env-file"))).unwrap();
        let (volume, target) = option("--volume").split_once(':').unwrap();
        let start = |number| {
            let name = format!("machine-{number}");
            let mount = (network.volume(&format!("{name}/{volume}")), target.into());
            let mut host = network.host(&name, number, &[mount]);
            let variables = file.lines().chain(option_values(run, "--env"));
            host.variables = variables.map(assignment).collect();
            let node = host.spawn(&image_command());
            Machine { node, host }
        };
        for earlier_writes in [0, 3] {
            let mut machines = [1, 2, 3].map(start);
            let ask = |machine: &Machine, command: &str| {
                let line = format!("headcount ask 127.0.0.1:7946 {command}");
                machine.host.execute(&line.split(' ').collect::<Vec<_>>()).1
            };
            for machine in &mut machines {
                machine.node.ready();
                let expected = format!("(integer) {earlier_writes}\n");
                assert_eq!(ask(machine, "SCARD lobby"), expected);
            }
            for machine in &machines {
                let command = format!("SADD lobby {}", machine.host.name);
                assert!(ask(machine, &command).starts_with("(integer)"));
            }
            assert_needs_key(&machines[0].host, &workstation);
            terminate(machines.iter_mut().map(|it| &mut it.node));
        }
    });
}
