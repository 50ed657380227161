// Reports the gaps that the node gives to a namespace's sockets, as after a crash.
//
// Such a gap names no sender, and no server can resend what a Rust server, an emitter or a short job has sent. So each is
// reported. The report waits a moment, because the servers' positions may reveal a certain loss, which replaces it.
import { clearTimeout, setTimeout } from "../../timers.js";

/** Longer than the servers take to compare their positions after a crash, in milliseconds. */
const DELAY_MS = 3_000;

export class SocketGaps {
  readonly #report: () => void;
  #timer: NodeJS.Timeout | undefined;
  #isCertain = false;

  constructor(report: () => void) {
    this.#report = report;
  }

  /** Records a gap of one socket. Usually all get the same. `missed` is zero if the number is unknown. */
  add(missed: number): void {
    if (this.#isCertain || (this.#timer && missed === 0)) return;
    clearTimeout(this.#timer);
    this.#isCertain = missed > 0;
    this.#timer = setTimeout(this.#report, this.#isCertain ? 0 : DELAY_MS).unref();
  }

  /** Forgets the gaps so far. It must be called for each report. */
  clear(): void {
    clearTimeout(this.#timer);
    this.#timer = undefined;
    this.#isCertain = false;
  }
}
