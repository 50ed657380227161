// Message log: how far this server has come in each server's numbered messages, including its own.
//
// With connection state recovery it also keeps the messages, to resend them to a server that has missed some. Every
// server keeps those of all senders, because a sender may have crashed. The packet log shares the same buffers.
import { type Encoded, toBuffer } from "../protocol/codec.js";
import type { Progress, ResentMessages } from "../protocol/messages.js";
import { performance } from "../../timers.js";

/** The maximum total size of the kept messages, in bytes. */
const MAX_BYTES = 64 * 1024 * 1024;

/**
 * How many of the most recently active runs are reported to other servers, and how many departed ones are remembered.
 * The second is much larger, because a forgotten run that another server reports would look like a loss.
 */
const REPORTED_RUNS = 100;
const REMEMBERED_RUNS = 2_000;

/** An upper bound on what a message adds to a reply besides its own bytes. */
const MESSAGE_OVERHEAD_BYTES = 64;

/** One run of a server. */
export interface Run {
  readonly id: string;
  /** The position of its last message that this server has executed or passed over. */
  position: number;
  /** The latest time at which that message can have been sent. */
  activeAt: number;
  /** Whether this server has executed a message of it. */
  hasExecuted?: boolean;
}

interface LoggedMessage {
  run: Run;
  position: number;
  loggedAt: number;
  /** The run's `activeAt` before this message. */
  previousAt: number;
  bytes: Buffer;
}

const ageOf = (time: number): number => Math.floor(performance.now() - time);

export class MessageLog {
  readonly own: Run;
  readonly #duration: number | undefined;
  readonly #runs = new Map<string, Run>();
  /** Messages in execution order. Those before index `#oldest` have been evicted. */
  readonly #messages: LoggedMessage[] = [];
  #oldest = 0;
  #bytes = 0;

  /** `duration` is how long messages are kept, in milliseconds. Without it, none are. */
  constructor(ownRun: string, duration?: number) {
    this.#duration = duration;
    this.own = this.run(ownRun);
  }

  get keepsMessages(): boolean {
    return this.#duration !== undefined;
  }

  /** Returns a run, adding it if it is new. */
  run(id: string): Run {
    let run = this.#runs.get(id);
    if (!run) this.#runs.set(id, (run = { id, position: 0, activeAt: performance.now() }));
    return run;
  }

  /** Records a run's next message. */
  append(run: Run, message: Encoded): void {
    const previousAt = run.activeAt;
    run.position++;
    run.activeAt = performance.now();
    if (this.#duration === undefined) return;
    const bytes = toBuffer(message);
    this.#messages.push({ run, position: run.position, loggedAt: run.activeAt, previousAt, bytes });
    this.#bytes += bytes.length;
    this.#evict(run.activeAt - this.#duration);
  }

  /** Passes over a run's messages up to a position. The last of them is at least `age` milliseconds old. */
  skipTo(run: Run, position: number, age = 0): void {
    if (position <= run.position) return;
    run.position = position;
    run.activeAt = performance.now() - age;
  }

  #evict(expiry: number): void {
    for (;;) {
      const oldest = this.#messages[this.#oldest];
      if (!oldest || (oldest.loggedAt > expiry && this.#bytes <= MAX_BYTES)) break;
      this.#bytes -= oldest.bytes.length;
      this.#oldest++;
    }
    // Compact rarely, because it moves all remaining elements.
    if (this.#oldest > this.#messages.length / 2) {
      this.#messages.splice(0, this.#oldest);
      this.#oldest = 0;
    }
  }

  /** Returns the first consecutive messages of a run that are kept after a position: one, or up to `maxBytes`. */
  read(runId: string, after: number, maxBytes: number): ResentMessages | null {
    if (this.#duration !== undefined) this.#evict(performance.now() - this.#duration);
    let page: ResentMessages | null = null;
    let size = 0;
    for (let index = this.#oldest; index < this.#messages.length; index++) {
      const { run, position, loggedAt, previousAt, bytes } = this.#messages[index] as LoggedMessage;
      if (run.id !== runId || position <= after) continue;
      size += bytes.length + MESSAGE_OVERHEAD_BYTES;
      if (page && (size > maxBytes || position !== page.after + page.messages.length + 1)) break;
      page ??= { after: position - 1, age: ageOf(previousAt), messages: [] };
      page.messages.push([ageOf(loggedAt), bytes]);
    }
    return page;
  }

  /** The progress of this server's own run, and of the most recently active others. */
  progress(): Progress[] {
    const others = this.#othersByActivity().filter(({ position }) => position > 0);
    return [this.own, ...others.slice(0, REPORTED_RUNS)].map(({ id, position, activeAt }) => [
      id,
      position,
      ageOf(activeAt),
    ]);
  }

  /** Limits the number of runs that are no longer `running`. */
  forgetDeparted(running: ReadonlySet<string>): void {
    if (this.#runs.size <= REMEMBERED_RUNS) return;
    // Runs without messages need no memory, and must not displace others.
    const departed = this.#othersByActivity().filter(({ id }) => !running.has(id));
    departed.sort((one, other) => Math.sign(other.position) - Math.sign(one.position));
    for (const { id } of departed.slice(REMEMBERED_RUNS)) this.#runs.delete(id);
  }

  #othersByActivity(): Run[] {
    return [...this.#runs.values()]
      .filter((run) => run !== this.own)
      .sort((one, other) => other.activeAt - one.activeAt);
  }
}
