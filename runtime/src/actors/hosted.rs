//! What makes an `actix` actor one that the fleet hosts.

use std::time::Duration;

use actix::{Actor, Context};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Calls, Here};

/// An actor that runs on one node of the fleet at a time. Its handlers and timers are those of `actix`.
///
/// `Actor::started` runs on each host. `ctx.stop()` ends the actor for good, and only then `stopping` and `stopped`
/// run.
pub trait Hosted: Actor<Context = Context<Self>> {
    /// What the next host begins from. It is stored as JSON, so a new field needs `#[serde(default)]`.
    type Saved: Serialize + DeserializeOwned;

    /// What [`Here::emit`] sends to players and followers, as JSON.
    type Event: Serialize + DeserializeOwned + Send + 'static;

    /// How long a seat waits for a player who has lost the connection, or has not come yet.
    const COMEBACK: Duration = Duration::from_secs(10);

    /// Names the messages that callers may send.
    fn calls(calls: &mut Calls<Self>);

    /// Makes the actor on a host: from its last save, or from nothing when there is none.
    fn begin(here: Here<Self>, saved: Option<Self::Saved>) -> Self;

    /// What the next host needs. The host asks after [`Here::save`], when seats change, and before it leaves.
    fn save(&self) -> Self::Saved;

    /// A player has taken a seat, or has come back to it. The player gets what the actor emits from here on.
    fn joined(&mut self, _player: &str, _ctx: &mut Self::Context) {}

    /// A player's seat is free: the player has dropped it, or has stayed away for [`COMEBACK`](Self::COMEBACK). In a
    /// match of a queue this also tells of a player who never came, if another has.
    fn left(&mut self, _player: &str, _ctx: &mut Self::Context) {}
}
