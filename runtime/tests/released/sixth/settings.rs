//! The settings, names and flags that the release added.

use std::io::Write as _;
use std::process::{Output, Stdio};

use headcount::Node;
use headcount::config::{Config, Layers};

use super::{builder, start};

#[test]
fn a_file_and_variables_mean_what_they_meant() {
    let mut meant = Config::default();
    meant.set_cluster_size(3);
    meant.limits.set_max_atomic_calls(500);
    meant.limits.max_client_memory_bytes = 64 << 20;
    assert_eq!((meant.cluster_size(), meant.limits.max_atomic_calls()), (3, 500));

    let file = "cluster_size = 3\nlimits.max_atomic_calls = 500\nlimits.max_client_memory_bytes = \"64MiB\"";
    assert_eq!(Layers::new().text("settings.toml", file).unwrap().finish(), Ok(meant.clone()));
    let variables = [("HEADCOUNT_CLUSTER_SIZE", "3"), ("HEADCOUNT_LIMITS_MAX_ATOMIC_CALLS", "500"), ("HEADCOUNT_LIMITS_MAX_CLIENT_MEMORY_BYTES", "64MiB")];
    assert_eq!(Layers::new().environment(variables.map(|(name, value)| (name.into(), value.into()))).unwrap().finish(), Ok(meant));
}

/// Runs a command of the CLI that joins a node's cluster, and expects it to succeed.
fn run_tool(args: &[&str], node: &Node, input: &[u8]) -> Output {
    let mut tool = crate::process::program();
    tool.args(args).args(["--seeds", &node.me().addr.to_string(), "--join-timeout", "60s"]).env("HEADCOUNT_DETECTION_TIME", "20s");
    let mut child = tool.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(input).unwrap();
    let output = child.wait_with_output().unwrap();
    assert!(output.status.success(), "{args:?}: {output:?}");
    output
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_passes_through_the_standard_streams() {
    let (old, new) = (start(builder("old")).await, start(builder("new")).await);
    old.immediate().set("motd", "hello").unwrap();
    let backup = run_tool(&["backup", "-"], &old, b"").stdout;
    run_tool(&["restore", "-", "--force"], &new, &backup);
    assert_eq!(new.immediate().get("motd"), Ok(Some("hello".into())));
}
