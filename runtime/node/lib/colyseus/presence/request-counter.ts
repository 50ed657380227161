// Cluster-wide counts of concurrent requests for the same room. The request that raises the count to 1 creates the
// room, and the others wait for it.
//
// The methods never reject, because Colyseus awaits them where nothing could catch the error.
import { createHash } from "node:crypto";

import type { HeadcountError } from "../../errors.js";
import type { Presence } from "../../data/presence.js";
import { HomeRetry, isRetryable, isOutcomeUnknown } from "./retry.js";
import { warn } from "../warnings.js";

/** A field longer than this many characters is replaced by its hash. */
const MAX_FIELD_LENGTH = 4096;

type Counters = Pick<Presence, "incrby" | "hincrby" | "hincrbyex">;

/** Calls `increment` with the handle on which to increment, in order with the process's other calls. */
type RunIncrement = (increment: (presence: Counters) => Promise<number>) => number | Promise<number>;

interface Count {
  /** The number of requests in this process. */
  local: number;
  /** How many of them were counted only locally, not by a home node. */
  localOnly: number;
}

export class RequestCounter {
  readonly #retry = new HomeRetry();
  readonly #counts = new Map<string, Count>();
  readonly #run: RunIncrement;

  constructor(run: RunIncrement) {
    this.#run = run;
  }

  /** Increments like `HINCRBYEX` or, without `seconds`, like `HINCRBY`. */
  add(key: string, field: string, by: number, seconds?: number): Promise<number> {
    // Clients choose the field, so it can have any length.
    if (field.length > MAX_FIELD_LENGTH) field = createHash("sha256").update(field).digest("hex");
    return this.#count(key, field, by, (presence) =>
      seconds === undefined ? presence.hincrby(key, field, by) : presence.hincrbyex(key, field, by, seconds),
    );
  }

  /** Increments like `INCRBY`. Colyseus 0.15 has one count for each room type. */
  addToKey(key: string, by: number): Promise<number> {
    return this.#count(key, undefined, by, (presence) => presence.incrby(key, by));
  }

  /**
   * When the outcome is unknown, an increment is retried and a decrement is not. The count can therefore only be too
   * high, in which case Colyseus waits half a second and then creates the room. If it were too low, two requests would
   * each create a room.
   */
  async #count(
    key: string,
    field: string | undefined,
    by: number,
    increment: (presence: Counters) => Promise<number>,
  ): Promise<number> {
    const name = JSON.stringify([key, field]);
    const count = this.#counts.get(name) ?? { local: 0, localOnly: 0 };
    const local = (count.local += by);
    if (local === 0) this.#counts.delete(name);
    else this.#counts.set(name, count);

    if (by < 0 && count.localOnly > 0) {
      count.localOnly += by;
      return local;
    }
    const canRetry = (error: HeadcountError): boolean => isRetryable(error) || (by > 0 && isOutcomeUnknown(error));
    try {
      return await this.#retry.run(async () => this.#run(increment), canRetry);
    } catch (error) {
      // With Colyseus 0.15, clients choose the key too.
      const shown = key.slice(0, 100);
      if (by > 0) {
        count.localOnly += by;
        warn(
          `could not increment ${shown} cluster-wide; counting room requests locally, so another process may create a duplicate room`,
          error,
        );
      } else {
        warn(`could not decrement ${shown}; the next room request may be delayed briefly`, error);
      }
      return local;
    }
  }
}
