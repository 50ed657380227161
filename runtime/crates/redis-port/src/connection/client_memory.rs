//! What Redis clients take of the node's [budget](headcount_rpc::client::budget).
//!
//! A connection measures its buffers when it yields, so a command pays nothing for it. Messages are
//! counted as they arrive, in `clients`.

use std::sync::atomic::Ordering;

use headcount_cluster::NodeId;
use headcount_cluster::primitives::backoff::RETRY_BACKOFF;
use headcount_rpc::client::budget::{Account, Evicted, Usage};
use tokio::time::sleep;

use super::session::Session;
use crate::ServerState;
use crate::execution::transaction::Transaction;
use crate::protocol::parser::RequestParser;

/// The size of the buffers that an idle connection may always keep.
const KEPT_BYTES: usize = 8 * 1024;

/// Reports a connection's buffers. If memory is scarce, it first frees the empty ones, so that an idle
/// client is not evicted for them.
#[inline]
pub(super) fn report(account: &mut Account, session: &mut Session, parser: &mut RequestParser) {
    let output = &mut session.out.output;
    if parser.memory_bytes() + output.own_bytes() > KEPT_BYTES
        && !session.server.budget.allows_spare_buffers()
    {
        parser.free_if_empty();
        output.free_empty_tail();
    }
    let queued = session
        .transaction
        .as_ref()
        .map_or(0, Transaction::memory_bytes);
    let own =
        parser.memory_bytes() + output.own_bytes() + queued + session.subscriptions.memory_bytes();
    account.report(own, output.shared_bytes());
}

impl ServerState {
    /// Waits until the link to a node has room for the reply to a command that it forwarded. The reply
    /// counts as a client meanwhile.
    pub(crate) async fn hold_reply(&self, to: &NodeId, bytes: usize) -> Result<(), Evicted> {
        let is_congested = || self.store.read(|store| store.is_congested(to, bytes));
        if !is_congested() {
            return Ok(());
        }
        let mut account = Account::open(&Usage::new(&self.budget));
        account.report(bytes, 0);
        let waiting = account.run(async {
            let mut backoff = RETRY_BACKOFF;
            while is_congested() {
                sleep(backoff.next_span()).await;
            }
        });
        let result = waiting.await;
        if result.is_err() && !self.has_evicted_reply.swap(true, Ordering::Relaxed) {
            tracing::warn!(node = %self.node.me().node, "a reply to a forwarded command was dropped, because the replies \
                waiting for {to} and the buffers of clients exceeded limits.max_client_memory_bytes");
        }
        result
    }
}
