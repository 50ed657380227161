// State shared by the adapters of all namespaces of a server.
import { type Node, type NodeSource, resolveNode } from "../node.js";
import type { Settings } from "./options.js";
import { performance, sleep } from "../timers.js";

/** A node, with a count of the namespaces that use it. */
export class SharedNode {
  readonly settings: Settings;
  /** The node, once it is ready. */
  ready: Node | undefined;
  readonly #node: Promise<Node>;
  readonly #ownsNode: boolean;
  #users = 0;

  constructor(source: NodeSource, settings: Settings) {
    const { node, ownsNode } = resolveNode(source);
    this.#node = node;
    this.settings = settings;
    this.#ownsNode = ownsNode;
  }

  async start(): Promise<Node> {
    const node = await this.#node;
    await node.readyWithoutDelay();
    return (this.ready = node);
  }

  join(): void {
    this.#users++;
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
    if (this.#users === 0 && this.#ownsNode) await (await this.#node).leave();
  }
}
