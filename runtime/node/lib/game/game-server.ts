// Game servers: processes that offer capacity to the matchmaking queues, and get matches assigned.
import { type HeadcountError, createError } from "../errors.js";
import { checkInteger, toJson, toJsonObject } from "../native/json-arguments.js";
import type { Matchmaking } from "./matchmaking.js";
import { native } from "../native/index.js";
import type { Ending } from "../data/presence.js";

export interface ServerOptions {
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
  accept: (reservations?: Record<string, unknown>) => Promise<ServerMatch>;
}

/** The assignment is rejected if this returns or throws without having called `accept`. */
export type AssignmentHandler = (assignment: Assignment) => unknown;

/** A match on this server. It takes up room until `finish` or `end` is called. */
export class ServerMatch {
  readonly id: string;
  readonly #matchmaking: Matchmaking;
  readonly #server: number;

  /** @internal */
  constructor(matchmaking: Matchmaking, server: number, id: string) {
    this.id = id;
    this.#matchmaking = matchmaking;
    this.#server = server;
  }

  /** Sets whether the queue fills the match's free seats. It is off at first, and a durable room keeps it when it moves. */
  setBackfill(isWanted: boolean): void {
    native.setBackfill(this.#server, this.id, isWanted);
  }

  /** Frees the seat of a player who has left, was kicked or never came. Resolves with whether the player had one. */
  removePlayer(player: string): Promise<boolean> {
    return this.#matchmaking.call("remove", [this.id, player]);
  }

  /** Ends the match, and stores its result for an hour as its players' status. Rejects if it has ended without this result. */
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

  /** @internal The last value of `setBackfill` in any process, or null. */
  storedBackfill(): boolean | null {
    return native.storedBackfill(this.#server, this.id);
  }

  /** @internal */
  release(): void {
    native.releaseMatch(this.#server, this.id);
  }
}

/** An offer of capacity, until `end` is called or the node stops. */
export class GameServer implements Ending {
  readonly #matchmaking: Matchmaking;
  readonly #assignments: Ending & { stream: number };

  /** @internal */
  constructor(matchmaking: Matchmaking, options: ServerOptions, handler: AssignmentHandler) {
    this.#matchmaking = matchmaking;
    const start = (stream: number) => native.openServer(matchmaking.kind, toJson(options), stream);
    this.#assignments = matchmaking.listen(start, (data) => void this.#handle(data as AssignmentData, handler));
  }

  /** Changes how many matches the server runs at once. Zero drains it: running matches continue. */
  setCapacity(matches: number): void {
    native.setServerCapacity(this.#assignments.stream, checkInteger("a capacity", matches, 0));
  }

  /** Withdraws the offer. Matches that have not ended count as lost after 30 seconds. */
  end(): void {
    this.#assignments.end();
    native.closeServer(this.#assignments.stream);
  }

  /** @internal */
  adopt(id: string): { match: ServerMatch; players: string[] } {
    const players = native.adoptMatch(this.#assignments.stream, id);
    return { match: new ServerMatch(this.#matchmaking, this.#assignments.stream, id), players };
  }

  async #handle(data: AssignmentData, handler: AssignmentHandler): Promise<void> {
    const match = new ServerMatch(this.#matchmaking, this.#assignments.stream, data.matchId);
    const start = async (reservations: unknown): Promise<ServerMatch> => {
      if (await this.#matchmaking.call("start", [data.id, toJsonObject("the reservations", reservations)]))
        return match;
      throw createError(
        "WITHDRAWN",
        `the assignment ${data.id} was withdrawn or rejected, so its players will not come; wait for the next`,
      );
    };
    let accepting = undefined as Promise<ServerMatch> | undefined;
    let reason = "its handler returned without calling accept";
    try {
      await handler({ ...data, accept: (reservations = {}) => (accepting ??= start(reservations)) });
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
