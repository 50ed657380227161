// The phases in which a server starts in a namespace, and what each kind of call waits for.
//
// | phase       | ends when                             | messages | requests               | new clients |
// | starting    | the node is ready                     | buffered | wait, up to a timeout  | connect     |
// | registering | this server is listed, and has an id  | buffered | wait                   | wait        |
// | greeting    | the other servers know this one       | sent     | wait                   | wait        |
// | running     |                                       | sent     | sent                   | connect     |
//
// A server that cannot join skips to the last phase, and runs alone. Only the first phase can last without limit.
import { createError } from "../../errors.js";
import { nextTurn, resolvesWithin } from "../../timers.js";

const PHASES = ["starting", "registering", "greeting", "running"] as const;

export type Phase = (typeof PHASES)[number];

export class Startup {
  #phase: Phase = "starting";
  readonly #waiting = new Map<Phase, () => void>();
  readonly #reached = new Map(
    PHASES.slice(1).map((phase) => [phase, new Promise<void>((resolve) => this.#waiting.set(phase, resolve))]),
  );
  /** A node that was ready from the start is known to be so within this event-loop turn. */
  readonly #firstTurn = Promise.race([this.reached("registering"), nextTurn()]);

  get phase(): Phase {
    return this.#phase;
  }

  /** Whether the node is ready, and this server has yet to join. */
  get isJoining(): boolean {
    return this.#phase === "registering" || this.#phase === "greeting";
  }

  /** Whether messages for other servers must be buffered. */
  get isBuffering(): boolean {
    return this.#phase === "starting" || this.#phase === "registering";
  }

  advanceTo(phase: Phase): void {
    this.#phase = phase;
    for (const passed of PHASES.slice(0, PHASES.indexOf(phase) + 1)) this.#waiting.get(passed)?.();
  }

  /** Resolves once this phase or a later one has begun. */
  reached(phase: Phase): Promise<void> {
    return this.#reached.get(phase) ?? Promise.resolve();
  }

  /** Waits until this server has joined, unless its node is not ready. */
  async settled(): Promise<void> {
    await this.#firstTurn;
    if (this.isJoining) await this.reached("running");
  }

  /** Waits until this server has joined. Rejects if its node is not ready within `timeout` milliseconds. */
  async joined(timeout: number): Promise<void> {
    if (this.#phase === "starting" && !(await resolvesWithin(this.reached("registering"), timeout)))
      throw createError(
        "TRYAGAIN",
        `the other Socket.IO servers are not known, because the node was not ready within ${String(timeout)} ms; await node.ready() first, or use io.local`,
      );
    await this.reached("running");
  }
}
