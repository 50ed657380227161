//! Cluster keys: which nodes are admitted, and enabling a key in a running cluster.

use std::fs;

use crate::process::{Node, Plan, plans, program, state_of, values};

pub(crate) fn keygen() -> String {
    let output = program().arg("keygen").output().unwrap();
    assert!(output.status.success());
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

/// A plan whose settings come from a file. Its timers move there too, so that `settings` can
/// replace them, and so that a tool that reads the file has them.
pub(crate) fn with_config(plan: Plan, settings: &str, directory: &tempfile::TempDir) -> Plan {
    let file = directory.path().join(format!("{}.toml", plan.name));
    let timers = plan.timers.iter();
    let timers = timers.filter(|(timer, _)| !settings.contains(**timer));
    let timers: Vec<_> = timers
        .map(|(timer, value)| format!("{timer} = '{value}'\n"))
        .collect();
    fs::write(&file, timers.concat() + settings).unwrap();
    plan.default_timers()
        .flags(&["--config", file.to_str().unwrap()])
}

#[test]
fn nodes_with_no_key_or_a_wrong_key_are_refused_with_the_reason() {
    let directory = tempfile::tempdir().unwrap();
    let (key, other) = (keygen(), keygen());
    assert_ne!(key, other);
    let keyed = format!("keys = [{key:?}]");
    let members = plans(["a", "b", "c"]).map(|plan| with_config(plan, &keyed, &directory));
    let mut nodes = members.each_ref().map(Plan::spawn);
    for node in &mut nodes {
        node.ready();
        node.eventually("MEMBERS", "b is up", |lines| {
            state_of(lines, "b") == Some("up")
        });
    }
    nodes[0].ask("SADD lobby alice");
    nodes[2].eventually_shows("SMEMBERS lobby", &["\"alice\""]);

    let mut bare = Plan::new("bare").seeds(&members).spawn();
    let mut wrong = with_config(
        Plan::new("wrong").seeds(&members),
        &format!("keys = [{other:?}]"),
        &directory,
    )
    .spawn();
    for (outsider, reason) in [
        (&mut bare, "its `keys` is set, and this node's is not set"),
        (
            &mut wrong,
            "it does not have the key that this process encrypts with",
        ),
    ] {
        assert_eq!(outsider.exit().code(), Some(1));
        let error = outsider.error();
        assert!(
            error.contains("refused this node") && error.contains(reason),
            "{error}"
        );
    }
    nodes[0].logs("it has no cluster key");
    nodes[0].logs("it encrypts with a key that this node does not have");
    for node in &mut nodes {
        let members = node.ask("MEMBERS");
        assert_eq!(
            (state_of(&members, "bare"), state_of(&members, "wrong")),
            (None, None)
        );
        assert_eq!(state_of(&members, "b"), Some("up"));
    }
    assert!(
        nodes.iter().all(|node| !node.log().contains(&key)),
        "no key is in a log"
    );
}

/// Performs a rolling restart with new settings.
fn rolling_restart(
    nodes: Vec<Node>,
    plans: &[Plan],
    settings: &str,
    directory: &tempfile::TempDir,
) -> Vec<Node> {
    let restarted = nodes.into_iter().zip(plans).map(|(mut node, plan)| {
        node.signal(rustix::process::Signal::TERM);
        node.exit();
        let mut node = with_config(plan.clone(), settings, directory).start();
        for other in plans {
            node.eventually("MEMBERS", &format!("{} is up", other.name), |lines| {
                state_of(lines, &other.name) == Some("up")
            });
        }
        node
    });
    restarted.collect()
}

#[test]
fn three_rolling_restarts_enable_a_key_without_data_loss() {
    let directory = tempfile::tempdir().unwrap();
    let key = keygen();
    let plans = plans(["a", "b", "c"]);
    let mut nodes: Vec<Node> = plans.iter().map(Plan::spawn).collect();
    for node in &mut nodes {
        node.ready();
    }
    nodes[0].ask("SADD lobby alice");
    nodes[1].eventually_shows("SMEMBERS lobby", &["\"alice\""]);
    for mode in ["accept", "send", "require"] {
        nodes = rolling_restart(
            nodes,
            &plans,
            &format!("keys = [{key:?}]\nkey_mode = {mode:?}"),
            &directory,
        );
        assert_eq!(
            values(&nodes[2].ask("SMEMBERS lobby")),
            ["\"alice\""],
            "{mode}"
        );
    }
    let mut bare = Plan::new("bare").seeds(&plans).spawn();
    assert_eq!(bare.exit().code(), Some(1));
}

#[test]
fn key_files_accept_windows_encodings_and_warn_if_world_readable() {
    let directory = tempfile::tempdir().unwrap();
    let (file, text) = (
        directory.path().join("keys"),
        format!("\u{feff}# ours\r\n{}\r\n", keygen().trim()),
    );
    let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for (bytes, mode) in [(text.into_bytes(), 0o640), (utf16, 0o644)] {
        fs::write(&file, bytes).unwrap();
        fs::set_permissions(&file, std::os::unix::fs::PermissionsExt::from_mode(mode)).unwrap();
        let mut node = with_config(
            Plan::new("a"),
            &format!("keys_file = '{}'", file.display()),
            &directory,
        )
        .start();
        node.send("QUIT\n");
        assert!(node.exit().success());
        assert_eq!(
            node.log().contains("lets all users of this machine read"),
            mode == 0o644
        );
    }
}

#[test]
fn key_mode_without_a_key_stops_the_start() {
    let directory = tempfile::tempdir().unwrap();
    let mut node = with_config(Plan::new("a"), "key_mode = 'send'", &directory).spawn();
    assert_eq!(node.exit().code(), Some(1));
    node.logs("setting `key_mode` is set alone");
}

#[test]
fn a_node_that_advertises_a_network_address_needs_a_key_unless_that_is_turned_off() {
    let exposed = || Plan::new("a").flags(&["--advertise", "192.0.2.1"]);
    let mut refused = exposed().spawn();
    assert_eq!(refused.exit().code(), Some(1));
    refused.logs("Generate one with `headcount keygen`");
    refused.logs("pass --require-key=false");
    let open = exposed().flags(&["--require-key=false"]).spawn();
    open.logs("this node has no key");
}

#[test]
fn ask_and_emit_take_the_key_from_the_file_of_the_environment_and_the_name_from_their_flag() {
    let directory = tempfile::tempdir().unwrap();
    let settings = format!("cluster = 'replaced'\nkeys = [{:?}]", keygen());
    let node = with_config(Plan::new("a"), &settings, &directory).start();
    let lines: [&[&str]; 2] = [
        &["ask", "--cluster", "test", node.address(), "PING"],
        &[
            "emit",
            "--cluster",
            "test",
            "--connect",
            node.address(),
            "1",
        ],
    ];
    for line in lines {
        let mut command = program();
        command.env("HEADCOUNT_CONFIG", directory.path().join("a.toml"));
        let output = command.args(line).output().unwrap();
        assert!(output.status.success(), "{output:?}");
    }
}

#[test]
fn a_tool_on_a_network_address_needs_a_key_only_if_its_cluster_has_one() {
    let directory = tempfile::tempdir().unwrap();
    let keys = format!("keys = [{:?}]", keygen());
    for (settings, is_admitted) in [("", true), (keys.as_str(), false)] {
        let node = with_config(Plan::new("a"), settings, &directory).start();
        let mut backup = crate::process::patient_program();
        backup.args([
            "backup",
            "-",
            "--cluster",
            "test",
            "--seeds",
            node.address(),
        ]);
        backup.args(["--listen", "0.0.0.0:0", "--advertise", "127.0.0.1"]);
        // A tool serves no HTTP, so a node's token is no mistake.
        backup.env("HEADCOUNT_HTTP_TOKEN", "0123456789abcdef");
        let output = backup.output().unwrap();
        let log = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.success(), is_admitted, "{log}");
        assert!(!log.contains("Generate one"), "{log}");
    }
}
