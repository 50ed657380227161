//! What container platforms need: shared settings, dual-stack listeners and Kubernetes' variables.

use crate::membership::keys::with_config;
use crate::process::{Node, Plan, plans, program, state_of};

#[test]
fn nodes_join_with_a_description_of_the_address_to_advertise() {
    let mut forms = ["auto", "127.0.0.0/8", "localhost"].into_iter();
    let mut nodes = plans(["a", "b", "c"])
        .map(|plan| plan.flags(&["--advertise", forms.next().unwrap()]).spawn());
    for node in &mut nodes {
        node.ready();
    }
    nodes[0].eventually("MEMBERS", "all are up", |lines| {
        ["b", "c"].map(|name| state_of(lines, name)) == [Some("up"); 2]
    });
}

#[test]
fn commands_accept_the_settings_of_a_node_whose_address_is_on_another_machine() {
    let directory = tempfile::tempdir().unwrap();
    let settings = "cluster = 'test'\nadvertise = '192.0.2.0/32'";
    let plan = with_config(Plan::new("a"), settings, &directory);
    let node = plan.flags(&["--advertise", "127.0.0.1"]).start();
    let run = |line: &[&str]| {
        let mut command = program();
        command
            .current_dir(&directory)
            .env("HEADCOUNT_SEEDS", node.address());
        command
            .args([line[0], "--config", "a.toml"])
            .args(&line[1..]);
        command.output().unwrap()
    };
    let lines: [&[&str]; 3] = [
        &["ask", node.address(), "PING"],
        &["doctor", node.address()],
        &["backup", "a.backup"],
    ];
    for output in lines.map(run) {
        assert!(output.status.success(), "{output:?}");
    }
    let checked = String::from_utf8(run(&["doctor"]).stdout).unwrap();
    assert!(checked.contains("matches no usable address"), "{checked}");
}

#[test]
fn a_node_starts_among_the_variables_of_a_kubernetes_service() {
    let plan = Plan::new("a");
    let mut command = plan.command();
    command.env("HEADCOUNT_REDIS_SERVICE_HOST", "127.0.0.1");
    command.env("HEADCOUNT_REDIS_PORT", "tcp://127.0.0.1:6379");
    Node::spawn(plan, command).ready();
}

#[test]
#[cfg(feature = "resp")]
fn a_dual_stack_redis_port_lists_a_client_under_its_ipv4_address() {
    if std::net::TcpListener::bind("[::]:0").is_err() {
        return; // This machine has no IPv6.
    }
    let (plan, redis) = (Plan::new("a"), crate::process::free_address());
    let mut command = plan.command();
    command.env("HEADCOUNT_RESP_LISTEN", redis.replace("127.0.0.1", "[::]"));
    command.env("HEADCOUNT_RESP_PASSWORD", "secret");
    let mut node = Node::spawn(plan, command);
    node.ready();
    let mut client = crate::wire::Client::connect(redis.parse().unwrap());
    assert_eq!(client.call("AUTH secret"), "+OK");
    let info = client.call("CLIENT INFO");
    assert!(
        info.contains(" addr=127.0.0.1:") && !info.contains("ffff"),
        "{info}"
    );
}
