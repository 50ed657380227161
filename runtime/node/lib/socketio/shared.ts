// State shared by the adapters of all namespaces of a server.
import { type Node, type NodeSource, resolveNode } from "../node.js";

export interface AdapterOptions {
  /**
   * Sends a room's packets only to servers with a member in that room. This saves traffic in a large cluster, but a
   * client that joined in the last few milliseconds may miss a packet. It has no effect when connection state recovery
   * is enabled. By default every server receives every packet, as with the Redis adapter.
   */
  toMembersOnly?: boolean;
  /** The timeout for replies from other servers, in milliseconds. Default: 5000. */
  requestsTimeout?: number;
}

/** A node, with a count of the namespaces that use it. */
export class SharedNode {
  readonly options: AdapterOptions;
  /** The node, once it is ready. */
  ready: Node | undefined;
  readonly #node: Promise<Node>;
  readonly #ownsNode: boolean;
  #users = 0;

  constructor(source: NodeSource, options: AdapterOptions) {
    const { node, ownsNode } = resolveNode(source);
    this.#node = node;
    this.options = options;
    this.#ownsNode = ownsNode;
  }

  async start(): Promise<Node> {
    const node = await this.#node;
    await node.ready();
    return (this.ready = node);
  }

  join(): void {
    this.#users++;
  }

  async leave(): Promise<void> {
    this.#users--;
    if (this.#users === 0 && this.#ownsNode) await (await this.#node).leave();
  }
}
