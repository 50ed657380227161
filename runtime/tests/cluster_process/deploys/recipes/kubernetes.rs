//! `kubernetes.yaml`.

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;

use serde_yaml_ng::Value;

use super::{
    Machine, assert_needs_key, assignment, call, items, log_in, password_of, run_printed_commands,
    strings,
};
use crate::deploys::discovery::SERVICE;
use crate::deploys::files::{MANIFEST, manifest, pods};
use crate::deploys::network::{Host, Mount, Network, probe_until, terminate, with_network};

struct Kubelet<'a> {
    network: &'a Network,
    secret: BTreeMap<String, String>,
    /// Each pod gets a new address.
    pods_created: u8,
}

impl Kubelet<'_> {
    fn start_node(&mut self, ordinal: usize) -> Machine {
        let [service, _, set, ..] = manifest();
        let [pod, _] = pods();
        let name = format!("{}-{ordinal}", set["metadata"]["name"].as_str().unwrap());
        let host = self.create_pod(&name, &pod);
        assert_eq!(service["metadata"]["name"], SERVICE);
        self.network.discovery.register(host.ip);
        let node = host.spawn(&strings(&pod["containers"][0]["command"]));
        Machine { node, host }
    }

    fn create_pod(&mut self, name: &str, pod: &Value) -> Host {
        let container = &pod["containers"][0];
        let mounts = items(&container["volumeMounts"]).map(|it| self.mount(name, pod, it));
        let mounts: Vec<_> = mounts.collect();
        self.pods_created += 1;
        let mut host = self.network.host(name, self.pods_created, &mounts);
        assert_eq!(container["securityContext"]["readOnlyRootFilesystem"], true);
        host.make_root_read_only();
        for variable in items(&container["env"]) {
            if let Some(value) = self.value_of(variable, &host) {
                let name = variable["name"].as_str().unwrap();
                host.variables.push((name.to_owned(), value));
            }
        }
        host
    }

    fn mount(&self, pod_name: &str, pod: &Value, mount: &Value) -> Mount {
        let name = mount["name"].as_str().unwrap();
        let directory = self.network.volume(&format!("{name}-{pod_name}"));
        if let Some(volume) = items(&pod["volumes"]).find(|it| it["name"] == name) {
            for item in items(&volume["secret"]["items"]) {
                let [key, path] = ["key", "path"].map(|it| item[it].as_str().unwrap());
                let mode = volume["secret"]["defaultMode"].as_str().unwrap();
                let mode = Permissions::from_mode(u32::from_str_radix(mode, 8).unwrap());
                fs::write(directory.join(path), &self.secret[key]).unwrap();
                fs::set_permissions(directory.join(path), mode).unwrap();
            }
        } else {
            let [_, _, set, ..] = manifest();
            assert_eq!(
                set["spec"]["volumeClaimTemplates"][0]["metadata"]["name"],
                name
            );
        }
        (directory, mount["mountPath"].as_str().unwrap().to_owned())
    }

    /// No `ConfigMap` exists, and the pods have no labels for their topology.
    fn value_of(&self, variable: &Value, host: &Host) -> Option<String> {
        let source = &variable["valueFrom"];
        if source["configMapKeyRef"]["optional"] == true {
            return None;
        }
        if let Some(key) = source["secretKeyRef"]["key"].as_str() {
            return Some(self.secret[key].clone());
        }
        Some(match source["fieldRef"]["fieldPath"].as_str() {
            Some("status.podIP") => host.ip.to_string(),
            Some("metadata.name") => host.name.clone(),
            Some(field) if field.starts_with("metadata.labels[") => String::new(),
            Some(field) => panic!("unknown field {field}"),
            None => {
                let text = variable["value"].as_str().unwrap().to_owned();
                host.variables.iter().fold(text, |text, (name, value)| {
                    text.replace(&format!("$({name})"), value)
                })
            }
        })
    }
}

#[track_caller]
fn until_probes_pass(host: &Host) {
    let [pod, _] = pods();
    let container = &pod["containers"][0];
    for probe in ["startupProbe", "readinessProbe", "livenessProbe"] {
        let request = &container[probe]["httpGet"];
        let port = items(&container["ports"]).find(|it| it["name"] == request["port"]);
        let port = port.unwrap()["containerPort"].as_u64().unwrap();
        let get = || {
            host.get(
                port.try_into().unwrap(),
                request["path"].as_str().unwrap(),
                "",
            )
        };
        let has_passed = probe_until(|| matches!(get(), Some((200, _))));
        assert!(has_passed, "{probe} of {}: {:?}", host.name, get());
    }
}

fn assert_access_is_limited(host: &Host, game: &str, secret: &BTreeMap<String, String>) {
    log_in(host, &secret["resp-password"]);
    assert_eq!(call(host, game, "SCARD lobby"), ":0");
    for denied in [
        "FLUSHALL",
        "HGETALL headcount:presence:staff",
        "SUBSCRIBE headcount:presence:staff",
    ] {
        assert!(call(host, game, denied).starts_with("-NOPERM"), "{denied}");
    }
    let token = format!("Authorization: Bearer {}\r\n", secret["http-token"]);
    let (status, members) = host.get(7948, "/members", &token).unwrap();
    assert!(
        status == 200 && members.contains("headcount-0"),
        "{members}"
    );
}

#[test]
#[ignore = "needs namespaces"]
fn the_pods_keep_their_data_through_an_update_and_a_full_shutdown_and_are_backed_up() {
    with_network(|network| {
        let workstation = network.host("workstation", 100, &[]);
        let calls = run_printed_commands(&workstation, "/", MANIFEST);
        let [_build, create_secret, _apply] = &calls[..] else {
            panic!("{calls:?}");
        };
        let literals = create_secret
            .iter()
            .filter_map(|it| it.strip_prefix("--from-literal="));
        let mut kubelet = Kubelet {
            network,
            secret: literals.map(assignment).collect(),
            pods_created: 0,
        };
        let game = format!("game {}", password_of("game", &kubelet.secret["users.acl"]));
        let [_, _, set, ..] = manifest();
        let ordinals = 0..usize::try_from(set["spec"]["replicas"].as_u64().unwrap()).unwrap();

        let mut nodes: Vec<_> = ordinals.clone().map(|it| kubelet.start_node(it)).collect();
        for pod in &nodes {
            until_probes_pass(&pod.host);
            assert_eq!(call(&pod.host, &game, "SET game:gold 7"), "+OK");
            assert_access_is_limited(&pod.host, &game, &kubelet.secret);
        }
        assert_needs_key(&nodes[0].host, &workstation);
        let assert_has_data = |pod: &Machine| {
            until_probes_pass(&pod.host);
            assert_eq!(call(&pod.host, &game, "GET game:gold"), "\"7\"");
        };

        for ordinal in ordinals.clone().rev() {
            terminate([&mut nodes.remove(ordinal).node]);
            nodes.insert(ordinal, kubelet.start_node(ordinal));
            assert_has_data(&nodes[ordinal]);
        }

        terminate(nodes.iter_mut().map(|it| &mut it.node));
        nodes.clear();
        nodes.extend(ordinals.map(|it| kubelet.start_node(it)));
        nodes.iter().for_each(assert_has_data);
        nodes[0]
            .host
            .until_succeeds(&["headcount", "doctor", "127.0.0.1:7946"]);

        let [_, job] = pods();
        let host = kubelet.create_pod("headcount-backup", &job);
        let (has_succeeded, summary) = host.execute(&strings(&job["containers"][0]["command"]));
        assert!(
            has_succeeded && summary.contains("day.backup: 1 key"),
            "{summary}"
        );

        nodes.truncate(1);
        let is_unready = || matches!(nodes[0].host.get(7948, "/ready", ""), Some((503, _)));
        assert!(probe_until(is_unready), "one pod of three is no majority");
    });
}
