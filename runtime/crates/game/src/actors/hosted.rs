//! The `Hosted` trait, which lets the cluster host an `actix` actor.

use std::error::Error;
use std::time::Duration;

use actix::{Actor, Context};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Calls, Here, Rules};

/// An actor that runs on one node of the cluster at a time. It uses ordinary `actix` handlers and
/// timers.
///
/// `Actor::started` runs on every host that starts the actor. `ctx.stop()` ends the actor
/// permanently, and `stopping` and `stopped` run only then, not when it moves.
///
/// # Examples
/// A guild keeps its gold when its host leaves the cluster:
///
/// ```
/// use actix::{Actor, Context, Handler, Message};
/// use headcount::Node;
/// use headcount::actors::{Calls, Here, Hosted};
/// use serde::{Deserialize, Serialize};
///
/// struct Guild {
///     here: Here<Self>,
///     gold: u64,
/// }
///
/// impl Actor for Guild {
///     type Context = Context<Self>;
/// }
///
/// impl Hosted for Guild {
///     type Saved = u64;
///     type Event = ();
///
///     fn calls(calls: &mut Calls<Self>) {
///         calls.on::<Deposit>("deposit");
///     }
///
///     fn begin(here: Here<Self>, saved: Option<u64>) -> Self {
///         Self { here, gold: saved.unwrap_or(0) }
///     }
///
///     fn save(&self) -> u64 {
///         self.gold
///     }
/// }
///
/// #[derive(Message, Serialize, Deserialize)]
/// #[rtype(result = "u64")]
/// struct Deposit(u64);
///
/// impl Handler<Deposit> for Guild {
///     type Result = u64;
///
///     fn handle(&mut self, Deposit(amount): Deposit, _: &mut Context<Self>) -> u64 {
///         self.gold += amount;
///         self.here.save();
///         self.gold
///     }
/// }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let seeds = ["127.0.0.1:7809", "127.0.0.1:7810"]; // the same on every node
/// let builder = |name| Node::builder(name).seeds(seeds).save_on_leave(false); // each run starts empty
/// let first = builder("game-1").listen(seeds[0]).start().await?;
/// let second = builder("game-2").listen(seeds[1]).start().await?;
/// let guilds = first.actors::<Guild>("guild");
/// let _hosting = guilds.host().await?;
/// assert_eq!(guilds.create("dragons").await?.ask(Deposit(5)).await?, 5);
///
/// let guilds = second.actors::<Guild>("guild");
/// let _hosting = guilds.host().await?;
/// first.leave().await; // the guild moves to game-2
/// assert_eq!(guilds.get("dragons").ask(Deposit(2)).await?, 7);
/// # second.leave().await;
/// # Ok(())
/// # }
/// ```
#[doc(alias("grain", "virtual_actor"))]
pub trait Hosted: Actor<Context = Context<Self>> {
    /// The snapshot from which the actor is restored. It is stored as JSON, so a new field needs
    /// `#[serde(default)]`. During a deploy, a host that does not know the field keeps it in its
    /// snapshots. If the field is inside a list, that host passes the actor on instead.
    #[doc(alias = "Snapshot")]
    type Saved: Serialize + DeserializeOwned;

    /// The type of the events that [`Here::emit`] sends to players and followers, as JSON.
    type Event: Serialize + DeserializeOwned + Send + 'static;

    /// The version of [`Saved`](Self::Saved). Raise it to remove a field, or to change its name, type or
    /// meaning. An actor never runs on a host whose version is lower than its snapshot's.
    const SNAPSHOT_VERSION: u32 = 0;

    /// How long a seat stays reserved for a player who has disconnected.
    #[doc(alias = "reconnect_timeout")]
    const COMEBACK: Duration = Duration::from_secs(10);

    /// How long a seat stays reserved for a player who has been matched but has not joined yet.
    const JOIN_TIMEOUT: Duration = Self::COMEBACK;

    /// Whether running actors may be moved to even out the load. A move restarts the actor's timers
    /// and cancels its spawned futures.
    ///
    /// It also restarts the reservations of seats, so a match whose players are all absent is not
    /// moved.
    const REBALANCE: bool = true;

    /// How long an actor without calls, seats or a due alarm stays in memory. It then *sleeps*: it
    /// stops as for a move, which cancels its timers, and the next call or its alarm restores it.
    ///
    /// Falling asleep can take two seconds longer, and a host puts at most 5,000 actors of a kind
    /// to sleep each second. Timers and spawned futures do not keep an actor awake. `create` and
    /// `follow` do not wake it, and followers keep their streams. If `begin` or `started` sets an
    /// alarm, it does so at every wake.
    #[doc(alias("passivation", "collection_age"))]
    const IDLE_TIMEOUT: Option<Duration> = None;

    /// Registers the messages that callers may send.
    fn calls(calls: &mut Calls<Self>);

    /// Registers the game's own matchmaking rules, which a pool selects with
    /// [`rule`](super::Pool::rule).
    fn rules(_rules: &mut Rules) {}

    /// Constructs the actor on a host. `saved` is its latest snapshot, or `None` if there is none.
    #[doc(alias("restore", "activate"))]
    fn begin(here: Here<Self>, saved: Option<Self::Saved>) -> Self;

    /// Converts the JSON of a snapshot that has a lower [`SNAPSHOT_VERSION`](Self::SNAPSHOT_VERSION).
    /// By default it is read as the current type, which suffices for a new field with a default.
    ///
    /// # Errors
    /// Why it cannot be converted. The actor then waits for a host that can, and keeps its snapshot.
    fn migrate(_version: u32, json: &str) -> Result<Self::Saved, Box<dyn Error>> {
        Ok(serde_json::from_str(json)?)
    }

    /// Returns a snapshot. The host calls this after [`Here::save`], when seats change, and before
    /// the actor moves.
    #[doc(alias = "snapshot")]
    fn save(&self) -> Self::Saved;

    /// Decides whether a player may take a seat or return to it. The caller gets the reason as
    /// [`ActorError::Refused`](super::ActorError::Refused), while [`Pool::join`](super::Pool::join)
    /// and backfill look for another match. It may be called several times for one join.
    ///
    /// # Errors
    /// Why the player is refused.
    #[doc(alias("match_join_attempt", "on_auth"))]
    fn check_join(&self, _player: &str) -> Result<(), String> {
        Ok(())
    }

    /// Called when a player takes a seat or returns to it. The player receives the events emitted
    /// from this point on.
    fn joined(&mut self, _player: &str, _ctx: &mut Self::Context) {}

    /// Called when a player's seat is freed, because the player dropped it, was removed, or was
    /// absent for [`COMEBACK`](Self::COMEBACK). In a match created by a queue, it is also called for a player
    /// who never joined, provided that another player did.
    fn left(&mut self, _player: &str, _ctx: &mut Self::Context) {}

    /// Called when the time of [`Here::set_alarm`] has come. If the host fails before this handler
    /// and a `ctx.wait` that it starts have finished, the next host calls it again.
    #[doc(alias("reminder", "receive_reminder"))]
    fn alarm(&mut self, _ctx: &mut Self::Context) {}

    /// Called on the old host before the actor moves gracefully or sleeps, after its last handler
    /// and before its final snapshot. The move waits for `ctx.wait` until the
    /// [handover timeout](super::Actors::handover_timeout). It is not called after a crash or panic.
    #[doc(alias("on_deactivate", "passivate"))]
    fn moving(&mut self, _ctx: &mut Self::Context) {}
}
