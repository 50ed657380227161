// Calls to actors that nodes in Rust host: messages, seats and queues. All values are JSON.
import { type HeadcountError, type Mail, callUser, failure, nextAddress } from "./mail.js";
import { type Kind, type Piece, native } from "./native.js";
import type { Ending } from "./presence.js";

/** What a player or a follower hears. None of it is called before the promise of `join` or `follow` has resolved. */
export interface Follower {
  event?: (event: unknown) => void;
  /** Events may be missing, or the actor has gone back to its last save. */
  gap?: () => void;
  /** The actor or the seat has ended. With `FAILED` the actor could not go on; with `CLOSED` only this node has left. */
  end?: (error?: HeadcountError) => void;
}

/** A match of a pool, with its free seats. */
export interface Listed {
  id: string;
  node: string;
  free: number;
}

/** A match that a queue has made. */
export interface Found {
  id: string;
  players: string[];
}

/** The actors of one kind, on all nodes. */
export class Actors {
  /** @internal */
  readonly kind: Kind;
  readonly #mail: Mail;

  /** @internal */
  constructor(kind: Kind, mail: Mail) {
    this.kind = kind;
    this.#mail = mail;
  }

  /** The same with another deadline for each call. Default 15,000. */
  within(milliseconds: number): Actors {
    return new Actors({ ...this.kind, milliseconds }, this.#mail);
  }

  /** Begins an actor on some host, unless one with this id exists. */
  async create(id: string): Promise<ActorRef> {
    return this.get(await this.call((stream) => native.createActor(this.kind, id, stream)));
  }

  /** The actor with this id. A call finds out whether it exists. */
  get(id: string): ActorRef {
    return new ActorRef(this, id);
  }

  /** Seats a player in an actor: on the seat that waits for this player, or on a free one. */
  join(id: string, player: string, follower: Follower = {}): Promise<Seat> {
    return this.seat(id, undefined, player, follower);
  }

  /** The matches with this name, which have so many seats each. */
  pool(name: string, seats: number): Pool {
    return new Pool(this, name, whole("the number of seats", seats, 1), []);
  }

  /** The matches of a pool, from this node's replica. */
  list(pool: string): Listed[] {
    return JSON.parse(native.listMatches(this.kind, pool)) as Listed[];
  }

  /** @internal */
  async call(start: (stream: number) => void, signal?: AbortSignal): Promise<string> {
    signal?.throwIfAborted();
    const stream = nextAddress();
    const abort = () => this.#mail.reject(stream, signal?.reason as HeadcountError);
    start(stream);
    signal?.addEventListener("abort", abort);
    try {
      return (await this.#mail.answer(stream)) as string;
    } finally {
      signal?.removeEventListener("abort", abort);
      native.endStream(stream);
    }
  }

  /** @internal */
  async seat(name: string, seats: number | undefined, player: string, follower: Follower): Promise<Seat> {
    const { id, stream, silence } = await this.hear((stream) => native.takeSeat(this.kind, name, seats, player, stream), follower);
    return new Seat(this, id, player, (holds) => {
      silence();
      native.leaveSeat(stream, holds);
    });
  }

  /** @internal */
  async hear(start: (stream: number) => void, follower: Follower) {
    if (typeof follower !== "object") throw failure("BADOPTION", "the last argument is an object, such as { event: (event) => .. }");
    const stream = nextAddress();
    const silence = () => void (follower = {});
    const free = () => {
      this.#mail.forget(stream);
      native.leaveSeat(stream, false);
      native.endStream(stream);
    };
    // The first event comes together with the answer, before the caller has its seat in a variable.
    const soon = (call: () => void) => void setImmediate(callUser, call);
    let failed: HeadcountError | undefined;
    const item = (item: Piece) => {
      if (Array.isArray(item)) failed = failure(item[0] as string, item[1] as string);
      else soon(() => (typeof item === "string" ? follower.event?.(JSON.parse(item)) : follower.gap?.()));
    };
    const end = () => {
      free();
      if (this.#mail.isClosed) failed ??= failure("CLOSED", "this node has left the cluster");
      soon(() => follower.end?.(failed));
    };
    this.#mail.listen(stream, { item, end });
    try {
      start(stream);
      return { id: (await this.#mail.answer(stream)) as string, stream, silence, free };
    } catch (error) {
      silence();
      free();
      throw error;
    }
  }
}

/** One actor, wherever it runs. */
export class ActorRef {
  readonly id: string;
  readonly #actors: Actors;

  /** @internal */
  constructor(actors: Actors, id: string) {
    this.#actors = actors;
    this.id = id;
  }

  /** Sends the message with this name, and waits for the reply. After `UNKNOWN` its handler may have run. */
  async ask(name: string, message: unknown = null): Promise<unknown> {
    const json = JSON.stringify(message);
    return JSON.parse(await this.#actors.call((stream) => native.askActor(this.#actors.kind, this.id, name, json, stream)));
  }

  /** Sends a message without waiting. It can be lost, and is never doubled. Returns false when the actor has ended. */
  tell(name: string, message: unknown = null): boolean {
    try {
      native.tellActor(this.#actors.kind, this.id, name, JSON.stringify(message));
      return true;
    } catch (error) {
      // A player's last input often comes after the end, and must not end the process.
      if (["NOACTOR", "CLOSED"].includes((error as HeadcountError).code)) return false;
      throw error;
    }
  }

  /** Hears what the actor emits from now on, without a seat. */
  async follow(follower: Follower): Promise<Ending> {
    const { silence, free } = await this.#actors.hear((stream) => native.followActor(this.#actors.kind, this.id, stream), follower);
    return {
      end: () => {
        silence();
        free();
      },
    };
  }
}

/** A player's seat in a match, until `end` or `hold`. */
export class Seat extends ActorRef {
  readonly player: string;
  readonly #leave: (holds: boolean) => void;

  /** @internal */
  constructor(actors: Actors, id: string, player: string, leave: (holds: boolean) => void) {
    super(actors, id);
    this.player = player;
    this.#leave = leave;
  }

  /** The player leaves, and the seat is free. */
  end(): void {
    this.#leave(false);
  }

  /** The player's connection has broken. The seat waits for a `join` on any node. */
  hold(): void {
    this.#leave(true);
  }
}

/** Matches that are alike, and the players who wait for one. */
export class Pool {
  readonly #actors: Actors;
  readonly #name: string;
  readonly #seats: number;
  readonly #widening: number[];

  /** @internal */
  constructor(actors: Actors, name: string, seats: number, widening: number[]) {
    this.#actors = actors;
    this.#name = name;
    this.#seats = seats;
    this.#widening = widening;
  }

  /** For the queue: ratings may differ by `atFirst`, and by `eachSecond` more for each second. Default 50 and 25. */
  widening(atFirst: number, eachSecond: number): Pool {
    return new Pool(this.#actors, this.#name, this.#seats, [atFirst, eachSecond].map((by) => whole("a widening", by, 0)));
  }

  /** Seats a player in the fullest match that has a free seat, or in a new one. */
  join(player: string, follower: Follower = {}): Promise<Seat> {
    return this.#actors.seat(this.#name, this.#seats, player, follower);
  }

  /** Waits until a party is in a full match with others of a similar rating. The signal takes it out of the queue. */
  async queue(party: string | string[], rating: number, { signal }: { signal?: AbortSignal } = {}): Promise<Found> {
    const rounded = whole("a rating", Math.round(rating), -(2 ** 31));
    const start = (stream: number) => native.queueParty(this.#actors.kind, this.#name, this.#seats, this.#widening, [party].flat(), rounded, stream);
    return JSON.parse(await this.#actors.call(start, signal)) as Found;
  }
}

function whole(what: string, number: number, least: number): number {
  if (Number.isInteger(number) && number >= least && number < 2 ** 31) return number;
  throw failure("BADOPTION", `${what} is a whole number from ${String(least)} to 2^31 - 1, not ${String(number)}`);
}
