//! The log of refused commands.
//!
//! Libraries often swallow an error reply, so the operator must learn of it from the node. Each
//! kind of error is logged once. An error's text can include client input, so a client could
//! produce any number of kinds. The number of kinds that are logged is therefore limited.

use std::collections::BTreeSet;

use headcount_cluster::NodeId;
use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_64;

use crate::connection::clients::Client;
use crate::protocol::error::{ErrorReply, excerpt};

/// The maximum number of error kinds that a node logs in its lifetime.
const MAX_KINDS: usize = 256;

/// What follows this in an error quotes arguments, which may be secret.
pub(crate) const ARGS_SEPARATOR: &str = ", with args beginning with: ";

pub(crate) struct ErrorLog {
    node: NodeId,
    /// Hashes of the error kinds already logged.
    kinds: Mutex<BTreeSet<u64>>,
}

impl ErrorLog {
    pub(crate) fn new(node: NodeId) -> Self {
        Self {
            node,
            kinds: Mutex::default(),
        }
    }

    /// Logs an error reply if it is the first of its kind.
    pub(crate) fn record(
        &self,
        client: &Client,
        command: &[u8],
        ErrorReply(error, _): &ErrorReply,
    ) {
        let error = error.split(ARGS_SEPARATOR).next().unwrap_or_default();
        // Each denied key would otherwise be a kind of its own.
        let kind = error
            .split(" no permissions to access")
            .next()
            .unwrap_or(error);
        let Some(kinds) = self.insert(kind) else {
            return;
        };
        let (node, client) = (&self.node, client.label());
        let printable = |text: &str| text.replace(char::is_control, " ");
        let (command, error) = (
            printable(&excerpt(command).to_uppercase()),
            printable(error),
        );
        tracing::warn!(%node, "a Redis command was refused: {command} from the client {client} got \"{error}\". \
            Further errors of this kind are only counted, in `resp_refused`");
        if kinds == MAX_KINDS {
            tracing::warn!(%node, "{MAX_KINDS} kinds of refused Redis commands were logged; further kinds are only counted, in `resp_refused`");
        }
    }

    /// Records an error kind. If it is new and within the limit, returns the number of kinds.
    /// Errors that differ only in non-letter characters or in case are of the same kind.
    fn insert(&self, error: &str) -> Option<usize> {
        let letters: Vec<u8> = error
            .bytes()
            .filter(u8::is_ascii_alphabetic)
            .map(|c| c.to_ascii_lowercase())
            .collect();
        let mut kinds = self.kinds.lock();
        (kinds.len() < MAX_KINDS && kinds.insert(xxh3_64(&letters))).then(|| kinds.len())
    }
}
