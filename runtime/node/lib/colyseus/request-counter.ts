// Cluster-wide counts of concurrent requests for the same room. The request that raises the count to 1 creates the
// room, and the others wait for it.
import { createHash } from "node:crypto";

import type { HeadcountError } from "../errors.js";
import type { Presence } from "../presence.js";
import { HomeRetry, isRetryable, isOutcomeUnknown } from "./retry.js";
import { warn } from "./warnings.js";

/** A field longer than this many characters is replaced by its hash. */
const MAX_FIELD_LENGTH = 4096;

interface Count {
  /** The number of requests in this process. */
  local: number;
  /** How many of them were counted only locally, not by a home node. */
  localOnly: number;
}

export class RequestCounter {
  readonly #retry = new HomeRetry();
  readonly #counts = new Map<string, Count>();
  readonly #presence: () => Promise<Pick<Presence, "hincrbyex">>;

  /** `presence` resolves with the handle on which to increment. */
  constructor(presence: () => Promise<Pick<Presence, "hincrbyex">>) {
    this.#presence = presence;
  }

  /**
   * Increments like `HINCRBYEX`, but never rejects, because Colyseus awaits it where nothing could catch the error.
   *
   * When the outcome is unknown, an increment is retried and a decrement is not. The count can therefore only be too
   * high, in which case Colyseus waits half a second and then creates the room. If it were too low, two requests would
   * each create a room.
   */
  async add(key: string, field: string, by: number, seconds: number): Promise<number> {
    // Clients choose the field, so it can have any length.
    if (field.length > MAX_FIELD_LENGTH) field = createHash("sha256").update(field).digest("hex");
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
      return await this.#retry.run(async () => (await this.#presence()).hincrbyex(key, field, by, seconds), canRetry);
    } catch (error) {
      if (by > 0) {
        count.localOnly += by;
        warn(`could not increment ${key} cluster-wide; counting room requests locally, so another process may create a duplicate room`, error);
      } else {
        warn(`could not decrement ${key}; the next room request may be delayed briefly`, error);
      }
      return local;
    }
  }
}
