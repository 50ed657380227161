//! What container platforms need: shared settings, dual-stack listeners and Kubernetes' variables.

use crate::process::{Node, Plan};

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
