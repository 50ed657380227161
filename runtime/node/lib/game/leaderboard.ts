// Leaderboards: players sorted by score.
import { checkCalls } from "../arguments/check.js";
import { LEADERBOARD } from "../arguments/signatures.js";
import { type Dispatcher, nextCallId } from "../native/dispatcher.js";
import type { CallOptions } from "../handles.js";
import { type LeaderboardEntry, native } from "../native/index.js";
import type { Scope } from "../native/scope.js";

export type { LeaderboardEntry };

export interface LeaderboardOptions extends CallOptions {
  /** Ranks the lowest score first, as for lap times. The order is not stored, so set it wherever you open the leaderboard. */
  lowestFirst?: boolean;
}

/**
 * The players in a hash, sorted by score. Reads use the local replica and return immediately. A write takes effect once
 * for each player and match, so it is safe to retry. To end a season, delete the key or let it expire.
 *
 * ```js
 * const laps = await node.leaderboard("laps", { lowestFirst: true });
 * await laps.keepBest("alice", "race-1", 61.25);
 * laps.top(10); // [{ place: 1, player: "alice", score: 61.25 }]
 * ```
 */
export class Leaderboard {
  readonly #id: number;
  readonly #dispatcher: Dispatcher;
  readonly #scope: Scope | undefined;

  static {
    checkCalls(this.prototype, LEADERBOARD);
  }

  private constructor(id: number, dispatcher: Dispatcher, scope: Scope | undefined) {
    this.#id = id;
    this.#dispatcher = dispatcher;
    this.#scope = scope;
  }

  /** @internal */
  static open(node: number, dispatcher: Dispatcher, key: string, options: LeaderboardOptions): Promise<Leaderboard> {
    return dispatcher.signals.run(options.signal, async (scope) => {
      const id = nextCallId();
      const leaderboard = new Leaderboard(id, dispatcher, scope);
      native.openLeaderboard(node, key, options.lowestFirst ?? false, id);
      dispatcher.listen(id, { item: () => undefined, end: leaderboard.#close });
      scope?.add(leaderboard.#close);
      try {
        await dispatcher.waitFor(id);
      } catch (error) {
        leaderboard.close();
        throw error;
      }
      return leaderboard;
    });
  }

  /** Returns up to `count` players with the best scores, best first. */
  top(count: number): LeaderboardEntry[] {
    return native.topPlayers(this.#id, count);
  }

  /** Returns a player's rank and score, or null if the player is not on the leaderboard. */
  place(player: string): LeaderboardEntry | null {
    return native.placeOf(this.#id, player);
  }

  /** Returns a player and up to `count` neighbours on each side. */
  around(player: string, count: number): LeaderboardEntry[] {
    return native.playersAround(this.#id, player, count);
  }

  /** Ranks the given players among themselves. Players without a score are left out. */
  among(players: string[]): LeaderboardEntry[] {
    return native.playersAmong(this.#id, players);
  }

  /** Returns the number of players on the leaderboard. */
  players(): number {
    return native.countPlayers(this.#id);
  }

  /** Like `add`, but only for integers. */
  award(player: string, match: string, points: number, options?: CallOptions): Promise<number>;
  async award(player: string, match: string, points: number): Promise<number> {
    return this.#write("award", player, match, points);
  }

  /** Adds to a player's score, and resolves with the sum. */
  add(player: string, match: string, score: number, options?: CallOptions): Promise<number>;
  add(player: string, match: string, score: number): Promise<number> {
    return this.#write("add", player, match, score);
  }

  /** Replaces a player's score, and resolves with the current one. */
  set(player: string, match: string, score: number, options?: CallOptions): Promise<number>;
  set(player: string, match: string, score: number): Promise<number> {
    return this.#write("set", player, match, score);
  }

  /** Replaces a player's score if the new one ranks better, and resolves with the best one. */
  keepBest(player: string, match: string, score: number, options?: CallOptions): Promise<number>;
  keepBest(player: string, match: string, score: number): Promise<number> {
    return this.#write("keepBest", player, match, score);
  }

  /** Removes a player and the player's award history. */
  remove(player: string, options?: CallOptions): Promise<void>;
  async remove(player: string): Promise<void> {
    await this.#write("remove", player, "", 0);
  }

  /** Frees this handle's sorted index. The scores remain. */
  close(): void {
    this.#close();
  }

  [Symbol.dispose](): void {
    this.close();
  }

  readonly #close = (): void => {
    this.#scope?.delete(this.#close);
    this.#dispatcher.remove(this.#id);
    this.#dispatcher.resolve(this.#id);
    native.closeLeaderboard(this.#id);
  };

  async #write(operation: string, player: string, match: string, score: number): Promise<number> {
    const call = nextCallId();
    native.writeScore(this.#id, operation, player, match, score, call);
    return (await this.#dispatcher.waitFor(call)) as number;
  }
}
