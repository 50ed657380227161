// Finds a responsive server before an emitter entrusts a batch to one.
//
// A batch that times out cannot be sent again, because its server may have executed it. An empty batch risks nothing,
// and when it times out, the emitter's node moves on to the namespace's next server.
import type { HeadcountError } from "../../errors.js";
import { native } from "../../native/index.js";
import { encode } from "../protocol/codec.js";
import type { NodeClient } from "./node-client.js";
import type { Batch } from "./requests.js";
import { performance, sleep } from "../../timers.js";

/** How long a server counts as responsive after a reply, in milliseconds. A busy emitter therefore sends no probes. */
const FRESH_MS = 50;

/** The timeouts of a probe, and of the ping with which a stalled server is told from a stalled node, in milliseconds. */
const PROBE_TIMEOUT_MS = 1_000;
const PING_TIMEOUT_MS = 300;

/** The node's own timeout of a probe ends a little later than the emitter's. In milliseconds. */
const TIMEOUT_LAG_MS = 50;

/** After this many probes, the batch is sent anyway: all servers may be slow, or there may be only one. */
const MAX_PROBES = 3;

/** No server has a request of this name, so the node itself replies. */
const PING = "headcount:socket.io:ping";

const EMPTY_BATCH = encode({ commands: [], flush: false } satisfies Batch);

export class Prober {
  readonly #client: NodeClient;
  /** When each request name last had a reply, oldest first. */
  readonly #repliedAt = new Map<string, number>();

  constructor(client: NodeClient) {
    this.#client = client;
  }

  /** Records a reply to a request of this name. */
  replied(name: string): void {
    const now = performance.now();
    this.#repliedAt.delete(name);
    for (const [other, at] of this.#repliedAt) {
      if (now - at < FRESH_MS) break;
      this.#repliedAt.delete(other);
    }
    this.#repliedAt.set(name, now);
  }

  /** Resolves once a request of this name is likely to reach a responsive server, or none was found. */
  async prepare(name: string): Promise<void> {
    if (performance.now() - (this.#repliedAt.get(name) ?? -Infinity) < FRESH_MS) return;
    for (let probes = 1; probes <= MAX_PROBES && (await this.#timesOut(name, PROBE_TIMEOUT_MS)); probes++) {
      const [isSilent] = await Promise.all([this.#timesOut(PING, PING_TIMEOUT_MS), sleep(TIMEOUT_LAG_MS)]);
      if (isSilent && !(await this.#client.redial())) break;
    }
    // Also after a failure, so that one call does not probe twice.
    this.replied(name);
  }

  async #timesOut(name: string, timeout: number): Promise<boolean> {
    try {
      await this.#client.request((handle, call) => native.askServer(handle, name, EMPTY_BATCH, call, timeout));
      return false;
    } catch (error) {
      // Without a node, the native module is already dialling.
      return (error as HeadcountError).code === "UNKNOWN";
    }
  }
}
