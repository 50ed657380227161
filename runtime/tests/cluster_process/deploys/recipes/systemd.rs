//! `headcount.service` and `headcount.toml`.

use std::fs;

use super::{FOLDER, assert_needs_key, call, copy_files, password_of, run_printed_commands};
use crate::deploys::files::UNIT;
use crate::deploys::network::{Host, Network, terminate, with_network};
use crate::process::Node;

const CONFIGURATION: &str = "/etc/headcount";

fn directive(name: &str) -> &'static str {
    let mut lines = UNIT.lines();
    let value = lines.find_map(|it| it.strip_prefix(name)?.strip_prefix('='));
    value.unwrap()
}

/// Prepares three machines as the unit's comment and the manual say.
fn install(network: &Network) -> [Host; 3] {
    let state = format!("/var/lib/{}", directive("StateDirectory"));
    let hosts = [1, 2, 3].map(|number| {
        let name = format!("machine-{number}");
        network.host(&name, number, &[(network.volume(&name), state.clone())])
    });
    let first = hosts[0].path(CONFIGURATION);
    fs::create_dir(&first).unwrap();
    let calls = run_printed_commands(&hosts[0], "/examples/deploy", UNIT);
    assert_eq!(calls, [["systemctl", "enable", "--now", "headcount"]]);
    for host in &hosts[1..] {
        copy_files(&first, &host.path(CONFIGURATION));
    }
    let settings = fs::read_to_string(format!("{FOLDER}/headcount.toml")).unwrap();
    for (host, number) in hosts.iter().zip(1..) {
        let settings = settings
            .replace("name = \"node-1", &format!("name = \"node-{number}"))
            .replace(
                "advertise = \"10.0.0.1",
                &format!("advertise = \"{}", host.ip),
            );
        fs::write(host.path(CONFIGURATION).join("headcount.toml"), settings).unwrap();
        assert_eq!(directive("ProtectSystem"), "strict");
        host.make_root_read_only();
    }
    hosts
}

fn start(host: &Host) -> Node {
    host.spawn(&directive("ExecStart").split(' ').collect::<Vec<_>>())
}

fn until_ready(host: &Host) {
    host.until_succeeds(&["curl", "--fail", "http://127.0.0.1:7948/ready"]);
}

#[test]
#[ignore = "needs namespaces"]
fn three_machines_keep_their_data_through_a_rolling_restart_and_a_full_shutdown() {
    with_network(|network| {
        let hosts = install(network);
        let acl = fs::read_to_string(hosts[0].path(CONFIGURATION).join("users.acl")).unwrap();
        let [game, admin] = ["game", "admin"].map(|it| format!("{it} {}", password_of(it, &acl)));
        assert!(!acl.contains("local-game-password"));
        let mut nodes = hosts.each_ref().map(start);
        hosts.iter().for_each(until_ready);
        assert_eq!(call(&hosts[0], &game, "SET game:gold 7"), "+OK");
        assert_needs_key(&hosts[0], &network.host("stranger", 100, &[]));

        let reload = directive("ExecReload").replace("$MAINPID", &nodes[0].id().to_string());
        hosts[0].until_succeeds(&reload.split(' ').collect::<Vec<_>>());
        for (node, host) in nodes.iter_mut().zip(&hosts) {
            terminate([&mut *node]);
            *node = start(host);
            until_ready(host);
            assert_eq!(call(host, &game, "GET game:gold"), "\"7\"");
        }

        terminate(&mut nodes);
        let _nodes = hosts.each_ref().map(start);
        for host in &hosts {
            until_ready(host);
            assert_eq!(call(host, &admin, "GET game:gold"), "\"7\"");
        }
        let file = format!("{CONFIGURATION}/headcount.toml");
        hosts[0].until_succeeds(&["headcount", "doctor", "--config", &file, "127.0.0.1:7946"]);
    });
}
