//! `compose.yaml`.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use rustix::process::Signal;
use serde_yaml_ng::Value;

use super::{
    FOLDER, Machine, REDIS_PORT, assert_needs_key, assignment, call, image_command, items,
    option_values, run_printed_commands, strings,
};
use crate::deploys::discovery::SERVICE;
use crate::deploys::files::COMPOSE;
use crate::deploys::network::{Network, terminate, with_network};

const VOTERS: [&str; 3] = ["a", "b", "c"];

struct Project<'a> {
    network: &'a Network,
    file: Value,
    /// The variables of the file `.env`.
    variables: BTreeMap<String, String>,
}

impl Project<'_> {
    /// Starts a container, whose host name is new each time.
    fn start(&self, name: &str, number: u8) -> Machine {
        let service = &self.file["services"][name];
        assert_eq!(
            service["image"],
            format!("headcount:{}", headcount::VERSION)
        );
        let volumes = strings(&service["volumes"]).into_iter().map(|it| {
            let (volume, target) = it.split_once(':').unwrap();
            (self.network.volume(volume), target.to_owned())
        });
        let configs = items(&service["configs"]).map(|it| {
            let config = &self.file["configs"][it["source"].as_str().unwrap()];
            let source = Path::new(FOLDER).join(config["file"].as_str().unwrap());
            (source, it["target"].as_str().unwrap().to_owned())
        });
        let mounts: Vec<_> = volumes.chain(configs).collect();
        let mut host = self
            .network
            .host(&format!("container-{number}"), number, &mounts);
        for (name, value) in service["environment"].as_mapping().unwrap() {
            let value = self.interpolate(value.as_str().unwrap());
            host.variables
                .push((name.as_str().unwrap().into(), value.into()));
        }
        assert_eq!(service["networks"]["default"]["aliases"][0], SERVICE);
        self.network.discovery.register(host.ip);
        let node = host.spawn(&image_command());
        Machine { node, host }
    }

    /// Evaluates `${NAME:-default}` and `${NAME:?error}`.
    fn interpolate<'a>(&'a self, value: &'a str) -> &'a str {
        let Some(expression) = value.strip_prefix("${") else {
            return value;
        };
        let (name, rest) = expression.trim_end_matches('}').split_once(':').unwrap();
        let set = self.variables.get(name).map(String::as_str);
        set.or(rest.strip_prefix('-')).expect(value)
    }

    fn health_check(&self) -> Vec<&str> {
        strings(&self.file["x-node"]["healthcheck"]["test"]).split_off(1)
    }

    fn until_healthy(&self, containers: &[Machine]) {
        for container in containers {
            container.host.until_succeeds(&self.health_check());
        }
    }

    fn is_healthy(&self, container: &Machine) -> bool {
        container.host.execute(&self.health_check()).0
    }

    /// Executes a call of `redis-cli` at the voter that publishes its port.
    fn redis_cli(&self, voters: &[Machine], words: &[String]) -> String {
        let option = |name| option_values(words, name).next();
        let port = format!("127.0.0.1:{}:{REDIS_PORT}", option("-p").unwrap());
        let publishes = |it: &&str| strings(&self.file["services"][*it]["ports"]).contains(&&*port);
        let voter = &voters[VOTERS.iter().position(publishes).unwrap()];
        let user = option("--user").unwrap_or("default");
        let credentials = format!("{user} {}", option("-a").unwrap());
        let options = words.iter().filter(|it| it.starts_with('-')).count();
        call(
            &voter.host,
            &credentials,
            &words[1 + 2 * options..].join(" "),
        )
    }
}

#[test]
#[ignore = "needs namespaces"]
fn the_services_keep_their_data_and_are_healthy_only_with_a_majority() {
    with_network(|network| {
        let workstation = network.host("workstation", 100, &[]);
        let calls = run_printed_commands(&workstation, "/", COMPOSE);
        let [_build, _up, write, read, _scale] = &calls[..] else {
            panic!("{calls:?}");
        };
        let variables = fs::read_to_string(workstation.path("/examples/deploy/.env")).unwrap();
        let mut project = Project {
            network,
            file: serde_yaml_ng::from_str(COMPOSE).unwrap(),
            variables: variables.lines().map(assignment).collect(),
        };
        project.file.apply_merge().unwrap();

        let mut voters = vec![project.start("a", 1)];
        voters[0].node.logs("is listening on");
        assert!(!project.is_healthy(&voters[0]), "one voter of three");
        voters.extend([project.start("b", 2), project.start("c", 3)]);
        project.until_healthy(&voters);
        assert_eq!(project.redis_cli(&voters, write), ":1");
        assert_eq!(project.redis_cli(&voters, read), r#"*["alice"]"#);
        assert_needs_key(&voters[0].host, &workstation);
        let token = "Authorization: Bearer local-dashboard-token\r\n";
        assert_eq!(voters[0].host.get(7948, "/members", token).unwrap().0, 200);
        let mut replicas = [4, 5].map(|number| project.start("replica", number));
        project.until_healthy(&replicas);

        // `docker compose down` and `up`, which follow the dependencies.
        assert_eq!(
            strings(&project.file["services"]["replica"]["depends_on"]),
            VOTERS
        );
        for containers in [&mut replicas[..], &mut voters] {
            terminate(containers.iter_mut().map(|it| &mut it.node));
        }
        drop((voters, replicas));
        let services = VOTERS.into_iter().chain(["replica"; 2]).zip(11..);
        let mut all: Vec<_> = services.map(|(it, n)| project.start(it, n)).collect();
        project.until_healthy(&all);
        let voters = &mut all[..VOTERS.len()];
        assert_eq!(project.redis_cli(voters, read), r#"*["alice"]"#);

        terminate([&mut voters[2].node]);
        project.until_healthy(&voters[..1]);
        voters[1].node.signal(Signal::KILL);
        voters[1].node.exit();
        assert!(
            !project.is_healthy(&voters[0]),
            "one voter of three is no majority, whatever the replicas"
        );
    });
}
