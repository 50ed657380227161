import "./bundle-check.js";

export { ActorRef, Actors, type Follower, type Listed, Pool, Seat } from "./game/actors.js";
export type { HeadcountError } from "./errors.js";
export type { CallOptions, Ending, Handle } from "./handles.js";
export { Leaderboard, type LeaderboardEntry, type LeaderboardOptions } from "./game/leaderboard.js";
export { type Handler, type Member, Node, type NodeEvents, type NodeSource, type Told } from "./node.js";
export { History, type HistoryMessage, type HistoryOptions, type HistorySubscribeOptions } from "./data/history.js";
export { Lock } from "./data/lock.js";
export {
  type Found,
  type Matched,
  Matchmaking,
  MatchPool,
  type MatchStatus,
  type QueueOptions,
  type QueueStats,
  type Refusal,
} from "./game/matchmaking.js";
export {
  type Assignment,
  type AssignmentData,
  type AssignmentHandler,
  GameServer,
  ServerMatch,
  type ServerOptions,
  type Ticket,
} from "./game/game-server.js";
export type { Bytes, NodeOptions, Path, Time } from "./options.js";
export {
  type Change,
  type CountUpdate,
  type Data,
  type Others,
  Presence,
  type PresenceCount,
  type PresenceDiff,
  type PresencePage,
  type Session,
  type Sessions,
} from "./data/presence.js";
export { Channel, type ChannelSubscribeOptions } from "./data/channel.js";
export { TypedHistory, type TypedHistoryMessage, type TypedHistoryOptions } from "./data/typed-history.js";
export type { ValueOptions } from "./data/json-values.js";
export {
  type ResumeRefusal,
  Roster,
  type RosterFollower,
  type RosterList,
  type RosterOptions,
  type RosterPage,
  type RosterSeat,
  type RosterSession,
  type RosterTrackOptions,
  type RosterUpdate,
  type RosterWatchOptions,
} from "./data/roster.js";
export { type Listing, type ListingPage, type ListingUpdate, Rosters } from "./data/rosters.js";
export type { RosterOfflineEvent, RosterOfflineOptions } from "./data/offline-events.js";
export type { RosterGuard, Tracked } from "./data/tracked.js";
export {
  Chosen,
  type RoomNames,
  Rooms,
  type RoomsOptions,
  RoomSocket,
  type SocketCallbacks,
  type SocketInfo,
} from "./game/rooms.js";
