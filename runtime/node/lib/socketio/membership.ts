// Membership of a Socket.IO server in its namespace: its id, its inbox, and the list of servers.
import { fastPaths, native } from "../native.js";
import type { Node } from "../node.js";
import type { Ending } from "../presence.js";
import type { Servers } from "./servers.js";
import { Sockets } from "./sockets.js";
import { warn } from "./warnings.js";

const inboxTopic = (namespace: string, server: string): string => `headcount:socket.io:${namespace}:${server}`;
const serversKey = (namespace: string): string => `headcount:socket.io:servers:${namespace}`;

/** The topic on which emitters send to all servers of a namespace. */
export const emitterTopic = (namespace: string): string => `headcount:socket.io:emitted:${namespace}`;

/** The request name with which an emitter asks one server of a namespace to broadcast an event. */
export const emitRequestName = (namespace: string): string => `headcount:socket.io:emit:${namespace}`;

/** The request name with which an emitter asks one server of a namespace to execute a batch of commands. */
export const batchRequestName = (namespace: string): string => `headcount:socket.io:batch:${namespace}`;

/** Follows the node name in the ids of all but the first server on a node. Node names cannot contain it. */
const ID_SEPARATOR = "/";

/** For each node, the namespaces in which a server already uses the node's name as its id. */
const namespacesByNode = new WeakMap<Node, Set<string>>();

export interface MembershipListener {
  /** Another server has sent a message. */
  message(bytes: Buffer): void;
  /** An emitter asks this server to broadcast an event to clients. */
  emitRequested(bytes: Buffer): void;
  /** An emitter asks this server to execute a batch of commands. */
  batchRequested(bytes: Buffer): Promise<void>;
  /** An emitter has sent an event to all servers. */
  serverEvent(bytes: Buffer): void;
  /** Messages to this server may have been lost. */
  interrupted(): void;
  /** The node is about to leave the cluster. */
  leaving(): void;
  joined(server: string): void;
  /** A server has been removed from the list. `runId` is undefined if it never sent a message. */
  left(runId: string | undefined): void;
}

export class Membership {
  /**
   * The id by which other servers address this one. The first server on each node uses the node's name, because version
   * 0.1.1 servers assume that a node without a server of that name is a Rust server.
   */
  readonly id: string;
  /** The name of this server's node, in the short form that peers use. */
  readonly nodeName: string;
  readonly node: Node;
  readonly maxMessageBytes: number;
  readonly #namespace: string;
  readonly #servers: Servers;
  #sockets: Sockets | undefined;
  readonly #subscriptions: Ending[] = [];

  private constructor(node: Node, namespace: string, runId: string, servers: Servers) {
    this.node = node;
    this.maxMessageBytes = node.maxMessageBytes();
    this.#namespace = namespace;
    this.#servers = servers;
    this.nodeName = native.shortName(node.me().name);
    const taken = namespacesByNode.get(node) ?? new Set();
    this.id = taken.has(namespace) ? this.nodeName + ID_SEPARATOR + runId : this.nodeName;
    namespacesByNode.set(node, taken.add(namespace));
  }

  /** Resolves once this server knows the others and has announced itself. */
  static async join(node: Node, namespace: string, runId: string, servers: Servers, listener: MembershipListener): Promise<Membership> {
    const membership = new Membership(node, namespace, runId, servers);
    try {
      await membership.#register(listener);
      return membership;
    } catch (error) {
      await membership.leave();
      throw error;
    }
  }

  async #register(listener: MembershipListener): Promise<void> {
    const { presence } = this.node;
    const messages = presence.raw();
    const retain = (subscription: Ending): number => this.#subscriptions.push(subscription);
    const syncServers = async (): Promise<void> => {
      const current = new Set(await presence.smembers(serversKey(this.#namespace)));
      for (const server of current) this.#addServer(server, listener);
      for (const server of this.#servers.others.keys()) if (!current.has(server)) this.#removeServer(server, listener);
    };
    const leaving = (): void => listener.leaving();
    this.node.beforeLeave.add(leaving);
    retain({ end: () => void this.node.beforeLeave.delete(leaving) });
    // These steps do not wait for a paused node. The greetings confirm them with the servers.
    const steps = await Promise.allSettled([
      this.node.openRooms(this.#namespace, Sockets).then((sockets) => (this.#sockets = sockets)),
      messages.subscribe(inboxTopic(this.#namespace, this.id), (bytes) => listener.message(bytes), { isInternal: true, gap: () => listener.interrupted() }).then(retain),
      messages.subscribe(emitterTopic(this.#namespace), (bytes) => listener.serverEvent(bytes), { isInternal: true }).then(retain),
      presence.watch(serversKey(this.#namespace), ({ kind, field }) => {
        if (field !== null) (kind === "added" ? this.#addServer : this.#removeServer).call(this, field, listener);
      }, { gap: () => void syncServers().catch(warn), end: () => this.#removeAllServers(listener) }).then(retain),
    ]);
    for (const step of steps) if (step.status === "rejected") throw step.reason;
    // If a node has two servers, only the first can register these handlers.
    await Promise.allSettled([
      this.node.serveBytes(emitRequestName(this.#namespace), (bytes) => listener.emitRequested(bytes)).then(retain),
      this.node.serveBytes(batchRequestName(this.#namespace), (bytes) => listener.batchRequested(bytes)).then(retain),
    ]);
    await syncServers();
    await presence.owned().sadd(serversKey(this.#namespace), this.id);
  }

  #addServer(server: string, listener: MembershipListener): void {
    const [node = server] = server.split(ID_SEPARATOR);
    // Version 0.1.1 servers use the full name of their node.
    if (server !== this.id && this.#servers.add(server, native.shortName(node))) listener.joined(server);
  }

  #removeServer(server: string, listener: MembershipListener): void {
    const removed = this.#servers.others.get(server);
    this.#servers.remove(server);
    if (removed) listener.left(removed.runId);
  }

  /** Removes all other servers, because the node has left the cluster. */
  #removeAllServers(listener: MembershipListener): void {
    for (const server of this.#servers.others.keys()) this.#removeServer(server, listener);
  }

  /** This server's sockets, as registered with the cluster. */
  get sockets(): Sockets {
    // Always set once `join` has resolved.
    return this.#sockets as Sockets;
  }

  /** Returns the nodes with a socket in one of these rooms, but no Node.js server in this namespace. */
  rustNodesWith(rooms: unknown[]): string[] {
    const { others } = this.#servers;
    const hasServer = (name: string): boolean =>
      others.has(name) ||
      [...others.values()].some(({ node }) => node === name) ||
      // The list lags behind the replica. A returning server would get a packet both ways, once it is resent.
      fastPaths.sismember(this.node.presence.handle, serversKey(this.#namespace), name);
    return this.sockets.nodesWith(rooms).filter((name) => !hasServer(name));
  }

  send(server: string, message: Buffer): void {
    this.node.presence.publish(inboxTopic(this.#namespace, server), message).catch(warn);
  }

  /** Removes this server from the namespace. */
  async leave(): Promise<void> {
    for (const subscription of this.#subscriptions.splice(0)) subscription.end();
    this.#sockets?.close();
    for (const server of this.#servers.others.keys()) this.#servers.remove(server);
    if (this.id === this.nodeName) namespacesByNode.get(this.node)?.delete(this.#namespace);
    // This fails if the node has left, but then its ephemeral entries are already gone.
    await this.node.presence.srem(serversKey(this.#namespace), this.id).catch(() => 0);
  }
}
