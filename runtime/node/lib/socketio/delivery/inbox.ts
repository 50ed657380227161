// Ordered delivery of other servers' messages, with gap detection and retransmission.
//
// Pub/sub loses messages in a long outage, under overload, and when their sender ends. Invariant: each numbered message
// that was sent after `open` is executed once and in its sender's order, or a loss is reported before any later one is
// executed. Requests are the exception: their sender has a timeout, and they are discarded after it.
//
// A gap shows in the position of a sender's next message or, if the sender has left, in another server's greeting.
// With connection state recovery, later messages are held while the servers are asked in turn for the missing ones.
import type { MessageLog, Run } from "./message-log.js";
import type { Encoded } from "../protocol/codec.js";
import {
  type Envelope,
  type Greeting,
  type Message,
  type Positions,
  type ResendReply,
  decodeEnvelope,
  encodeOmitted,
  isExpired,
  isRequest,
  positionsOf,
} from "../protocol/messages.js";
import type { Servers } from "../membership/servers.js";
import { hasStalled } from "./stalls.js";
import { clearInterval, performance, setInterval } from "../../timers.js";

/** How long a server has to resend messages, or a reported message has to arrive, in milliseconds. */
const RETRY_INTERVAL_MS = 1_000;

/** After this many intervals without progress, messages are lost. Unlike a deadline, a count survives a pause. */
const MAX_RETRIES = 10;

/** The maximum total size of the held messages, in bytes. */
const MAX_HELD_BYTES = 64 * 1024 * 1024;

interface Received extends Positions {
  envelope: Envelope;
  bytes: Encoded;
}

/** The missing messages of one run. */
interface Gap {
  /** The highest position that is known to exist. */
  end: number;
  /** The server that revealed the gap, which is asked first. */
  source: string;
  /** The servers that lack the next message. */
  lacking: Set<string>;
  held: Received[];
  retries: number;
  timer: NodeJS.Timeout;
}

export interface InboxListener {
  /** Executes a message. It must not throw. */
  execute(envelope: Envelope, bytes: Encoded): void;
  /** Asks a server for a run's messages after a position. */
  requestResend(server: string, runId: string, after: number): void;
  /** The cluster's time, in milliseconds since 1970. */
  clusterTime(): number;
  /** Messages are lost for good. */
  lost(): void;
}

export class Inbox {
  readonly #log: MessageLog;
  readonly #servers: Servers;
  readonly #listener: InboxListener;
  readonly #gaps = new Map<Run, Gap>();
  #heldBytes = 0;
  #openedAt: number | undefined;
  /** The callbacks that wait until there is no gap. */
  readonly #waiting: (() => void)[] = [];

  constructor(log: MessageLog, servers: Servers, listener: InboxListener) {
    this.#log = log;
    this.#servers = servers;
    this.#listener = listener;
  }

  /** Records that this server has joined or has a client. Messages from before the first call are not missed. */
  open(): void {
    this.#openedAt ??= performance.now();
  }

  close(): void {
    for (const { timer } of this.#gaps.values()) clearInterval(timer);
    this.#gaps.clear();
  }

  /** Calls back once no message is known to be missing. */
  whenComplete(callback: () => void): void {
    if (this.#gaps.size === 0) callback();
    else this.#waiting.push(callback);
  }

  /** Handles a message that comes directly from its sender. */
  receive(envelope: Envelope, bytes: Encoded): void {
    const run = this.#log.run(envelope[0]);
    const { before, after } = positionsOf(envelope);
    const received = { before, after, envelope, bytes };
    if (this.#openedAt === undefined && !run.hasExecuted) run.position = before;
    if (before <= run.position) {
      this.#execute(run, received);
      this.#release(run);
      return;
    }
    this.#expect(run, before, envelope[2].uid).held.push(received);
    this.#heldBytes += bytes.length;
    if (!this.#log.keepsMessages || this.#heldBytes > MAX_HELD_BYTES) this.#giveUp();
  }

  /** Passes over messages that do not concern this server. Returns `false` if earlier ones are missing. */
  skip(runId: string, before: number, after: number): boolean {
    const run = this.#log.run(runId);
    if (before > run.position) return false;
    this.#log.skipTo(run, after);
    this.#release(run);
    return true;
  }

  /**
   * Looks for messages that the greeting server has, and that their sender will not reveal. Those of a run that
   * `isAwaited` may still arrive, so they are fetched if possible, but do not count as lost.
   */
  compare({ uid, data }: Greeting, isAwaited: (runId: string) => boolean = () => false): void {
    const running = this.#servers.runIds();
    for (const [runId, position, age] of data.progress) {
      const run = this.#log.run(runId);
      const isRunning = running.has(runId);
      if (run === this.#log.own || position <= run.position || (isRunning && run.hasExecuted)) continue;
      if (this.#precedesOpening(age)) {
        this.#log.skipTo(run, position, age);
        this.#release(run);
      } else if (!isRunning && (this.#log.keepsMessages || !isAwaited(runId))) this.#expect(run, position, uid);
    }
  }

  /** Executes resent messages, and asks for those that are still missing. */
  receiveResent({ uid, data: { runId, after, page } }: ResendReply): void {
    const run = this.#log.run(runId);
    const gap = this.#gaps.get(run);
    if (!gap) return;
    const start = run.position;
    if (page && this.#precedesOpening(page.age)) this.#log.skipTo(run, page.after, page.age);
    this.#release(run);
    for (const [index, [age, bytes]] of page?.messages.entries() ?? []) {
      const before = (page?.after ?? 0) + index;
      if (before !== run.position || !this.#gaps.has(run)) continue;
      if (this.#precedesOpening(age)) this.#log.skipTo(run, before + 1, age);
      else this.#execute(run, { before, after: before + 1, envelope: decodeEnvelope(bytes), bytes });
      this.#release(run);
    }
    if (run.position > start) Object.assign(gap, { source: uid, retries: 0, lacking: new Set() });
    else if (after === start) gap.lacking.add(uid);
    // Otherwise a faster reply has already led to the next request.
    else return;
    if (this.#gaps.has(run)) this.#requestResend(run, gap);
  }

  #precedesOpening(age: number): boolean {
    return this.#openedAt === undefined || performance.now() - age < this.#openedAt;
  }

  #execute(run: Run, { before, after, envelope, bytes }: Received): void {
    const message = envelope[2];
    if (after > before) {
      // Another server has resent it while it was in flight, or it takes the position of a request that has arrived.
      if (after <= run.position) return;
      this.#log.append(run, isRequest(message) ? encodeOmitted(envelope) : bytes);
    }
    run.hasExecuted = true;
    if (!this.#isLate(run, message)) this.#listener.execute(envelope, bytes);
  }

  #isLate(run: Run, message: Message): boolean {
    if (typeof message.deadline === "number") return this.#listener.clusterTime() > message.deadline;
    // The clocks of two machines can differ, so the sender's counts only where this server has caused a delay.
    return message.expiresAt !== undefined && isExpired(message) && (this.#gaps.has(run) || hasStalled());
  }

  /** Records that a run's messages up to `end` are missing. */
  #expect(run: Run, end: number, source: string): Gap {
    const known = this.#gaps.get(run);
    if (known) {
      known.end = Math.max(known.end, end);
      return known;
    }
    const retry = (): void => {
      if (++gap.retries > MAX_RETRIES || !this.#requestResend(run, gap)) this.#giveUp();
    };
    const gap: Gap = {
      end,
      source,
      lacking: new Set(),
      held: [],
      retries: 0,
      timer: setInterval(retry, RETRY_INTERVAL_MS),
    };
    this.#gaps.set(run, gap);
    this.#requestResend(run, gap);
    return gap;
  }

  /** Asks the next server. Returns `false` if none can have the messages. */
  #requestResend(run: Run, { source, lacking, retries }: Gap): boolean {
    if (!this.#log.keepsMessages) return false;
    const { others } = this.#servers;
    const candidates = [...new Set([source, ...others.keys()])].filter((name) => !lacking.has(name));
    if (candidates.length === 0) return false;
    this.#listener.requestResend(candidates[retries % candidates.length] as string, run.id, run.position);
    return true;
  }

  /** Executes the held messages that are now in order, and closes the gap if nothing is missing. */
  #release(run: Run): void {
    const gap = this.#gaps.get(run);
    if (!gap) return;
    let count = 0;
    for (const received of gap.held) {
      if (received.before > run.position) break;
      this.#heldBytes -= received.bytes.length;
      this.#execute(run, received);
      count++;
    }
    if (count > 0) gap.held.splice(0, count);
    if (run.position < gap.end) return;
    clearInterval(gap.timer);
    this.#gaps.delete(run);
    if (this.#gaps.size === 0) for (const callback of this.#waiting.splice(0)) callback();
  }

  /** Reports a loss and continues after all gaps, so that one outage is not reported for each sender. */
  #giveUp(): void {
    this.#listener.lost();
    for (const [run, gap] of this.#gaps) {
      while (this.#gaps.has(run)) {
        this.#log.skipTo(run, gap.held[0]?.before ?? gap.end);
        this.#release(run);
      }
    }
  }
}
