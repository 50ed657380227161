//! What container platforms need: shared settings, dual-stack listeners and Kubernetes' variables.

use crate::process::Plan;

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
    let mut node = crate::process::Node::spawn(plan, command);
    node.ready();
    let mut client = crate::wire::Client::connect(redis.parse().unwrap());
    assert_eq!(client.call("AUTH secret"), "+OK");
    let info = client.call("CLIENT INFO");
    assert!(
        info.contains(" addr=127.0.0.1:") && !info.contains("ffff"),
        "{info}"
    );
}
