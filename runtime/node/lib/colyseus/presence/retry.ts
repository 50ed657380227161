// Retries for the atomic commands that Colyseus depends on, while home nodes fail over.
import type { HeadcountError } from "../../errors.js";
import { sleep, wallTime } from "../../timers.js";

/** How long home nodes may be unavailable before this process continues without them. */
const RETRY_TIMEOUT_MS = 10_000; // ms
const RETRY_INTERVAL_MS = 100; // ms

/** Whether the command was not executed and may succeed if retried. */
export const isRetryable = (error: HeadcountError): boolean => error.code === "TRYAGAIN";

/** Whether the command may or may not have been executed. */
export const isOutcomeUnknown = (error: HeadcountError): boolean => error.outcome === "unknown";

export class HomeRetry {
  #failingSince: number | undefined;

  /** Retries a call on errors that `canRetry` accepts, until no home node has replied for ten seconds. */
  async run<Result>(call: () => Promise<Result>, canRetry: (error: HeadcountError) => boolean): Promise<Result> {
    const startedAt = wallTime();
    for (;;) {
      try {
        const result = await call();
        this.#failingSince = undefined;
        return result;
      } catch (caught) {
        const error = caught as HeadcountError;
        if (!canRetry(error)) throw error;
        this.#failingSince ??= startedAt;
        if (wallTime() - this.#failingSince >= RETRY_TIMEOUT_MS) throw error;
      }
      await sleep(RETRY_INTERVAL_MS);
    }
  }
}
