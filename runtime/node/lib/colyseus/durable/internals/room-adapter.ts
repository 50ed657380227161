// Interception of a room's lifecycle and traffic, so that it can move.
import type { Listing } from "../../driver/listing.js";
import {
  CLIENT,
  type Client,
  FRAME,
  type MatchMaker,
  type Room,
  type Serializer,
  isLobby,
  isShuttingDown,
  wrap,
} from "./core.js";
import { type Ref, TrackedState, layoutOf, needsDenseIndexes } from "./schema.js";
import { type SavedSessions, type SessionListener, Sessions } from "./sessions.js";

/** The properties of a room that a game may change at any time. */
const SETTINGS = [
  "patchRate",
  "unreliablePatchRate",
  "maxMessagesPerSecond",
  "seatReservationTimeout",
  "autoBatchMessages",
] as const;

type Settings = Partial<Pick<Room, (typeof SETTINGS)[number]>>;

/** What Colyseus keeps about a room, apart from its state. */
export interface Matchmaking extends SavedSessions {
  listing: Partial<Listing>;
  isLockedExplicitly: boolean;
  maxClients: number;
  autoDispose: boolean;
  /** The settings that have changed since `onCreate`. A new version may change the others. */
  settings?: Settings;
}

export interface RoomListener extends SessionListener {
  /** Replaces `onCreate`, which it must call. */
  create(options: unknown, onCreate: (options: unknown) => unknown): Promise<void>;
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
  leaveOnDrop: boolean;
}

/** Intercepts a room's input and output, and reads and restores what Colyseus keeps about it. */
export class RoomAdapter {
  /** Whether Colyseus calls the driver's `insert`, and so discards a room whose id is taken. */
  readonly isDiscardedIfTaken: boolean;
  readonly sessions: Sessions;
  /** Resolves when Colyseus has disposed of the room, after `onDispose`. */
  readonly disposed: Promise<void>;
  readonly #room: Room;
  readonly #matchMaker: MatchMaker;
  readonly #listener: RoomListener;
  /** Whether a client merges a full state into its own, instead of replacing that. */
  readonly #mergesFullState: boolean;
  readonly #sendFullState: Room["sendFullState"];
  readonly #watchedSerializers = new WeakSet<Serializer>();
  #initialSettings: Settings = {};
  #isUnloaded = false;

  constructor(
    room: Room,
    matchMaker: MatchMaker,
    { version, reconnectionTimeout, leaveOnDrop }: AdapterOptions,
    listener: RoomListener,
  ) {
    this.#room = room;
    this.#matchMaker = matchMaker;
    this.#listener = listener;
    this.#mergesFullState = version.startsWith("0.17.");
    this.#sendFullState = room.sendFullState.bind(room);
    this.isDiscardedIfTaken = matchMaker.handleCreateRoom.length > 3;
    this.#interceptLifecycle();
    this.#interceptTraffic();
    this.disposed = new Promise((resolve) => room._events.once("disconnect", resolve));
    this.sessions = new Sessions(
      room,
      matchMaker,
      { reconnectionSeconds: reconnectionTimeout / 1000, leaveOnDrop, layout: () => this.#layout },
      listener,
    );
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

  /** A digest of the schemas that a client receives when it joins. */
  get #layout(): string {
    const {
      _serializer: { encoder },
      _inputController: input,
      state,
    } = this.#room;
    return (
      (encoder ? layoutOf((state as Ref).constructor, encoder.context.schemas) : "") +
      (input ? layoutOf(input.options.ctor) : "")
    );
  }

  /** Returns the room's state if it is a schema, and from then on reports its changes. */
  trackedState(): TrackedState | undefined {
    const { _serializer: serializer, state } = this.#room;
    const { encoder } = serializer;
    if (!encoder) return undefined;
    const tracked = new TrackedState(state as Ref, encoder);
    const report = (): void => {
      if (
        encoder.hasChanges ||
        encoder.hasUnreliableChanges ||
        this.#room.clients.some(({ view }) => view?.changes.size)
      )
        this.#listener.changed();
    };
    if (!this.#watchedSerializers.has(serializer)) {
      this.#watchedSerializers.add(serializer);
      this.#listener.changed();
      for (const name of ["applyPatches", "applyUnreliablePatches"] as const) {
        if (!serializer[name]) continue;
        wrap(serializer, name, (apply, ...args) => {
          report();
          for (const { view } of this.#room.clients) if (view) tracked.noteHiddenFields(view);
          const hasSent = apply(...args);
          if (name === "applyPatches") this.#discardMissedViewChanges();
          if (hasSent) this.#closeIndexGaps(false);
          return hasSent;
        });
      }
    }
    report();
    return tracked;
  }

  /** A returning client gets the full state, to which the changes of its view during its absence no longer apply. */
  #discardMissedViewChanges(): void {
    for (const client of this.#room.clients) {
      if (client.view?.changes.size && (client.state === CLIENT.RECONNECTING || this.sessions.hasReconnected(client)))
        client.view.changes.clear();
    }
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
    wrap(room, "lock", (lock, ...args) =>
      isShuttingDown(this.#matchMaker) && !hasShutdownBegun && args.length === 0 ? Promise.resolve() : lock(...args),
    );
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
    room.sendFullState = (client) =>
      this.sessions.hasReconnected(client) ? this.#resynchronize(client) : this.#sendFullState(client);
  }

  /** Called when a client confirms its connection, which Colyseus answers with the full state. */
  #prepareFullState(client: Client): void {
    // Otherwise the client would apply the pending changes on top of a full state that already has them.
    this.#room.broadcastPatch();
    if (this.#listener.mayRun()) this.#closeIndexGaps(true);
    this.sessions.confirm(client);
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

  /** A final snapshot takes the queued messages with it. */
  saveMatchmaking(isFinal: boolean): Matchmaking {
    const room = this.#room;
    const listing = Object.entries(this.listing).filter(
      ([name]) => !["roomId", "processId", "publicAddress", "clients", "locked", "maxClients"].includes(name),
    );
    return {
      listing: { metadata: undefined, ...Object.fromEntries(listing) },
      isLockedExplicitly: room._lockedExplicitly,
      maxClients: room.maxClients,
      autoDispose: room.autoDispose,
      settings: Object.fromEntries(
        SETTINGS.filter((name) => room[name] !== this.#initialSettings[name]).map((name) => [name, room[name]]),
      ),
      ...this.sessions.save(isFinal),
    };
  }

  /** Restores the listing and the seats of a room that is being created. */
  async restoreMatchmaking({
    listing,
    isLockedExplicitly,
    maxClients,
    autoDispose,
    sessions,
    reservations,
  }: Matchmaking): Promise<void> {
    const room = this.#room;
    Object.assign(this.listing, { metadata: undefined }, listing, { clients: sessions.length });
    room.autoDispose = autoDispose;
    await room.setMatchmaking({ locked: false, maxClients: Infinity });
    this.sessions.restoreSeats(sessions);
    for (const reservation of reservations) await room._reserveSeat(...reservation);
    // Setting the maximum locks a room that is full.
    await room.setMatchmaking({ maxClients, ...(isLockedExplicitly && { locked: true }) });
    this.listing.locked = room.locked;
  }

  /** Lets Colyseus shut down without waiting any longer for the hooks of a room that has ended. */
  abandonDisposal(): void {
    for (const event of ["dispose", "disconnect"]) this.#room._events.emit(event);
  }

  /** Removes the room from this process. It stays listed, and none of its hooks is called. */
  unload(): void {
    const room = this.#room;
    this.#isUnloaded = true;
    // Without an id, Colyseus neither removes the listing nor notifies lobbies.
    (this.listing as { roomId: string | undefined }).roomId = undefined;
    // Clearing the clock would reject what `clock.duration` has returned, and so run the game's code.
    room.clock.delayed = [];
    if (isLobby(room)) room.unsubscribeLobby?.();
    this.sessions.unload();
    room._events.emit("dispose");
  }
}
