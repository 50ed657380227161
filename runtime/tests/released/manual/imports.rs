//! Each path that the README, the manual, its tutorials or an example in the rustdoc imports.

use headcount::{Ack as _, AnyNode as _, AnyPresence as _, Asked as _, Call as _, Channel as _, ClientError as _,
    ClusterPresence as _, Command as _, Config as _, Diff as _, DisconnectReason as _, Emitter as _, Error as _,
    Event as _, HistoryEvent as _, HomeRequires as _, ImmediatePresence as _, Leaderboard as _, LocalPresence as _,
    Lock as _, MessageId as _, Node as _, NodeBuilder as _, NodeError as _, Presence as _, PresenceRef as _,
    RemoteConsole as _, Reply as _, Rooms as _, RoomsError as _, Roster as _, SocketEvent as _, Tracked as _,
    Tracking as _, WatchEvent as _, Watching as _, block_on as _, call as _};
#[cfg(feature = "http")]
use headcount::{LastWarnings as _};
#[cfg(feature = "redis")]
use headcount::{Import as _, RedisPresence as _};
#[cfg(feature = "socketioxide")]
use headcount::{HeadcountAdapter as _};
use headcount::actors::{ActorError as _, Actors as _, Calls as _, Here as _, Hosted as _, MatchStatus as _,
    Matchmaking as _, Rules as _, Seat as _, ServerOptions as _, Ticket as _, Update as _};
use headcount::channel::{Messages as _, Received as _};
use headcount::config::{ConfigError as _, Layers as _};
use headcount::data::{Hash as _};
use headcount::presence::{ChangeKind as _, LocalPresence as _, WatchEvent as _};
use headcount::roster::{Cause as _, Follower as _, Guard as _, OfflineEvents as _, Updates as _};
use headcount::service::{PresenceService as _, Subscribe as _, Track as _, WatchPresences as _};
use headcount_simulations::{Client as _, FaultType as _, Server as _, ServerResult as _, Service as _, Simulation as _,
    World as _, net as _, reached as _, seeds as _, signal as _, with_state as _};
use headcount_simulations::net::{TcpListener as _, TcpStream as _};
