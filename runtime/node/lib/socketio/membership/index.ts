// Membership of a Socket.IO server in its namespace: its id, its inbox, and what it registers with the cluster.
//
// A server that has left can still send, because `disconnect` handlers run after Socket.IO has closed the adapter. It
// then holds nothing in the node, and reads the list of servers for each message.
import type { HeadcountError } from "../../errors.js";
import { fastPaths, native } from "../../native/index.js";
import type { Node } from "../../node.js";
import type { Ending } from "../../data/presence.js";
import type { NodeState } from "./absence.js";
import { heldNodes, stateOf, unlessStopped } from "./cluster-view.js";
import { EmitterHandlers, type EmitterListener } from "../emitter/handlers.js";
import type { Encoded } from "../protocol/codec.js";
import { inboxTopic, nodeTopic } from "../protocol/names.js";
import { RUN_ID_BYTES, addressTo, listenOnNode } from "./node-inbox.js";
import { ID_SEPARATOR, ServerList, type ServerListListener, type ServerRecord } from "./server-list.js";
import type { Server, Servers } from "./servers.js";
import { type RegistryHost, SocketRegistry } from "./socket-registry.js";
import { tryOrWarn, warn } from "../warnings.js";
import { resolvesWithin } from "../../timers.js";

/** For each node, the namespaces in which a server already uses the node's name as its id. */
const namespacesByNode = new WeakMap<Node, Set<string>>();

/**
 * What a payload contains. The node holds `packets` and `control` messages for a server that it cannot reach, but no
 * `transient` ones.
 */
export type Content = "packets" | "control" | "transient";

export interface MembershipListener extends RegistryHost, ServerListListener {
  emitters: EmitterListener;
  /** Another server has sent a message. */
  message(payload: Encoded): void;
  /** Messages to this server may have been lost. */
  interrupted(): void;
  /** The node is about to leave the cluster. */
  leaving(): void;
}

export class Membership {
  /**
   * The id by which other servers address this one. The first server on each node uses the node's name, so that its
   * peers can find it by that name while the node is down and the list is hidden. It changes when the server leaves,
   * because the next server on the node takes that name.
   */
  id: string;
  /** The name of this server's node, in the short form that peers use. */
  readonly nodeName: string;
  readonly node: Node;
  readonly maxMessageBytes: number;
  /** The longest payload that `send` accepts. */
  readonly maxPayloadBytes: number;
  readonly list: ServerList;
  readonly sockets: SocketRegistry;
  readonly #namespace: string;
  readonly #runId: string;
  readonly #servers: Servers;
  readonly #listener: MembershipListener;
  readonly #emitters: EmitterHandlers;
  #listening: Ending | undefined;
  /** The subscriptions by the id that they are for. Requests share one, so that no reply arrives twice. */
  readonly #subscriptions = new Map<string, { users: number; ending: Promise<Ending> }>();
  #hasLeft = false;
  #hasWarned = false;

  private constructor(
    node: Node,
    namespace: string,
    record: ServerRecord,
    servers: Servers,
    listener: MembershipListener,
  ) {
    this.node = node;
    this.maxMessageBytes = node.maxMessageBytes();
    this.maxPayloadBytes = this.maxMessageBytes - RUN_ID_BYTES;
    this.#namespace = namespace;
    this.#runId = record.runId;
    this.#servers = servers;
    this.#listener = listener;
    this.nodeName = native.shortName(node.me().name);
    const taken = namespacesByNode.get(node) ?? new Set();
    this.id = taken.has(namespace) ? this.#uniqueId : this.nodeName;
    namespacesByNode.set(node, taken.add(namespace));
    this.sockets = new SocketRegistry(node, record.application, namespace, listener, (name) => this.#hasServer(name));
    this.#emitters = new EmitterHandlers(node, record.application, namespace, listener.emitters);
    this.list = new ServerList(node.presence, namespace, this.id, record, servers, {
      joined: (name, server) => listener.joined(name, server),
      left: (server) => this.#hasLeft || listener.left(server),
      stopped: () => listener.stopped(),
    });
  }

  /** Resolves once this server knows the others and has announced itself. */
  static async join(
    node: Node,
    namespace: string,
    record: ServerRecord,
    servers: Servers,
    listener: MembershipListener,
  ): Promise<Membership> {
    const membership = new Membership(node, namespace, record, servers, listener);
    try {
      await membership.#register();
      return membership;
    } catch (error) {
      await membership.leave();
      servers.clear();
      throw error;
    }
  }

  get #uniqueId(): string {
    return this.nodeName + ID_SEPARATOR + this.#runId;
  }

  readonly #leaving = (): void => this.#listener.leaving();

  async #register(): Promise<void> {
    this.node.beforeLeave.add(this.#leaving);
    // These steps do not wait for a paused node. The greetings confirm them with the servers.
    const steps = await Promise.allSettled([
      this.sockets.open(),
      this.#listen().then((listening) => (this.#listening = listening)),
    ]);
    for (const step of steps) if (step.status === "rejected") throw step.reason;
    await this.#emitters.open();
    await this.list.add();
    this.list.refresh();
    const served = this.sockets.nodesWith([]);
    for (const node of heldNodes(this.node))
      if (served?.includes(node) !== false && this.#hasHeldServer(node)) this.#servers.addHidden(node);
  }

  /**
   * Waits until the prompt nodes list this server, for at most `timeout` milliseconds, and then reads the list again. Of
   * two servers that join at once, at least one then knows the other.
   */
  async confirm(timeout: number): Promise<void> {
    // A server that finds this one later reveals by its position what it has sent before.
    await resolvesWithin(
      this.node.replicate().catch(() => undefined),
      timeout,
    );
    unlessStopped(() => this.list.refresh());
  }

  /** Receives messages and follows the list of servers, until the result is ended. */
  async #listen(): Promise<Ending> {
    const { id } = this;
    const shared = this.#subscriptions.get(id) ?? { users: 0, ending: this.#subscribe() };
    this.#subscriptions.set(id, shared);
    shared.users++;
    const release = (): boolean => --shared.users === 0 && this.#subscriptions.delete(id);
    const subscription = await shared.ending.catch((error: unknown) => {
      release();
      throw error;
    });
    let isEnded = false;
    const end = (): void => {
      if (!isEnded && release()) subscription.end();
      isEnded = true;
    };
    return { end };
  }

  async #subscribe(): Promise<Ending> {
    const message = (payload: Encoded): void => this.#listener.message(payload);
    const gap = (): void => {
      if (!this.#hasLeft) this.#listener.interrupted();
    };
    const inbox = this.node.presence
      .raw()
      .subscribe(inboxTopic(this.#namespace, this.id), message, { isInternal: true, gap });
    const shared = this.#hasLeft
      ? []
      : [listenOnNode(this.node, this.nodeName, this.#runId, { message, overflow: gap })];
    const steps = await Promise.allSettled([inbox, ...shared, this.list.watch()]);
    const end = (): void => steps.forEach((step) => step.status === "fulfilled" && step.value.end());
    try {
      for (const step of steps) if (step.status === "rejected") throw step.reason;
      this.list.refresh();
      return { end };
    } catch (error) {
      end();
      throw error;
    }
  }

  /** Brings the list of servers up to date, if this server no longer follows it. */
  refreshIfLeft(): void {
    if (this.#hasLeft) tryOrWarn(() => this.list.refresh());
  }

  /** Makes a request to other servers. If this server has left, it listens again for the replies. */
  async whileListening<Result>(request: () => Promise<Result>): Promise<Result> {
    // If the node has left too, there is no server to ask.
    const listening = this.#hasLeft
      ? await this.#listen().catch((error: unknown) => this.#forgetServers(error))
      : undefined;
    try {
      return await request();
    } finally {
      listening?.end();
    }
  }

  #forgetServers(error: unknown): undefined {
    if ((error as Partial<HeadcountError>).code !== "CLOSED") throw error;
    this.#servers.clear();
    return undefined;
  }

  #hasServer(node: string): boolean {
    // A returning server would get a packet both ways, if only the reported changes counted. The replica is read last,
    // so that it lists a server whose node has just ceased to be held.
    return this.#servers.hasServerOn(node) || this.#hasHeldServer(node) || this.list.has(node);
  }

  /** Whether a node is held, and has a server in this namespace. The list does not show that while the node is down. */
  #hasHeldServer(node: string): boolean {
    return fastPaths.heldSubscribers(this.node.presence.handle, inboxTopic(this.#namespace, node)) > 0;
  }

  stateOf(node: string): NodeState {
    if (heldNodes(this.node).includes(node)) return "held";
    const state = stateOf(this.node, node);
    // A server that has left receives no gaps, so it cannot tell a crash from a discarded backlog.
    return state === "down" && this.#hasLeft ? "gone" : state;
  }

  send(name: string, server: Server | undefined, payload: Encoded, content: Content): void {
    const { presence } = this.node;
    const [topic, bytes] = server
      ? [nodeTopic(server.node), addressTo(server.runId, payload)]
      : [inboxTopic(this.#namespace, name), payload];
    const published =
      content === "transient" ? presence.publishTransient(topic, bytes) : presence.publish(topic, bytes);
    published.catch(content === "packets" ? this.#reportUnsent : warn);
  }

  readonly #reportUnsent = (error: HeadcountError): void => {
    if (error.code !== "CLOSED") warn(error);
    else if (!this.#hasWarned) {
      this.#hasWarned = true;
      warn(
        new Error(
          `packets in the namespace ${this.#namespace} no longer reach other servers, because the node has left the cluster; await io.close() before node.leave(), and raise the adapter's closeDelay if disconnect handlers take longer`,
        ),
      );
    }
  };

  /** Removes this server from the namespace. */
  async leave(): Promise<void> {
    this.#hasLeft = true;
    this.node.beforeLeave.delete(this.#leaving);
    this.#emitters.close();
    this.sockets.close();
    this.#servers.whenIdle(() => this.#listening?.end());
    if (this.id === this.nodeName) namespacesByNode.get(this.node)?.delete(this.#namespace);
    this.id = this.#uniqueId;
    await this.list.remove();
  }
}
