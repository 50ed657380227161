// Where a server's sockets are registered, and its way to the sockets of Rust servers.
//
// Old servers, emitters and Rust servers see only the default application. While an old server runs, the sockets of any
// other application are therefore mirrored there.
import type { Node } from "../../node.js";
import { DEFAULT_APPLICATION } from "../protocol/names.js";
import { isRegistrable } from "../protocol/room-names.js";
import { type SocketListener, Sockets } from "./sockets.js";
import { tryOrWarn, warn } from "../warnings.js";
import { clearTimeout, setTimeout } from "../../timers.js";

/** How long the mirror outlasts the last old server, in milliseconds. It covers the emitter calls that are in flight. */
const MIRROR_LINGER_MS = 5_000;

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
  /** The open registrations by application. */
  readonly #open = new Map<string, Sockets>();
  /** Defined while the mirror is open or opening. */
  #mirrored: Promise<void> | undefined;
  #mirrorTimer: NodeJS.Timeout | undefined;
  #hasOldServers = false;
  #isRegistering = false;
  #isClosed = false;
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

  async open(application = this.#application): Promise<void> {
    const sockets = await this.#node.openRooms(this.#namespace, Sockets, application);
    if (this.#isClosed) {
      sockets.close();
      return;
    }
    this.#open.set(application, sockets);
    if (this.#isRegistering) this.#register(sockets);
  }

  /** Registers the sockets that are already connected. The caller reports all changes from now on. */
  registerAll(): void {
    this.#isRegistering = true;
    for (const sockets of this.#open.values()) this.#register(sockets);
  }

  #register(sockets: Sockets): void {
    for (const [id, rooms] of this.#host.sockets()) tryOrWarn(() => sockets.join(id, rooms, this.#host.listener(id)));
  }

  /** Opens or closes the mirror. Resolves once a needed mirror is open. */
  async update(hasOldServers: boolean): Promise<void> {
    if (this.#application === DEFAULT_APPLICATION || this.#isClosed) return;
    this.#hasOldServers = hasOldServers;
    if (hasOldServers) {
      clearTimeout(this.#mirrorTimer);
      this.#mirrorTimer = undefined;
      this.#mirrored ??= this.open(DEFAULT_APPLICATION).catch(warn);
    }
    await this.#mirrored;
    if (this.#mirrored && !this.#hasOldServers)
      this.#mirrorTimer ??= setTimeout(() => this.#closeMirror(), MIRROR_LINGER_MS).unref();
  }

  #closeMirror(): void {
    this.#open.get(DEFAULT_APPLICATION)?.close();
    this.#open.delete(DEFAULT_APPLICATION);
    this.#mirrored = this.#mirrorTimer = undefined;
  }

  close(): void {
    this.#isClosed = true;
    clearTimeout(this.#mirrorTimer);
    for (const sockets of this.#open.values()) sockets.close();
    this.#open.clear();
  }

  join(id: string, rooms: Iterable<unknown>): void {
    for (const sockets of this.#open.values()) sockets.join(id, rooms, this.#host.listener(id));
  }

  leave(id: string, room: unknown): void {
    for (const sockets of this.#open.values()) sockets.leave(id, room);
  }

  disconnect(id: string): void {
    for (const sockets of this.#open.values()) sockets.disconnect(id);
  }

  /** Returns the sockets to which a stamped operation still applies, or `undefined` if that is not known. */
  admit(...operation: Parameters<Sockets["admit"]>): string[] | undefined {
    let admitted: string[] | undefined;
    tryOrWarn(() => (admitted = this.#open.get(this.#application)?.admit(...operation)));
    return admitted;
  }

  /** Waits until no node has registered this socket id. Resolves with `false` if one still has after `timeout` milliseconds. */
  async waitUntilUnregistered(id: string, timeout: number): Promise<boolean> {
    const results = await Promise.all(
      [...this.#open.values()].map((sockets) => sockets.waitUntilUnregistered(id, timeout)),
    );
    return results.every(Boolean);
  }

  /** Returns the rooms of all nodes, including each socket's own room. */
  all(): string[] {
    return [...this.#open.values()].flatMap((sockets) => sockets.all());
  }

  /** Returns the number of sockets in these rooms on all nodes, or `undefined` once this server has closed. */
  size(rooms: unknown[]): number | undefined {
    // The mirror also has the sockets of old servers.
    return (this.#open.get(DEFAULT_APPLICATION) ?? this.#open.get(this.#application))?.size(rooms);
  }

  /** Returns the other nodes that are held or have a socket in one of these rooms, or `undefined` if they are not known. */
  nodesWith(rooms: unknown[]): string[] | undefined {
    return this.#mirrored || !rooms.every(isRegistrable)
      ? undefined
      : this.#open.get(this.#application)?.nodesWith(rooms);
  }

  /** Whether a node without a Node.js server may have sockets in this namespace. */
  mayHaveRustSockets(): boolean {
    return this.#isClosed || [...this.#open.values()].some((sockets) => this.#rustNodesWith(sockets, []).length > 0);
  }

  /** Sends an event to the selected sockets of Rust servers. */
  sendToRust(rooms: unknown[], except: unknown[], event: unknown[]): void {
    let packet = this.#isClosed ? JSON.stringify(event) : undefined;
    const send = (sockets: Sockets): void => {
      const nodes = this.#rustNodesWith(sockets, rooms);
      if (nodes.length > 0) sockets.send(nodes, rooms, except, (packet ??= JSON.stringify(event)));
    };
    if (!this.#isClosed) for (const sockets of this.#open.values()) send(sockets);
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
    for (const sockets of [...this.#open.values()]) {
      const nodes = this.#rustNodesWith(sockets, rooms);
      if (nodes.length > 0) await sockets.disconnectOn(nodes, rooms, except);
    }
  }

  #rustNodesWith(sockets: Sockets, rooms: unknown[]): string[] {
    return sockets.nodesWith(rooms).filter((node) => !this.#hasServer(node));
  }
}
