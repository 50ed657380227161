//! The Redis clients on the machines.

use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::{Child, Stdio};
use std::sync::Arc;

use parking_lot::Mutex;
use runtime_harness::linearizability::client::{self, Record};
use tokio_util::sync::CancellationToken;

use crate::namespaces::Namespace;

/// A connection to the Redis port of a machine, through a process in its namespace.
struct Relay(Child);

impl Relay {
    fn connect(host: &Namespace) -> (Self, tokio::net::UnixStream) {
        let (ours, theirs) = UnixStream::pair().unwrap();
        let script =
            "exec 3<>/dev/tcp/127.0.0.1/6379 || exit; { cat <&3; kill $$; } & exec cat >&3";
        let mut command = host.command("bash");
        command.args(["-c", script]).stderr(Stdio::null());
        command.stdin(OwnedFd::from(theirs.try_clone().unwrap()));
        let child = command.stdout(OwnedFd::from(theirs)).spawn().unwrap();
        ours.set_nonblocking(true).unwrap();
        (Self(child), ours.try_into().unwrap())
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Runs two clients on each machine.
#[tokio::main(flavor = "current_thread")]
pub(super) async fn run_clients(
    hosts: &[Namespace],
    record: &Arc<Mutex<Record>>,
    stop: &CancellationToken,
) {
    let clients = hosts.iter().chain(hosts).map(async |host| {
        while !stop.is_cancelled() {
            let (_relay, stream) = Relay::connect(host);
            stop.run_until_cancelled(client::run(stream, record, 0))
                .await;
        }
    });
    futures::future::join_all(clients).await;
}
