// Cluster-wide counts of concurrent requests for the same room. The request that raises the count to 1 creates the
// room, and the others wait for it.
//
// Invariant: a request that the leader has not counted creates no room.
//
// The methods never reject, because Colyseus awaits them where nothing could catch the error. It looks for a room next,
// so that lookup fails instead, unless it finds one.
import { createHash } from "node:crypto";

import { type HeadcountError, needsLeader } from "../../errors.js";
import type { Presence } from "../../data/presence.js";
import { FailoverRetry, isRetryable, retryDuringOutage } from "./retry.js";
import { nextTurn, sleep } from "../../timers.js";
import { warnRarely } from "../warnings.js";

/** A field longer than this many characters is replaced by its hash. */
const MAX_FIELD_LENGTH = 4096;

/** How long a request that cannot be failed waits for the leader. Its client has given up by then. */
const MAX_WAIT_MS = 60_000;

type Counters = Pick<Presence, "incrby" | "hincrby" | "hincrbyex">;

/** Calls `increment` with the handle on which to increment, in order with the process's other calls. */
type RunIncrement = (increment: (presence: Counters) => Promise<number>) => number | Promise<number>;

/** One change of a count. */
interface Change {
  /** A prefix, a colon and the name of the room type. */
  key: string;
  field: string | undefined;
  by: number;
  apply: (presence: Counters) => Promise<number>;
}

export class RequestCounter {
  /** Whether the driver asks for `failureOf`. With any other driver, a request waits until it is counted. */
  canFailRequests = false;
  readonly #retry = new FailoverRetry();
  /** By key and field, the number of requests whose increment has failed, and whose decrement is therefore skipped. */
  readonly #uncounted = new Map<string, number>();
  /** By room type, the failure of the latest such request, until that has looked for a room. */
  readonly #failures = new Map<string, { error: unknown }>();
  readonly #run: RunIncrement;

  constructor(run: RunIncrement) {
    this.#run = run;
  }

  /** Increments like `HINCRBYEX` or, without `seconds`, like `HINCRBY`. */
  add(key: string, field: string, by: number, seconds?: number): Promise<number> {
    // Clients choose the field, so it can have any length.
    if (field.length > MAX_FIELD_LENGTH) field = createHash("sha256").update(field).digest("hex");
    const apply = (presence: Counters): Promise<number> =>
      seconds === undefined ? presence.hincrby(key, field, by) : presence.hincrbyex(key, field, by, seconds);
    return this.#change({ key, field, by, apply });
  }

  /** Increments like `INCRBY`. Colyseus 0.15 has one count for each room type. */
  addToKey(key: string, by: number): Promise<number> {
    return this.#change({ key, field: undefined, by, apply: (presence) => presence.incrby(key, by) });
  }

  /** Why a request that now looks for a room of this type must not create one. */
  failureOf(roomName: string): { error: unknown } | undefined {
    return this.#failures.get(roomName);
  }

  /**
   * When the outcome is unknown, an increment is retried and a decrement is not. The count can therefore only be too
   * high, in which case Colyseus waits half a second and then creates the room. If it were too low, two requests would
   * each create a room.
   */
  #change(change: Change): Promise<number> {
    const name = JSON.stringify([change.key, change.field]);
    const call = async (): Promise<number> => this.#run(change.apply);
    return change.by > 0 ? this.#increment(change, name, call) : this.#decrement(change, name, call);
  }

  async #increment({ key, by }: Change, name: string, call: () => Promise<number>): Promise<number> {
    try {
      return await this.#retry.run(call, needsLeader);
    } catch (error) {
      warnRarely("uncounted room request", `could not increment ${shown(key)}, so joinOrCreate creates no room`, error);
      if (!this.canFailRequests)
        return (await retryDuringOutage(call, needsLeader, MAX_WAIT_MS)) ?? new Promise<never>(() => undefined);
      this.#addUncounted(name, by);
      void this.#failLookups(key.slice(key.indexOf(":") + 1), error);
      // The first request looks for a room without waiting for another.
      return 1;
    }
  }

  /** Colyseus ignores the result. */
  async #decrement({ key, field, by }: Change, name: string, call: () => Promise<number>): Promise<number> {
    if (this.#uncounted.has(name)) return this.#addUncounted(name, by);
    try {
      return await this.#retry.run(call, isRetryable);
    } catch (error) {
      warnRarely("lost decrement", `could not decrement ${shown(key)}; the next room request may be delayed`, error);
      // A field expires, after which its decrement would make it too low. A key stays too high until it gets one.
      if (field === undefined && isRetryable(error as HeadcountError))
        void retryDuringOutage(call, isRetryable, Infinity);
      return 0;
    }
  }

  #addUncounted(name: string, by: number): number {
    const requests = (this.#uncounted.get(name) ?? 0) + by;
    if (requests > 0) this.#uncounted.set(name, requests);
    else this.#uncounted.delete(name);
    return requests;
  }

  /** Colyseus looks for a room in this turn of the event loop, or in 0.15 from a timer that it sets in this turn. */
  async #failLookups(roomName: string, error: unknown): Promise<void> {
    const failure = { error };
    this.#failures.set(roomName, failure);
    await nextTurn();
    await sleep(1);
    if (this.#failures.get(roomName) === failure) this.#failures.delete(roomName);
  }
}

/** With Colyseus 0.15, clients choose the key. */
const shown = (key: string): string => key.slice(0, 100);
