// Game servers: processes that offer capacity to the matchmaking queues, and get matches assigned.
import { checkCalls } from "../arguments/check.js";
import { ASSIGNMENT_ACCEPT, GAME_SERVER, SERVER_MATCH } from "../arguments/signatures.js";
import { type HeadcountError, createError } from "../errors.js";
import { toJson, toJsonObject } from "../native/json-arguments.js";
import type { Matchmaking } from "./matchmaking.js";
import { native } from "../native/index.js";
import type { CallOptions, Ending, Handle } from "../handles.js";
import { type Scope, untilAborted } from "../native/scope.js";

export interface ServerOptions extends CallOptions {
  /** Any text that tells players where to connect. It also identifies the server, so no two may have the same. */
  address: string;
  /** How many matches it runs at once. Default 1. */
  capacity?: number;
  /** The value, or the list of values, that it supports of each attribute that a pool compares. */
  attributes?: Record<string, unknown>;
}

/** A party in a match. */
export interface Ticket {
  players: string[];
  rating: number;
  attributes: Record<string, unknown>;
  /** Counted from 0. */
  team: number;
  /** In milliseconds. */
  waited: number;
}

/** Tickets that a queue proposes to a server, for a new match or a running one. */
export interface AssignmentData {
  id: string;
  matchId: string;
  pool: string;
  isBackfill: boolean;
  /** Those of the arriving players. */
  tickets: Ticket[];
  /** The players of each team, including the arriving ones. */
  teams: string[][];
  /** The match's value of each attribute that the pool compares. */
  attributes: Record<string, unknown>;
}

export interface Assignment extends AssignmentData {
  /**
   * Sends the server's address to the players, and to each its value in `reservations`. They may connect before this
   * resolves. Rejects with `WITHDRAWN` after five seconds, or if a party has left.
   */
  accept: (reservations?: Record<string, unknown>, options?: CallOptions) => Promise<ServerMatch>;
}

/** The assignment is rejected if this returns or throws without having called `accept`. */
export type AssignmentHandler = (assignment: Assignment) => unknown;

/**
 * A match on this server. It takes up room until `finish` or `end` is called. An abort or a disposal acts like `end`,
 * except for the handle of a backfill, whose match continues.
 */
export class ServerMatch {
  readonly id: string;
  readonly #matchmaking: Matchmaking;
  readonly #server: number;
  /** Whether dropping this handle ends the match. */
  #ownsMatch: boolean;
  #scope: Scope | undefined;

  static {
    checkCalls(this.prototype, SERVER_MATCH);
  }

  /** @internal */
  constructor(matchmaking: Matchmaking, server: number, id: string, ownsMatch = true) {
    this.id = id;
    this.#matchmaking = matchmaking;
    this.#server = server;
    this.#ownsMatch = ownsMatch;
  }

  /** Sets whether the queue fills the match's free seats. It is off at first, and a durable room keeps it when it moves. */
  setBackfill(isWanted: boolean): void {
    native.setBackfill(this.#server, this.id, isWanted);
  }

  /** Frees the seat of a player who has left, was kicked or never came. Resolves with whether the player had one. */
  removePlayer(player: string, options?: CallOptions): Promise<boolean>;
  removePlayer(player: string): Promise<boolean> {
    return this.#matchmaking.call("remove", [this.id, player]);
  }

  /** Ends the match, and stores its result for an hour as its players' status. Rejects if it has ended without this result. */
  finish(result: unknown, options?: CallOptions): Promise<void>;
  async finish(result: unknown): Promise<void> {
    await this.#matchmaking.call("end", [this.id, toJson(result)]);
    this.release();
  }

  /** Ends the match without a result. */
  end(): void {
    // This fails only if the node has stopped, and the match then expires.
    this.#matchmaking.call("end", [this.id]).catch(() => undefined);
    this.release();
  }

  [Symbol.dispose](): void {
    this.#drop();
  }

  readonly #drop = (): void => {
    if (this.#ownsMatch) this.end();
  };

  /** @internal */
  dropAt(signal: AbortSignal | undefined): void {
    if (this.#ownsMatch) (this.#scope = this.#matchmaking.scopeOf(signal))?.add(this.#drop);
  }

  /** @internal The last value of `setBackfill` in any process, or null. */
  storedBackfill(): boolean | null {
    return native.storedBackfill(this.#server, this.id);
  }

  /** @internal */
  release(): void {
    this.#ownsMatch = false;
    this.#scope?.delete(this.#drop);
    native.releaseMatch(this.#server, this.id);
  }
}

/** An offer of capacity, until it is ended or the node stops. */
export class GameServer implements Handle {
  readonly #matchmaking: Matchmaking;
  readonly #assignments: Ending & { stream: number };

  static {
    checkCalls(this.prototype, GAME_SERVER);
  }

  /** @internal */
  constructor(
    matchmaking: Matchmaking,
    { address, capacity, attributes, signal }: ServerOptions,
    handler: AssignmentHandler,
  ) {
    this.#matchmaking = matchmaking;
    // eslint-disable-next-line @typescript-eslint/no-unnecessary-condition -- JavaScript may pass null, which Rust refuses
    const server = toJson({ address, capacity: capacity ?? undefined, attributes: attributes ?? undefined });
    this.#assignments = matchmaking.listen(
      (stream) => native.openServer(matchmaking.kind, server, stream),
      (data) => void this.#handle(data as AssignmentData, handler),
      signal,
      (stream) => native.closeServer(stream),
    );
  }

  /** Changes how many matches the server runs at once. Zero drains it: running matches continue. */
  setCapacity(matches: number): void {
    native.setServerCapacity(this.#assignments.stream, matches);
  }

  /** Withdraws the offer. Matches that have not ended count as lost after 30 seconds. */
  end(): void {
    this.#assignments.end();
  }

  [Symbol.dispose](): void {
    this.end();
  }

  /** @internal */
  adopt(id: string): { match: ServerMatch; players: string[] } {
    const players = native.adoptMatch(this.#assignments.stream, id);
    return { match: new ServerMatch(this.#matchmaking, this.#assignments.stream, id), players };
  }

  async #handle(data: AssignmentData, handler: AssignmentHandler): Promise<void> {
    const match = new ServerMatch(this.#matchmaking, this.#assignments.stream, data.matchId, !data.isBackfill);
    const start = async (reservations: unknown, signal: AbortSignal | undefined): Promise<ServerMatch> => {
      if (await this.#matchmaking.call("start", [data.id, toJsonObject("the reservations", reservations)])) {
        match.dropAt(signal);
        return match;
      }
      throw createError(
        "WITHDRAWN",
        `the assignment ${data.id} was withdrawn or rejected, so its players will not come; wait for the next`,
      );
    };
    let accepting = undefined as Promise<ServerMatch> | undefined;
    const accept: Assignment["accept"] = (reservations = {}, options) =>
      untilAborted(options?.signal, (accepting ??= start(reservations, options?.signal)));
    let reason = "its handler returned without calling accept";
    try {
      await handler({ ...data, accept: ASSIGNMENT_ACCEPT.wrap(accept) });
      if (await accepting) return;
    } catch (error) {
      reason = String(error);
      const isExpected = ["WITHDRAWN", "CLOSED"].includes((error as HeadcountError | undefined)?.code ?? "");
      if (!isExpected)
        process.emitWarning(`the handler of the match ${data.matchId} failed: ${reason}`, "HeadcountWarning");
    }
    // If this fails, the assignment times out.
    await this.#matchmaking.call("reject", [data.id, reason]).catch(() => undefined);
    if (!data.isBackfill) match.end();
  }
}
