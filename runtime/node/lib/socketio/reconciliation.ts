// Reconciliation of the packet log after messages were lost or a server has left.
//
// A running server's next message shows which of its packets are missing here. A server that has left sends no more
// messages, so the remaining servers compare their offsets instead: its last packet is the last one that any of them
// received. Later packets reached no client of these servers, and count as never sent.
import type { Greeting } from "./messages.js";
import type { PacketLog } from "./packet-log.js";
import type { Servers } from "./servers.js";

export class Reconciliation {
  readonly #packets: PacketLog;
  readonly #servers: Servers;
  /** The servers that have yet to send their offset. */
  #awaited = new Set<string>();
  #startedAt = 0;
  readonly #waiters = new Set<() => void>();

  constructor(packets: PacketLog, servers: Servers) {
    this.#packets = packets;
    this.#servers = servers;
  }

  /** Starts again, and returns the servers that must be asked for their offsets. */
  start(): string[] {
    this.#startedAt = performance.now();
    const others = [...this.#servers.others];
    this.#awaited = new Set(others.filter(([, { supportsRecovery }]) => supportsRecovery !== false).map(([name]) => name));
    if (this.#awaited.size === 0) this.#finish();
    return others.map(([name]) => name);
  }

  /** Takes another server's offset into account. */
  receive({ uid, data }: Greeting): void {
    this.#packets.mergeOffset(data.place, data.knowsAll, data.departed);
    this.#packets.mergeDeparted(data.place, this.#running());
    if (this.#awaited.delete(uid) && this.#awaited.size === 0) this.#finish();
  }

  /** Resolves once no offset is awaited, or `timeout` milliseconds after the start. */
  async finished(timeout: number): Promise<void> {
    const remaining = this.#startedAt + timeout - performance.now();
    if (this.#awaited.size === 0 || remaining <= 0) return;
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

  #finish(): void {
    this.#packets.settleDeparted(this.#running());
    for (const done of this.#waiters) done();
  }

  /** The run ids of the other servers. */
  #running(): Set<string | undefined> {
    return new Set([...this.#servers.others.values()].map(({ runId }) => runId));
  }
}
