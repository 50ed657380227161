// Client for actors hosted by Rust nodes: messages and seats. All values are JSON.
import { checkCalls } from "../arguments/check.js";
import { ACTORS, ACTOR_REF, POOL, SEAT } from "../arguments/signatures.js";
import { type Dispatcher, invokeCallback, nextCallId } from "../native/dispatcher.js";
import { type HeadcountError, createError } from "../errors.js";
import { MatchPool, Matchmaking } from "./matchmaking.js";
import { type ActorKind, type NativeValue, native } from "../native/index.js";
import { fromJson, toRustJson } from "../native/json-arguments.js";
import type { Presence } from "../data/presence.js";
import { type CallOptions, type Handle, toHandle } from "../handles.js";
import type { Scope } from "../native/scope.js";
import { callAsStream } from "../native/streams.js";
import { setImmediate } from "../timers.js";

/** Callbacks of a player or follower. None is called before the promise from `join` or `follow` has resolved. */
export interface Follower extends CallOptions {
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

/** @internal The events of an actor. `mute` ends only the callbacks. */
interface ActorStream {
  id: string;
  stream: number;
  mute: () => void;
  close: () => void;
}

/** A handle to the actors of one kind, on all nodes. */
export class Actors {
  /** @internal */
  readonly kind: ActorKind;
  readonly #dispatcher: Dispatcher;
  readonly #presence: Presence;

  static {
    checkCalls(this.prototype, ACTORS);
  }

  /** @internal */
  constructor(kind: ActorKind, dispatcher: Dispatcher, presence: Presence) {
    this.kind = kind;
    this.#dispatcher = dispatcher;
    this.#presence = presence;
  }

  /** Returns a handle with a different timeout for each call. The default is 15,000 ms. */
  timeout(milliseconds: number): Actors {
    return new Actors({ ...this.kind, milliseconds }, this.#dispatcher, this.#presence);
  }

  /** Starts an actor on one of the hosts, unless one with this id already exists. */
  async create(id: string, options?: CallOptions): Promise<ActorRef> {
    return this.get(await this.call((stream) => native.createActor(this.kind, id, stream), options?.signal));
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
    return new Pool(this, name, seats);
  }

  /** Returns the kind's matchmaking. Unlike `node.matchmaking`, its tickets fail while the kind has no host. */
  matchmaking(): Matchmaking {
    return new Matchmaking(this.kind, this.#dispatcher, this.#presence);
  }

  /** Lists the matches of a pool, from this node's replica. */
  list(pool: string): Listed[] {
    return JSON.parse(native.listMatches(this.kind, pool)) as Listed[];
  }

  /** @internal */
  call(start: (stream: number) => void, signal: AbortSignal | undefined): Promise<string> {
    return callAsStream(this.#dispatcher, start, signal);
  }

  /** @internal */
  async takeSeat(name: string, seats: number | undefined, player: string, follower: Follower): Promise<Seat> {
    const { id, stream, mute } = await this.openStream(
      (stream) => native.takeSeat(this.kind, name, seats, player, stream),
      follower,
    );
    return new Seat(this, id, player, (holds) => {
      mute();
      native.leaveSeat(stream, holds);
    });
  }

  /** @internal */
  openStream(start: (stream: number) => void, follower: Follower): Promise<ActorStream> {
    return this.#dispatcher.signals.run(follower.signal, (scope) => this.#openStream(start, follower, scope));
  }

  async #openStream(start: (stream: number) => void, follower: Follower, scope?: Scope): Promise<ActorStream> {
    const stream = nextCallId();
    const mute = () => {
      follower = {};
      scope?.delete(close);
    };
    const free = () => {
      scope?.delete(close);
      this.#dispatcher.remove(stream);
      this.#dispatcher.resolve(stream);
      native.leaveSeat(stream, false);
      native.endStream(stream);
    };
    const close = () => {
      mute();
      free();
    };
    // Defer callbacks: the first event arrives with the reply, before the caller has stored its seat in a variable.
    const defer = (call: () => void) => void setImmediate(invokeCallback, call);
    let endError: HeadcountError | undefined;
    const item = (item: NativeValue) => {
      if (Array.isArray(item)) endError = createError(item[0] as string, item[1] as string);
      else defer(() => (typeof item === "string" ? follower.event?.(fromJson(item)) : follower.gap?.()));
    };
    const end = () => {
      free();
      if (this.#dispatcher.isClosed) endError ??= createError("CLOSED", "this node has left the cluster");
      defer(() => follower.end?.(endError));
    };
    this.#dispatcher.listen(stream, { item, end });
    try {
      start(stream);
      scope?.add(close);
      return { id: (await this.#dispatcher.waitFor(stream)) as string, stream, mute, close };
    } catch (error) {
      close();
      throw error;
    }
  }
}

/** A reference to an actor on any node. */
export class ActorRef {
  readonly id: string;
  readonly #actors: Actors;

  static {
    checkCalls(this.prototype, ACTOR_REF);
  }

  /** @internal */
  constructor(actors: Actors, id: string) {
    this.#actors = actors;
    this.id = id;
  }

  /**
   * Sends the named message and waits for the reply. If it rejects with `UNKNOWN`, the handler may have run. Bytes in a
   * message reach the actor as a `Vec<u8>`.
   */
  async ask(name: string, message: unknown = null, options?: CallOptions): Promise<unknown> {
    const json = toRustJson(message);
    const start = (stream: number): void => native.askActor(this.#actors.kind, this.id, name, json, stream);
    return fromJson(await this.#actors.call(start, options?.signal));
  }

  /**
   * Sends a message without waiting for a reply. Delivery is at most once. Returns `false` if the actor has ended or
   * this node has left the cluster.
   */
  tell(name: string, message: unknown = null): boolean {
    try {
      native.tellActor(this.#actors.kind, this.id, name, toRustJson(message));
      return true;
    } catch (error) {
      // A player's last input often arrives after the match has ended, and must not crash the process.
      if (["NOACTOR", "CLOSED"].includes((error as HeadcountError).code)) return false;
      throw error;
    }
  }

  /** Subscribes to the events that the actor emits from now on, without taking a seat. */
  async follow(follower: Follower): Promise<Handle> {
    const { close } = await this.#actors.openStream(
      (stream) => native.followActor(this.#actors.kind, this.id, stream),
      follower,
    );
    return toHandle(close);
  }
}

/** A player's seat in a match. It is occupied until `end` or `hold` is called. An abort or a disposal acts like `end`. */
export class Seat extends ActorRef {
  readonly player: string;
  readonly #leave: (holds: boolean) => void;

  static {
    checkCalls(this.prototype, SEAT);
  }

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

  [Symbol.dispose](): void {
    this.end();
  }
}

/** A pool of hosted matches, which players can also join without a queue. */
export class Pool extends MatchPool {
  readonly #actors: Actors;

  static {
    checkCalls(this.prototype, POOL);
  }

  /** @internal */
  constructor(actors: Actors, name: string, seats: number) {
    super(actors.matchmaking(), name, seats);
    this.#actors = actors;
  }

  /** Seats a player in the fullest match that has a free seat, or in a new one. */
  join(player: string, follower: Follower = {}): Promise<Seat> {
    return this.#actors.takeSeat(this.options.name, this.options.seats, player, follower);
  }

  /** @internal */
  override withDefaults(): Pool {
    return this.#actors.pool(this.options.name, this.options.seats);
  }
}
