// State shared by the adapters of all namespaces of a server.
import { type Node, type NodeSource, resolveNode } from "../node.js";
import type { Settings } from "./options.js";
import type { SendBuffer } from "./delivery/send-buffer.js";
import type { Startup } from "./membership/startup.js";
import { performance, resolvesWithin, sleep } from "../timers.js";

/** How long a node that leaves waits for the servers with early packets to join. Nodes that start together need 3 s. */
const JOIN_TIMEOUT_MS = 4_000;

/** A node, with a count of the namespaces that use it. */
export class SharedNode {
  readonly settings: Settings;
  /** The node, once it is ready. */
  ready: Node | undefined;
  readonly #node: Promise<Node>;
  readonly #ownsNode: boolean;
  /** The namespaces that have yet to join the other servers. */
  readonly #starting = new Map<Startup, SendBuffer>();
  #users = 0;

  constructor(source: NodeSource, settings: Settings) {
    const { node, ownsNode } = resolveNode(source, "createAdapter");
    this.#node = node;
    this.settings = settings;
    this.#ownsNode = ownsNode;
    // The application may leave before `node` resolves.
    const delayLeave = (it: Partial<Node>) => it.flushes?.add(() => this.#sendEarlyPackets());
    if (ownsNode) node.then(delayLeave, () => undefined);
    else if ("then" in source) Promise.resolve(source).then(delayLeave, () => undefined);
    else delayLeave(source as Node);
  }

  #sendEarlyPackets(): Promise<unknown> | undefined {
    const joins = [...this.#starting].filter(([, buffer]) => buffer.wasUsed).map(([it]) => it.reached("running"));
    return joins.length > 0 ? resolvesWithin(Promise.all(joins), JOIN_TIMEOUT_MS) : undefined;
  }

  async start(): Promise<Node> {
    const node = await this.#node;
    await node.readyWithoutDelay();
    return (this.ready = node);
  }

  join(startup: Startup, buffer: SendBuffer): void {
    this.#users++;
    this.#starting.set(startup, buffer);
    void startup.reached("running").then(() => this.#starting.delete(startup));
  }

  /**
   * Releases the node once a namespace has `left`. Socket.IO does not await `disconnect` handlers, so the node stays
   * until `closeDelay` after the namespace's last disconnect, whoever makes it leave.
   */
  async leave(left: Promise<unknown>, lastDisconnectAt: number): Promise<void> {
    const remaining = lastDisconnectAt + this.settings.closeDelay - performance.now();
    this.ready?.delayLeave(Promise.all([left, remaining > 0 && sleep(remaining)]));
    await left;
    this.#users--;
    if (this.#users === 0 && this.#ownsNode) await (await this.#node).leaveInShutdown();
  }
}
