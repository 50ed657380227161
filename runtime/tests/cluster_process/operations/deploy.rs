//! The deployment files for systemd, Compose and Kubernetes, run with loopback addresses
//! substituted.

use std::collections::HashMap;
use std::path::Path;
use std::process::Command;

use rustix::process::Signal;
use serde::Deserialize as _;
use serde_yaml_ng::{Deserializer, Value};

use crate::membership::keys::keygen;
use crate::monitoring::http::get;
use crate::process::{Node, Plan, free_address, patient_program};
use crate::wait::blocking_until;

const SETTINGS: &str = include_str!("../../../../examples/deploy/headcount.toml");
const UNIT: &str = include_str!("../../../../examples/deploy/headcount.service");
const MANIFEST: &str = include_str!("../../../../examples/deploy/kubernetes.yaml");
const COMPOSE: &str = include_str!("../../../../examples/deploy/compose.yaml");
const ALERTS: &str = include_str!("../../../../examples/deploy/alerts.yaml");
const SCRAPING: &str = include_str!("../../../../examples/deploy/prometheus.yaml");
const USERS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/deploy/users.acl");
const DOCKERFILE: &str = include_str!("../../../../Dockerfile");

const NAMESPACE: &str = "staging";

fn assert_leaves(node: &mut Node) {
    node.signal(Signal::TERM);
    assert_eq!(node.exit().code(), Some(0), "{}", node.log());
}

#[test]
fn the_systemd_unit_starts_a_node_that_leaves_on_sigterm() {
    let directory = tempfile::tempdir().unwrap();
    let settings = directory.path().join("headcount.toml");
    let plan = Plan::new("a");
    let keys = directory.path().join("keys");
    std::fs::write(&keys, keygen()).unwrap();
    let http_address = free_address();
    let text = SETTINGS
        .replace("0.0.0.0:7946", &plan.address)
        .replace("10.0.0.1:7946", &plan.address)
        .replace(r#", "10.0.0.2:7946", "10.0.0.3:7946""#, "")
        .replace("/etc/headcount/keys", keys.to_str().unwrap())
        .replace("/var/lib/headcount", directory.path().to_str().unwrap())
        .replace("/etc/headcount/users.acl", USERS)
        .replace("0.0.0.0:6379", &free_address())
        .replace("cluster_size = 3", "cluster_size = 1")
        .replace("127.0.0.1:7948", &http_address);
    std::fs::write(&settings, text).unwrap();
    let line = UNIT
        .lines()
        .find_map(|line| line.strip_prefix("ExecStart=/usr/local/bin/headcount "))
        .unwrap();
    let line = line.replace("/etc/headcount/headcount.toml", settings.to_str().unwrap());
    let mut command = patient_program();
    command.args(line.split(' '));
    let mut node = Node::spawn(plan, command);
    node.ready();
    assert_eq!(get(&http_address, "/health", "").0, 200);
    assert_leaves(&mut node);
}

#[test]
fn the_unit_reaches_its_start_limit_if_the_node_name_stays_taken() {
    let number = |name: &str| {
        UNIT.lines()
            .find_map(|line| line.strip_prefix(name)?.parse::<u64>().ok())
            .unwrap()
    };
    // The last request to the seeds may start just before the timeout expires.
    let start = 2 * headcount::Config::default().join_timeout.as_secs() + number("RestartSec=");
    assert!(start * number("StartLimitBurst=") < number("StartLimitIntervalSec="));
}

fn manifest() -> [Value; 6] {
    let documents =
        Deserializer::from_str(MANIFEST).map(|document| Value::deserialize(document).unwrap());
    documents.collect::<Vec<_>>().try_into().unwrap()
}

#[test]
fn the_manifest_uses_the_current_image_and_enough_memory_and_storage() {
    let [_, _, set, ..] = manifest();
    let container = &set["spec"]["template"]["spec"]["containers"][0];
    let image = format!("headcount:{}", headcount::VERSION);
    assert_eq!(container["image"], *image);
    assert!(
        [DOCKERFILE, MANIFEST]
            .iter()
            .all(|file| file.contains(&format!("--tag {image} .")))
    );
    let mebibytes = |size: &Value| match size.as_str().unwrap().trim_end_matches('B') {
        size if let Some(number) = size.strip_suffix("Gi") => 1024 * number.parse::<u64>().unwrap(),
        size => size.strip_suffix("Mi").unwrap().parse().unwrap(),
    };
    let variables = container["env"].as_sequence().unwrap();
    let data = variables
        .iter()
        .find(|it| it["name"] == "HEADCOUNT_LIMITS_MAX_MEMORY_BYTES")
        .unwrap();
    let volume =
        &set["spec"]["volumeClaimTemplates"][0]["spec"]["resources"]["requests"]["storage"];
    for capacity in [&container["resources"]["limits"]["memory"], volume] {
        assert!(
            mebibytes(capacity) >= 4 * mebibytes(&data["value"]),
            "{capacity:?}"
        );
    }
}

/// The specifications of the nodes' pods and of the backup job's.
fn pods() -> [Value; 2] {
    let [_, _, set, _, job, _] = manifest();
    [&set, &job["spec"]["jobTemplate"]].map(|it| it["spec"]["template"]["spec"].clone())
}

#[test]
fn the_manifest_does_not_rename_a_cluster_that_has_no_config_map() {
    for pod in pods() {
        let variables = pod["containers"][0]["env"].as_sequence().unwrap();
        let name = variables
            .iter()
            .find(|it| it["name"] == "HEADCOUNT_CLUSTER");
        assert_eq!(
            name.unwrap()["valueFrom"]["configMapKeyRef"]["optional"],
            true
        );
    }
}

#[test]
fn the_services_of_the_compose_file_are_healthy_only_with_a_majority() {
    let mut compose: Value = serde_yaml_ng::from_str(COMPOSE).unwrap();
    compose.apply_merge().unwrap();
    let directory = tempfile::tempdir().unwrap();
    let plans = ["a", "b", "c"].map(Plan::new);
    let service = |plan: &Plan| &compose["services"][&plan.name];
    let start = |plan: &Plan| {
        let alias = service(plan)["networks"]["default"]["aliases"][0].as_str();
        let voters = plans.each_ref().map(|it| it.address.as_str());
        let mut substitutions = vec![(format!("{}:7946", alias.unwrap()), voters.join(","))];
        substitutions.extend([
            ("0.0.0.0:7946".to_owned(), plan.address.clone()),
            ("0.0.0.0:7948".to_owned(), free_address()),
            ("/etc/headcount/users.acl".to_owned(), USERS.to_owned()),
            ("0.0.0.0:6379".to_owned(), free_address()),
            (
                "/var/lib/headcount".to_owned(),
                directory.path().to_str().unwrap().to_owned(),
            ),
        ]);
        let mut command = patient_program();
        let arguments = DOCKERFILE
            .lines()
            .find_map(|line| line.strip_prefix("CMD "))
            .unwrap();
        command.args(serde_json::from_str::<Vec<&str>>(arguments).unwrap());
        for (name, value) in service(plan)["environment"].as_mapping().unwrap() {
            let value = value.as_str().unwrap();
            let value = value
                .split_once(":-")
                .map_or(value, |(_, default)| default.trim_end_matches('}'));
            let value = substitutions
                .iter()
                .fold(value.to_owned(), |value, (theirs, ours)| {
                    value.replace(theirs, ours)
                });
            command.env(name.as_str().unwrap(), value);
        }
        Node::spawn(plan.clone(), command)
    };
    let is_healthy = |plan: &Plan| {
        let parts = service(plan)["healthcheck"]["test"]
            .as_sequence()
            .unwrap()
            .iter()
            .skip(2);
        let parts = parts.map(|word| {
            word.as_str()
                .unwrap()
                .replace("127.0.0.1:7946", &plan.address)
        });
        patient_program()
            .args(parts)
            .output()
            .unwrap()
            .status
            .success()
    };
    let mut nodes = vec![start(&plans[0])];
    assert!(!is_healthy(&plans[0]), "one node of three is not ready");
    nodes.extend(plans[1..].iter().map(start));
    for node in &mut nodes {
        assert!(node.ready().contains(" resp="));
        blocking_until("it is healthy", || is_healthy(&node.plan));
    }
    let mut replicas = ["replica"; 2].map(|it| start(&Plan::new(it)));
    for replica in &mut replicas {
        replica.ready();
        blocking_until("it is healthy", || is_healthy(&replica.plan));
    }
    assert_leaves(&mut nodes[2]);
    blocking_until("two nodes are healthy", || is_healthy(&plans[0]));
    nodes[1].signal(Signal::KILL);
    nodes[1].exit();
    assert!(
        !is_healthy(&plans[0]),
        "one voter of three is no majority, whatever the replicas"
    );
}

#[test]
fn each_alert_uses_metrics_that_a_node_exports() {
    let address = free_address();
    let directory = tempfile::tempdir().unwrap();
    let data_dir = directory.path().to_str().unwrap();
    let _node = Plan::new("a")
        .flags(&["--http", &address, "--data-dir", data_dir])
        .start();
    let metrics = get(&address, "/metrics", "").1;
    let alerts: Value = serde_yaml_ng::from_str(ALERTS).unwrap();
    let rules = alerts["groups"][0]["rules"].as_sequence().unwrap();
    assert!(rules.len() > 10);
    for expression in rules.iter().map(|rule| rule["expr"].as_str().unwrap()) {
        let parts = expression.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        let names: Vec<_> = parts
            .filter(|word| word.starts_with("headcount_"))
            .map(|name| name.trim_end_matches("_bucket"))
            .collect();
        let is_exported = |name: &&str| metrics.contains(&format!("# TYPE {name} "));
        assert!(
            !names.is_empty() && names.iter().all(is_exported),
            "{expression}"
        );
    }
}

/// A pod of the manifest.
struct Pod {
    node: Node,
    http_address: String,
}

/// Starts a pod as the kubelet would, with the given values for the pod's fields and secret, and
/// with the given substitutions for the manifest's addresses and paths.
fn start_pod(
    container: &Value,
    plan: Plan,
    values: &HashMap<&str, String>,
    substitutions: &[(&str, &str)],
) -> Node {
    let mut variables: Vec<(String, String)> = Vec::new();
    for variable in container["env"].as_sequence().unwrap() {
        let from = &variable["valueFrom"];
        let source = from["fieldRef"]["fieldPath"]
            .as_str()
            .or_else(|| from["secretKeyRef"]["key"].as_str())
            .or_else(|| from["configMapKeyRef"]["key"].as_str());
        let mut value = match source {
            Some(source) => values[source].clone(),
            None => variable["value"].as_str().unwrap().to_owned(),
        };
        for (name, replacement) in &variables {
            value = value.replace(&format!("$({name})"), replacement);
        }
        for (theirs, ours) in substitutions {
            value = value.replace(theirs, ours);
        }
        variables.push((variable["name"].as_str().unwrap().to_owned(), value));
    }
    let parts: Vec<&str> = container["command"]
        .as_sequence()
        .unwrap()
        .iter()
        .filter_map(Value::as_str)
        .collect();
    assert_eq!(parts[0], "/usr/local/bin/headcount");
    let mut command: Command = patient_program();
    command.args(&parts[1..]).envs(variables);
    Node::spawn(plan, command)
}

#[test]
fn the_pods_of_the_manifest_find_each_other_and_answer_their_probes() {
    let [service, redis_service, set, budget, ..] = manifest();
    assert_eq!(
        redis_service["spec"]["selector"],
        service["spec"]["selector"]
    );
    let name = service["metadata"]["name"].as_str().unwrap();
    assert_eq!(
        service["spec"]["selector"],
        set["spec"]["template"]["metadata"]["labels"]
    );
    let container = &set["spec"]["template"]["spec"]["containers"][0];
    assert_eq!(budget["spec"]["selector"], set["spec"]["selector"]);
    let size = container["env"]
        .as_sequence()
        .unwrap()
        .iter()
        .find(|it| it["name"] == "HEADCOUNT_CLUSTER_SIZE")
        .unwrap();
    assert_eq!(
        size["value"].as_str().unwrap().parse().ok(),
        set["spec"]["replicas"].as_u64()
    );
    let directory = tempfile::tempdir().unwrap();
    let keys = directory.path().join("keys");
    std::fs::write(&keys, keygen()).unwrap();
    let claim = &set["spec"]["volumeClaimTemplates"][0]["metadata"]["name"];
    let volume = container["volumeMounts"]
        .as_sequence()
        .unwrap()
        .iter()
        .find(|it| it["name"] == *claim)
        .unwrap();
    let token = keygen().trim().to_owned();
    let first = Plan::new("headcount-0");
    let mut pods = ["headcount-0", "headcount-1", "headcount-2"].map(|pod| {
        let plan = if pod == first.name {
            first.clone()
        } else {
            Plan::new(pod)
        };
        let http_address = free_address();
        let redis = free_address();
        let values = HashMap::from([
            ("status.podIP", "POD".to_owned()),
            ("metadata.name", pod.to_owned()),
            (
                "metadata.labels['topology.kubernetes.io/zone']",
                String::new(),
            ),
            ("cluster", NAMESPACE.to_owned()),
            ("http-token", token.clone()),
            ("resp-password", "secret".to_owned()),
        ]);
        let substitutions = [
            ("0.0.0.0:7946", plan.address.as_str()),
            ("POD", "127.0.0.1"),
            (&format!("{name}:7946"), &first.address),
            ("0.0.0.0:7948", &http_address),
            ("/etc/headcount/users.acl", USERS),
            ("0.0.0.0:6379", &redis),
            (
                volume["mountPath"].as_str().unwrap(),
                directory.path().to_str().unwrap(),
            ),
            ("/etc/headcount/keys", keys.to_str().unwrap()),
        ];
        Pod {
            node: start_pod(container, plan.clone(), &values, &substitutions),
            http_address,
        }
    });
    for pod in &mut pods {
        let redis = pod
            .node
            .ready()
            .split_once(" resp=")
            .unwrap()
            .1
            .parse()
            .unwrap();
        let mut client = crate::wire::Client::connect(redis);
        assert_eq!(
            ["AUTH secret", "AUTH game local-game-password"].map(|it| client.call(it)),
            ["+OK"; 2]
        );
        for denied in [
            "FLUSHALL",
            "HGETALL headcount:presence:staff",
            "SUBSCRIBE headcount:presence:staff",
        ] {
            assert!(client.call(denied).starts_with("-NOPERM"), "{denied}");
        }
        blocking_until("it serves", || client.call("SET game:gold 7") == "+OK");
        assert_eq!(client.call("SCARD lobby"), ":0");
        for probe in ["startupProbe", "readinessProbe", "livenessProbe"] {
            let path = container[probe]["httpGet"]["path"].as_str().unwrap();
            assert_eq!(get(&pod.http_address, path, "").0, 200, "{path}");
        }
        let (status, members) = get(
            &pod.http_address,
            "/members",
            &format!("Authorization: Bearer {token}\r\n"),
        );
        assert!(
            status == 200 && members.contains("headcount-0"),
            "{members}"
        );
    }
    let (_, members) = get(
        &pods[1].http_address,
        "/members",
        &format!("Authorization: Bearer {token}\r\n"),
    );
    assert!(
        members.contains("headcount-0") && members.contains("headcount-1"),
        "{members}"
    );
    assert_backup_job_succeeds(&first.address, &keys);
    for pod in &mut pods {
        assert_leaves(&mut pod.node);
        assert!(
            directory
                .path()
                .join(&pod.node.plan.name)
                .join("data")
                .exists()
        );
    }
}

fn assert_backup_job_succeeds(seed: &str, keys: &Path) {
    let [_, _, set, _, job, claim] = manifest();
    let pod = &job["spec"]["jobTemplate"]["spec"]["template"]["spec"];
    let [container, node] = [pod, &set["spec"]["template"]["spec"]].map(|it| &it["containers"][0]);
    assert_eq!(container["image"], node["image"]);
    assert_eq!(
        pod["volumes"][1]["persistentVolumeClaim"]["claimName"],
        claim["metadata"]["name"]
    );
    let volume = tempfile::tempdir().unwrap();
    let mount = container["volumeMounts"][1]["mountPath"].as_str().unwrap();
    let substitute = |text: &Value| {
        text.as_str()
            .unwrap()
            .replace(mount, volume.path().to_str().unwrap())
            .replace("/usr/local/bin/headcount", env!("CARGO_BIN_EXE_headcount"))
            .replace("/etc/headcount/keys", keys.to_str().unwrap())
            .replace("headcount:7946", seed)
    };
    let mut words = container["command"]
        .as_sequence()
        .unwrap()
        .iter()
        .map(substitute);
    let mut command = Command::new(words.next().unwrap());
    command.args(words).env_clear();
    for variable in container["env"].as_sequence().unwrap() {
        assert!(node["env"].as_sequence().unwrap().contains(variable));
        let value = match variable["valueFrom"]["configMapKeyRef"]["key"].as_str() {
            Some("cluster") => NAMESPACE.to_owned(),
            _ => substitute(&variable["value"]),
        };
        command.env(variable["name"].as_str().unwrap(), value);
    }
    let output = command.output().unwrap();
    let summary = String::from_utf8_lossy(&output.stdout);
    assert!(
        output.status.success() && summary.contains("day.backup: 1 key"),
        "{output:?}"
    );
}

#[test]
fn the_pods_satisfy_the_restricted_pod_security_standard() {
    for pod in pods() {
        let security = &pod["securityContext"];
        assert_eq!(security["runAsNonRoot"], true);
        assert_eq!(security["seccompProfile"]["type"], "RuntimeDefault");
        for container in pod["containers"].as_sequence().unwrap() {
            let security = &container["securityContext"];
            assert_eq!(security["allowPrivilegeEscalation"], false);
            assert_eq!(security["capabilities"]["drop"][0], "ALL");
        }
    }
    for forbidden in [
        "hostPath",
        "hostPort",
        "hostNetwork",
        "hostPID",
        "hostIPC",
        "privileged",
    ] {
        assert!(!MANIFEST.contains(forbidden), "{forbidden}");
    }
}

#[test]
fn the_scrape_settings_select_the_http_port_of_the_pods() {
    let [_, _, set, ..] = manifest();
    let pod = &set["spec"]["template"];
    let settings: Value = serde_yaml_ng::from_str(SCRAPING).unwrap();
    let selector = &settings["scrape_configs"][0]["relabel_configs"][0]["regex"];
    let (app, port) = selector.as_str().unwrap().split_once(';').unwrap();
    assert_eq!(pod["metadata"]["labels"]["app"], app);
    assert_eq!(
        pod["spec"]["containers"][0]["readinessProbe"]["httpGet"]["port"],
        port
    );
}
