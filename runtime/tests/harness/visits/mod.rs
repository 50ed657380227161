//! A checker of visits: sessions, seats, kicks, exclusive logins and offline events, on either backend.
//!
//! A seeded [`Plan`] says what the players do and which faults occur. Each server runs [`serve`], which
//! writes what it saw into a [`History`]. A driver injects the faults, and records when it did. The
//! [`judge`] reads only that history, never the product's own view. In a second roster, clients resume
//! their visits (`reconnects`).

mod gaps;
mod history;
mod judge;
mod losses;
mod plan;
mod reconnects;
mod redis_fault;
mod remote;
mod server;
mod timeline;

pub use self::history::{DataLoss, History, Incident, IncidentKind, Log, Remains};
pub use self::judge::judge;
pub use self::plan::{Backend, Fault, Plan};
pub use self::redis_fault::{LateServer, RedisFault, RedisFaultKind};
pub use self::server::{Clock, admits_its_full_limit, serve};
pub use self::timeline::Bounds;
