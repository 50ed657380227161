//! The kinds of subscription, which frames and the pub/sub tables share.

use serde::{Deserialize, Serialize};

/// Whether a subscription is to a topic or a pattern. The discriminant is part of the wire format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum SubscriptionKind {
    /// One topic, by its name.
    Topic,
    /// All topics that match a glob.
    Pattern,
}
