// Matchmaking: queues, ready checks and each player's status.
import { checkCalls } from "../arguments/check.js";
import { MATCHMAKING, MATCH_POOL } from "../arguments/signatures.js";
import { type Dispatcher, invokeCallback, nextCallId } from "../native/dispatcher.js";
import { createError } from "../errors.js";
import { FollowedTickets } from "./followed-tickets.js";
import { type AssignmentHandler, GameServer, type ServerOptions, type Ticket } from "./game-server.js";
import { checkInteger, fromJson, toJson } from "../native/json-arguments.js";
import { type ActorKind, native } from "../native/index.js";
import type { Presence } from "../data/presence.js";
import { type CallOptions, type Ending, type Handle, toHandle } from "../handles.js";
import type { Scope } from "../native/scope.js";
import { callAsStream } from "../native/streams.js";

/** A match created by a matchmaking queue. */
export interface Found {
  id: string;
  players: string[];
  /** The players of each team. A pool without `teams` has one. */
  teams?: string[][];
}

/** The optional parts of a ticket. */
export interface QueueOptions {
  /** The game's own values, as JSON. The pool compares some of them, and the match receives all. */
  attributes?: Record<string, unknown>;
  /** How many milliseconds the party has already waited, as in another pool. */
  waited?: number;
  /** Aborting it removes the party from the queue. */
  signal?: AbortSignal;
}

/** A match, and how to reach it. */
export interface Matched extends Required<Found> {
  /** The match's value of each attribute that the pool compares. */
  attributes?: Record<string, unknown>;
  /** The address of its game server. A hosted actor has none. */
  address?: string;
  /** What the server has passed to each of the caller's own players, such as a Colyseus seat reservation. */
  reservations?: Record<string, unknown>;
}

/**
 * Why the queue has refused a ticket from {@link MatchPool.enqueue}, for example because its pool is in use with other
 * options, or a rule has failed. It is in the status of each of the ticket's players, on every node, for up to an hour.
 * The message is written for developers, so show players a text of your own.
 */
export interface Refusal {
  pool: string;
  code: string;
  message: string;
}

/**
 * Where a player is on the way from the queue to a result. `timeLeft` is in milliseconds. `refused` stays until the
 * player queues again or is matched.
 */
export type MatchStatus = { refused?: Refusal } & (
  | { state: "idle" }
  | { state: "queued"; pool: string }
  | { state: "readyCheck"; pool: string; timeLeft: number }
  | ({ state: "matched" } & Matched)
  | { state: "finished"; id: string; result: unknown }
);

/** The length and the waiting times of a queue, in milliseconds. The average is over the last 100 matched tickets. */
export interface QueueStats {
  tickets: number;
  players: number;
  longestWait: number;
  averageWait: number;
}

interface PoolOptions {
  name: string;
  seats: number;
  equal: string[];
  overlapping: string[];
  [other: string]: unknown;
}

/** The matchmaking of one kind of match. Every call works on any node. */
export class Matchmaking {
  /** @internal */
  readonly kind: ActorKind;
  /** @internal */
  readonly followedTickets: FollowedTickets;
  readonly #dispatcher: Dispatcher;

  static {
    checkCalls(this.prototype, MATCHMAKING);
  }

  /** @internal */
  constructor(kind: ActorKind, dispatcher: Dispatcher, presence: Presence) {
    this.kind = kind;
    this.followedTickets = new FollowedTickets(this, presence);
    this.#dispatcher = dispatcher;
  }

  /** Returns the pool with this name, whose matches have `seats` seats each. */
  pool(name: string, seats: number): MatchPool {
    return new MatchPool(this, name, seats);
  }

  /** Offers a game server's capacity to all pools of this kind, and calls `handler` with each assignment. */
  serve(options: ServerOptions, handler: AssignmentHandler): GameServer {
    return new GameServer(this, options, handler);
  }

  /** Returns a player's status, from this node's replica. */
  status(player: string): MatchStatus {
    return this.read("status", player) as MatchStatus;
  }

  /**
   * Calls `listener` with a player's status and each change, whichever node has queued the player's party. It also keeps
   * the player's tickets from {@link MatchPool.enqueue} in their queues.
   */
  follow(player: string, listener: (status: MatchStatus) => void, options?: CallOptions): Handle {
    const tickets = this.followedTickets.keep(player);
    const report = (status: unknown): void => {
      tickets.update(status as MatchStatus);
      listener(status as MatchStatus);
    };
    const start = (stream: number): void => native.followStatus(this.kind, player, stream);
    const following = this.listen(start, report, options?.signal, () => tickets.end());
    return toHandle(() => following.end());
  }

  /** Returns the result that a match has stored within the last hour, or `null`. */
  result(id: string): unknown {
    return this.read("result", id);
  }

  /** Accepts a player's ready check. Resolves with `false` if none is in progress. */
  accept(player: string, options?: CallOptions): Promise<boolean>;
  accept(player: string): Promise<boolean> {
    return this.call("accept", [player]);
  }

  /** Takes a player's party out of the queue, or declines its ready check. Resolves with `false` if it is not waiting. */
  cancel(player: string, options?: CallOptions): Promise<boolean>;
  async cancel(player: string): Promise<boolean> {
    const [wasWaiting, wasStored] = await Promise.all([
      this.call<boolean>("cancel", [player]),
      this.followedTickets.forget(player),
    ]);
    // A ticket whose process has stopped is in no queue until another resumes it.
    return wasWaiting || (wasStored && this.status(player).state === "idle");
  }

  /** @internal */
  scopeOf(signal: AbortSignal | undefined): Scope | undefined {
    return this.#dispatcher.signals.of(signal);
  }

  /** @internal */
  read(command: string, name: string): unknown {
    return fromJson(native.readMatchmaking(this.kind, command, name));
  }

  /** @internal */
  async call<Reply>(command: string, args: string[], signal?: AbortSignal): Promise<Reply> {
    return fromJson(
      await callAsStream(
        this.#dispatcher,
        (stream) => native.callMatchmaking(this.kind, command, args, stream),
        signal,
      ),
    ) as Reply;
  }

  /** @internal */
  listen(
    start: (stream: number) => void,
    listener: (item: unknown) => void,
    signal: AbortSignal | undefined,
    onEnd: (stream: number) => void,
  ): Ending & { stream: number } {
    const stream = nextCallId();
    const scope = this.#dispatcher.signals.of(signal);
    const end = () => {
      scope?.delete(end);
      this.#dispatcher.remove(stream);
      native.endStream(stream);
      onEnd(stream);
    };
    start(stream);
    this.#dispatcher.listen(stream, {
      item: (json) => invokeCallback(() => listener(fromJson(json as string))),
      end,
    });
    scope?.add(end);
    return { stream, end };
  }
}

/** A named group of interchangeable matches, and its matchmaking queue. */
export class MatchPool {
  /** @internal */
  options: PoolOptions;
  readonly #matchmaking: Matchmaking;

  static {
    checkCalls(this.prototype, MATCH_POOL);
  }

  /** @internal */
  constructor(matchmaking: Matchmaking, name: string, seats: number) {
    this.#matchmaking = matchmaking;
    this.options = { name, seats, equal: [], overlapping: [] };
  }

  /**
   * Returns a pool whose queue allows ratings to differ by `atFirst`, plus `eachSecond` for each second of waiting. The
   * defaults are 50 and 25.
   */
  widening(atFirst: number, eachSecond: number): this {
    return this.#with({ widening: [atFirst, eachSecond] });
  }

  /** Returns a pool whose queue divides the seats into this many balanced teams. Each party stays in one team. */
  teams(count: number): this {
    return this.#with({ teams: count });
  }

  /** Returns a pool that matches only tickets with the same value for this attribute. */
  equal(attribute: string): this {
    return this.#with({ equal: [...this.options.equal, attribute] });
  }

  /** Returns a pool that matches only tickets whose lists in this attribute all have an element in common. */
  overlapping(attribute: string): this {
    return this.#with({ overlapping: [...this.options.overlapping, attribute] });
  }

  /** Returns a pool that matches only tickets accepted by the hosts' rule with this name. */
  rule(name: string): this {
    return this.#with({ rule: name });
  }

  /** Returns a pool whose tickets replace their players' tickets in all exclusive pools of this kind. */
  exclusive(): this {
    return this.#with({ exclusive: true });
  }

  /** Returns a pool whose rating tolerance stops growing at this difference. */
  maxTolerance(difference: number): this {
    return this.#with({ maxTolerance: difference });
  }

  /** Returns a pool whose matches may start with as few as `players`, once one of them has waited this long. */
  minPlayers(players: number, afterMilliseconds: number): this {
    return this.#with({ minPlayers: [players, afterMilliseconds] });
  }

  /** Returns a pool whose matches start only if all players accept within this time. */
  readyCheck(milliseconds: number): this {
    return this.#with({ readyCheck: milliseconds });
  }

  /** Returns the queue's length and waiting times, from this node's replica. */
  stats(): QueueStats {
    return this.#matchmaking.read("stats", this.options.name) as QueueStats;
  }

  /**
   * Queues a party and resolves once it is placed in a match with players of a similar rating. Aborting the signal
   * removes the party from the queue. Rejects with `CANCELLED`, `REPLACED`, or `DECLINED`, whose `players` did not accept.
   */
  async queue(party: string | string[], rating: number, options: QueueOptions = {}): Promise<Matched> {
    const ticket = toTicket(party, rating, options);
    const { state, ...outcome } = await this.#matchmaking.call<Matched & { state: string; message?: string }>(
      "submit",
      [toJson(this.options), toJson(ticket)],
      options.signal,
    );
    if (state === "matched") return outcome;
    throw Object.assign(new Error(outcome.message), outcome);
  }

  /**
   * Queues a party for as long as each of its players is {@link Matchmaking.follow | followed} in some Node.js process,
   * and resolves once it is queued. The ticket survives this process, and keeps its place through gaps of up to 15
   * seconds. The players' status has the outcome, and `refused` if the queue refuses the ticket later.
   *
   * ```js
   * const following = matchmaking.follow("ann", (status) => client.send("status", status));
   * await pool.enqueue("ann", 1500);
   * ```
   *
   * To learn who has declined a ready check, use `queue` instead, whose ticket ends when the calling process stops.
   */
  async enqueue(party: string | string[], rating: number, options: Omit<QueueOptions, "signal"> = {}): Promise<void> {
    await this.#matchmaking.followedTickets.add({
      pool: this.options,
      ticket: toTicket(party, rating, options),
    });
  }

  /** @internal */
  withDefaults(): MatchPool {
    return this.#matchmaking.pool(this.options.name, this.options.seats);
  }

  #with(options: Partial<PoolOptions>): this {
    const pool = this.withDefaults() as this;
    pool.options = { ...this.options, ...options };
    return pool;
  }
}

function toTicket(
  party: string | string[],
  rating: number,
  options: Omit<QueueOptions, "signal">,
): Omit<Ticket, "team"> {
  const attributes = options.attributes ?? {};
  if (!toJson(attributes).startsWith("{")) throw createError("BADOPTION", "the attributes are not a JSON object");
  return {
    players: [party].flat(),
    rating: checkInteger("a rating", Math.round(rating), -(2 ** 31)),
    attributes,
    waited: checkInteger("a waiting time", Math.round(options.waited ?? 0), 0),
  };
}
