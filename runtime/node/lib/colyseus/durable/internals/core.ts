// The members of `@colyseus/core` that durable rooms use, including private ones. `check.ts` checks them at startup.
import type { EventEmitter } from "node:events";

import type { Listing } from "../../driver/listing.js";
import type { Encoder, View } from "./schema.js";

export const CLOSE = {
  NORMAL_CLOSURE: 1000,
  GOING_AWAY: 1001,
  NO_STATUS_RECEIVED: 1005,
  ABNORMAL_CLOSURE: 1006,
  CONSENTED: 4000,
  WITH_ERROR: 4002,
  FAILED_TO_RECONNECT: 4003,
  MAY_TRY_RECONNECT: 4010,
};
export const CLIENT = { JOINED: 1, RECONNECTING: 2, RECONNECTED: 3, LEAVING: 4 };
export const FRAME = { JOIN_ROOM: 10, ROOM_DATA: 13, ROOM_STATE_PATCH: 15, ROOM_DATA_BYTES: 17 };
export const MATCHMAKER = { READY: 1, SHUTTING_DOWN: 2 };

/** The `matchMaker` that Colyseus exports. */
export interface MatchMaker {
  readonly state: number | undefined;
  readonly processId: string;
  readonly driver: unknown;
  readonly publicAddress: string | undefined;
  /** Resolves when the driver has been set up, before the server listens. */
  readonly onReady: PromiseLike<unknown> | undefined;
  readonly stats: { local: { ccu: number }; persist(): unknown };
  readonly presence: { publish(topic: string, message: string): unknown };
  getLocalRoomById(roomId: string): unknown;
  getAllHandlers(): Record<string, { klass: object; options?: object }>;
  handleCreateRoom(roomName: string, options: unknown): Promise<unknown>;
  reserveSeatFor(room: Listing, options: object, auth: object): Promise<{ sessionId: string }>;
  buildSeatReservation(room: Listing, sessionId: string): { devMode?: boolean };
}

export const isAccepting = (matchMaker: MatchMaker): boolean => matchMaker.state === MATCHMAKER.READY;
export const isShuttingDown = (matchMaker: MatchMaker): boolean => matchMaker.state === MATCHMAKER.SHUTTING_DOWN;
export const isDevMode = (matchMaker: MatchMaker): boolean =>
  matchMaker.buildSeatReservation({} as Listing, "").devMode === true;

/** The topic to which a process subscribes if it creates rooms, as a standalone matchmaker does not. */
export const processTopic = (matchMaker: MatchMaker): string => `p:${matchMaker.processId}`;

/** The topic to which a process subscribes for as long as a room can take requests there. */
export const roomTopic = (roomId: string): string => `$${roomId}`;

/** The topic on which lobbies receive `ROOM_ID,1` when a room is removed. */
export const LOBBY_TOPIC = "$lobby";

/** Rethrows an error without its code. Colyseus would use that as an HTTP status, and the client would get no message. */
export function failRequest(error: unknown): never {
  throw new Error((error as Error).message, { cause: error });
}

/** Derives a class that calls `onInit` when Colyseus has set a room up, before `onCreate`. Keeps the class's name. */
export function deriveRoomClass<Class>(base: Class, onInit: (room: Room) => void): Class {
  class Derived extends (base as new () => { __init(): void }) {
    override __init(): void {
      super.__init();
      onInit(this as unknown as Room);
    }
  }
  return Object.defineProperty(Derived, "name", { value: (base as { name: string }).name }) as Class;
}

export interface Client {
  sessionId: string;
  reconnectionToken: string;
  state: number;
  readyState?: number;
  /** The connection, with the room's listener for its end. */
  ref: EventEmitter & { onleave: () => void };
  auth?: unknown;
  userData?: unknown;
  view?: View | undefined;
  _enqueuedMessages?: Uint8Array[];
  enqueueRaw(data: Uint8Array, ...rest: unknown[]): void;
  raw(data: Uint8Array, ...rest: unknown[]): void;
  send(...args: unknown[]): void;
  sendBytes(...args: unknown[]): void;
  leave(code?: number, reason?: string): void;
}

/** The export `getMessageBytes`. */
export interface FrameEncoder {
  raw(code: number, type: unknown, message: unknown, bytes?: unknown): Uint8Array;
}

export interface Serializer {
  encoder?: Encoder;
  applyPatches(...args: unknown[]): boolean;
  applyUnreliablePatches?(...args: unknown[]): boolean;
}

export interface Reconnection {
  then(onResolved: (client: Client) => void, onRejected: () => void): unknown;
  catch(onRejected: () => void): unknown;
  resolve?(client: Client): void;
  reject?(reason: unknown): void;
}

export type Hook = (...args: never[]) => unknown;

export type Callback = (...args: unknown[]) => unknown;

/** A timer of a room's clock. */
export interface Delayed {
  active: boolean;
  time: number;
  elapsedTime: number;
  clear(): void;
}

export interface Clock {
  elapsedTime: number;
  currentTime: number;
  delayed: Delayed[];
  tick(): void;
  setTimeout(callback: Callback, milliseconds: number, ...args: unknown[]): Delayed;
  setInterval(callback: Callback, milliseconds: number, ...args: unknown[]): Delayed;
  duration(milliseconds: number): Promise<void>;
}

export interface MessageEvents {
  events: Record<string, Callback[] | undefined>;
  emit(type: string, ...args: unknown[]): void;
}

/** What a room that has called `defineInput` has. */
export interface InputController {
  options: { ctor: object };
  allocate(client: Client): void;
  register(sessionId: string, client: Client): void;
  freeze(client: Client): void;
}

/** The hooks that a game may define. */
interface RoomHooks {
  onCreate?: (options: unknown) => unknown;
  onJoin?: (client: Client, options: unknown, auth: unknown) => unknown;
  onDrop?: (client: Client, code?: number) => unknown;
  onReconnect?: (client: Client) => unknown;
  onLeave?: (client: Client, code?: number) => unknown;
  onDispose?: () => unknown;
  onCacheRoom?: () => unknown;
  onRestoreRoom?: (cache: unknown) => unknown;
  onUnloadRoom?: () => unknown;
}

export interface RoomMembers {
  roomId: string;
  readonly roomName: string;
  readonly locked: boolean;
  state: unknown;
  maxClients: number;
  autoDispose: boolean;
  patchRate: number | null;
  unreliablePatchRate?: number | null;
  maxMessagesPerSecond: number;
  seatReservationTimeout: number;
  autoBatchMessages?: boolean;
  clock: Clock;
  clients: Client[] & { delete(client: Client): boolean };
  presence: {
    subscribe(topic: string, callback: Callback): unknown;
    unsubscribe(topic: string, callback?: Callback): unknown;
  };
  onBeforeShutdown(): void;
  onMessage(type: string | number, ...rest: unknown[]): unknown;
  onMessageBytes(type: string | number, ...rest: unknown[]): unknown;
  onMessageEvents: MessageEvents;
  setSimulationInterval(callback?: Callback, ...rest: unknown[]): void;
  setTimestep?(callback?: Callback, ...rest: unknown[]): void;
  setFixedTimestep?(callback?: Callback, ...rest: unknown[]): void;
  lock(...args: unknown[]): Promise<void>;
  disconnect(code?: number): Promise<unknown>;
  broadcastPatch(): boolean;
  setMatchmaking(updates: object): Promise<void>;
  allowReconnection(client: Client, seconds: number | "manual"): Reconnection;
  hasReservedSeat(sessionId: string, token?: string): boolean;
  checkReconnectionToken(token: string): string | undefined;
  sendFullState(client: Client): void;
  __init(): void;
  _listing: Listing;
  _lockedExplicitly: boolean;
  _events: EventEmitter;
  _serializer: Serializer;
  _inputController?: InputController;
  _reservedSeats: Record<string, [options: unknown, auth: unknown, isConsumed: boolean, isReconnection: boolean]>;
  _reservedSeatTimeouts: Record<string, NodeJS.Timeout>;
  _reconnections: Record<string, [sessionId: string, reconnection: Reconnection]>;
  _autoDisposeTimeout: NodeJS.Timeout | undefined;
  _reserveSeat(sessionId: string, options: unknown, auth: unknown, ...rest: unknown[]): Promise<boolean>;
  _onJoin(
    client: Client,
    context: unknown,
    options?: { reconnectionToken?: string; skipHandshake?: boolean },
  ): Promise<void>;
  _onLeave(client: Client, code?: number): Promise<unknown>;
  _onMessage(client: Client, message: Uint8Array): void;
}

export type Room = RoomMembers & RoomHooks;

/** The protected members of a `LobbyRoom`. */
export interface Lobby {
  clientOptions: Record<string, object>;
  unsubscribeLobby?: () => unknown;
  filterItemsForClient(options: object): unknown[];
}

export const isLobby = (room: object): room is Lobby => "filterItemsForClient" in room;
export const isLobbyClass = (roomClass: object): boolean => isLobby((roomClass as { prototype: object }).prototype);

/** The fields of a `LobbyRoom` that its snapshot must have, and those that its `onCreate` rebuilds. */
export const LOBBY_FIELDS = { saved: ["clientOptions"], rebuilt: ["rooms"] };

/** Returns the classes from a game's room class up to Colyseus' `Room`, which is the last. */
export function classChain(roomClass: object): { prototype: object }[] {
  const chain: { prototype: object }[] = [];
  for (let next = roomClass; "prototype" in next; next = Object.getPrototypeOf(next) as object)
    chain.push(next as { prototype: object });
  return chain;
}

export function ignore(): void {}

/** Replaces a method of one object with a function that also receives the original, or `ignore` if there is none. */
export function wrap<
  Target extends object,
  Name extends keyof Target,
  Method extends Hook = Extract<Target[Name], Hook>,
>(target: Target, name: Name, wrapper: (original: Method, ...args: Parameters<Method>) => unknown): void {
  const original = (target[name] as Hook | undefined)?.bind(target) ?? ignore;
  target[name] = wrapper.bind(undefined, original as Method) as Target[Name];
}
