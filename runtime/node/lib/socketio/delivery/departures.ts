// Reports the packets that may have been lost when a server ended without a farewell.
//
// A closing server's last greeting has its final position, which reveals any gap. After a crash, the remaining servers
// compare positions instead, and only packets that reached none of them stay unknown. That needs a witness: another
// server that was running at the time. It also needs a server that was in contact until the end, which is the case if
// pub/sub reports a gap as soon as the sender disappears. Otherwise nobody can tell what was sent, and the loss is
// reported as possible.
import { CRASH_GAP_MS, type NodeState } from "../membership/absence.js";
import type { Server, Servers } from "../membership/servers.js";
import { hasStalled } from "./stalls.js";
import { clearInterval, performance, setInterval } from "../../timers.js";

const CHECK_INTERVAL_MS = 1_000;

/** How many checks a witness has to confirm the end of a run. Unlike a deadline, a count survives a pause. */
const CONFIRMATION_CHECKS = 2;

/** How long a server that is down is awaited at least, in milliseconds. Pub/sub has reported a gap by then. */
const MIN_WAIT_MS = 40_000;

/** After a stall of this many milliseconds, this server may have been out of contact. */
const PAUSE_MS = 2_500;

/** How many confirmed ends are reported to other servers. */
const REPORTED_ENDS = 100;

/** A run that has disappeared without a farewell. */
interface Departure {
  server: Server;
  at: number;
  /** The runs of the servers that remained. */
  witnesses: Set<string>;
  /** Whether one of them has sent its positions after seeing the run disappear. It may have ended since. */
  hasReport: boolean;
  /** Whether this server had just been paused. */
  wasPaused: boolean;
  hasGap: boolean;
  isCrash: boolean;
  checks: number;
  checksSinceEnd: number;
}

export interface DeparturesHost {
  stateOf(node: string): NodeState;
  /** Whether a server has yet to report its positions. */
  isReconciling(): boolean;
  /** Packets may be lost. It `isLikely` if this server was paused, and no other could have received them. */
  lost(isLikely: boolean): void;
}

export class Departures {
  readonly #servers: Servers;
  readonly #host: DeparturesHost;
  readonly #maxChecks: number;
  readonly #pending = new Map<string, Departure>();
  readonly #ended = new Set<string>();
  #lastGapAt = -Infinity;
  #timer: NodeJS.Timeout | undefined;

  /** `resendTime` is how long a server that returns can resend its messages, in milliseconds. */
  constructor(servers: Servers, host: DeparturesHost, resendTime = 0) {
    this.#servers = servers;
    this.#host = host;
    this.#maxChecks = Math.max(MIN_WAIT_MS, resendTime) / CHECK_INTERVAL_MS;
  }

  /** The latest runs whose last position this server knows. */
  get ended(): string[] {
    return [...this.#ended];
  }

  hasEnded(runId: string): boolean {
    return this.#ended.has(runId);
  }

  /** Whether pub/sub may still deliver the messages of a run that has disappeared. */
  isAwaited(runId: string): boolean {
    return this.#pending.get(runId)?.hasGap === false;
  }

  /** Records that a run has disappeared from the list. */
  begin(server: Server): void {
    if (server.isClosed) return;
    const wasPaused = hasStalled(PAUSE_MS);
    const at = performance.now();
    const hasGap = at - this.#lastGapAt <= CRASH_GAP_MS;
    this.#pending.set(server.runId, {
      server,
      at,
      witnesses: this.#servers.runIds(),
      hasReport: false,
      wasPaused,
      hasGap,
      isCrash: hasGap && !wasPaused,
      checks: 0,
      checksSinceEnd: 0,
    });
    this.#timer ??= setInterval(() => this.#check(), CHECK_INTERVAL_MS).unref();
  }

  /** Records that a run is back. Its next message reveals any gap. */
  cancel(runId: string): void {
    this.#pending.delete(runId);
    this.#ended.delete(runId);
  }

  /** Records that pub/sub has reported a gap. */
  interrupt(): void {
    this.#lastGapAt = performance.now();
    for (const departure of this.#pending.values()) {
      departure.hasGap = true;
      departure.isCrash ||= !departure.wasPaused && this.#lastGapAt - departure.at <= CRASH_GAP_MS;
    }
  }

  /** Records that another server has sent its positions, and no longer lists the `departed` runs. */
  recordReport(witness: string, departed: Record<string, number>): void {
    for (const [runId, departure] of this.#pending)
      departure.hasReport ||= departure.witnesses.has(witness) && Object.hasOwn(departed, runId);
  }

  /** Records that the last positions of these runs are known. */
  confirm(runIds: string[]): void {
    // Another server may have taken a pause for a crash.
    const running = new Set(
      [...this.#servers.others.values()].filter(({ isClosed }) => !isClosed).map(({ runId }) => runId),
    );
    for (const runId of runIds) if (!running.has(runId)) this.#ended.add(runId);
    for (const oldest of this.#ended) if (this.#ended.size > REPORTED_ENDS) this.#ended.delete(oldest);
  }

  close(): void {
    clearInterval(this.#timer);
    this.#timer = undefined;
    this.#pending.clear();
  }

  #check(): void {
    const running = this.#servers.runIds();
    const losses: boolean[] = [];
    for (const [runId, departure] of this.#pending) {
      if (!this.#isDue(departure)) continue;
      this.#pending.delete(runId);
      const hasWitness = [...departure.witnesses].some((witness) => running.has(witness));
      if (this.#ended.has(runId) || (departure.isCrash && hasWitness)) this.confirm([runId]);
      else if (departure.hasGap) losses.push(departure.wasPaused && !hasWitness && !departure.hasReport);
    }
    if (this.#pending.size === 0) this.close();
    if (losses.length > 0) this.#host.lost(losses.includes(true));
  }

  #isDue(departure: Departure): boolean {
    const hasEnded = departure.hasGap && (departure.isCrash || !this.#mayReturn(departure));
    departure.checksSinceEnd = hasEnded ? departure.checksSinceEnd + 1 : 0;
    return (
      ++departure.checks >= this.#maxChecks ||
      (departure.checksSinceEnd >= CONFIRMATION_CHECKS && !this.#host.isReconciling())
    );
  }

  #mayReturn({ server, wasPaused }: Departure): boolean {
    const state = this.#host.stateOf(server.node);
    // A sender that ends during this server's pause stays down, unless its successor has the same name.
    return state === "held" || (state === "down" && !wasPaused);
  }
}
