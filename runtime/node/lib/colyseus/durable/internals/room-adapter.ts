// Interception of a room's connections and seats, so that they can move with it.
import type { Listing } from "../../listing.js";
import { warn } from "../../warnings.js";
import type { GameClass } from "../game-class.js";
import { CLIENT, CLOSE, type Client, FRAME, type MatchMaker, type Reconnection, type Room, type Serializer, ignore, isLobby, isShuttingDown, wrap } from "./core.js";
import { type Ref, TrackedState, type View, layoutOf, needsDenseIndexes } from "./schema.js";

/** How many messages are kept for a client whose reconnection is still in progress. */
const MAX_EARLY_MESSAGES = 1_000;

/** The properties of a room that a game may change at any time. */
const SETTINGS = ["patchRate", "unreliablePatchRate", "maxMessagesPerSecond", "seatReservationTimeout"] as const;

/** The close reason for a client that cannot decode the state. It may have 123 bytes. */
const OUTDATED_SCHEMA = "the schema of the room's state has changed; rejoin with client.reconnect(token)";

/** A player who has joined, whether connected or not. */
export interface Session {
  sessionId: string;
  /** The reconnection token, and the one before it while the client may not have received the new one. */
  tokens: string[];
  /** Until when an absent player may reconnect, in milliseconds since 1970. It is 0 for one who is leaving. */
  until?: number | undefined;
  /** The close code with which `onDrop` or `onLeave` was called, if that is waiting for the reconnection. */
  awaitedCode?: number | undefined;
  /** The layout of the state that the client has. Release 0.1.3 did not save it. */
  layout?: string | undefined;
  auth: unknown;
  userData: unknown;
  view: View | undefined;
}

type Settings = Partial<Pick<Room, (typeof SETTINGS)[number]>>;

/** What Colyseus keeps about a room, apart from its state. */
export interface Matchmaking {
  listing: Partial<Listing>;
  isLockedExplicitly: boolean;
  maxClients: number;
  autoDispose: boolean;
  /** The settings that have changed since `onCreate`. A new version may change the others. */
  settings?: Settings;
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

export interface AdapterOptions {
  /** The version of Colyseus. */
  version: string;
  reconnectionTimeout: number;
  gameClass: GameClass;
}

/** A player who is no longer in `room.clients`, but whose `onLeave` has not finished. */
interface Absence extends Pick<Session, "awaitedCode"> {
  client: Client;
  until: number;
  reconnection?: Reconnection;
}

/** Intercepts a room's input and output, and reads and restores its seats. */
export class RoomAdapter {
  /** Whether Colyseus calls the driver's `insert`, and so discards a room whose id is taken. */
  readonly isDiscardedIfTaken: boolean;
  readonly #room: Room;
  readonly #matchMaker: MatchMaker;
  readonly #listener: RoomListener;
  readonly #reconnectionSeconds: number;
  /** Whether the game decides in its own hooks what a lost connection means. */
  readonly #handlesDrops: boolean;
  /** Whether a client merges a full state into its own, instead of replacing that. */
  readonly #mergesFullState: boolean;
  readonly #onLeave: Room["_onLeave"];
  readonly #sendFullState: Room["sendFullState"];
  readonly #absent = new Map<string, Absence>();
  /** The clients whose `onDrop` or `onLeave` is running. */
  readonly #inLeaveHook = new Map<Client, { code: number | undefined; hasAllowedReconnection: boolean }>();
  /** By session, the layouts of absent clients that cannot decode this version's state. */
  readonly #outdatedLayouts = new Map<string, string>();
  /** Clients whose player has reconnected while their own connection was still open. */
  readonly #superseded = new WeakSet<Client>();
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
  #initialSettings: Settings = {};
  #joinedAt = -Infinity;
  #isUnloaded = false;

  constructor(room: Room, matchMaker: MatchMaker, { version, reconnectionTimeout, gameClass }: AdapterOptions, listener: RoomListener) {
    this.#room = room;
    this.#matchMaker = matchMaker;
    this.#listener = listener;
    this.#reconnectionSeconds = reconnectionTimeout / 1000;
    this.#handlesDrops = gameClass.allowsReconnection || room.onDrop !== undefined;
    this.#mergesFullState = version.startsWith("0.17.");
    this.#onLeave = room._onLeave.bind(room);
    this.#sendFullState = room.sendFullState.bind(room);
    this.isDiscardedIfTaken = matchMaker.handleCreateRoom.length > 3;
    this.#interceptLifecycle();
    this.#interceptTraffic();
    this.#interceptSeats();
    this.#interceptLeaveHooks();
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

  /** Whether clients receive the room's clock, and keep an estimate of it. */
  get sharesClock(): boolean {
    return this.#room._inputController !== undefined;
  }

  get hasPlayers(): boolean {
    return this.#room.clients.length + Object.keys(this.#room._reservedSeats).length > 0;
  }

  /** The milliseconds since a player last joined. It is 0 while one is about to. */
  get timeSinceJoin(): number {
    const isExpectingPlayer = this.#joining.size > 0 || Object.values(this.#room._reservedSeats).some(([, , , isReconnection]) => !isReconnection);
    return isExpectingPlayer ? 0 : performance.now() - this.#joinedAt;
  }

  /** How many absent clients cannot decode this version's state. */
  get outdatedClients(): number {
    return this.#outdatedLayouts.size;
  }

  /** A digest of the schemas that a client receives when it joins. */
  get #layout(): string {
    const { _serializer: { encoder }, _inputController: input, state } = this.#room;
    return (encoder ? layoutOf((state as Ref).constructor, encoder.context.schemas) : "") + (input ? layoutOf(input.options.ctor) : "");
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
          const hasSent = apply(...args);
          if (hasSent) this.#closeIndexGaps(false);
          return hasSent;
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
    const create = async (onCreate: (options: unknown) => unknown, options: unknown): Promise<void> => {
      await onCreate(options);
      this.#initialSettings = Object.fromEntries(SETTINGS.map((name) => [name, room[name]]));
    };
    wrap(room, "onCreate", (onCreate, options) => listener.create(options, (given) => create(onCreate, given)));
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
    if (!isLobby(room)) return;
    // The client has missed the changes of the list.
    wrap(room, "onReconnect", (onReconnect, client) => {
      client.send("rooms", room.filterItemsForClient((room.clientOptions[client.sessionId] ??= {})));
      return onReconnect(client);
    });
  }

  #interceptTraffic(): void {
    const room = this.#room;
    const listener = this.#listener;
    // Not bound in advance, because simulated latency replaces this method on the prototype.
    const prototype = Object.getPrototypeOf(room) as Room;
    room._onMessage = (client, message) => {
      if (!listener.mayRun()) return;
      listener.changed();
      if (message[0] === FRAME.JOIN_ROOM && client._enqueuedMessages) this.#prepareFullState(client);
      prototype._onMessage.call(room, client, message);
    };
    room.sendFullState = (client) => (this.#reconnected.delete(client) ? this.#resynchronize(client) : this.#sendFullState(client));
  }

  /** Called when a client confirms its connection, which Colyseus answers with the full state. */
  #prepareFullState(client: Client): void {
    if (this.#reconnected.has(client)) this.#previousTokens.delete(client.sessionId);
    // Otherwise the client would apply the pending changes on top of a full state that already has them.
    this.#room.broadcastPatch();
    if (this.#listener.mayRun()) this.#closeIndexGaps(true);
  }

  /** The state must have no unsent changes. */
  #closeIndexGaps(hasNewClient: boolean): void {
    const room = this.#room;
    const state = needsDenseIndexes() ? this.trackedState() : undefined;
    if (!state?.hasIndexCounters) return;
    const patchFor = state.closeIndexGaps(hasNewClient);
    // Without clients, this only discards the changes.
    room._serializer.applyPatches([], room.state);
    for (const other of room.clients) {
      const patch = other.state === CLIENT.JOINED && patchFor(other.view);
      if (patch) other.raw(patch);
    }
  }

  /** Sends the full state to a client that may have an older one. */
  #resynchronize(client: Client): void {
    const state = this.trackedState();
    const before = this.#mergesFullState ? state?.clearPatch(client.view) : undefined;
    if (before) client.raw(before);
    this.#sendFullState(client);
    const after = state?.unsetPatch(client.view);
    if (after) client.raw(after);
  }

  #interceptSeats(): void {
    const room = this.#room;
    room._events.on("join", () => {
      this.#userCount++;
      this.#joinedAt = performance.now();
    });
    room._events.on("leave", (client: Client) => {
      this.#userCount--;
      this.#previousTokens.delete(client.sessionId);
      this.#outdatedLayouts.delete(client.sessionId);
      if (this.#absent.get(client.sessionId)?.client === client) this.#absent.delete(client.sessionId);
    });
    wrap(room, "_reserveSeat", (reserve, ...args) => (this.#listener.mayRun() ? reserve(...args) : Promise.resolve(false)));
    wrap(room, "hasReservedSeat", (hasSeat, sessionId, token) => hasSeat(sessionId, this.#currentToken(sessionId, token)));
    wrap(room, "checkReconnectionToken", (check, token) => {
      const [sessionId = ""] = [...this.#previousTokens].find(([, previous]) => previous === token) ?? [];
      const current = this.#currentToken(sessionId, token) ?? token;
      // Colyseus closes such a connection with a code that would cost the seat.
      const connected = room.clients.find((client) => client.reconnectionToken === current);
      if (connected) this.#superseded.add(connected);
      const found = check(current);
      // Colyseus leaves it open if a hook awaits the reconnection.
      connected?.leave(CLOSE.WITH_ERROR);
      // Only `client.reconnect` gets here for an absent player, and it starts with an empty state.
      if (found) this.#outdatedLayouts.delete(found);
      return found;
    });
    wrap(room, "_onJoin", (onJoin, client, context, options = {}) => this.#join(client, options, (token) => onJoin(client, context, { ...options, ...(token && { reconnectionToken: token }) })));
    room._onLeave = (client, code) => this.#leave(client, this.#superseded.delete(client) ? CLOSE.ABNORMAL_CLOSURE : code);
    wrap(room, "allowReconnection", (allow, client, seconds) => {
      const reconnection = allow(client, seconds);
      // A plain promise is a refusal.
      if (reconnection.reject) this.#trackReconnection(client, reconnection, seconds);
      return reconnection;
    });
  }

  #trackReconnection(client: Client, reconnection: Reconnection, seconds: number | "manual"): void {
    const { sessionId } = client;
    if (this.#absent.get(sessionId)?.reconnection !== reconnection) {
      // After a move, the code that would end a manual reconnection may no longer be running.
      const absence: Absence = { client, reconnection, until: Date.now() + (typeof seconds === "number" ? seconds * 1000 : 0) };
      this.#absent.set(sessionId, absence);
      const forget = (): boolean => this.#absent.get(sessionId) === absence && this.#absent.delete(sessionId);
      reconnection.then(forget, () => {
        absence.until = 0;
        clearTimeout(this.#room._reservedSeatTimeouts[sessionId]);
      });
      for (const name of ["then", "catch"] as const) {
        wrap(reconnection, name, (subscribe: (...args: unknown[]) => unknown, ...args: unknown[]) => {
          const hook = this.#inLeaveHook.get(client);
          if (hook) absence.awaitedCode = hook.code ?? CLOSE.ABNORMAL_CLOSURE;
          return subscribe(...args);
        });
      }
    }
    const hook = this.#inLeaveHook.get(client);
    if (hook) hook.hasAllowedReconnection = true;
  }

  #interceptLeaveHooks(): void {
    const room = this.#room;
    for (const name of ["onDrop", "onLeave"] as const) {
      if (!room[name]) continue;
      wrap(room, name, async (call, client, code?: number) => {
        const hook = { code, hasAllowedReconnection: false };
        this.#inLeaveHook.set(client, hook);
        try {
          await call(client, code);
        } finally {
          this.#inLeaveHook.delete(client);
        }
        if (name === "onDrop" && !hook.hasAllowedReconnection && isConnectionLoss(code) && !this.#isUnloaded) room.allowReconnection(client, this.#reconnectionSeconds).then(ignore, ignore);
      });
    }
  }

  /** Replaces a session's previous token with the one under which its seat is held. */
  #currentToken(sessionId: string, token: string | undefined): string | undefined {
    return token && this.#previousTokens.get(sessionId) === token ? this.#tokenOf(sessionId) : token;
  }

  #tokenOf(sessionId: string): string | undefined {
    return (this.#absent.get(sessionId)?.client ?? this.#room.clients.find((client) => client.sessionId === sessionId))?.reconnectionToken;
  }

  async #join(client: Client, { reconnectionToken: token, skipHandshake }: NonNullable<Parameters<Room["_onJoin"]>[2]>, onJoin: (token: string | undefined) => Promise<void>): Promise<void> {
    if (!this.#listener.mayRun() || (token && this.#onClientClosed)) {
      client.leave(CLOSE.MAY_TRY_RECONNECT);
      return;
    }
    const current = this.#currentToken(client.sessionId, token);
    // Colyseus 0.17 has not checked the token yet.
    const isReconnection = token !== undefined && current !== undefined && current === this.#tokenOf(client.sessionId);
    if (isReconnection) {
      // The SDK cannot replace the schema of a state that it already has. The seat stays held.
      if (skipHandshake && this.#outdatedLayouts.has(client.sessionId)) {
        client.leave(CLOSE.FAILED_TO_RECONNECT, OUTDATED_SCHEMA);
        return;
      }
      this.#outdatedLayouts.delete(client.sessionId);
      this.#previousTokens.set(client.sessionId, token);
      this.#reconnected.add(client);
    }
    let tokenSent: Promise<void> | undefined;
    wrap(client, "raw", (raw, data, ...rest) => {
      if (!this.#listener.mayRun() || (this.#onClientClosed && this.#closed.has(client))) return;
      if (data[0] === FRAME.JOIN_ROOM) {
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
      const isStillConnected = isReconnection && !this.#absent.has(client.sessionId);
      const joined = token ? this.#keepEarlyMessages(client, () => withWebSocketGlobal(() => onJoin(current))) : onJoin(current);
      // Colyseus would wait until the old connection has closed by itself.
      if (isStillConnected) this.#room.checkReconnectionToken(current);
      await joined;
      await tokenSent;
    } catch (error) {
      // Colyseus would report the lost connection as an error, and on the client's next one.
      if (!(isReconnection && error instanceof Error && error.message === "reconnection denied")) throw error;
    } finally {
      this.#joining.delete(client);
    }
    if (this.#onClientClosed || this.#isUnloaded) client.leave(CLOSE.MAY_TRY_RECONNECT);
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

  async #leave(client: Client, code: number | undefined): Promise<unknown> {
    const room = this.#room;
    // Colyseus takes a connection that is lost during a reconnection for a refusal by `onReconnect`.
    if (code === CLOSE.FAILED_TO_RECONNECT && this.#joining.has(client) && client.readyState !== WEB_SOCKET_STUB.OPEN && !this.#dismissed.has(client)) {
      // Colyseus frees the old seat a few microtasks from now, and must not free the new one.
      await new Promise((resolve) => process.nextTick(resolve));
      client.state = CLIENT.LEAVING;
      code = CLOSE.ABNORMAL_CLOSURE;
    }
    if (!this.#listener.mayRun()) return;
    if (!room.clients.includes(client)) return this.#onLeave(client, code);
    if (this.#onClientClosed && isConnectionLoss(code)) {
      this.#closed.add(client);
      this.#onClientClosed();
      return;
    }
    // Colyseus holds no seat for a client that has not confirmed its connection, even if it had joined before.
    if (isConnectionLoss(code) && this.#reconnected.has(client)) delete client._enqueuedMessages;
    // A connection also ends when the process that forwards it leaves, so every room must allow reconnection.
    if (isConnectionLoss(code) && !this.#handlesDrops && !client._enqueuedMessages) {
      room.clients.delete(client);
      room._inputController?.freeze(client);
      this.#hold(client, this.#reconnectionSeconds);
      return;
    }
    const entry = { client, until: 0 };
    this.#absent.set(client.sessionId, entry);
    await this.#onLeave(client, code);
    if (this.#absent.get(client.sessionId) === entry) this.#absent.delete(client.sessionId);
    this.#onClientClosed?.();
  }

  /** Holds a seat, and runs the room's `onLeave` unless the player reconnects in time. */
  #hold(client: Client, seconds: number): void {
    const room = this.#room;
    client.state = CLIENT.LEAVING;
    // Colyseus frees the seat a few microtasks after the rejection. It skips `onDrop` for a reconnecting client.
    const expire = (): void => {
      if (!this.#listener.mayRun()) return;
      client.state = CLIENT.RECONNECTING;
      room.clients.push(client);
      void room._onLeave(client, CLOSE.FAILED_TO_RECONNECT);
    };
    room.allowReconnection(client, seconds).then(ignore, () => process.nextTick(expire));
  }

  /** Holds a seat, and calls the hook that was waiting for it again, because the rest of that call has not moved. */
  #resumeLeaveHook(client: Client, seconds: number, code: number): void {
    const room = this.#room;
    room.allowReconnection(client, seconds).then(ignore, ignore);
    (this.#absent.get(client.sessionId) as Absence).awaitedCode = code;
    room.clients.push(client);
    void this.#onLeave(client, code);
  }

  /** Colyseus has no client without a connection. The game receives this one in its hooks, and may use it once the player is back. */
  #absentClient({ sessionId, tokens: [token = ""], auth, userData, view }: Session): Client {
    const connected = (): Client | undefined => this.#room.clients.find((other) => other.sessionId === sessionId && other !== client);
    const client: Client = {
      ...{ enqueueRaw: ignore, error: ignore },
      raw: ignore,
      send: (...args) => connected()?.send(...args),
      sendBytes: (...args) => connected()?.sendBytes(...args),
      leave: (...args) => connected()?.leave(...args),
      ...{ sessionId, reconnectionToken: token, state: CLIENT.LEAVING, auth, userData, view },
    };
    return client;
  }

  saveMatchmaking(): Matchmaking {
    const room = this.#room;
    const sessions = new Map<string, Session>();
    const currentLayout = this.#layout;
    for (const { client, until, awaitedCode } of [...this.#absent.values(), ...room.clients.map((client) => ({ client, until: undefined, awaitedCode: undefined }))]) {
      const { sessionId, reconnectionToken, auth, userData, view } = client;
      const previous = this.#previousTokens.get(sessionId);
      const tokens = previous ? [reconnectionToken, previous] : [reconnectionToken];
      sessions.set(sessionId, { sessionId, tokens, until, awaitedCode, layout: this.#outdatedLayouts.get(sessionId) ?? currentLayout, auth, userData, view });
    }
    const reserved = Object.entries(room._reservedSeats).filter(([sessionId, [, , , isReconnection]]) => !isReconnection && !sessions.has(sessionId));
    const listing = Object.entries(this.listing).filter(([name]) => !["roomId", "processId", "publicAddress", "clients", "locked", "maxClients"].includes(name));
    return {
      listing: { metadata: undefined, ...Object.fromEntries(listing) },
      isLockedExplicitly: room._lockedExplicitly,
      maxClients: room.maxClients,
      autoDispose: room.autoDispose,
      settings: Object.fromEntries(SETTINGS.filter((name) => room[name] !== this.#initialSettings[name]).map((name) => [name, room[name]])),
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
    this.#countUsers(sessions.length);
    for (const session of sessions) {
      const { sessionId, tokens: [, previous], until, awaitedCode, layout = this.#layout } = session;
      if (previous && until !== 0) this.#previousTokens.set(sessionId, previous);
      if (layout !== this.#layout) this.#outdatedLayouts.set(sessionId, layout);
      const seconds = until === 0 ? 0 : Math.max(this.#reconnectionSeconds, ((until ?? 0) - Date.now()) / 1000);
      if (awaitedCode === undefined) this.#hold(this.#absentClient(session), seconds);
      else this.#resumeLeaveHook(this.#absentClient(session), seconds, awaitedCode);
    }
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
      for (const client of [...clients]) if (!this.#joining.has(client)) client.leave(CLOSE.MAY_TRY_RECONNECT);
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
    // Clearing the clock would reject what `clock.duration` has returned, and so run the game's code.
    room.clock.delayed = [];
    if (isLobby(room)) room.unsubscribeLobby?.();
    for (const client of new Set([...room.clients, ...this.#joining])) {
      room.clients.delete(client);
      if (!this.#closed.has(client)) client.leave(CLOSE.MAY_TRY_RECONNECT);
    }
    this.#countUsers(-this.#userCount);
    room._events.emit("dispose");
  }
}

const isConnectionLoss = (code: number | undefined): boolean => code === CLOSE.ABNORMAL_CLOSURE || code === CLOSE.MAY_TRY_RECONNECT;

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
