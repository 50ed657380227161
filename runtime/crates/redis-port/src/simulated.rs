//! The Redis protocol on a simulated node, whose clients connect through memory.

use std::sync::Arc;

use tokio::io::DuplexStream;
use tokio::sync::mpsc;

use super::ServerState;
use crate::ServerHandle;
use crate::connection::clients::{Client, ClientGuard};

/// The capacity of a connection in each direction.
const BUFFER_BYTES: usize = 64 * 1024;

impl ServerHandle {
    /// Connects to the Redis protocol server of a simulated node. Returns `None` if the node is not
    /// simulated, has no Redis port, or is leaving.
    pub fn connect_simulated(&self) -> Option<DuplexStream> {
        let (client, server) = tokio::io::duplex(BUFFER_BYTES);
        self.simulated.get()?.send(server).ok()?;
        Some(client)
    }
}

/// Serves the connections on the node's thread.
pub(super) async fn accept(
    server: Arc<ServerState>,
    mut streams: mpsc::UnboundedReceiver<DuplexStream>,
) {
    while let Some(stream) = streams.recv().await {
        if server.settings.is_primary_mode {
            #[allow(clippy::redundant_closure_for_method_calls)] // the method has one lifetime
            server.store.write(|store| store.become_primary_candidate());
        }
        let client = Client::new(&server, server.clients.next_id(), None, None);
        let guard = ClientGuard::new(&server, client);
        tokio::task::spawn_local(super::connection::serve(Box::new(stream), guard));
    }
}
