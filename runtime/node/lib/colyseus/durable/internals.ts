// Everything that durable rooms use of Colyseus and `@colyseus/schema` beyond their documented APIs.
//
// No other file touches a private member of either library. A new minor version of Colyseus or major version of the
// schema library is refused until this file has been checked against it, and the version added to `SUPPORTED`.
import type { EventEmitter } from "node:events";
import { createRequire } from "node:module";
import { pathToFileURL } from "node:url";

import { createError } from "../../errors.js";
import type { Listing } from "../listing.js";
import { warn } from "../warnings.js";

const SUPPORTED = {
  "@colyseus/core": { pattern: /^0\.1[78]\./, text: "0.17 and 0.18" },
  "@colyseus/schema": { pattern: /^[45]\./, text: "4 and 5" },
};

const ROOM_METHODS = ["__init", "_onJoin", "_onLeave", "_onMessage", "_reserveSeat", "sendFullState"];

const CLOSE = { abnormal: 1006, consented: 4000, failedToReconnect: 4003, mayTryReconnect: 4010 };
const CLIENT = { reconnecting: 2, leaving: 4 };
const FRAME = { joinRoom: 10, statePatch: 15 };
const PATCH = { switchToStructure: 255, typeId: 213, clear: 10, delete: 64, add: 128 };
const MATCHMAKER = { ready: 1, shuttingDown: 2 };

/** How many messages are kept for a client whose reconnection is still in progress. */
const MAX_EARLY_MESSAGES = 1_000;

// ---- Versions

const load = createRequire(__filename);

/** Finds a peer dependency. A linked package has none of its own, so the application's directory is searched too. */
function resolvePeer(path: string): string {
  try {
    return load.resolve(path, { paths: [__dirname, process.cwd()] });
  } catch {
    throw createError("BADOPTION", `durable rooms could not find ${path}; install @colyseus/core and @colyseus/schema where the server runs`);
  }
}

/** Refuses versions of the libraries that this file was not written for. Returns the version of Colyseus. */
export function checkVersions(roomClass: unknown): string {
  const [core] = Object.entries(SUPPORTED).map(([name, { pattern, text }]) => {
    // The schema library does not export its manifest.
    const { version } = load(resolvePeer(name).replace(/[\\/]build[\\/][^\\/]+$/, "/package.json")) as { version: string };
    if (pattern.test(version)) return version;
    throw createError("BADOPTION", `durable rooms support ${name} ${text}, but ${version} is installed; install a supported version, or upgrade headcount`);
  }) as [string];
  const prototype = (roomClass as { prototype?: Record<string, unknown> } | undefined)?.prototype;
  if (typeof prototype?.allowReconnection !== "function") throw createError("BADOPTION", "the first argument of durable must be a class that extends the Room of Colyseus");
  const missing = ROOM_METHODS.find((name) => typeof prototype[name] !== "function");
  if (missing) throw createError("BADOPTION", `durable rooms do not support this build of @colyseus/core ${core}, because its Room has no ${missing}; upgrade headcount`);
  return core;
}

// ---- The matchmaker

/** The `matchMaker` that Colyseus exports. */
export interface MatchMaker {
  readonly state: number | undefined;
  readonly processId: string;
  readonly driver: unknown;
  readonly publicAddress: string | undefined;
  /** Resolves when the driver has been set up, before the server listens. */
  readonly onReady: PromiseLike<unknown> | undefined;
  readonly stats: { local: { ccu: number }; persist(): unknown };
  getAllHandlers(): Record<string, { klass: object; options?: object }>;
  handleCreateRoom(roomName: string, options: unknown): Promise<unknown>;
  buildSeatReservation(room: Listing, sessionId: string): { devMode?: boolean };
}

export const isAccepting = (matchMaker: MatchMaker): boolean => matchMaker.state === MATCHMAKER.ready;
export const isShuttingDown = (matchMaker: MatchMaker): boolean => matchMaker.state === MATCHMAKER.shuttingDown;
export const isDevMode = (matchMaker: MatchMaker): boolean => matchMaker.buildSeatReservation({} as Listing, "").devMode === true;

/** The topic to which a process subscribes if it creates rooms, as a standalone matchmaker does not. */
export const processTopic = (matchMaker: MatchMaker): string => `p:${matchMaker.processId}`;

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

// ---- State

/** A schema instance or a collection. */
export type Ref = Record<string | symbol, unknown>;
export type SchemaClass = (new () => Ref) & { initialize(instance: object): void };

export interface Field {
  name: string;
  index: number;
  /** `"value"`, `"ref"`, or the kind of a collection, such as `"map"`. */
  kind: string;
  /** The declared class of a `"ref"`, or of a collection's elements unless they are primitive. */
  child: SchemaClass | undefined;
  /** The bits of its `@view(tag)`. */
  tags: number;
}

interface Tree {
  ref: Ref;
  isFiltered: boolean;
  isStreamCollection?: boolean;
  parent?: Ref;
}

interface Encoder {
  hasChanges: boolean;
  hasUnreliableChanges?: boolean;
  context: { schemas: Map<SchemaClass, number> };
  root: { nextUniqueId: number; changeTrees: Record<number, Tree>; refCount: Record<number, number> };
  discardChanges(): void;
}

export interface View {
  iterable: boolean;
  items?: Ref[];
  changes: Map<number, unknown>;
  has(ref: Ref): boolean;
  hasTag(ref: Ref, tag: number): boolean;
  add(ref: Ref): unknown;
  // Version 5.
  subscribe(ref: Ref): unknown;
  isSubscribed?(tree: Tree): boolean;
  markVisible(tree: Tree): void;
  addTag(tree: Tree, tags: number): void;
  _bindRoot(root: Encoder["root"]): void;
  _setSubscribed(tree: Tree): void;
  // Version 4.
  visible?: WeakSet<Tree>;
  tags?: WeakMap<Tree, number>;
}

/** What a view has of one object: its id, its tag bits, and 1 if it is a collection that the view subscribes to. */
export type ViewEntry = [id: number, tags: number, isSubscribed: 0 | 1];

export interface SchemaLibrary extends Record<`${"Map" | "Array" | "Set" | "Collection" | "Stream"}Schema`, new () => Ref> {
  Schema: SchemaClass;
  StateView: new (iterable: boolean) => View;
  $changes: string | symbol;
  $refId: string | symbol;
  encode: { number(bytes: number[], value: number, cursor: { offset: number }): void };
}

let required: SchemaLibrary | undefined;

/** The library's CommonJS build, whose property keys are also those of its ES module build. */
const library = (): SchemaLibrary => (required ??= load(resolvePeer("@colyseus/schema")) as SchemaLibrary);

/** Loads the library in advance, because that takes 20 ms, for which the first adopted room would be paused. */
export function preloadLibrary(): void {
  library();
}

/** Returns the build of the library that a state was made with. */
export async function libraryOf(state: unknown): Promise<SchemaLibrary> {
  if (state instanceof library().Schema) return library();
  const url = pathToFileURL(resolvePeer("@colyseus/schema").replace(/\.cjs$/, ".mjs"));
  return (await import(url.href)) as SchemaLibrary;
}

const treeOf = (ref: Ref): Tree => ref[library().$changes] as Tree;
export const idOf = (ref: Ref): number => ref[library().$refId] as number;
export const isRef = (value: object): value is Ref => library().$changes in value;
export const isView = (value: object): value is View => "hasTag" in value && "changes" in value && "iterable" in value;

const isVisible = (ref: Ref, view: View | undefined): boolean => !treeOf(ref).isFiltered || view?.has(ref) === true;

function encodeNumber(value: number): number[] {
  const bytes: number[] = [];
  library().encode.number(bytes, value, { offset: 0 });
  return bytes;
}

const fieldCache = new WeakMap<object, Field[]>();

/** Returns a schema class's fields, without deprecated ones, or none for a collection's class. */
export function fieldsOf(schemaClass: object): Field[] {
  let fields = fieldCache.get(schemaClass);
  if (fields) return fields;
  fieldCache.set(schemaClass, (fields = []));
  const metadata = (schemaClass as Ref)[(Symbol as unknown as { metadata: symbol }).metadata] as Record<string, { name: string; type: unknown; tag?: number; deprecated?: boolean }> | undefined;
  for (const index in metadata) {
    const { name, type, tag = 0, deprecated } = metadata[index] as NonNullable<(typeof metadata)[string]>;
    const [kind, child] = typeof type === "function" ? ["ref", type] : typeof type === "string" ? ["value"] : (Object.entries(type as object)[0] as [string, unknown]);
    if (!deprecated) fields.push({ name, index: Number(index), kind: kind === "quantized" ? "value" : kind, child: typeof child === "function" ? (child as SchemaClass) : undefined, tags: Math.max(tag, 0) });
  }
  return fields;
}

/** Creates an instance. If its constructor needs arguments, the instance is created without it. */
export function instantiate(schemaClass: SchemaClass): Ref {
  try {
    return new schemaClass();
  } catch {
    const instance = Object.create(schemaClass.prototype as object) as Ref;
    schemaClass.initialize(instance);
    return instance;
  }
}

/** The index that a collection other than an array gives its next element. Patches identify elements by that index. */
export const nextIndex = {
  get(collection: Ref): number {
    const [counter, name] = indexCounter(collection);
    return (counter[name] as number | undefined) ?? 0;
  },
  set(collection: Ref, index: number): void {
    const [counter, name] = indexCounter(collection);
    counter[name] = index;
  },
};

function indexCounter(collection: Ref): [counter: Ref, name: string] {
  // A map of version 4 has no journal. It needs none here, because its clients forget their indexes with `clearPatch`.
  if ("keys" in collection && "set" in collection) return [(collection.journal as Ref | undefined) ?? {}, "nextIndex"];
  return [collection, "$nextPosition" in collection ? "$nextPosition" : "$refId"];
}

/** A room's schema state, with the ids by which clients know its objects. */
export class TrackedState {
  readonly root: Ref;
  readonly #encoder: Encoder;

  constructor(root: Ref, encoder: Encoder) {
    this.root = root;
    this.#encoder = encoder;
  }

  get nextId(): number {
    return this.#encoder.root.nextUniqueId;
  }

  /** All schema classes that the state can contain, with their type ids. */
  get classes(): Map<SchemaClass, number> {
    return this.#encoder.context.schemas;
  }

  refs(): Ref[] {
    return Object.values(this.#encoder.root.changeTrees).map(({ ref }) => ref);
  }

  contains(ref: Ref): boolean {
    return this.#encoder.root.changeTrees[idOf(ref)] === treeOf(ref);
  }

  /** Runs `fill`, and then gives each object the id that it returns for it. All others get ids from `nextId` on. */
  rebuild(nextId: number, fill: () => Map<number, Ref>): void {
    const { root } = this.#encoder;
    const before = Object.values(root.changeTrees);
    const ids = new Map([...fill()].map(([id, ref]) => [treeOf(ref), id]));
    this.#encoder.discardChanges();
    const { changeTrees, refCount } = root;
    root.changeTrees = {};
    root.refCount = {};
    root.nextUniqueId = nextId;
    // The game may still hold objects that `fill` has removed, and add them again.
    for (const tree of new Set([...before, ...Object.values(changeTrees)])) {
      const oldId = idOf(tree.ref);
      const id = ids.get(tree) ?? root.nextUniqueId++;
      tree.ref[library().$refId] = id;
      root.refCount[id] = refCount[oldId] ?? 0;
      if (changeTrees[oldId]) root.changeTrees[id] = tree;
    }
  }

  saveView(view: View, refs: Ref[]): ViewEntry[] {
    const entries: ViewEntry[] = [];
    for (const ref of refs) {
      if (!view.has(ref)) continue;
      let tags = 0;
      for (const field of fieldsOf(ref.constructor)) {
        for (let bits = field.tags; bits !== 0; bits &= bits - 1) if (view.hasTag(ref, bits & -bits)) tags |= bits & -bits;
      }
      entries.push([idOf(ref), tags, view.isSubscribed?.(treeOf(ref)) ? 1 : 0]);
    }
    return entries;
  }

  /** Shows exactly one object. `view.add` would also show its children, which may be other players' secrets. */
  showInView(view: View, ref: Ref, [, tags, isSubscribed]: ViewEntry): void {
    const tree = treeOf(ref);
    if (view.visible) {
      view.visible.add(tree);
      if (tags !== 0) (view.tags ??= new WeakMap()).set(tree, tags);
      return;
    }
    view._bindRoot(this.#encoder.root);
    // A stream must record which elements it has sent, in order to send their removal.
    if (isSubscribed && tree.isStreamCollection) view.subscribe(ref);
    else if (tree.parent && treeOf(tree.parent).isStreamCollection) view.add(ref);
    else view.markVisible(tree);
    if (tags !== 0) view.addTag(tree, tags);
    if (isSubscribed) view._setSubscribed(tree);
  }

  /** Builds a patch that unsets each field without a value. A full state omits those, so a client would keep its own. */
  unsetPatch(view: View | undefined): Uint8Array | undefined {
    const operations = (ref: Ref): number[] => fieldsOf(ref.constructor).filter(({ name }) => (ref[name] ?? null) === null).map(({ index }) => PATCH.delete | index);
    return this.#patch(this.refs().map((ref) => [ref, operations(ref)]), view);
  }

  /**
   * Builds a patch that empties the outermost collections, for clients that merge a full state into their own. It first
   * assigns each object to its field, because a client may have no state yet, or may have missed that assignment.
   */
  clearPatch(view: View | undefined): Uint8Array | undefined {
    const changes: [Ref, number[]][] = [];
    const schemas = new Set([this.root]);
    for (const ref of schemas) {
      for (const { name, index, kind, child } of fieldsOf(ref.constructor)) {
        const value = ref[name] as Ref | undefined;
        if (kind === "value" || !value || !isVisible(value, view)) continue;
        const assignment = [PATCH.add | index, ...encodeNumber(idOf(value))];
        if (kind === "ref" && value.constructor !== child) assignment.push(PATCH.typeId, ...encodeNumber(this.classes.get(value.constructor as SchemaClass) ?? 0));
        changes.push([ref, assignment]);
        if (kind === "ref") schemas.add(value);
        else changes.push([value, [PATCH.clear]]);
      }
    }
    return this.#patch(changes, view);
  }

  #patch(changes: [Ref, number[]][], view: View | undefined): Uint8Array | undefined {
    const bytes = [FRAME.statePatch];
    for (const [ref, operations] of changes) {
      if (operations.length > 0 && isVisible(ref, view)) bytes.push(PATCH.switchToStructure, ...encodeNumber(idOf(ref)), ...operations);
    }
    return bytes.length > 1 ? Uint8Array.from(bytes) : undefined;
  }
}

// ---- Rooms

interface Client {
  sessionId: string;
  reconnectionToken: string;
  state: number;
  readyState?: number;
  /** The connection. */
  ref?: EventEmitter;
  auth?: unknown;
  userData?: unknown;
  view?: View | undefined;
  _enqueuedMessages?: unknown[];
  raw(data: Uint8Array, ...rest: unknown[]): void;
  leave(code?: number): void;
}

interface Serializer {
  encoder?: Encoder;
  applyPatches(...args: unknown[]): boolean;
  applyUnreliablePatches?(...args: unknown[]): boolean;
}

interface Reconnection {
  then(onResolved: () => void, onRejected: () => void): unknown;
  reject?(reason: unknown): void;
}

type Hook = (...args: never[]) => unknown;

export interface Room {
  roomId: string;
  readonly roomName: string;
  readonly locked: boolean;
  state: unknown;
  maxClients: number;
  autoDispose: boolean;
  clock: { elapsedTime: number; tick(): void };
  clients: Client[] & { delete(client: Client): boolean };
  onCreate?: (options: unknown) => unknown;
  onDrop?: (client: Client, code?: number) => unknown;
  onDispose?: () => unknown;
  onCacheRoom?: () => unknown;
  onRestoreRoom?: (cache: unknown) => unknown;
  onUnloadRoom?: () => unknown;
  onBeforeShutdown(): void;
  lock(...args: unknown[]): Promise<void>;
  disconnect(code?: number): Promise<unknown>;
  broadcastPatch(): boolean;
  setMatchmaking(updates: object): Promise<void>;
  allowReconnection(client: Client, seconds: number | "manual"): Reconnection;
  hasReservedSeat(sessionId: string, token?: string): boolean;
  checkReconnectionToken(token: string): string | undefined;
  sendFullState(client: Client): void;
  _listing: Listing;
  _lockedExplicitly: boolean;
  _events: EventEmitter;
  _serializer: Serializer;
  _inputController?: { freeze(client: Client): void };
  _reservedSeats: Record<string, [options: unknown, auth: unknown, isConsumed: boolean, isReconnection: boolean]>;
  _reservedSeatTimeouts: Record<string, NodeJS.Timeout>;
  _reconnections: Record<string, unknown>;
  _reserveSeat(sessionId: string, options: unknown, auth: unknown, ...rest: unknown[]): Promise<boolean>;
  _onJoin(client: Client, context: unknown, options?: { reconnectionToken?: string }): Promise<void>;
  _onLeave(client: Client, code?: number): Promise<unknown>;
  _onMessage(client: Client, message: Uint8Array): void;
}

/** A player who has joined, whether connected or not. */
export interface Session {
  sessionId: string;
  /** The reconnection token, and the one before it while the client may not have received the new one. */
  tokens: string[];
  /** Until when an absent player may reconnect, in milliseconds since 1970. It is 0 for one who is leaving. */
  until?: number | undefined;
  auth: unknown;
  userData: unknown;
  view: View | undefined;
}

/** What Colyseus keeps about a room, apart from its state. */
export interface Matchmaking {
  listing: Partial<Listing>;
  isLockedExplicitly: boolean;
  maxClients: number;
  autoDispose: boolean;
  sessions: Session[];
  /** Seats that were reserved for players who have not joined yet. */
  reservations: [sessionId: string, options: unknown, auth: unknown][];
}

export interface RoomListener {
  /** Whether the room may run game code and send to its clients. */
  mayRun(): boolean;
  /** Replaces `onCreate`, which it must call. */
  create(options: unknown, onCreate: (options: unknown) => unknown): Promise<void>;
  /** A client has a new reconnection token. It receives the token when the promise resolves. */
  tokenIssued(): Promise<void>;
  /** The state has changed, or may have. */
  changed(): void;
  shuttingDown(): void;
  /** The room is about to be disposed of. */
  ending(): void;
}

/** Intercepts a room's input and output, and reads and restores its seats. */
export class RoomAdapter {
  /** Whether Colyseus calls the driver's `insert`, and so discards a room whose id is taken. */
  readonly isDiscardedIfTaken: boolean;
  readonly #room: Room;
  readonly #matchMaker: MatchMaker;
  readonly #listener: RoomListener;
  readonly #reconnectionSeconds: number;
  /** Players who are no longer in `room.clients`, but whose `onLeave` has not finished. */
  readonly #absent = new Map<string, { client: Client; until: number }>();
  /** By session, the token with which a client last reconnected, until it confirms its new one. */
  readonly #previousTokens = new Map<string, string>();
  /** Clients that have not been sent their token yet. */
  readonly #joining = new Set<Client>();
  readonly #reconnected = new WeakSet<Client>();
  /** Clients that this process has told to leave. */
  readonly #dismissed = new WeakSet<Client>();
  /** Clients whose connections have closed for a move. They stay in `room.clients`, so the game sees no change. */
  readonly #closed = new WeakSet<Client>();
  readonly #watchedSerializers = new WeakSet<Serializer>();
  /** How many of the process's concurrent users are in this room. */
  #userCount = 0;
  #onClientClosed: (() => void) | undefined;
  #isUnloaded = false;

  constructor(room: Room, matchMaker: MatchMaker, version: string, reconnectionSeconds: number, listener: RoomListener) {
    this.#room = room;
    this.#matchMaker = matchMaker;
    this.#listener = listener;
    this.#reconnectionSeconds = reconnectionSeconds;
    this.isDiscardedIfTaken = matchMaker.handleCreateRoom.length > 3;
    this.#interceptLifecycle();
    this.#interceptTraffic(version.startsWith("0.17."));
    this.#interceptSeats();
  }

  get listing(): Listing {
    return this.#room._listing;
  }

  /** The options with which the room's class was defined. */
  get defaultOptions(): object {
    return this.#matchMaker.getAllHandlers()[this.#room.roomName]?.options ?? {};
  }

  /** The id that the next new object in the state gets. */
  get nextId(): number {
    return this.#room._serializer.encoder?.root.nextUniqueId ?? 0;
  }

  /** Returns the room's state if it is a schema, and from then on reports its changes. */
  trackedState(): TrackedState | undefined {
    const { _serializer: serializer, state } = this.#room;
    const { encoder } = serializer;
    if (!encoder) return undefined;
    const report = (): void => {
      if (encoder.hasChanges || encoder.hasUnreliableChanges || this.#room.clients.some(({ view }) => view?.changes.size)) this.#listener.changed();
    };
    if (!this.#watchedSerializers.has(serializer)) {
      this.#watchedSerializers.add(serializer);
      this.#listener.changed();
      for (const name of ["applyPatches", "applyUnreliablePatches"] as const) {
        if (!serializer[name]) continue;
        wrap(serializer, name, (apply, ...args) => {
          report();
          return apply(...args);
        });
      }
    }
    report();
    return new TrackedState(state as Ref, encoder);
  }

  #interceptLifecycle(): void {
    const room = this.#room;
    const listener = this.#listener;
    let hasShutdownBegun = false;
    wrap(room, "onCreate", (onCreate, options) => listener.create(options, onCreate));
    wrap(room, "onDispose", (onDispose) => (this.#isUnloaded ? undefined : onDispose()));
    // At shutdown, Colyseus locks each room just before this hook. That lock must not move with the room.
    wrap(room, "lock", (lock, ...args) => (isShuttingDown(this.#matchMaker) && !hasShutdownBegun && args.length === 0 ? Promise.resolve() : lock(...args)));
    room.onBeforeShutdown = () => {
      hasShutdownBegun = true;
      listener.shuttingDown();
    };
    wrap(room, "disconnect", (disconnect, code) => {
      // Colyseus refuses the call while the room is being created.
      if (this.listing.roomId) listener.ending();
      return this.#isUnloaded ? Promise.resolve() : disconnect(code);
    });
    room._events.prependOnceListener("dispose", () => listener.ending());
  }

  #interceptTraffic(mergesFullState: boolean): void {
    const room = this.#room;
    const listener = this.#listener;
    wrap(room.clock, "tick", (tick) => (listener.mayRun() ? tick() : undefined));
    wrap(room, "broadcastPatch", (broadcastPatch) => listener.mayRun() && broadcastPatch());
    // Not bound in advance, because simulated latency replaces this method on the prototype.
    const prototype = Object.getPrototypeOf(room) as Room;
    room._onMessage = (client, message) => {
      if (!listener.mayRun()) return;
      listener.changed();
      if (message[0] === FRAME.joinRoom && this.#reconnected.has(client)) {
        this.#previousTokens.delete(client.sessionId);
        // Otherwise the client would apply the pending changes on top of a full state that already has them.
        room.broadcastPatch();
      }
      prototype._onMessage.call(room, client, message);
    };
    wrap(room, "sendFullState", (sendFullState, client) => {
      const state = this.#reconnected.delete(client) ? this.trackedState() : undefined;
      const before = mergesFullState ? state?.clearPatch(client.view) : undefined;
      if (before) client.raw(before);
      sendFullState(client);
      const after = state?.unsetPatch(client.view);
      if (after) client.raw(after);
    });
  }

  #interceptSeats(): void {
    const room = this.#room;
    room._events.on("join", () => this.#userCount++);
    room._events.on("leave", (client: Client) => {
      this.#userCount--;
      this.#previousTokens.delete(client.sessionId);
      if (this.#absent.get(client.sessionId)?.client === client) this.#absent.delete(client.sessionId);
    });
    wrap(room, "_reserveSeat", (reserve, ...args) => (this.#listener.mayRun() ? reserve(...args) : Promise.resolve(false)));
    wrap(room, "hasReservedSeat", (hasSeat, sessionId, token) => hasSeat(sessionId, this.#currentToken(sessionId, token)));
    wrap(room, "checkReconnectionToken", (check, token) => {
      const [sessionId = ""] = [...this.#previousTokens].find(([, previous]) => previous === token) ?? [];
      return check(this.#currentToken(sessionId, token) ?? token);
    });
    wrap(room, "_onJoin", (onJoin, client, context, options) => this.#join(client, options?.reconnectionToken, (token) => onJoin(client, context, { ...options, ...(token && { reconnectionToken: token }) })));
    wrap(room, "_onLeave", (onLeave, client, code) => this.#leave(client, code, onLeave));
    wrap(room, "allowReconnection", (allow, client, seconds) => {
      const reconnection = allow(client, seconds);
      // After a move, the code that would end a manual reconnection is no longer running.
      const entry = { client, until: Date.now() + (typeof seconds === "number" ? seconds * 1000 : 0) };
      const forget = (): boolean => this.#absent.get(client.sessionId) === entry && this.#absent.delete(client.sessionId);
      // A plain promise is a refusal.
      if (!reconnection.reject) return reconnection;
      this.#absent.set(client.sessionId, entry);
      reconnection.then(forget, () => (entry.until = 0));
      return reconnection;
    });
    if (!room.onDrop) return;
    wrap(room, "onDrop", async (onDrop, client, code) => {
      const entry = this.#absent.get(client.sessionId);
      await onDrop(client, code);
      const hasAllowedReconnection = this.#absent.get(client.sessionId) !== entry;
      if (!hasAllowedReconnection && isConnectionLoss(code) && !this.#isUnloaded) room.allowReconnection(client, this.#reconnectionSeconds).then(ignore, ignore);
    });
  }

  /** Replaces a session's previous token with the one under which its seat is held. */
  #currentToken(sessionId: string, token: string | undefined): string | undefined {
    return token && this.#previousTokens.get(sessionId) === token ? this.#tokenOf(sessionId) : token;
  }

  #tokenOf(sessionId: string): string | undefined {
    return (this.#absent.get(sessionId)?.client ?? this.#room.clients.find((client) => client.sessionId === sessionId))?.reconnectionToken;
  }

  async #join(client: Client, token: string | undefined, onJoin: (token: string | undefined) => Promise<void>): Promise<void> {
    if (!this.#listener.mayRun() || (token && this.#onClientClosed)) {
      client.leave(CLOSE.mayTryReconnect);
      return;
    }
    const current = this.#currentToken(client.sessionId, token);
    // Colyseus 0.17 has not checked the token yet.
    if (token && current === this.#tokenOf(client.sessionId)) {
      this.#previousTokens.set(client.sessionId, token);
      this.#reconnected.add(client);
    }
    let tokenSent: Promise<void> | undefined;
    wrap(client, "raw", (raw, data, ...rest) => {
      if (!this.#listener.mayRun() || (this.#onClientClosed && this.#closed.has(client))) return;
      if (data[0] === FRAME.joinRoom) {
        // A client whose token is in no snapshot could not reconnect after a crash.
        const frame = Uint8Array.from(data);
        tokenSent = this.#listener.tokenIssued().then(() => (this.#listener.mayRun() ? raw(frame, ...rest) : undefined));
      } else {
        raw(data, ...rest);
      }
    });
    wrap(client, "leave", (leave, ...args) => {
      this.#dismissed.add(client);
      leave(...args);
    });
    this.#joining.add(client);
    try {
      await (token ? this.#keepEarlyMessages(client, () => withWebSocketGlobal(() => onJoin(current))) : onJoin(current));
      await tokenSent;
    } finally {
      this.#joining.delete(client);
    }
    if (this.#onClientClosed || this.#isUnloaded) client.leave(CLOSE.mayTryReconnect);
  }

  /** The SDK sends as soon as its socket is open, but Colyseus listens only once the reconnection is complete. */
  async #keepEarlyMessages(client: Client, reconnect: () => Promise<void>): Promise<void> {
    const { ref } = client;
    const messages: Uint8Array[] = [];
    let dropped = 0;
    const keep = (message: Uint8Array): void => {
      if (messages.length < MAX_EARLY_MESSAGES) messages.push(message);
      else dropped++;
    };
    ref?.on("message", keep);
    try {
      await reconnect();
    } finally {
      ref?.off("message", keep);
    }
    if (dropped > 0) warn(`the room ${this.#room.roomId} dropped ${String(dropped)} of the messages that a client sent while it was reconnecting, because it keeps only ${String(MAX_EARLY_MESSAGES)}; send less until the client's onReconnect`);
    for (const message of messages) ref?.emit("message", message);
  }

  async #leave(client: Client, code: number | undefined, onLeave: Room["_onLeave"]): Promise<unknown> {
    const room = this.#room;
    // Colyseus takes a connection that is lost during a reconnection for a refusal by `onReconnect`.
    if (code === CLOSE.failedToReconnect && this.#joining.has(client) && client.readyState !== WEB_SOCKET_STUB.OPEN && !this.#dismissed.has(client)) {
      // Colyseus frees the old seat a few microtasks from now, and must not free the new one.
      await new Promise((resolve) => process.nextTick(resolve));
      client.state = CLIENT.leaving;
      code = CLOSE.abnormal;
    }
    if (!this.#listener.mayRun()) return;
    if (!room.clients.includes(client)) return onLeave(client, code);
    if (this.#onClientClosed && isConnectionLoss(code)) {
      this.#closed.add(client);
      this.#onClientClosed();
      return;
    }
    // Colyseus holds no seat for a client that has not confirmed its connection, even if it had joined before.
    if (isConnectionLoss(code) && this.#reconnected.has(client)) delete client._enqueuedMessages;
    // A connection also ends when the process that forwards it leaves, so every room must allow reconnection.
    if (isConnectionLoss(code) && !room.onDrop && !client._enqueuedMessages) {
      room.clients.delete(client);
      room._inputController?.freeze(client);
      this.#hold(client, this.#reconnectionSeconds);
      return;
    }
    const entry = { client, until: 0 };
    this.#absent.set(client.sessionId, entry);
    await onLeave(client, code);
    if (this.#absent.get(client.sessionId) === entry) this.#absent.delete(client.sessionId);
    this.#onClientClosed?.();
  }

  /** Holds a seat, and runs the room's `onLeave` unless the player reconnects in time. */
  #hold(client: Client, seconds: number): void {
    const room = this.#room;
    client.state = CLIENT.leaving;
    // Colyseus frees the seat a few microtasks after the rejection. It skips `onDrop` for a reconnecting client.
    const expire = (): void => {
      if (!this.#listener.mayRun()) return;
      client.state = CLIENT.reconnecting;
      room.clients.push(client);
      void room._onLeave(client, CLOSE.failedToReconnect);
    };
    room.allowReconnection(client, seconds).then(ignore, () => process.nextTick(expire));
  }

  saveMatchmaking(): Matchmaking {
    const room = this.#room;
    const sessions = new Map<string, Session>();
    for (const { client, until } of [...this.#absent.values(), ...room.clients.map((client) => ({ client, until: undefined }))]) {
      const { sessionId, reconnectionToken, auth, userData, view } = client;
      const previous = this.#previousTokens.get(sessionId);
      sessions.set(sessionId, { sessionId, tokens: previous ? [reconnectionToken, previous] : [reconnectionToken], until, auth, userData, view });
    }
    const reserved = Object.entries(room._reservedSeats).filter(([sessionId, [, , , isReconnection]]) => !isReconnection && !sessions.has(sessionId));
    const listing = Object.entries(this.listing).filter(([name]) => !["roomId", "processId", "publicAddress", "clients", "locked", "maxClients"].includes(name));
    return {
      listing: { metadata: undefined, ...Object.fromEntries(listing) },
      isLockedExplicitly: room._lockedExplicitly,
      maxClients: room.maxClients,
      autoDispose: room.autoDispose,
      sessions: [...sessions.values()],
      reservations: reserved.map(([sessionId, [options, auth]]) => [sessionId, options, auth]),
    };
  }

  /** Restores the listing and the seats of a room that is being created. All its players are absent at first. */
  async restoreMatchmaking({ listing, isLockedExplicitly, maxClients, autoDispose, sessions, reservations }: Matchmaking): Promise<void> {
    const room = this.#room;
    Object.assign(this.listing, { metadata: undefined }, listing, { clients: sessions.length });
    room.autoDispose = autoDispose;
    await room.setMatchmaking({ locked: false, maxClients: Infinity });
    for (const { sessionId, tokens: [token = "", previous], until, auth, userData, view } of sessions) {
      if (previous && until !== 0) this.#previousTokens.set(sessionId, previous);
      const seconds = until === 0 ? 0 : Math.max(this.#reconnectionSeconds, ((until ?? 0) - Date.now()) / 1000);
      // Colyseus has no client without a connection. The game receives this object in `onLeave`.
      const sendMethods = { send: ignore, sendBytes: ignore, enqueueRaw: ignore, raw: ignore, error: ignore, leave: ignore };
      this.#hold({ ...sendMethods, sessionId, reconnectionToken: token, state: CLIENT.leaving, auth, userData, view }, seconds);
    }
    this.#countUsers(sessions.length);
    for (const reservation of reservations) await room._reserveSeat(...reservation);
    // Setting the maximum locks a room that is full.
    await room.setMatchmaking({ maxClients, ...(isLockedExplicitly && { locked: true }) });
    this.listing.locked = room.locked;
  }

  #countUsers(change: number): void {
    this.#userCount += change;
    this.#matchMaker.stats.local.ccu += change;
  }

  /** Asks all clients to reconnect. Resolves when they have closed, and so all their messages have been handled. */
  closeClients(): Promise<void> {
    return new Promise((resolve) => {
      const { clients } = this.#room;
      this.#onClientClosed = () => (clients.every((client) => this.#closed.has(client)) ? resolve() : undefined);
      for (const client of [...clients]) if (!this.#joining.has(client)) client.leave(CLOSE.mayTryReconnect);
      this.#onClientClosed();
    });
  }

  /** Removes the room from this process. It stays listed, and none of its hooks is called. */
  unload(): void {
    const room = this.#room;
    this.#isUnloaded = true;
    // Without an id, Colyseus neither removes the listing nor notifies lobbies.
    (this.listing as { roomId: string | undefined }).roomId = undefined;
    for (const timer of Object.values(room._reservedSeatTimeouts)) clearTimeout(timer);
    room._reconnections = {};
    for (const client of new Set([...room.clients, ...this.#joining])) {
      room.clients.delete(client);
      if (!this.#closed.has(client)) client.leave(CLOSE.mayTryReconnect);
    }
    this.#countUsers(-this.#userCount);
    room._events.emit("dispose");
  }
}

const isConnectionLoss = (code: number | undefined): boolean => code === CLOSE.abnormal || code === CLOSE.mayTryReconnect;

function ignore(): void {}

const WEB_SOCKET_STUB = { OPEN: 1 };
let stubUsers = 0;

/**
 * A reconnection reads `WebSocket.OPEN`, and fails on Node 20, which has no such global. The stub exists only for that
 * moment, because other libraries would take it for a working class.
 */
async function withWebSocketGlobal(reconnect: () => Promise<void>): Promise<void> {
  const globals = globalThis as { WebSocket?: unknown };
  globals.WebSocket ??= WEB_SOCKET_STUB;
  stubUsers++;
  try {
    await reconnect();
  } finally {
    if (--stubUsers === 0 && globals.WebSocket === WEB_SOCKET_STUB) delete globals.WebSocket;
  }
}

/** Replaces a method of one object with a function that also receives the original, or `ignore` if there is none. */
function wrap<Target extends object, Name extends keyof Target, Method extends Hook = Extract<Target[Name], Hook>>(
  target: Target,
  name: Name,
  wrapper: (original: Method, ...args: Parameters<Method>) => unknown,
): void {
  const original = (target[name] as Hook | undefined)?.bind(target) ?? ignore;
  target[name] = wrapper.bind(undefined, original as Method) as Target[Name];
}
