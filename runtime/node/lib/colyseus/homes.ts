// Retries for the atomic commands that Colyseus depends on, while home nodes fail over.
import { setTimeout } from "node:timers/promises";

import type { HeadcountError } from "../mail.js";

/** How long home nodes may be unavailable before this process continues without them. */
const PATIENCE = 10_000; // ms
const PAUSE = 100; // ms

/** Whether the command was not executed and may succeed if retried. */
export const isRefused = (error: HeadcountError): boolean => error.code === "TRYAGAIN";

/** Whether the command may or may not have been executed. */
export const isUnknown = (error: HeadcountError): boolean => error.outcome === "unknown";

export class Homes {
  #silentSince: number | undefined;

  /** Retries a call on errors that `mayRepeat` accepts, until no home node has replied for ten seconds. */
  async ask<Answer>(call: () => Promise<Answer>, mayRepeat: (error: HeadcountError) => boolean): Promise<Answer> {
    const began = Date.now();
    for (;;) {
      try {
        const answer = await call();
        this.#silentSince = undefined;
        return answer;
      } catch (caught) {
        const error = caught as HeadcountError;
        if (!mayRepeat(error)) throw error;
        this.#silentSince ??= began;
        if (Date.now() - this.#silentSince >= PATIENCE) throw error;
      }
      await setTimeout(PAUSE);
    }
  }
}
