//! What the deployment files must contain, as far as that can be checked without namespaces.

use serde::Deserialize as _;
use serde_yaml_ng::{Deserializer, Value};

use crate::monitoring::http::get;
use crate::process::{Plan, free_address};

pub(super) const UNIT: &str = include_str!("../../../../examples/deploy/headcount.service");
pub(super) const MANIFEST: &str = include_str!("../../../../examples/deploy/kubernetes.yaml");
pub(super) const COMPOSE: &str = include_str!("../../../../examples/deploy/compose.yaml");
const ALERTS: &str = include_str!("../../../../examples/deploy/alerts.yaml");
const SCRAPING: &str = include_str!("../../../../examples/deploy/prometheus.yaml");
pub(super) const DOCKERFILE: &str = include_str!("../../../../Dockerfile");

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

pub(super) fn manifest() -> [Value; 6] {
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
        [DOCKERFILE, MANIFEST, COMPOSE]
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
pub(super) fn pods() -> [Value; 2] {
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
fn the_parts_of_the_manifest_refer_to_each_other() {
    let [service, redis_service, set, budget, _, claim] = manifest();
    for service in [service, redis_service] {
        assert_eq!(
            service["spec"]["selector"],
            set["spec"]["template"]["metadata"]["labels"]
        );
    }
    assert_eq!(budget["spec"]["selector"], set["spec"]["selector"]);
    let [node, backup] = pods();
    assert_eq!(
        backup["volumes"][1]["persistentVolumeClaim"]["claimName"],
        claim["metadata"]["name"]
    );
    let [node, backup] = [&node, &backup].map(|it| &it["containers"][0]);
    let mut variables = node["env"].as_sequence().unwrap().iter();
    let size = variables.find(|it| it["name"] == "HEADCOUNT_CLUSTER_SIZE");
    assert_eq!(
        size.unwrap()["value"].as_str().unwrap().parse().ok(),
        set["spec"]["replicas"].as_u64()
    );
    assert_eq!(backup["image"], node["image"]);
    for variable in backup["env"].as_sequence().unwrap() {
        assert!(node["env"].as_sequence().unwrap().contains(variable));
    }
}

/// No pod is ready alone, so each must be started and found before another is ready.
#[test]
fn a_cold_start_of_the_manifest_cannot_deadlock() {
    let [service, _, set, ..] = manifest();
    assert_eq!(service["spec"]["publishNotReadyAddresses"], true);
    assert_eq!(set["spec"]["podManagementPolicy"], "Parallel");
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
