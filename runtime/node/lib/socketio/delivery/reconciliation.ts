// Reconciliation with the other servers after messages may have been lost, or a server has joined or left.
//
// A running server's next message shows which of its packets are missing here. A server that has left sends no more
// messages, so the remaining servers compare their offsets instead: its last packet is the last one that any of them
// received. Later packets reached no client of these servers, and count as never sent.
import type { Greeting } from "../protocol/messages.js";
import type { PacketLog } from "../recovery/packet-log.js";
import type { Servers } from "../membership/servers.js";
import { clearInterval, clearTimeout, performance, setInterval, setTimeout } from "../../timers.js";

/** How often a server is asked again for its offset, in milliseconds. A request or its reply can be lost too. */
const RETRY_INTERVAL_MS = 1_000;

export class Reconciliation {
  readonly #packets: PacketLog | undefined;
  readonly #servers: Servers;
  /** The servers that have yet to send their offset. */
  readonly #awaited = new Set<string>();
  #startedAt = 0;
  readonly #waiters = new Set<() => void>();
  readonly #ask: (servers: string[]) => void;
  #timer: NodeJS.Timeout | undefined;

  /** `ask` requests a greeting from each server. There is no packet log without connection state recovery. */
  constructor(packets: PacketLog | undefined, servers: Servers, ask: (servers: string[]) => void) {
    this.#packets = packets;
    this.#servers = servers;
    this.#ask = ask;
  }

  /** Asks these servers for their offsets, until they have replied or left. */
  start(servers = [...this.#servers.others.keys()]): void {
    this.#startedAt = performance.now();
    for (const name of servers) this.#awaited.add(name);
    this.#timer ??= setInterval(() => {
      this.#settle();
      this.#ask([...this.#awaited]);
    }, RETRY_INTERVAL_MS).unref();
    this.#settle();
    this.#ask(servers);
  }

  /** Whether a server has yet to send its offset. */
  get isRunning(): boolean {
    return this.#awaited.size > 0;
  }

  close(): void {
    this.#awaited.clear();
    this.#settle();
  }

  /** Takes another server's offset into account. */
  receive({ uid, data }: Greeting): void {
    this.#packets?.mergeOffset(data.place, data.knowsAll, data.departed);
    this.#packets?.mergeDeparted(data.place, this.#servers.runIds());
    this.#awaited.delete(uid);
    this.#settle();
  }

  /** Resolves once no offset of a reachable server is awaited, or `timeout` milliseconds after the start. */
  async finished(timeout: number): Promise<void> {
    const remaining = this.#startedAt + timeout - performance.now();
    if (remaining <= 0 || !this.#awaitsReachable()) return;
    await new Promise<void>((resolve) => {
      const done = (): void => {
        clearTimeout(timer);
        this.#waiters.delete(done);
        resolve();
      };
      const timer = setTimeout(done, remaining);
      this.#waiters.add(done);
    });
  }

  #awaitsReachable(): boolean {
    return this.#awaited.size > 0 && this.#servers.reachable().some((name) => this.#awaited.has(name));
  }

  /** Finishes, unless a server can still reply. */
  #settle(): void {
    for (const name of this.#awaited) if (!this.#servers.others.has(name)) this.#awaited.delete(name);
    if (this.#waiters.size > 0 && !this.#awaitsReachable()) for (const done of this.#waiters) done();
    if (this.#awaited.size > 0) return;
    clearInterval(this.#timer);
    this.#timer = undefined;
    this.#packets?.settleDeparted(this.#servers.runIds());
  }
}
