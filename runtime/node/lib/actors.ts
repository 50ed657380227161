// Client for actors hosted by Rust nodes: messages, seats and matchmaking queues. All values are JSON.
import { type Dispatcher, invokeCallback, nextCallId } from "./dispatcher.js";
import { type HeadcountError, createError } from "./errors.js";
import { type ActorKind, type NativeValue, type PoolOptions, native } from "./native.js";
import type { Ending } from "./presence.js";

/** Callbacks of a player or follower. None is called before the promise from `join` or `follow` has resolved. */
export interface Follower {
  event?: (event: unknown) => void;
  /** Called when events may have been missed, or the actor was restored from its last snapshot. */
  gap?: () => void;
  /**
   * Called when the actor or the seat has ended. The error code is `FAILED` if the actor could not continue, and
   * `CLOSED` if only this node has left the cluster.
   */
  end?: (error?: HeadcountError) => void;
}

/** A match in a pool, with its number of free seats. */
export interface Listed {
  id: string;
  node: string;
  free: number;
}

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
  /** How many milliseconds the party has already waited, as after a failed ready check. */
  waited?: number;
  /** Aborting it removes the party from the queue. */
  signal?: AbortSignal;
}

/** A handle to the actors of one kind, on all nodes. */
export class Actors {
  /** @internal */
  readonly kind: ActorKind;
  readonly #dispatcher: Dispatcher;

  /** @internal */
  constructor(kind: ActorKind, dispatcher: Dispatcher) {
    this.kind = kind;
    this.#dispatcher = dispatcher;
  }

  /** Returns a handle with a different timeout for each call. The default is 15,000 ms. */
  timeout(milliseconds: number): Actors {
    return new Actors({ ...this.kind, milliseconds }, this.#dispatcher);
  }

  /** The former name of {@link timeout}. */
  within(milliseconds: number): Actors {
    return this.timeout(milliseconds);
  }

  /** Starts an actor on one of the hosts, unless one with this id already exists. */
  async create(id: string): Promise<ActorRef> {
    return this.get(await this.call((stream) => native.createActor(this.kind, id, stream)));
  }

  /** Returns a reference to the actor with this id. Its existence is not checked until it is called. */
  get(id: string): ActorRef {
    return new ActorRef(this, id);
  }

  /** Seats a player in an actor, in the seat reserved for that player or else in a free one. */
  join(id: string, player: string, follower: Follower = {}): Promise<Seat> {
    return this.takeSeat(id, undefined, player, follower);
  }

  /** Returns the pool with this name, whose matches have `seats` seats each. */
  pool(name: string, seats: number): Pool {
    checkInteger("the number of seats", seats, 1);
    return new Pool(this, { name, seats, teams: 1, widening: [], equal: [], overlapping: [], exclusive: false });
  }

  /** Lists the matches of a pool, from this node's replica. */
  list(pool: string): Listed[] {
    return JSON.parse(native.listMatches(this.kind, pool)) as Listed[];
  }

  /** @internal */
  async call(start: (stream: number) => void, signal?: AbortSignal): Promise<string> {
    signal?.throwIfAborted();
    const stream = nextCallId();
    const abort = () => this.#dispatcher.reject(stream, signal?.reason as HeadcountError);
    start(stream);
    signal?.addEventListener("abort", abort);
    try {
      return (await this.#dispatcher.waitFor(stream)) as string;
    } finally {
      signal?.removeEventListener("abort", abort);
      native.endStream(stream);
    }
  }

  /** @internal */
  async takeSeat(name: string, seats: number | undefined, player: string, follower: Follower): Promise<Seat> {
    const { id, stream, mute } = await this.openStream((stream) => native.takeSeat(this.kind, name, seats, player, stream), follower);
    return new Seat(this, id, player, (holds) => {
      mute();
      native.leaveSeat(stream, holds);
    });
  }

  /** @internal */
  async openStream(start: (stream: number) => void, follower: Follower) {
    if (typeof follower !== "object") throw createError("BADOPTION", "the last argument must be an object, such as { event: (event) => ... }");
    const stream = nextCallId();
    const mute = () => void (follower = {});
    const free = () => {
      this.#dispatcher.remove(stream);
      native.leaveSeat(stream, false);
      native.endStream(stream);
    };
    // Defer callbacks: the first event arrives with the reply, before the caller has stored its seat in a variable.
    const defer = (call: () => void) => void setImmediate(invokeCallback, call);
    let endError: HeadcountError | undefined;
    const item = (item: NativeValue) => {
      if (Array.isArray(item)) endError = createError(item[0] as string, item[1] as string);
      else defer(() => (typeof item === "string" ? follower.event?.(JSON.parse(item)) : follower.gap?.()));
    };
    const end = () => {
      free();
      if (this.#dispatcher.isClosed) endError ??= createError("CLOSED", "this node has left the cluster");
      defer(() => follower.end?.(endError));
    };
    this.#dispatcher.listen(stream, { item, end });
    try {
      start(stream);
      return { id: (await this.#dispatcher.waitFor(stream)) as string, stream, mute, free };
    } catch (error) {
      mute();
      free();
      throw error;
    }
  }
}

/** A reference to an actor on any node. */
export class ActorRef {
  readonly id: string;
  readonly #actors: Actors;

  /** @internal */
  constructor(actors: Actors, id: string) {
    this.#actors = actors;
    this.id = id;
  }

  /** Sends the named message and waits for the reply. If it rejects with `UNKNOWN`, the handler may have run. */
  async ask(name: string, message: unknown = null): Promise<unknown> {
    const json = JSON.stringify(message);
    return JSON.parse(await this.#actors.call((stream) => native.askActor(this.#actors.kind, this.id, name, json, stream)));
  }

  /**
   * Sends a message without waiting for a reply. Delivery is at most once. Returns `false` if the actor has ended or
   * this node has left the cluster.
   */
  tell(name: string, message: unknown = null): boolean {
    try {
      native.tellActor(this.#actors.kind, this.id, name, JSON.stringify(message));
      return true;
    } catch (error) {
      // A player's last input often arrives after the match has ended, and must not crash the process.
      if (["NOACTOR", "CLOSED"].includes((error as HeadcountError).code)) return false;
      throw error;
    }
  }

  /** Subscribes to the events that the actor emits from now on, without taking a seat. */
  async follow(follower: Follower): Promise<Ending> {
    const { mute, free } = await this.#actors.openStream((stream) => native.followActor(this.#actors.kind, this.id, stream), follower);
    return {
      end: () => {
        mute();
        free();
      },
    };
  }
}

/** A player's seat in a match. It is occupied until `end` or `hold` is called. */
export class Seat extends ActorRef {
  readonly player: string;
  readonly #leave: (holds: boolean) => void;

  /** @internal */
  constructor(actors: Actors, id: string, player: string, leave: (holds: boolean) => void) {
    super(actors, id);
    this.player = player;
    this.#leave = leave;
  }

  /** Leaves the match and frees the seat. */
  end(): void {
    this.#leave(false);
  }

  /** Reserves the seat after a disconnect, so that the player can `join` again on any node. */
  hold(): void {
    this.#leave(true);
  }
}

/** A named group of interchangeable matches, and its matchmaking queue. */
export class Pool {
  readonly #actors: Actors;
  readonly #options: PoolOptions;

  /** @internal */
  constructor(actors: Actors, options: PoolOptions) {
    this.#actors = actors;
    this.#options = options;
  }

  /**
   * Returns a pool whose queue allows ratings to differ by `atFirst`, plus `eachSecond` for each second of waiting. The
   * defaults are 50 and 25.
   */
  widening(atFirst: number, eachSecond: number): Pool {
    return this.#with({ widening: [atFirst, eachSecond].map((by) => checkInteger("a widening value", by, 0)) });
  }

  /** Returns a pool whose queue divides the seats into this many balanced teams. Each party stays in one team. */
  teams(count: number): Pool {
    return this.#with({ teams: checkInteger("the number of teams", count, 1) });
  }

  /** Returns a pool that matches only tickets with the same value for this attribute. */
  equal(attribute: string): Pool {
    return this.#with({ equal: [...this.#options.equal, attribute] });
  }

  /** Returns a pool that matches only tickets whose lists in this attribute all have an element in common. */
  overlapping(attribute: string): Pool {
    return this.#with({ overlapping: [...this.#options.overlapping, attribute] });
  }

  /** Returns a pool that matches only tickets accepted by the hosts' rule with this name. */
  rule(name: string): Pool {
    return this.#with({ rule: name });
  }

  /** Returns a pool whose tickets replace their players' tickets in all exclusive pools of this kind. */
  exclusive(): Pool {
    return this.#with({ exclusive: true });
  }

  /** Seats a player in the fullest match that has a free seat, or in a new one. */
  join(player: string, follower: Follower = {}): Promise<Seat> {
    return this.#actors.takeSeat(this.#options.name, this.#options.seats, player, follower);
  }

  /**
   * Queues a party and resolves once it is placed in a full match with players of a similar rating. Aborting the signal
   * removes the party from the queue.
   */
  async queue(party: string | string[], rating: number, { attributes = {}, waited = 0, signal }: QueueOptions = {}): Promise<Required<Found>> {
    const ticket = {
      party: [party].flat(),
      rating: checkInteger("a rating", Math.round(rating), -(2 ** 31)),
      attributes: JSON.stringify(attributes, checkAttribute),
      waitedMilliseconds: checkInteger("a waiting time", Math.round(waited), 0),
    };
    const start = (stream: number) => native.queueParty(this.#actors.kind, this.#options, ticket, stream);
    return JSON.parse(await this.#actors.call(start, signal)) as Required<Found>;
  }

  #with(options: Partial<PoolOptions>): Pool {
    return new Pool(this.#actors, { ...this.#options, ...options });
  }
}

/** Refuses the values that `JSON.stringify` would silently turn into `null` or `{}`. */
function checkAttribute(name: string, value: unknown): unknown {
  if (typeof value === "number" && !Number.isFinite(value)) throw createError("BADOPTION", `the attribute "${name}" is infinite or NaN`);
  if (value instanceof Set || value instanceof Map) throw createError("BADOPTION", `the attribute "${name}" must be an array or a plain object`);
  return value;
}

function checkInteger(what: string, value: number, min: number): number {
  if (Number.isInteger(value) && value >= min && value < 2 ** 31) return value;
  throw createError("BADOPTION", `${what} must be an integer from ${String(min)} to 2^31 - 1, not ${String(value)}`);
}
