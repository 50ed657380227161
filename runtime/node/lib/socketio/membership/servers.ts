// The other Socket.IO servers of a namespace, and the requests that await their replies.
//
// A server is *listed* while its node is up, and *absent* while it is not listed but may return. Absent servers are sent
// everything, and the application's requests wait for them. No request waits for a server that has ended.
import { randomUUID } from "node:crypto";

import { Absence, type NodeState } from "./absence.js";
import type { Reply } from "../protocol/messages.js";
import { tryOrWarn } from "../warnings.js";
import { clearInterval, clearTimeout, performance, setImmediate, setInterval, setTimeout } from "../../timers.js";

/** How often absent servers are checked, in milliseconds. A request waits this long for one that has crashed. */
const CHECK_INTERVAL_MS = 50;

interface PendingRequest {
  missing: Set<string>;
  waitsForAbsent: boolean;
  replies: Reply[];
  /** Takes a reply instead of `replies`, and returns whether it is its server's last. */
  consume?: ((reply: Reply) => boolean) | undefined;
  done?: () => void;
}

/** `missing` counts the servers that may still be running, and have not replied. */
export interface Replies {
  replies: Reply[];
  missing: number;
}

/** What is known of another server. */
export interface Server {
  /** The name of its node, in the short form that peers use. */
  node: string;
  runId: string;
  /** Whether it has sent its farewell. */
  isClosed?: boolean;
  /** Whether a recovery request to it has timed out since its last message. */
  isSilent: boolean;
  /** When it last returned from an absence. */
  returnedAt?: number;
}

interface AbsentServer {
  node: string;
  /** Undefined if it was never listed here. */
  server?: Server;
  absence: Absence;
}

export interface ServersHost {
  heldNodes(): string[];
  stateOf(node: string): NodeState;
  /** Adds a server if the replica lists it again. */
  refresh(name: string): void;
}

export class Servers {
  readonly #host: ServersHost;
  readonly #others = new Map<string, Server>();
  readonly #absent = new Map<string, AbsentServer>();
  readonly #requests = new Map<string, PendingRequest>();
  /** The nodes of the servers that are no longer awaited, and when each was last seen to be down. */
  readonly #downNodes = new Map<string, number>();
  #lastGapAt = -Infinity;
  #timer: NodeJS.Timeout | undefined;
  #onIdle: (() => void) | undefined;

  constructor(host: ServersHost) {
    this.#host = host;
  }

  /** The listed servers. */
  get others(): ReadonlyMap<string, Server> {
    return this.#others;
  }

  /** The run ids of the listed servers. */
  runIds(): Set<string> {
    return new Set([...this.#others.values()].map(({ runId }) => runId));
  }

  /** The servers that must not miss a packet: the listed ones, and those that may return. */
  recipients(): ReadonlyMap<string, Server> {
    if (this.#absent.size === 0) return this.#others;
    const recipients = new Map(this.#others);
    for (const [name, { server }] of this.#absent) if (server) recipients.set(name, server);
    return recipients;
  }

  /** The listed servers that can reply now. A node can be up without a link to this one. */
  reachable(): string[] {
    const held = this.#host.heldNodes();
    return [...this.#others].filter(([, { node }]) => !held.includes(node)).map(([name]) => name);
  }

  /** Whether this node has a listed or absent server, or had one when it went down. */
  hasServerOn(node: string): boolean {
    const isOnNode = (server: { node: string }): boolean => server.node === node;
    if (this.#others.has(node) || [...this.#others.values(), ...this.#absent.values()].some(isOnNode)) return true;
    this.#pruneDownNodes();
    return this.#downNodes.has(node);
  }

  #pruneDownNodes(): void {
    const now = performance.now();
    for (const [node, seenAt] of this.#downNodes) {
      if (now - seenAt < CHECK_INTERVAL_MS) continue;
      if (this.#host.stateOf(node) === "down") this.#downNodes.set(node, now);
      else this.#downNodes.delete(node);
    }
  }

  add(name: string, node: string, runId: string): Server {
    const absent = this.#absent.get(name)?.server;
    const details = { node, runId, isSilent: false };
    const hasReturned = absent?.runId === runId;
    if (absent && !hasReturned) this.forget(name);
    // The outbox keeps state for the object of a server that returns.
    const server = hasReturned ? Object.assign(absent, details, { returnedAt: performance.now() }) : details;
    this.#absent.delete(name);
    this.#others.set(name, server);
    return server;
  }

  /** Adds the first server of a held node, whose record is hidden. It cannot be sent to, but requests must not omit it. */
  addHidden(node: string): void {
    if (!this.hasServerOn(node)) this.#addAbsent(node, { node, absence: new Absence() });
  }

  remove(name: string): void {
    const server = this.#others.get(name);
    this.#others.delete(name);
    if (server && !server.isClosed) this.#addAbsent(name, { node: server.node, server, absence: new Absence() });
    for (const request of this.#requests.values())
      if (!(request.waitsForAbsent && this.#absent.has(name))) this.#settle(request, name);
  }

  /** Removes all servers, because this node has stopped. The pending requests end unanswered. */
  clear(): void {
    this.#others.clear();
    this.#absent.clear();
    for (const request of this.#requests.values()) request.done?.();
  }

  /** Records that a run will not return once it is removed. */
  markClosed(runId: string): void {
    for (const [name, server] of this.recipients()) {
      if (server.runId !== runId) continue;
      server.isClosed = true;
      this.forget(name);
    }
  }

  /** Stops sending to an absent server, and waiting for it. */
  forget(name: string): void {
    if (this.#absent.delete(name)) for (const request of this.#requests.values()) this.#settle(request, name);
  }

  /** Records that pub/sub has reported a gap. */
  interrupt(): void {
    this.#lastGapAt = performance.now();
  }

  #addAbsent(name: string, absent: AbsentServer): void {
    this.#absent.set(name, absent);
    this.#timer ??= setInterval(() => tryOrWarn(() => this.#checkAbsent()), CHECK_INTERVAL_MS).unref();
  }

  #checkAbsent(): void {
    for (const [name, { node, absence }] of this.#absent) {
      const state = this.#host.stateOf(node);
      const outcome = absence.check(state, this.#lastGapAt);
      if (outcome === "absent") continue;
      this.#pruneDownNodes();
      if (state === "down") this.#downNodes.set(node, performance.now());
      // The reported changes of the list lag behind the node's state.
      this.#host.refresh(name);
      if (outcome === "ended") this.forget(name);
      else this.#absent.delete(name);
    }
    if (this.#absent.size > 0) return;
    clearInterval(this.#timer);
    this.#timer = undefined;
  }

  /** Sends a request to listed servers. Resolves once each has replied or is removed, or after `timeout` milliseconds. */
  request(
    send: (requestId: string) => void,
    timeout: number,
    requestId: string = randomUUID(),
    recipients: Iterable<string> = this.#others.keys(),
  ): Promise<Replies> {
    return this.#await({ missing: new Set(recipients), waitsForAbsent: false, replies: [] }, send, timeout, requestId);
  }

  /** Awaits the replies of these listed servers, each for at most the `patience` with its node, if there is one. */
  async awaitPrompt(
    names: string[],
    requestId: string,
    timeout: number,
    patience: (node: string) => number | undefined,
  ): Promise<void> {
    const skip = (name: string): void => {
      const request = this.#requests.get(requestId);
      if (request) this.#settle(request, name);
    };
    const timers = names.flatMap((name) => {
      const delay = patience((this.#others.get(name) as Server).node);
      // After a stall of this process, timers run before the replies that have arrived meanwhile.
      return delay === undefined ? [] : [setTimeout(() => setImmediate(() => skip(name)), delay)];
    });
    await this.request(() => undefined, timeout, requestId, names);
    for (const timer of timers) clearTimeout(timer);
  }

  /** Sends a request to all servers. Resolves once each has replied or ended, or after `timeout` milliseconds. */
  requestAll(
    send: (requestId: string) => void,
    timeout: number,
    requestId: string = randomUUID(),
    consume?: PendingRequest["consume"],
  ): Promise<Replies> {
    const missing = new Set([...this.#others.keys(), ...this.#absent.keys()]);
    return this.#await({ missing, waitsForAbsent: true, replies: [], consume }, send, timeout, requestId);
  }

  async #await(
    request: PendingRequest,
    send: (requestId: string) => void,
    timeout: number,
    requestId: string,
  ): Promise<Replies> {
    if (request.missing.size === 0) return { replies: [], missing: 0 };
    await new Promise<void>((resolve) => {
      const timer = setTimeout(resolve, timeout);
      request.done = (): void => {
        clearTimeout(timer);
        resolve();
      };
      this.#requests.set(requestId, request);
      send(requestId);
    });
    this.#requests.delete(requestId);
    if (this.#requests.size === 0) this.#onIdle?.();
    return { replies: request.replies, missing: request.missing.size };
  }

  /** Calls back now if no request is pending, and whenever the last one ends. */
  whenIdle(callback: () => void): void {
    this.#onIdle = callback;
    if (this.#requests.size === 0) callback();
  }

  /** Records a reply, if a pending request awaits it. */
  receive(reply: Reply): void {
    const request = this.#requests.get(reply.data.requestId);
    if (!request?.missing.has(reply.uid)) return;
    if (!request.consume) request.replies.push(reply);
    else if (!request.consume(reply)) return;
    this.#settle(request, reply.uid);
  }

  #settle(request: PendingRequest, name: string): void {
    if (request.missing.delete(name) && request.missing.size === 0) request.done?.();
  }
}
