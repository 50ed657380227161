// The players of a durable room, across their connections and the room's moves. `seat-table.ts` has the states of
// their seats.
//
// Invariant: from `onJoin` or `onReconnect` until `onDrop` or `onLeave`, a player is in `room.clients` once, and keeps
// its position. A client that is there without a connection is a *placeholder*.
//
// Invariant: a final snapshot never makes another process call an `onLeave` that has begun here, unless that call is
// waiting for a reconnection. Any other snapshot does, because a crash also undoes what the call has done to the state.
import { warn, warnRarely } from "../../warnings.js";
import { Outbox, type SavedOutbox } from "../outbox.js";
import {
  RestoredClient,
  SOCKET,
  abandonConnection,
  closeConnection,
  createReconnection,
  findClient,
  holdInPlace,
  holdSeat,
  isHeldForAnother,
  releaseSeat,
  setSeatTimeout,
} from "./clients.js";
import {
  CLIENT,
  CLOSE,
  type Client,
  FRAME,
  type MatchMaker,
  type Reconnection,
  type Room,
  ignore,
  wrap,
} from "./core.js";
import { type Held, type LeaveHook, type Placeholder, SeatTable, type Session, saveAbsence } from "./seat-table.js";
import { nextTick, performance } from "../../../timers.js";

/** How many messages are kept for a client whose reconnection is still in progress. */
const MAX_EARLY_MESSAGES = 1_000;

/** The close codes of a broken connection, and those with which a proxy reports that it has failed or is restarting. */
const CONNECTION_LOSSES: unknown[] = [CLOSE.ABNORMAL_CLOSURE, CLOSE.MAY_TRY_RECONNECT, 1011, 1012, 1013, 1014];

/** The close reason for a client that cannot decode the state. It may have 123 bytes. */
const OUTDATED_SCHEMA = "the schema of the room's state has changed; rejoin with client.reconnect(token)";

/** The room classes whose `onLeave` has called `allowReconnection` in this process. */
const reconnectingInOnLeave = new WeakSet<object>();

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
  /** `onLeave` has finished. Until the next snapshot, a crash would repeat it. */
  playerLeft(): void;
}

interface SessionOptions {
  reconnectionSeconds: number;
  /** Whether a lost connection calls `onLeave` at once in a room without `onDrop`. */
  leaveOnDrop: boolean;
  /** Returns a digest of the schemas that a client receives when it joins. */
  layout: () => string;
}

interface HookCall {
  name: LeaveHook;
  code: number | undefined;
}

/** What has happened to one client. A player has a new one for each connection, and the game may keep the old ones. */
interface ClientHistory {
  isReconnection?: boolean;
  /** When it became a placeholder, in milliseconds since 1970. */
  heldSince?: number;
  /** The close code with which the game has told it to leave. */
  dismissal?: number;
  lastHook?: HookCall;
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
  readonly #seats = new SeatTable();
  readonly #histories = new WeakMap<Client, ClientHistory>();
  /** The clients whose join or reconnection is running, and which have not been sent their token yet. */
  readonly #joining = new Set<Client>();
  /** The clients whose `onDrop` or `onLeave` is running. It may outlast the player's reconnection. */
  readonly #inLeaveHook = new Set<Client>();
  /** The removals that wait until the room runs. Before that, Colyseus would miscount them, and could not end the room. */
  #postponed: (() => void)[] | undefined = [];
  /** How many of the process's concurrent users are in this room. */
  #userCount = 0;
  #isMoving = false;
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
    this.#interceptHooks();
  }

  get hasPlayers(): boolean {
    return this.#room.clients.length + Object.keys(this.#room._reservedSeats).length > 0;
  }

  /** The milliseconds since a player last joined. It is 0 while one is about to. */
  get timeSinceJoin(): number {
    const isExpectingPlayer =
      this.#joining.size > 0 ||
      Object.values(this.#room._reservedSeats).some(([, , , isReconnection]) => !isReconnection);
    return isExpectingPlayer ? 0 : performance.now() - this.#joinedAt;
  }

  /** How many absent clients cannot decode this version's state. */
  get outdatedClients(): number {
    return [...this.#seats.values()].filter(({ outdatedLayout }) => outdatedLayout !== undefined).length;
  }

  /** The names of the hooks that are running, except those that wait for a player's reconnection, which may take minutes. */
  get runningHooks(): string[] {
    const leaving = [...this.#inLeaveHook]
      .filter((client) => this.#seats.stateOf(client, "held")?.awaitedCode === undefined)
      .map((client) => (this.#historyOf(client).lastHook as HookCall).name);
    const joining = [...this.#joining].map((client) =>
      this.#seats.get(client.sessionId)?.unjoined ? "onJoin" : "onReconnect",
    );
    return [...new Set([...leaving, ...joining])];
  }

  /** Whether the game decides in its own hooks what a lost connection means. */
  get #handlesDrops(): boolean {
    return (
      this.#room.onDrop !== undefined || this.#options.leaveOnDrop || reconnectingInOnLeave.has(this.#room.constructor)
    );
  }

  #historyOf(client: Client): ClientHistory {
    const history = this.#histories.get(client) ?? {};
    this.#histories.set(client, history);
    return history;
  }

  #isPlaceholder(client: Client): boolean {
    return this.#seats.stateOf(client, "placeholder") !== undefined;
  }

  #interceptSeats(): void {
    const room = this.#room;
    room._events.on("join", (client: Client) => {
      const seat = this.#seats.get(client.sessionId);
      if (seat) seat.unjoined = undefined;
      if (seat?.state.name === "joining") seat.state = { name: "connected" };
      this.#userCount++;
      this.#joinedAt = performance.now();
    });
    room._events.on("leave", (client: Client) => {
      this.#userCount--;
      this.#outbox.discard(client.sessionId);
      this.#seats.release(client);
    });
    wrap(room, "_reserveSeat", (reserve, ...args) =>
      this.#listener.mayRun() ? reserve(...args) : Promise.resolve(false),
    );
    wrap(room, "hasReservedSeat", (hasSeat, sessionId, token) => {
      const current = this.#currentToken(sessionId, token);
      return !isHeldForAnother(room, sessionId, current) && hasSeat(sessionId, current);
    });
    wrap(room, "checkReconnectionToken", (check, token) => {
      const [sessionId = ""] = [...this.#seats].find(([, { previousToken }]) => previousToken === token) ?? [];
      const current = this.#currentToken(sessionId, token) ?? token;
      const connected = room.clients.find(
        (client) => client.reconnectionToken === current && !this.#isPlaceholder(client),
      );
      if (connected) {
        // Colyseus would close it with a code that costs the seat.
        abandonConnection(connected);
        void room._onLeave(connected, CLOSE.ABNORMAL_CLOSURE);
        return connected.sessionId;
      }
      const found = check(current);
      // Only `client.reconnect` gets here for an absent player, and it starts with an empty state.
      const seat = found ? this.#seats.get(found) : undefined;
      if (seat) seat.outdatedLayout = undefined;
      return found;
    });
    wrap(room, "_onJoin", (onJoin, client, context, options = {}) =>
      this.#join(client, options, (token) =>
        onJoin(client, context, { ...options, ...(token && { reconnectionToken: token }) }),
      ),
    );
    room._onLeave = (client, code) => this.#leave(client, code);
    room.allowReconnection = (client, seconds) => this.#allowReconnection(client, seconds);
  }

  #interceptHooks(): void {
    const room = this.#room;
    for (const name of ["onDrop", "onLeave"] as const) {
      if (room[name])
        wrap(room, name, (call, client, code?: number) =>
          this.#runLeaveHook(client, { name, code }, () => call(client, code)),
        );
    }
    wrap(room, "onReconnect", async (onReconnect, client) => {
      const seat = this.#seats.get(client.sessionId);
      if (!seat?.unjoined) return await onReconnect(client);
      client.auth = seat.unjoined.auth;
      await room.onJoin?.(client, {}, client.auth);
      seat.unjoined = undefined;
    });
  }

  async #runLeaveHook(client: Client, hook: HookCall, call: () => unknown): Promise<void> {
    const history = this.#historyOf(client);
    if (this.#isUnloaded || history.lastHook?.name === "onLeave") return;
    const keepsSeat = hook.name === "onDrop" && this.#isConnectionLoss(client, hook.code);
    const leaving = this.#seats.stateOf(client, "leaving");
    if (keepsSeat && leaving) this.#seats.replace(leaving, { ...leaving, name: "dropped", since: Date.now() });
    history.lastHook = hook;
    this.#inLeaveHook.add(client);
    try {
      await call();
    } finally {
      this.#inLeaveHook.delete(client);
      if (hook.name === "onLeave") this.#listener.playerLeft();
    }
    const { name } = this.#seats.absenceOf(client.sessionId) ?? {};
    const hasDecided = client.state === CLIENT.RECONNECTED || name === "held" || name === "expired";
    if (keepsSeat && !hasDecided && this.#listener.mayRun())
      this.#hold(client, this.#options.reconnectionSeconds, true).then(ignore, ignore);
  }

  // ---- Holding seats

  /** The game has called `allowReconnection`: in a hook, in code that a hook has started, or anywhere else. */
  #allowReconnection(client: Client, seconds: number | "manual"): Reconnection {
    const { lastHook: hook, heldSince = Infinity } = this.#historyOf(client);
    // A refusal would make the game give up a player whose seat has moved with the room.
    if (this.#isUnloaded && hook?.name !== "onLeave") return createReconnection();
    // The game may pass any of the player's former clients.
    const state = this.#seats.get(client.sessionId)?.state;
    if (state?.name === "placeholder") return this.#allowForPlaceholder(state, seconds);
    if (hook?.name === "onLeave") this.#noteReconnectionInOnLeave();
    const heldFor = (Date.now() - heldSince) / 1000;
    const reconnection = this.#hold(
      client,
      typeof seconds === "number" && heldFor > 0 ? Math.max(0, seconds - heldFor) : seconds,
    );
    const held = this.#seats.absenceOf(client.sessionId);
    if (held?.name !== "held" || held.reconnection !== reconnection) return reconnection;
    if (held.isDefault) {
      Object.assign(held, { isDefault: false, until: deadlineAfter(seconds) });
      setSeatTimeout(this.#room, client, seconds);
    }
    // Colyseus subscribes to the original itself, so only this object shows whether the game waits for the outcome.
    const result = Object.create(reconnection) as Reconnection;
    for (const name of ["then", "catch"] as const) {
      wrap(result, name, (subscribe: (...args: unknown[]) => unknown, ...args: unknown[]) => {
        if (hook) held.awaitedCode = hook.code ?? CLOSE.ABNORMAL_CLOSURE;
        return subscribe(...args);
      });
    }
    return result;
  }

  /** Only a call of `onLeave` shows whether it allows a reconnection, and any other `onLeave` must not be called for a drop. */
  #noteReconnectionInOnLeave(): void {
    if (this.#handlesDrops) return;
    reconnectingInOnLeave.add(this.#room.constructor);
    warn(
      `onLeave of the room "${this.#room.roomName}" calls allowReconnection, so from now on this process calls it as soon as a connection is lost, and not after reconnectionTimeout; to have that from the start, pass \`leaveOnDrop: true\` to durable, or move the call to onDrop`,
    );
  }

  #allowForPlaceholder(placeholder: Placeholder, seconds: number | "manual"): Reconnection {
    if (placeholder.reconnection) return placeholder.reconnection;
    const { client } = placeholder;
    const reconnection = createReconnection();
    Object.assign(placeholder, {
      reconnection,
      heldUntil: typeof seconds === "number" ? deadlineAfter(seconds) : Infinity,
    });
    setSeatTimeout(this.#room, client, seconds);
    reconnection.catch(() => this.#isPlaceholder(client) && client.leave(CLOSE.FAILED_TO_RECONNECT));
    return reconnection;
  }

  /** Holds the seat of a player who is not a placeholder. */
  #hold(client: Client, seconds: number | "manual", isDefault = false): Reconnection {
    const { sessionId } = client;
    const reconnection = holdSeat(this.#room, client, seconds);
    const state = this.#seats.get(sessionId)?.state;
    // A plain promise is a refusal.
    if (!reconnection.reject) return reconnection;
    if (state && "reconnection" in state && state.reconnection === reconnection) return reconnection;
    const code = this.#historyOf(client).lastHook?.code;
    const held: Held = { name: "held", client, code, reconnection, isDefault, until: deadlineAfter(seconds) };
    this.#seats.enter(sessionId, held);
    reconnection.then(
      () => this.#seats.replace(held, { name: "connected" }),
      () => {
        this.#seats.replace(held, { name: "expired", client, code, reconnection, awaitedCode: held.awaitedCode });
        clearTimeout(this.#room._reservedSeatTimeouts[sessionId]);
      },
    );
    return reconnection;
  }

  // ---- Joining

  /** Replaces a session's previous token with the one under which its seat is held. */
  #currentToken(sessionId: string, token: string | undefined): string | undefined {
    return token && this.#seats.get(sessionId)?.previousToken === token ? this.#tokenOf(sessionId) : token;
  }

  #tokenOf(sessionId: string): string | undefined {
    return (this.#seats.absenceOf(sessionId)?.client ?? findClient(this.#room, sessionId))?.reconnectionToken;
  }

  async #join(
    client: Client,
    { reconnectionToken: token, skipHandshake }: NonNullable<Parameters<Room["_onJoin"]>[2]>,
    onJoin: (token: string | undefined) => Promise<void>,
  ): Promise<void> {
    if (!this.#listener.mayRun() || (token && this.#isMoving)) {
      closeConnection(client, CLOSE.MAY_TRY_RECONNECT);
      return;
    }
    const current = this.#currentToken(client.sessionId, token);
    const isReconnection = token !== undefined && current !== undefined && current === this.#tokenOf(client.sessionId);
    const seat = this.#seats.get(client.sessionId);
    if (isReconnection && seat) {
      // The SDK cannot replace the schema of a state that it already has. The seat stays held.
      if (skipHandshake && seat.outdatedLayout !== undefined) {
        closeConnection(client, CLOSE.FAILED_TO_RECONNECT, OUTDATED_SCHEMA);
        return;
      }
      seat.outdatedLayout = undefined;
      seat.previousToken = token;
      this.#historyOf(client).isReconnection = true;
    }
    const [, auth, isConsumed = true, isHeld] = this.#room._reservedSeats[client.sessionId] ?? [];
    const newSeat = isConsumed || isHeld ? undefined : this.#seats.enter(client.sessionId, { name: "joining" });
    if (newSeat) newSeat.unjoined = { auth };
    const { ref } = client;
    let tokenSent: Promise<void> | undefined;
    wrap(client, "raw", (raw, data, ...rest) => {
      if (data[0] === FRAME.JOIN_ROOM) {
        // A client whose token is in no snapshot could not reconnect after a crash.
        const frame = Uint8Array.from(data);
        // Colyseus gives a client that has been replaced the connection of its successor.
        tokenSent = this.#listener
          .tokenIssued()
          .then(() => (this.#listener.mayRun() && client.ref === ref ? raw(frame, ...rest) : undefined));
      } else {
        raw(data, ...rest);
      }
    });
    this.#interceptOutput(client);
    this.#joining.add(client);
    try {
      const isStillConnected =
        isReconnection && !this.#seats.absenceOf(client.sessionId) && !this.#room._reservedSeats[client.sessionId];
      const joined = token ? this.#keepEarlyMessages(client, () => onJoin(current)) : onJoin(current);
      // Colyseus would wait until the old connection has closed by itself.
      if (isStillConnected) this.#room.checkReconnectionToken(current);
      await joined;
      await tokenSent;
    } catch (error) {
      // Colyseus would report the lost connection as an error, and on the client's next one.
      if (!(isReconnection && error instanceof Error && error.message === "reconnection denied")) throw error;
    } finally {
      this.#joining.delete(client);
      if (newSeat) newSeat.unjoined = undefined;
      // `onAuth` has refused the player, or the connection ended before `onJoin`.
      if (newSeat?.state.name === "joining") this.#seats.release(client);
    }
    if (this.#isMoving || this.#isUnloaded) this.#askToReconnect(client);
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
    if (dropped > 0)
      warn(
        `the room ${this.#room.roomId} dropped ${String(dropped)} of the messages that a client sent while it was reconnecting, because it keeps only ${String(MAX_EARLY_MESSAGES)}; send less until the client's onReconnect`,
      );
    for (const message of messages) ref.emit("message", message);
  }

  hasReconnected(client: Client): boolean {
    return this.#historyOf(client).isReconnection === true;
  }

  /** A client has confirmed its connection. Colyseus is about to send it the full state, and then its enqueued messages. */
  confirm(client: Client): void {
    const seat = this.#seats.get(client.sessionId);
    if (seat) seat.previousToken = undefined;
    if (!this.#isMoving) client._enqueuedMessages?.unshift(...this.#outbox.take(client.sessionId));
  }

  // ---- Sending

  /** Makes a client stand for its player, because the game may keep it for longer than its connection lasts. */
  #interceptOutput(client: Client): void {
    const { sessionId } = client;
    const successor = (): Client | undefined =>
      client.state === CLIENT.RECONNECTED ? findClient(this.#room, sessionId) : undefined;
    for (const name of ["enqueueRaw", "raw"] as const) {
      wrap(client, name, (send, data, ...rest) => {
        if (name === "raw" && !this.#listener.mayRun()) return;
        if ((isMessage(data) && this.#outbox.add(sessionId, data)) || this.#isPlaceholder(client)) return;
        const next = isMessage(data) ? successor() : undefined;
        if (next) next.enqueueRaw(data, ...rest);
        else send(data, ...rest);
      });
    }
    wrap(client, "leave", (leave, code, reason) => {
      const isDismissal = code !== CLOSE.MAY_TRY_RECONNECT;
      const next = successor();
      if (isDismissal) this.#historyOf(client).dismissal = code ?? CLOSE.CONSENTED;
      if (next) next.leave(code, reason);
      else if (!this.#isPlaceholder(client)) leave(code, reason);
      // Not at once, because the game may be iterating over the clients.
      else if (isDismissal) nextTick(() => void this.#removePlaceholder(client, code ?? CLOSE.CONSENTED));
    });
  }

  #queueMessages(client: Client): void {
    this.#outbox.open(client.sessionId, client._enqueuedMessages?.splice(0).filter(isMessage));
  }

  // ---- Leaving

  async #leave(client: Client, code: number | undefined): Promise<unknown> {
    const room = this.#room;
    const history = this.#historyOf(client);
    // A reconnection that another has replaced ends later.
    if (
      client.state === CLIENT.RECONNECTED ||
      (code === CLOSE.FAILED_TO_RECONNECT && this.#joining.has(client) && this.#isPlaceholder(client))
    )
      return;
    // Colyseus takes a connection that is lost during a reconnection for a refusal by `onReconnect`.
    if (
      code === CLOSE.FAILED_TO_RECONNECT &&
      this.#joining.has(client) &&
      client.readyState !== SOCKET.OPEN &&
      history.dismissal === undefined
    ) {
      // Colyseus frees the old seat a few microtasks from now, and must not free the new one.
      await new Promise((resolve) => nextTick(resolve));
      client.state = CLIENT.LEAVING;
      code = CLOSE.ABNORMAL_CLOSURE;
    }
    if (!this.#listener.mayRun()) return;
    // `disconnect` and `kickClient` do this.
    if (this.#isPlaceholder(client)) return this.#removePlaceholder(client, code);
    if (!room.clients.includes(client)) return this.#onLeave(client, code);
    if (!this.#isConnectionLoss(client, code)) return this.#remove(client, code);
    if (history.dismissal !== undefined) return this.#remove(client, history.dismissal);
    if (this.#isMoving) {
      this.#holdPlaceholder(client, "manual");
      this.#onClientClosed?.();
      return;
    }
    // A client that has not confirmed its first connection may have no token.
    if (client._enqueuedMessages && !history.isReconnection && !this.hasSeatTokens) return this.#remove(client, code);
    if (this.#handlesDrops || this.#seats.stateOf(client, "held")) {
      // Colyseus holds no seat for a client that has not confirmed its connection.
      delete client._enqueuedMessages;
      return this.#remove(client, code);
    }
    // A connection also ends when the process that forwards it leaves, so every room must allow reconnection.
    this.#holdPlaceholder(client, this.#options.reconnectionSeconds);
  }

  #isConnectionLoss(client: Client, code: number | undefined): boolean {
    if (CONNECTION_LOSSES.includes(code)) return true;
    // A player with a seat token can return however the connection has ended. It is still open when the room removes one.
    const isRefusedByOnJoin =
      code === CLOSE.WITH_ERROR && this.#joining.has(client) && this.#seats.get(client.sessionId)?.unjoined;
    return (
      this.hasSeatTokens &&
      client.readyState !== SOCKET.OPEN &&
      code !== CLOSE.CONSENTED &&
      this.#historyOf(client).dismissal === undefined &&
      !isRefusedByOnJoin
    );
  }

  /** Takes a client out of `room.clients`, and calls `onDrop` or `onLeave`. */
  async #remove(client: Client, code: number | undefined): Promise<void> {
    if (!this.#seats.stateOf(client, "held")) this.#seats.enter(client.sessionId, { name: "leaving", client, code });
    const left = this.#onLeave(client, code);
    this.#onClientClosed?.();
    await left;
    if (this.#seats.stateOf(client, "leaving") ?? this.#seats.stateOf(client, "dropped")) this.#seats.release(client);
  }

  #holdPlaceholder(client: Client, seconds: number | "manual"): void {
    const placeholder: Placeholder = this.#seats.stateOf(client, "placeholder") ?? { name: "placeholder", client };
    this.#seats.enter(client.sessionId, placeholder);
    this.#historyOf(client).heldSince = Date.now();
    this.#queueMessages(client);
    this.#room._inputController?.freeze(client);
    const replaced = (next: Client): void => {
      this.#seats.replace(placeholder, { name: "connected" });
      placeholder.reconnection?.resolve?.(next);
    };
    holdInPlace(this.#room, client, seconds, { replaced, expired: () => client.leave(CLOSE.FAILED_TO_RECONNECT) });
  }

  async #removePlaceholder(client: Client, code: number | undefined): Promise<void> {
    if (this.#postponed) {
      this.#postponed.push(() => client.leave(code));
      return;
    }
    const placeholder = this.#seats.stateOf(client, "placeholder");
    if (!placeholder || !this.#listener.mayRun()) return;
    placeholder.reconnection?.reject?.(false);
    releaseSeat(this.#room, client);
    // Colyseus skips `onDrop` for a reconnecting client.
    client.state = CLIENT.RECONNECTING;
    await this.#remove(client, code);
  }

  /** Frees the seat of a restored player who is not in `room.clients`, and calls `onLeave` unless that has been called. */
  #removeAbsent(client: Client, code: number): void {
    if (this.#postponed) {
      this.#seats.enter(client.sessionId, { name: "leaving", client, code });
      this.#postponed.push(() => this.#removeAbsent(client, code));
    } else if (this.#listener.mayRun()) {
      client.state = CLIENT.RECONNECTING;
      this.#room.clients.push(client);
      void this.#remove(client, code);
    }
  }

  #holdAbsent(client: Client, seconds: number, hook: LeaveHook | undefined): void {
    if (hook) this.#historyOf(client).lastHook = { name: hook, code: undefined };
    // Colyseus frees the seat a few microtasks after the rejection.
    this.#hold(client, seconds).then(ignore, () =>
      nextTick(() => this.#removeAbsent(client, CLOSE.FAILED_TO_RECONNECT)),
    );
  }

  /** Holds a seat, and calls the hook that was waiting for it again, because the rest of that call has not moved. */
  #resumeLeaveHook(client: Client, seconds: number, code: number, hook: LeaveHook | undefined): void {
    this.#hold(client, seconds).then(ignore, ignore);
    (this.#seats.stateOf(client, "held") as Held).awaitedCode = code;
    if (hook === "onLeave") client.state = CLIENT.RECONNECTING;
    this.#room.clients.push(client);
    void this.#onLeave(client, code);
  }

  // ---- Moving

  save(isFinal: boolean): SavedSessions {
    const room = this.#room;
    const sessions = new Map<string, Session>();
    const currentLayout = this.#options.layout();
    const present = [...room.clients].map((client) => [client, this.#savePresent(client)] as const);
    const absent = [...this.#seats].flatMap(([sessionId, { unjoined }]) => {
      const absence = this.#seats.absenceOf(sessionId);
      if (!absence) return [];
      const { client } = absence;
      const mustRepeat = !isFinal && this.#inLeaveHook.has(client);
      return [[client, saveAbsence(absence, unjoined, this.#historyOf(client).lastHook?.name, mustRepeat)] as const];
    });
    for (const [{ sessionId, reconnectionToken, auth, userData, view }, seat] of [...present, ...absent]) {
      if (!seat || sessions.has(sessionId)) continue;
      const { previousToken, outdatedLayout } = this.#seats.get(sessionId) ?? {};
      const tokens = previousToken ? [reconnectionToken, previousToken] : [reconnectionToken];
      sessions.set(sessionId, {
        sessionId,
        tokens,
        ...seat,
        layout: outdatedLayout ?? currentLayout,
        auth,
        userData,
        view,
      });
    }
    const reserved = Object.entries(room._reservedSeats).filter(
      ([sessionId, [, , , isReconnection]]) =>
        !isReconnection && !sessions.has(sessionId) && !this.#seats.absenceOf(sessionId),
    );
    return {
      sessions: [...sessions.values()],
      reservations: reserved.map(([sessionId, [options, auth]]) => [sessionId, options, auth]),
      ...(isFinal && { outbox: this.#outbox.takeAll() }),
    };
  }

  #savePresent(client: Client): Partial<Session> {
    const { dismissal } = this.#historyOf(client);
    if (dismissal !== undefined) return { until: 0, code: dismissal };
    const { unjoined } = this.#seats.get(client.sessionId) ?? {};
    // It has no token with which to return. Colyseus has this code for a connection that ends during `onJoin`.
    if (unjoined && !this.hasSeatTokens) return { until: 0, code: CLOSE.WITH_ERROR };
    const { heldUntil } = this.#seats.stateOf(client, "placeholder") ?? {};
    return { ...(unjoined && { unjoined }), ...(heldUntil && { heldUntil }) };
  }

  /** Fills `room.clients` with placeholders. `restoreSeats` must follow. */
  restoreClients({ sessions, outbox = [] }: SavedSessions): void {
    const room = this.#room;
    for (const [sessionId, messages] of outbox) this.#outbox.open(sessionId, messages);
    // Up to release 0.1.4, a player had a deadline after any lost connection, even if no hook had been called.
    for (const session of sessions.filter(
      ({ until, awaitedCode, hook }) =>
        until === undefined || (until > 0 && awaitedCode === undefined && !hook && !this.#handlesDrops),
    )) {
      const client = Object.assign(this.#restoreClient(session), { state: CLIENT.RECONNECTING });
      room.clients.push(client);
      room._inputController?.allocate(client);
      room._inputController?.register(client.sessionId, client);
      this.#seats.enter(client.sessionId, { name: "placeholder", client, heldUntil: session.heldUntil });
      this.#outbox.open(client.sessionId);
    }
  }

  /** Holds the seats of all players. */
  restoreSeats(sessions: Session[]): void {
    const room = this.#room;
    const currentLayout = this.#options.layout();
    this.#countUsers(sessions.length);
    if (sessions.length > 0) {
      // A new room does not end while it waits for its first join, which this one has had.
      clearTimeout(room._autoDisposeTimeout);
      room._autoDisposeTimeout = undefined;
    }
    for (const session of sessions) {
      const {
        sessionId,
        tokens: [, previous],
        until,
        awaitedCode,
        hook,
        code = CLOSE.FAILED_TO_RECONNECT,
        unjoined,
        layout = currentLayout,
      } = session;
      const restored = this.#seats.get(sessionId)?.state;
      const placeholder = restored?.name === "placeholder" ? restored : undefined;
      const client = placeholder?.client ?? this.#restoreClient(session);
      this.#seats.set(sessionId, {
        state: placeholder ?? { name: "leaving", client, code },
        unjoined,
        outdatedLayout: layout === currentLayout ? undefined : layout,
        previousToken: until === 0 ? undefined : previous,
      });
      if (until === 0 && hook)
        warnRarely(
          `interrupted ${room.roomName}`,
          `the room ${room.roomId} has returned to a snapshot that was taken while its ${hook} was running, so that call may be repeated`,
        );
      const { heldUntil = until ?? 0, reconnection } = placeholder ?? {};
      // A limit that `onRestoreRoom` has just set applies as it is.
      const seconds = Math.max(
        until === 0 || reconnection ? 0 : this.#options.reconnectionSeconds,
        (heldUntil - Date.now()) / 1000,
      );
      if (placeholder) this.#holdPlaceholder(client, seconds);
      else if (awaitedCode !== undefined) this.#resumeLeaveHook(client, seconds, awaitedCode, hook);
      else if (until === 0) this.#removeAbsent(client, code);
      else this.#holdAbsent(client, seconds, hook);
    }
  }

  #restoreClient({ sessionId, tokens: [token = ""], auth, userData, view }: Session): Client {
    const client = Object.assign(new RestoredClient(sessionId, token), { auth, userData, view });
    this.#interceptOutput(client);
    return client;
  }

  /** The room has been registered, and runs. */
  start(): void {
    for (const remove of this.#postponed ?? []) nextTick(remove);
    this.#postponed = undefined;
  }

  /** Asks all clients to reconnect. One that is joining is asked when it has joined. */
  beginMove(): void {
    this.#isMoving = true;
    for (const client of [...this.#room.clients]) if (!this.#joining.has(client)) this.#askToReconnect(client);
  }

  /** Resolves when the clients that were asked have closed, and so all their messages have been handled. */
  clientsClosed(): Promise<void> {
    return new Promise((resolve) => {
      this.#onClientClosed = () =>
        this.#room.clients.every((client) => this.#isPlaceholder(client) || this.#joining.has(client))
          ? resolve()
          : undefined;
      this.#onClientClosed();
    });
  }

  #askToReconnect(client: Client): void {
    this.#queueMessages(client);
    if (!this.#isPlaceholder(client)) closeConnection(client, CLOSE.MAY_TRY_RECONNECT);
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

/** A manual reconnection has the present time, because after a move the code that would end it may no longer be running. */
const deadlineAfter = (seconds: number | "manual"): number =>
  Date.now() + (typeof seconds === "number" ? seconds * 1000 : 0);

/** Whether a frame is from `send` or `broadcast`. Any other is valid only on one connection. */
const isMessage = (frame: Uint8Array): boolean => frame[0] === FRAME.ROOM_DATA || frame[0] === FRAME.ROOM_DATA_BYTES;
