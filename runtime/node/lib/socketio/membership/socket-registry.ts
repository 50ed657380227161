// Where a server's sockets are registered, and its way to the sockets of Rust servers.
import type { Node } from "../../node.js";
import { isRegistrable } from "../protocol/room-names.js";
import { type SocketListener, Sockets } from "./sockets.js";
import { tryOrWarn, warn } from "../warnings.js";

export interface RegistryHost {
  /** The local sockets, with their rooms. */
  sockets(): Iterable<[id: string, rooms: Iterable<unknown>]>;
  listener(id: string): SocketListener;
}

export class SocketRegistry {
  readonly #node: Node;
  readonly #application: string;
  readonly #namespace: string;
  readonly #host: RegistryHost;
  readonly #hasServer: (node: string) => boolean;
  /** Defined between `open` and `close`. */
  #sockets: Sockets | undefined;
  /** The broadcasts since `close` that wait until the namespace is open again. */
  readonly #late: ((sockets: Sockets) => void)[] = [];

  /** `hasServer` tells whether a node has a Node.js server in this namespace. */
  constructor(
    node: Node,
    application: string,
    namespace: string,
    host: RegistryHost,
    hasServer: (node: string) => boolean,
  ) {
    this.#node = node;
    this.#application = application;
    this.#namespace = namespace;
    this.#host = host;
    this.#hasServer = hasServer;
  }

  async open(): Promise<void> {
    this.#sockets = await this.#node.openRooms(this.#namespace, Sockets, this.#application);
  }

  /** Registers the sockets that are already connected. The caller reports all changes from now on. */
  registerAll(): void {
    for (const [id, rooms] of this.#host.sockets()) tryOrWarn(() => this.join(id, rooms));
  }

  close(): void {
    this.#sockets?.close();
    this.#sockets = undefined;
  }

  join(id: string, rooms: Iterable<unknown>): void {
    this.#sockets?.join(id, rooms, this.#host.listener(id));
  }

  leave(id: string, room: unknown): void {
    this.#sockets?.leave(id, room);
  }

  disconnect(id: string): void {
    this.#sockets?.disconnect(id);
  }

  /** Returns the sockets to which a stamped operation still applies, or `undefined` if that is not known. */
  admit(...operation: Parameters<Sockets["admit"]>): string[] | undefined {
    let admitted: string[] | undefined;
    tryOrWarn(() => (admitted = this.#sockets?.admit(...operation)));
    return admitted;
  }

  /** Waits until no node has registered this socket id. Resolves with `false` if one still has after `timeout` milliseconds. */
  async waitUntilUnregistered(id: string, timeout: number): Promise<boolean> {
    return (await this.#sockets?.waitUntilUnregistered(id, timeout)) ?? true;
  }

  /** Returns the rooms of all nodes, including each socket's own room. */
  all(): string[] {
    return this.#sockets?.all() ?? [];
  }

  /** Returns the number of sockets in these rooms on all nodes, or `undefined` once this server has closed. */
  size(rooms: unknown[]): number | undefined {
    return this.#sockets?.size(rooms);
  }

  /** Returns the other nodes that are held or have a socket in one of these rooms, or `undefined` if they are not known. */
  nodesWith(rooms: unknown[]): string[] | undefined {
    return rooms.every(isRegistrable) ? this.#sockets?.nodesWith(rooms) : undefined;
  }

  /** Whether a node without a Node.js server may have sockets in this namespace. */
  mayHaveRustSockets(): boolean {
    return !this.#sockets || this.#rustNodesWith(this.#sockets, []).length > 0;
  }

  /** Sends an event to the selected sockets of Rust servers. */
  sendToRust(rooms: unknown[], except: unknown[], event: unknown[]): void {
    // The application may change the event before a late broadcast is sent.
    const latePacket = this.#sockets ? undefined : JSON.stringify(event);
    const send = (sockets: Sockets): void => {
      const nodes = this.#rustNodesWith(sockets, rooms);
      if (nodes.length > 0) sockets.send(nodes, rooms, except, latePacket ?? JSON.stringify(event));
    };
    if (this.#sockets) send(this.#sockets);
    else if (this.#late.push(send) === 1) this.#node.delayLeave(this.#sendLate().catch(warn));
  }

  async #sendLate(): Promise<void> {
    try {
      const sockets = await this.#node.openRooms(this.#namespace, Sockets, this.#application);
      for (const send of this.#late) tryOrWarn(() => send(sockets));
      sockets.close();
    } finally {
      this.#late.length = 0;
    }
  }

  /** Disconnects the selected sockets of Rust servers. */
  async disconnectRust(rooms: string[], except: string[]): Promise<void> {
    if (!this.#sockets) return;
    const nodes = this.#rustNodesWith(this.#sockets, rooms);
    if (nodes.length > 0) await this.#sockets.disconnectOn(nodes, rooms, except);
  }

  #rustNodesWith(sockets: Sockets, rooms: unknown[]): string[] {
    return sockets.nodesWith(rooms).filter((node) => !this.#hasServer(node));
  }
}
