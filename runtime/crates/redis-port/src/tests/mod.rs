//! Tests that need the server's internals. Behaviour that is visible over a socket is tested in
//! `runtime/tests/resp/`.

mod batches;
pub(crate) mod node;
mod parser;
mod partition;
mod session;
mod timeouts;

/// Runs a test on a single thread, like a node.
fn run<T>(test: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    let bounded = async { tokio::time::timeout(std::time::Duration::from_mins(30), test).await };
    tokio::task::LocalSet::new()
        .block_on(&runtime, bounded)
        .expect("the test timed out")
}

fn encode_request(args: &[Vec<u8>]) -> Vec<u8> {
    let mut command = redis::Cmd::new();
    command.arg(args);
    command.get_packed_command()
}
