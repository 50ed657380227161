//! The deployment files, with their commands, variables, paths, addresses and probes as printed.
//!
//! The tests take the part of Docker, systemd and Kubernetes. They do not build the image, and the
//! nodes do not run as another user.

mod compose;
mod docker;
mod kubernetes;
mod systemd;

use std::fs;
use std::path::Path;

use serde_yaml_ng::Value;

use super::files::DOCKERFILE;
use super::network::{Host, probe_until};
use crate::process::Node;
use crate::wire::Client;

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/deploy");
const REDIS_PORT: u16 = 6379;

/// Replaces the programs that a host lacks with functions that print their arguments. Only a
/// container that ends at once is really run.
const STAND_INS: &str = r#"
record() { printf '%s\037' "$@"; printf '\036'; }
docker() { if [ "$1 $2" = 'run --rm' ]; then shift 3; headcount "$@"; else record docker "$@"; fi; }
kubectl() { record kubectl "$@"; }
redis-cli() { record redis-cli "$@"; }
systemctl() { record systemctl "$@"; }
useradd() { echo "$2:x:0:" >>/etc/group; }
"#;

/// A node and its host, which ends after it.
struct Machine {
    node: Node,
    host: Host,
}

/// Copies the deployment files to a host, and runs the commands at the top of one in this directory.
/// Returns the calls of the [`STAND_INS`].
fn run_printed_commands(host: &Host, directory: &str, file: &str) -> Vec<Vec<String>> {
    copy_files(Path::new(FOLDER), &host.path("/examples/deploy"));
    let commands: Vec<_> = file
        .lines()
        .filter_map(|it| it.strip_prefix("#   "))
        .collect();
    let script = format!("{STAND_INS}cd {directory}\n{}", commands.join("\n"));
    let (has_succeeded, output) = host.execute(&["bash", "-e", "-o", "pipefail", "-c", &script]);
    assert!(has_succeeded, "{output}");
    let calls = output.split_terminator('\x1e');
    calls
        .map(|call| call.split_terminator('\x1f').map(str::to_owned).collect())
        .collect()
}

fn copy_files(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for file in fs::read_dir(from).unwrap().map(Result::unwrap) {
        fs::copy(file.path(), to.join(file.file_name())).unwrap();
    }
}

/// The values of an option that may be repeated.
fn option_values<'a>(call: &'a [String], option: &'a str) -> impl Iterator<Item = &'a str> {
    let pairs = call.windows(2).filter(move |it| it[0] == option);
    pairs.map(|it| it[1].as_str())
}

fn assignment(text: &str) -> (String, String) {
    let (name, value) = text.split_once('=').unwrap();
    (name.to_owned(), value.to_owned())
}

fn strings(list: &Value) -> Vec<&str> {
    items(list).map(|it| it.as_str().unwrap()).collect()
}

/// The items of a list that may be missing.
fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_sequence().into_iter().flatten()
}

/// What a container of the image runs by default.
fn image_command() -> Vec<String> {
    let words = |instruction| -> Vec<String> {
        let list = DOCKERFILE
            .lines()
            .find_map(|it| it.strip_prefix(instruction));
        serde_json::from_str(list.unwrap()).unwrap()
    };
    [words("ENTRYPOINT "), words("CMD ")].concat()
}

/// The password of a user in an ACL file.
fn password_of<'a>(user: &str, acl: &'a str) -> &'a str {
    let (_, rest) = acl.split_once(&format!("user {user} on >")).unwrap();
    rest.split(' ').next().unwrap()
}

fn log_in(host: &Host, credentials: &str) -> Client {
    let mut client = Client::connect((host.ip, REDIS_PORT).into());
    assert_eq!(client.call(&format!("AUTH {credentials}")), "+OK");
    client
}

/// Sends a command as a client that retries while the cluster elects a leader.
#[track_caller]
fn call(host: &Host, credentials: &str, command: &str) -> String {
    let mut reply = String::new();
    let is_served = probe_until(|| {
        reply = log_in(host, credentials).call(command);
        !reply.starts_with("-TRYAGAIN")
    });
    assert!(is_served, "{command}: {reply}");
    reply
}

/// Checks that a node refuses a host that lacks the cluster key.
#[track_caller]
fn assert_needs_key(node: &Host, stranger: &Host) {
    let address = format!("{}:7946", node.ip);
    let (is_served, output) = stranger.execute(&["headcount", "ask", &address, "PING"]);
    assert!(!is_served && output.contains("key"), "{output}");
}
