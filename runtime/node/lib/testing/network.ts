// The relays between a test cluster's nodes, and the partition that is in effect. Nodes are identified by their index.
import { native } from "../native/index.js";

export class Network {
  /** The native module reuses the number of a network that is closed. */
  #id: number | undefined;
  readonly #sides: number[];
  /** The address that each node must advertise. */
  readonly addresses: string[];

  /** `ports` are those on which the nodes listen. */
  constructor(ports: number[]) {
    const id = native.openNetwork(ports);
    this.#id = id;
    this.#sides = ports.map(() => 0);
    this.addresses = ports.map((_, node) => native.relayAddress(id, node));
  }

  sideOf(node: number): number {
    return this.#sides[node] ?? 0;
  }

  /** Moves nodes to a new side. */
  cutOff(nodes: number[]): void {
    const side = Math.max(...this.#sides) + 1;
    for (const node of nodes) this.#sides[node] = side;
    this.#apply();
  }

  heal(): void {
    this.#sides.fill(0);
    this.#apply();
  }

  #apply(): void {
    if (this.#id !== undefined) native.partitionNetwork(this.#id, this.#sides);
  }

  /** Refuses connections to a node that has stopped. */
  closePort(node: number): void {
    if (this.#id !== undefined) native.closeRelay(this.#id, node);
  }

  hasIdleConnection(first: number, second: number): boolean {
    return this.#id !== undefined && native.hasIdleConnection(this.#id, first, second);
  }

  close(): void {
    if (this.#id !== undefined) native.closeNetwork(this.#id);
    this.#id = undefined;
  }
}
