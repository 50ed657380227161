// Loads the native module for this platform and declares its interface. The functions are documented in `src/`.
import { explainLoadFailure, nativeModulePath, platform } from "../platform.js";

/** A key or a value. Numbers are stored as text, and any typed array or buffer as its bytes. */
export type Data = string | number | ArrayBufferView | ArrayBufferLike;
/** A value returned by the native module. `undefined` means that the result is delivered later. */
export type NativeValue = null | undefined | boolean | number | string | Buffer | NativeValue[];

/** An actor kind, the node that calls it, and the call timeout. */
export interface ActorKind {
  node: number;
  name: string;
  milliseconds?: number;
  allowsServers?: boolean;
}

/** A roster's name and options, its node, and that node's presence handle. */
export interface RosterName {
  node: number;
  handle: number;
  name: string;
  reconnectWindowMs: number;
  reportsOffline: boolean;
  isExclusive: boolean;
}

/** A player on a leaderboard. */
export interface LeaderboardEntry {
  /** The rank, starting at 1. Players with equal scores share a rank and are listed by name. */
  place: number;
  player: string;
  score: number;
}

/** Fast paths for the most common commands. */
export interface FastPaths {
  get(handle: number, key: Data): string | null;
  set(handle: number, key: Data, value: Data): void;
  incrby(handle: number, key: Data, by: number): number;
  hget(handle: number, key: Data, field: Data): string | null;
  hset(handle: number, key: Data, field: Data, value: Data): boolean;
  /** For the records without which running rooms cannot be reached. There is one for each room, process or session. */
  hsetBeyondMemoryLimit(handle: number, key: Data, field: Data, value: Data): boolean;
  sadd(handle: number, key: Data, member: Data): number;
  sismember(handle: number, key: Data, member: Data): boolean;
  publish(handle: number, topic: Data, message: Data): number;
  /** Like `publish`, but the message is not held for a node without a link, so it never arrives after an outage. */
  publishTransient(handle: number, topic: Data, message: Data): number;
  /** The number of a topic's subscribers on nodes that are paused or cut off, and may still return. */
  heldSubscribers(handle: number, topic: Data): number;
  countKey(handle: number, key: Data, by: number, call: number): number | undefined;
  countField(handle: number, key: Data, field: Data, by: number, call: number): number | undefined;
}

export interface Native {
  begin(): number;
  start(options: string, wake: () => void, call: number, variables: Record<string, string>, fromEnv?: boolean): number;
  take(node: number): NativeValue[];
  ready(node: number, call: number): void;
  members(node: number): string;
  isOnRedis(node: number): boolean;
  clusterTime(node: number): number;
  heldNodes(node: number): string[];
  patienceFor(node: number, peer: string): number | null;
  respAddress(node: number): string | null;
  stats(node: number): string;
  forget(node: number, name: string): void;
  proceed(node: number): boolean;
  save(node: number, nodes: number, milliseconds: number, call: number): void;
  leave(node: number, call: number): void;
  leaveBlocking(node: number): void;
  flushAndStop(node: number): void;
  takeLeaveLog(): string;
  kill(node: number): void;

  view(node: number, awaited: string[]): string;
  openNetwork(ports: number[]): number;
  relayAddress(network: number, node: number): string;
  partitionNetwork(network: number, sides: number[]): void;
  closeRelay(network: number, node: number): void;
  hasIdleConnection(network: number, first: number, second: number): boolean;
  closeNetwork(network: number): void;

  presence(node: number): number;
  derive(handle: number, kind: "owned" | "session" | "atomic" | "raw"): number;
  acknowledged(handle: number, nodes: number, milliseconds: number): number;
  endHandle(handle: number): void;
  followEndedSessions(handle: number): void;

  run(handle: number, args: Data[], call: number): NativeValue;
  runCancellable(handle: number, args: Data[], call: number): NativeValue;
  count(handle: number, args: Data[], call: number): string | undefined;
  incrbyExpireNx(handle: number, key: Data, by: number, seconds: number, call: number): NativeValue;
  compareAndSet(handle: number, key: Data, expected: Data | null, next: Data | null, call: number): NativeValue;
  commonest(): FastPaths;

  subscribe(
    handle: number,
    name: Data,
    isPattern: boolean,
    stream: number,
    isInternal?: boolean,
    prefersText?: boolean,
  ): void;
  watch(handle: number, key: Data, isPrefix: boolean, stream: number): void;
  track(handle: number, topic: Data, key: Data, meta: Data, call: number): boolean | undefined;
  updateTracked(handle: number, session: number, meta: Data, call: number): null | undefined;
  untrack(handle: number, call: number, mayLinger: boolean): string | null;
  awaitEnded(handle: number, session: number, call: number): string[] | undefined;
  presences(handle: number, topic: Data, call: number): string | undefined;
  presenceCount(handle: number, topic: Data, call: number): string | undefined;
  presencesOf(handle: number, topic: Data, key: Data, call: number): string | undefined;
  presencePage(handle: number, topic: Data, after: Data | undefined, size: number, call: number): string | undefined;
  topicsOf(handle: number, key: Data, call: number): string | undefined;
  presenceCounts(handle: number, prefix: Data, call: number): string | undefined;
  watchPresences(handle: number, topic: Data, stream: number, listener: number): void;
  joinWatch(handle: number, stream: number, listener: number): void;
  watchPresenceCounts(handle: number, prefix: Data, stream: number): void;
  endStream(stream: number): void;
  unsubscribe(handle: number, stream: number): void;
  /** Sends the frames of `untrack` and `unsubscribe`, unless another call has. */
  sendDeferred(handle: number): void;

  tryTrack(roster: RosterName, key: string, meta: string, limit: number | undefined, call: number): boolean | undefined;
  trackInRoster(
    node: number,
    handle: number,
    name: string,
    key: string,
    meta: string,
    call: number,
  ): boolean | undefined;
  resume(roster: RosterName, key: string, token: string, call: number): NativeValue;
  sessionToken(session: number): string | null;
  setRosterInfo(roster: RosterName, info: string, call: number): string | undefined;
  listing(prefix: RosterName, name: string, call: number): string | undefined;
  listings(prefix: RosterName, call: number): string | undefined;
  listingPage(prefix: RosterName, after: string | undefined, size: number, call: number): string | undefined;
  watchListings(prefix: RosterName, stream: number): void;
  endDropped(roster: RosterName, key: string, reference: string): void;
  rosterKick(roster: RosterName, key: string, reason: string, call: number): string | undefined;
  watchOffline(roster: RosterName, afterMs: number, stream: number): void;
  answerOffline(stream: number, key: string, number: number, isHandled: boolean): void;
  rosterGet(roster: RosterName, key: string, call: number): string | undefined;
  rosterList(roster: RosterName, call: number): string | undefined;
  holdsCalls(handle: number): boolean;
  waitForReplication(handle: number, call: number): NativeValue;
  catchUp(handle: number, topic: string, call: number): NativeValue;
  rosterCount(roster: RosterName, call: number): string | undefined;
  rosterPage(roster: RosterName, after: string | undefined, size: number, call: number): string | undefined;
  watchRoster(roster: RosterName, stream: number, listener: number): void;
  openFollowerGroup(roster: RosterName, stream: number): void;
  loadPlayers(roster: RosterName, keys: string[], stream: number): void;
  followInGroup(stream: number, member: number, keys: string[]): void;
  unfollowInGroup(stream: number, member: number, key: string): void;
  leaveGroup(stream: number, member: number): void;

  historyPublish(
    handle: number,
    topic: Data,
    maxLen: number | undefined,
    maxAge: number | undefined,
    message: Data,
    call: number,
  ): string | undefined;
  historyClear(handle: number, topic: Data, call: number): null | undefined;
  historyRecent(handle: number, topic: Data, count: number): NativeValue[];
  historyRead(handle: number, topic: Data, count: number, call: number): NativeValue[] | undefined;
  historySubscribe(handle: number, topic: Data, after: string | null | undefined, stream: number): void;

  lock(node: number, name: string, waits: boolean, stream: number): void;
  isLockHeld(stream: number): boolean;
  releaseLock(stream: number): void;

  openRooms(node: number, namespace: string, call: number, application: string | undefined): number;
  connectSocket(rooms: number, id: string, data: Data, stream: number, connectedAt?: number): void;
  admitOperation(
    rooms: number,
    operation: "join" | "leave" | "disconnect",
    stamp: number,
    sockets: string[],
    room: string | undefined,
    emptiesRoom: boolean,
  ): string[];
  joinRooms(socket: number, rooms: string[]): void;
  leaveRooms(socket: number, rooms: string[]): void;
  disconnectSocket(socket: number): void;
  nodesWith(rooms: number, to: string[]): string[];
  allRooms(rooms: number): string[];
  roomSize(rooms: number, room: string): number;
  unionSize(rooms: number, names: string[]): number;
  closeRooms(rooms: number): void;
  orderIn(rooms: number, to: string[], except: string[], operation: string, args: Data[], call: number): void;

  openLeaderboard(node: number, key: string, isLowestFirst: boolean, call: number): void;
  closeLeaderboard(id: number): void;
  writeScore(id: number, operation: string, player: string, match: string, score: number, call: number): void;
  topPlayers(id: number, count: number): LeaderboardEntry[];
  placeOf(id: number, player: string): LeaderboardEntry | null;
  playersAround(id: number, player: string, count: number): LeaderboardEntry[];
  playersAmong(id: number, players: string[]): LeaderboardEntry[];
  countPlayers(id: number): number;

  maxMessageBytes(node: number): number;
  serve(node: number, name: string, isRaw: boolean, stream: number): void;
  reply(requestId: number, value: Data | null): void;
  ask(node: number, other: string, name: string, value: Data, milliseconds: number, call: number): void;
  askAll(node: number, name: string, value: Data, milliseconds: number, call: number): void;

  createActor(kind: ActorKind, id: string, stream: number): void;
  askActor(kind: ActorKind, id: string, name: string, message: string, stream: number): void;
  tellActor(kind: ActorKind, id: string, name: string, message: string): void;
  listMatches(kind: ActorKind, pool: string): string;
  followActor(kind: ActorKind, id: string, stream: number): void;
  takeSeat(kind: ActorKind, name: string, seats: number | undefined, player: string, stream: number): void;
  leaveSeat(stream: number, holds: boolean): void;
  callMatchmaking(kind: ActorKind, command: string, args: string[], stream: number): void;
  readMatchmaking(kind: ActorKind, command: string, name: string): string;
  followStatus(kind: ActorKind, player: string, stream: number): void;
  openServer(kind: ActorKind, server: string, stream: number): void;
  setServerCapacity(stream: number, capacity: number): void;
  setBackfill(stream: number, id: string, isWanted: boolean): void;
  storedBackfill(stream: number, id: string): boolean | null;
  adoptMatch(stream: number, id: string): string[];
  releaseMatch(stream: number, id: string): void;
  closeServer(stream: number): void;

  openRoomHost(node: number, name: string, host: number): void;
  startRoomHost(
    host: number,
    capacity: number | undefined,
    milliseconds: number,
    backupNodes: number,
    version: number,
  ): void;
  watchRoomHost(host: number, moveMilliseconds: number | undefined): void;
  pongRoomHost(host: number): void;
  drainRoomHost(host: number, call: number): void;
  stopRoomHost(host: number): void;
  closeRoomHost(host: number): void;
  createRoom(host: number, id: string, snapshot: string, call: number): void;
  roomStatus(host: number, id: string): "absent" | "claimed" | "stalled" | "unclaimed" | number;
  hasSubscriber(host: number, topic: string): boolean;
  isRoomActive(host: number, room: number): boolean;
  saveRoom(host: number, room: number, snapshot: string): void;
  confirmRoom(host: number, room: number, needsAllNodes: boolean, milliseconds: number, call: number): void;
  reportUnsavedRoom(host: number, room: number, reason: string): void;
  reportRoomCrash(host: number, id: string, error: string, isExiting: boolean): void;
  acceptRoomMove(host: number, room: number): void;
  exitRoom(host: number, room: number, exit: string, text: string): void;

  openEmitter(cluster: string, key: string | undefined, nodes: string[], wake: () => void, call: number): number;
  takeForEmitter(emitter: number): NativeValue[];
  order(
    emitter: number,
    namespace: string,
    to: string[],
    except: string[],
    operation: string,
    args: string[],
    call: number,
    application: string,
    skippedNodes: string[],
    ageMs: number,
  ): void;
  emitPacket(
    emitter: number,
    namespace: string,
    to: string[],
    except: string[],
    isVolatile: boolean,
    packet: Data,
    call: number,
    application: string,
  ): void;
  askServer(emitter: number, name: string, request: Data, call: number, milliseconds: number): void;
  emitToServers(emitter: number, topic: string, event: Data, call: number): void;
  reservedEvents(): string[];
  shortName(node: string): string;
  closeEmitter(emitter: number): void;
  sendPacket(rooms: number, nodes: string[], to: string[], except: string[], packet: Data): void;
}

/** The path of the native module. A node cannot be used with the module of another installation of the package. */
export const modulePath = nativeModulePath(platform());
export const native = load();
/** The index of this copy of the code in its thread, starting at 0. */
export const copyIndex = native.begin();
export const fastPaths = native.commonest();

function load(): Native {
  try {
    // eslint-disable-next-line @typescript-eslint/no-require-imports -- only `require` loads such modules
    return require(modulePath) as Native;
  } catch (error) {
    throw explainLoadFailure(error);
  }
}
