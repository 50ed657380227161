//! Pub/sub: subscriptions and message routing.
//!
//! Every peer knows a node's *interest*: its subscriber count for each topic and pattern. A
//! publisher sends a message once to each interested node, which fans it out to its local
//! subscribers. Interest updates and messages are ordered on a link, so a peer that receives a
//! node's message has already seen that node's earlier subscriptions.

mod backend_subscribers;
mod broadcast_gaps;
pub mod direct;
pub(crate) mod glob;
pub(crate) mod interest;
pub(crate) mod listener;
mod mailbox;
pub(crate) mod message;
pub(crate) mod missed;
mod patterns;
pub(crate) mod publish_times;
mod queue_budget;
mod subscriber_group;
mod subscription;
pub(crate) mod subscription_registry;
pub(crate) mod topic_map;

pub use self::backend_subscribers::Subscribers;
pub use self::mailbox::{Mailbox, MailboxEvent};
pub use self::message::Delivery;
pub use self::queue_budget::{QueueBudget, SharedCharge};
pub(crate) use self::subscriber_group::Reader;
pub use self::subscription::{Event, Subscription};
pub use crate::format::subscription_kind::SubscriptionKind;
