// The players of a durable room, across their connections and the room's moves.
//
// Invariant: from `onJoin` or `onReconnect` until `onDrop` or `onLeave`, a player is in `room.clients` once, and keeps
// its position. A client that is there without a connection is a *placeholder*.
import { warn } from "../../warnings.js";
import { Outbox, type SavedOutbox } from "../outbox.js";
import { RestoredClient, SOCKET, abandonConnection, closeConnection, findClient, holdInPlace, isHeldForAnother, releaseSeat, withWebSocketGlobal } from "./clients.js";
import { CLIENT, CLOSE, type Client, FRAME, type MatchMaker, type Reconnection, type Room, ignore, wrap } from "./core.js";
import type { View } from "./schema.js";

/** How many messages are kept for a client whose reconnection is still in progress. */
const MAX_EARLY_MESSAGES = 1_000;

/** The close codes of a page or a game that has been closed. */
const CLOSED_BY_PLAYER: unknown[] = [CLOSE.NORMAL_CLOSURE, CLOSE.GOING_AWAY, CLOSE.NO_STATUS_RECEIVED];

/** The close reason for a client that cannot decode the state. It may have 123 bytes. */
const OUTDATED_SCHEMA = "the schema of the room's state has changed; rejoin with client.reconnect(token)";

/** A player who has joined, whether connected or not. */
export interface Session {
  sessionId: string;
  /** The reconnection token, and the one before it while the client may not have received the new one. */
  tokens: string[];
  /** Until when a player who is not in `room.clients` may reconnect, in milliseconds since 1970. It is 0 for one who is leaving. */
  until?: number | undefined;
  /** The close code with which `onDrop` or `onLeave` was called, if that is waiting for the reconnection. */
  awaitedCode?: number | undefined;
  /** The layout of the state that the client has. Release 0.1.3 did not save it. */
  layout?: string | undefined;
  auth: unknown;
  userData: unknown;
  view: View | undefined;
}

export interface SavedSessions {
  /** Those in `room.clients` are in that order. */
  sessions: Session[];
  /** Seats that were reserved for players who have not joined yet. */
  reservations: [sessionId: string, options: unknown, auth: unknown][];
  outbox?: SavedOutbox;
}

export interface SessionListener {
  /** Whether the room may run game code and send to its clients. */
  mayRun(): boolean;
  /** A client has a new reconnection token. It receives the token when the promise resolves. */
  tokenIssued(): Promise<void>;
}

interface SessionOptions {
  reconnectionSeconds: number;
  /** Whether the game decides in its own hooks what a lost connection means. */
  handlesDrops: boolean;
  /** Returns a digest of the schemas that a client receives when it joins. */
  layout: () => string;
}

/** A player who is no longer in `room.clients`, but whose `onLeave` has not finished. */
interface Absence extends Pick<Session, "awaitedCode"> {
  client: Client;
  until: number;
  reconnection?: Reconnection;
}

export class Sessions {
  /** Whether a player can return without the SDK's reconnection token, and so also after closing the game. */
  hasSeatTokens = false;
  readonly #room: Room;
  readonly #matchMaker: MatchMaker;
  readonly #options: SessionOptions;
  readonly #listener: SessionListener;
  readonly #outbox: Outbox;
  readonly #onLeave: Room["_onLeave"];
  readonly #placeholders = new Set<Client>();
  readonly #absent = new Map<string, Absence>();
  /** The clients whose `onDrop` or `onLeave` is running. */
  readonly #inLeaveHook = new Map<Client, { code: number | undefined; hasAllowedReconnection: boolean }>();
  /** By session, the layouts of absent clients that cannot decode this version's state. */
  readonly #outdatedLayouts = new Map<string, string>();
  /** By session, the token with which a client last reconnected, until it confirms its new one. */
  readonly #previousTokens = new Map<string, string>();
  /** Clients that have not been sent their token yet. */
  readonly #joining = new Set<Client>();
  readonly #reconnected = new WeakSet<Client>();
  /** Clients that the game has told to leave, with the close code. */
  readonly #dismissed = new WeakMap<Client, number>();
  /** The removals that wait until the room runs. Before that, Colyseus would miscount them, and could not end the room. */
  #postponed: (() => void)[] | undefined = [];
  /** How many of the process's concurrent users are in this room. */
  #userCount = 0;
  /** Set once the room has begun to move. */
  #onClientClosed: (() => void) | undefined;
  #joinedAt = -Infinity;
  #isUnloaded = false;

  constructor(room: Room, matchMaker: MatchMaker, options: SessionOptions, listener: SessionListener) {
    this.#room = room;
    this.#matchMaker = matchMaker;
    this.#options = options;
    this.#listener = listener;
    this.#outbox = new Outbox(room);
    this.#onLeave = room._onLeave.bind(room);
    this.#interceptSeats();
    this.#interceptLeaveHooks();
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

  #interceptSeats(): void {
    const room = this.#room;
    room._events.on("join", () => {
      this.#userCount++;
      this.#joinedAt = performance.now();
    });
    room._events.on("leave", (client: Client) => {
      this.#userCount--;
      this.#outbox.discard(client.sessionId);
      this.#previousTokens.delete(client.sessionId);
      this.#outdatedLayouts.delete(client.sessionId);
      if (this.#absent.get(client.sessionId)?.client === client) this.#absent.delete(client.sessionId);
    });
    wrap(room, "_reserveSeat", (reserve, ...args) => (this.#listener.mayRun() ? reserve(...args) : Promise.resolve(false)));
    wrap(room, "hasReservedSeat", (hasSeat, sessionId, token) => {
      const current = this.#currentToken(sessionId, token);
      return !isHeldForAnother(room, sessionId, current) && hasSeat(sessionId, current);
    });
    wrap(room, "checkReconnectionToken", (check, token) => {
      const [sessionId = ""] = [...this.#previousTokens].find(([, previous]) => previous === token) ?? [];
      const current = this.#currentToken(sessionId, token) ?? token;
      const connected = room.clients.find((client) => client.reconnectionToken === current && !this.#placeholders.has(client));
      if (connected) {
        // Colyseus would close it with a code that costs the seat.
        abandonConnection(connected);
        void room._onLeave(connected, CLOSE.ABNORMAL_CLOSURE);
        return connected.sessionId;
      }
      const found = check(current);
      // Only `client.reconnect` gets here for an absent player, and it starts with an empty state.
      if (found) this.#outdatedLayouts.delete(found);
      return found;
    });
    wrap(room, "_onJoin", (onJoin, client, context, options = {}) => this.#join(client, options, (token) => onJoin(client, context, { ...options, ...(token && { reconnectionToken: token }) })));
    room._onLeave = (client, code) => this.#leave(client, code);
    wrap(room, "allowReconnection", (allow, client, seconds) => {
      const reconnection = allow(client, seconds);
      // A plain promise is a refusal.
      if (reconnection.reject && !this.#placeholders.has(client)) this.#trackReconnection(client, reconnection, seconds);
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
        if (name === "onDrop" && !hook.hasAllowedReconnection && this.#isConnectionLoss(client, code) && !this.#isUnloaded) room.allowReconnection(client, this.#options.reconnectionSeconds).then(ignore, ignore);
      });
    }
  }

  // ---- Joining

  /** Replaces a session's previous token with the one under which its seat is held. */
  #currentToken(sessionId: string, token: string | undefined): string | undefined {
    return token && this.#previousTokens.get(sessionId) === token ? this.#tokenOf(sessionId) : token;
  }

  #tokenOf(sessionId: string): string | undefined {
    return (this.#absent.get(sessionId)?.client ?? findClient(this.#room, sessionId))?.reconnectionToken;
  }

  async #join(client: Client, { reconnectionToken: token, skipHandshake }: NonNullable<Parameters<Room["_onJoin"]>[2]>, onJoin: (token: string | undefined) => Promise<void>): Promise<void> {
    if (!this.#listener.mayRun() || (token && this.#onClientClosed)) {
      closeConnection(client, CLOSE.MAY_TRY_RECONNECT);
      return;
    }
    const current = this.#currentToken(client.sessionId, token);
    const isReconnection = token !== undefined && current !== undefined && current === this.#tokenOf(client.sessionId);
    if (isReconnection) {
      // The SDK cannot replace the schema of a state that it already has. The seat stays held.
      if (skipHandshake && this.#outdatedLayouts.has(client.sessionId)) {
        closeConnection(client, CLOSE.FAILED_TO_RECONNECT, OUTDATED_SCHEMA);
        return;
      }
      this.#outdatedLayouts.delete(client.sessionId);
      this.#previousTokens.set(client.sessionId, token);
      this.#reconnected.add(client);
    }
    const { ref } = client;
    let tokenSent: Promise<void> | undefined;
    wrap(client, "raw", (raw, data, ...rest) => {
      if (data[0] === FRAME.JOIN_ROOM) {
        // A client whose token is in no snapshot could not reconnect after a crash.
        const frame = Uint8Array.from(data);
        // Colyseus gives a client that has been replaced the connection of its successor.
        tokenSent = this.#listener.tokenIssued().then(() => (this.#listener.mayRun() && client.ref === ref ? raw(frame, ...rest) : undefined));
      } else {
        raw(data, ...rest);
      }
    });
    this.#interceptOutput(client);
    this.#joining.add(client);
    try {
      const isStillConnected = isReconnection && !this.#absent.has(client.sessionId) && !this.#room._reservedSeats[client.sessionId];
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
    if (this.#onClientClosed || this.#isUnloaded) this.#askToReconnect(client);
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
    ref.on("message", keep);
    try {
      await reconnect();
    } finally {
      ref.off("message", keep);
    }
    if (dropped > 0) warn(`the room ${this.#room.roomId} dropped ${String(dropped)} of the messages that a client sent while it was reconnecting, because it keeps only ${String(MAX_EARLY_MESSAGES)}; send less until the client's onReconnect`);
    for (const message of messages) ref.emit("message", message);
  }

  hasReconnected(client: Client): boolean {
    return this.#reconnected.has(client);
  }

  /** A client has confirmed its connection. Colyseus is about to send it the full state, and then its enqueued messages. */
  confirm(client: Client): void {
    this.#previousTokens.delete(client.sessionId);
    if (!this.#onClientClosed) client._enqueuedMessages?.unshift(...this.#outbox.take(client.sessionId));
  }

  // ---- Sending

  /** Makes a client stand for its player, because the game may keep it for longer than its connection lasts. */
  #interceptOutput(client: Client): void {
    const { sessionId } = client;
    const successor = (): Client | undefined => (client.state === CLIENT.RECONNECTED ? findClient(this.#room, sessionId) : undefined);
    for (const name of ["enqueueRaw", "raw"] as const) {
      wrap(client, name, (send, data, ...rest) => {
        if (name === "raw" && !this.#listener.mayRun()) return;
        if ((isMessage(data) && this.#outbox.add(sessionId, data)) || this.#placeholders.has(client)) return;
        const next = isMessage(data) ? successor() : undefined;
        if (next) next.enqueueRaw(data, ...rest);
        else send(data, ...rest);
      });
    }
    wrap(client, "leave", (leave, code, reason) => {
      const isDismissal = code !== CLOSE.MAY_TRY_RECONNECT;
      const next = successor();
      if (isDismissal) this.#dismissed.set(client, code ?? CLOSE.CONSENTED);
      if (next) next.leave(code, reason);
      else if (!this.#placeholders.has(client)) leave(code, reason);
      // Not at once, because the game may be iterating over the clients.
      else if (isDismissal) process.nextTick(() => void this.#removePlaceholder(client, code ?? CLOSE.CONSENTED));
    });
  }

  #queueMessages(client: Client): void {
    this.#outbox.open(client.sessionId, client._enqueuedMessages?.splice(0).filter(isMessage));
  }

  // ---- Leaving

  async #leave(client: Client, code: number | undefined): Promise<unknown> {
    const room = this.#room;
    // A reconnection that another has replaced ends later.
    if (client.state === CLIENT.RECONNECTED || (code === CLOSE.FAILED_TO_RECONNECT && this.#joining.has(client) && this.#placeholders.has(client))) return;
    // Colyseus takes a connection that is lost during a reconnection for a refusal by `onReconnect`.
    if (code === CLOSE.FAILED_TO_RECONNECT && this.#joining.has(client) && client.readyState !== SOCKET.OPEN && !this.#dismissed.has(client)) {
      // Colyseus frees the old seat a few microtasks from now, and must not free the new one.
      await new Promise((resolve) => process.nextTick(resolve));
      client.state = CLIENT.LEAVING;
      code = CLOSE.ABNORMAL_CLOSURE;
    }
    if (!this.#listener.mayRun()) return;
    // `disconnect` and `kickClient` do this.
    if (this.#placeholders.has(client)) return this.#removePlaceholder(client, code);
    if (!room.clients.includes(client)) return this.#onLeave(client, code);
    if (!this.#isConnectionLoss(client, code)) return this.#remove(client, code);
    if (this.#dismissed.has(client)) return this.#remove(client, this.#dismissed.get(client));
    if (this.#onClientClosed) {
      this.#holdPlaceholder(client, "manual");
      this.#onClientClosed();
      return;
    }
    // A client that has not confirmed its first connection may have no token.
    if (client._enqueuedMessages && !this.#reconnected.has(client) && !this.hasSeatTokens) return this.#remove(client, code);
    if (this.#options.handlesDrops) {
      // Colyseus holds no seat for a client that has not confirmed its connection.
      delete client._enqueuedMessages;
      return this.#remove(client, code);
    }
    // A connection also ends when the process that forwards it leaves, so every room must allow reconnection.
    this.#holdPlaceholder(client, this.#options.reconnectionSeconds);
  }

  #isConnectionLoss(client: Client, code: number | undefined): boolean {
    return code === CLOSE.ABNORMAL_CLOSURE || code === CLOSE.MAY_TRY_RECONNECT || (this.hasSeatTokens && CLOSED_BY_PLAYER.includes(code) && !this.#dismissed.has(client));
  }

  /** Takes a client out of `room.clients`, and calls `onDrop` or `onLeave`. */
  async #remove(client: Client, code: number | undefined): Promise<void> {
    const entry = { client, until: 0 };
    this.#absent.set(client.sessionId, entry);
    await this.#onLeave(client, code);
    if (this.#absent.get(client.sessionId) === entry) this.#absent.delete(client.sessionId);
    this.#onClientClosed?.();
  }

  #holdPlaceholder(client: Client, seconds: number | "manual"): void {
    this.#placeholders.add(client);
    this.#queueMessages(client);
    this.#room._inputController?.freeze(client);
    holdInPlace(this.#room, client, seconds, { replaced: () => void this.#placeholders.delete(client), expired: () => client.leave(CLOSE.FAILED_TO_RECONNECT) });
  }

  async #removePlaceholder(client: Client, code: number | undefined): Promise<void> {
    if (this.#postponed) {
      this.#postponed.push(() => client.leave(code));
      return;
    }
    if (!this.#listener.mayRun() || !this.#placeholders.delete(client)) return;
    releaseSeat(this.#room, client);
    // Colyseus skips `onDrop` for a reconnecting client.
    client.state = CLIENT.RECONNECTING;
    await this.#remove(client, code);
  }

  /** Holds the seat of a player who is not in `room.clients`, and runs the room's `onLeave` unless the player reconnects in time. */
  #holdAbsent(client: Client, seconds: number): void {
    const room = this.#room;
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

  // ---- Moving

  save(isFinal: boolean): SavedSessions {
    const room = this.#room;
    const sessions = new Map<string, Session>();
    const currentLayout = this.#options.layout();
    const present = [...room.clients].map((client) => ({ client, until: this.#dismissed.has(client) ? 0 : undefined, awaitedCode: undefined }));
    for (const { client, until, awaitedCode } of [...present, ...this.#absent.values()]) {
      const { sessionId, reconnectionToken, auth, userData, view } = client;
      if (sessions.has(sessionId)) continue;
      const previous = this.#previousTokens.get(sessionId);
      const tokens = previous ? [reconnectionToken, previous] : [reconnectionToken];
      sessions.set(sessionId, { sessionId, tokens, until, awaitedCode, layout: this.#outdatedLayouts.get(sessionId) ?? currentLayout, auth, userData, view });
    }
    const reserved = Object.entries(room._reservedSeats).filter(([sessionId, [, , , isReconnection]]) => !isReconnection && !sessions.has(sessionId));
    return {
      sessions: [...sessions.values()],
      reservations: reserved.map(([sessionId, [options, auth]]) => [sessionId, options, auth]),
      ...(isFinal && { outbox: this.#outbox.takeAll() }),
    };
  }

  /** Fills `room.clients` with placeholders. `restoreSeats` must follow. */
  restoreClients({ sessions, outbox = [] }: SavedSessions): void {
    const room = this.#room;
    for (const [sessionId, messages] of outbox) this.#outbox.open(sessionId, messages);
    // Up to release 0.1.4, a player had a deadline after any lost connection, even if no hook had been called.
    for (const session of sessions.filter(({ until, awaitedCode }) => until === undefined || (until > 0 && awaitedCode === undefined && !this.#options.handlesDrops))) {
      const client = Object.assign(this.#restoreClient(session), { state: CLIENT.RECONNECTING });
      room.clients.push(client);
      room._inputController?.allocate(client);
      room._inputController?.register(client.sessionId, client);
      this.#placeholders.add(client);
      this.#outbox.open(client.sessionId);
    }
  }

  /** Holds the seats of all players. */
  restoreSeats(sessions: Session[]): void {
    const room = this.#room;
    const currentLayout = this.#options.layout();
    const placeholders = new Map([...this.#placeholders].map((client) => [client.sessionId, client]));
    this.#countUsers(sessions.length);
    if (placeholders.size > 0) {
      // A new room does not end while it waits for its first join, which this one has had.
      clearTimeout(room._autoDisposeTimeout);
      room._autoDisposeTimeout = undefined;
    }
    for (const session of sessions) {
      const { sessionId, tokens: [, previous], until, awaitedCode, layout = currentLayout } = session;
      if (previous && until !== 0) this.#previousTokens.set(sessionId, previous);
      if (layout !== currentLayout) this.#outdatedLayouts.set(sessionId, layout);
      const seconds = until === 0 ? 0 : Math.max(this.#options.reconnectionSeconds, ((until ?? 0) - Date.now()) / 1000);
      const placeholder = placeholders.get(sessionId);
      if (placeholder) this.#holdPlaceholder(placeholder, seconds);
      else if (awaitedCode === undefined) this.#holdAbsent(this.#restoreClient(session), seconds);
      else this.#resumeLeaveHook(this.#restoreClient(session), seconds, awaitedCode);
    }
  }

  #restoreClient({ sessionId, tokens: [token = ""], auth, userData, view }: Session): Client {
    const client = Object.assign(new RestoredClient(sessionId, token), { auth, userData, view });
    this.#interceptOutput(client);
    return client;
  }

  /** The room has been registered, and runs. */
  start(): void {
    for (const remove of this.#postponed ?? []) process.nextTick(remove);
    this.#postponed = undefined;
  }

  /** Asks all clients to reconnect. Resolves when they have closed, and so all their messages have been handled. */
  closeClients(): Promise<void> {
    return new Promise((resolve) => {
      const { clients } = this.#room;
      this.#onClientClosed = () => (clients.every((client) => this.#placeholders.has(client)) ? resolve() : undefined);
      for (const client of [...clients]) if (!this.#joining.has(client)) this.#askToReconnect(client);
      this.#onClientClosed();
    });
  }

  #askToReconnect(client: Client): void {
    this.#queueMessages(client);
    if (!this.#placeholders.has(client)) closeConnection(client, CLOSE.MAY_TRY_RECONNECT);
  }

  /** Removes all players from this process, without calling a hook. */
  unload(): void {
    const room = this.#room;
    this.#isUnloaded = true;
    for (const timer of Object.values(room._reservedSeatTimeouts)) clearTimeout(timer);
    room._reconnections = {};
    for (const client of new Set([...room.clients, ...this.#joining])) {
      room.clients.delete(client);
      this.#askToReconnect(client);
    }
    this.#countUsers(-this.#userCount);
  }

  #countUsers(change: number): void {
    this.#userCount += change;
    this.#matchMaker.stats.local.ccu += change;
  }
}

/** Whether a frame is from `send` or `broadcast`. Any other is valid only on one connection. */
const isMessage = (frame: Uint8Array): boolean => frame[0] === FRAME.ROOM_DATA || frame[0] === FRAME.ROOM_DATA_BYTES;
