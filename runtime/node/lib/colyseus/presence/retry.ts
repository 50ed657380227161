// Retries of the atomic commands that Colyseus depends on.
//
// A command waits for an election by itself, and fails at once if there can be no leader.
import type { HeadcountError } from "../../errors.js";
import { sleep, wallTime } from "../../timers.js";

/** The survivors of a crash have a leader within this time. */
const FAILOVER_MS = 1_000;
const FAILOVER_INTERVAL_MS = 100;

const OUTAGE_INTERVAL_MS = 1_000;

type CanRetry = (error: HeadcountError) => boolean;

/** Whether the command was not executed and may succeed if retried. */
export const isRetryable: CanRetry = (error) => error.code === "TRYAGAIN";

/** Retries during the first second of an outage. Later calls fail at once, until one succeeds. */
export class FailoverRetry {
  #failingSince: number | undefined;

  async run<Result>(call: () => Promise<Result>, canRetry: CanRetry): Promise<Result> {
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
        if (wallTime() - this.#failingSince >= FAILOVER_MS) throw error;
      }
      await sleep(FAILOVER_INTERVAL_MS);
    }
  }
}

/** Repeats a failed call once a second, for at most `timeout` milliseconds. Resolves with nothing if it gives up. */
export async function retryDuringOutage<Result>(
  call: () => Promise<Result>,
  canRetry: CanRetry,
  timeout: number,
): Promise<Result | undefined> {
  for (let waited = 0; waited < timeout; waited += OUTAGE_INTERVAL_MS) {
    await sleep(OUTAGE_INTERVAL_MS, undefined, { ref: false });
    try {
      return await call();
    } catch (error) {
      if (!canRetry(error as HeadcountError)) break;
    }
  }
  return undefined;
}
