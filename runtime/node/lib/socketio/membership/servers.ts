// The other Socket.IO servers of a namespace, and the requests that await their replies.
import { randomUUID } from "node:crypto";

import type { Reply } from "../protocol/messages.js";

/** How long a server that is no longer listed is still sent to, in milliseconds. Nodes hold messages for 30 seconds. */
const ABSENCE_MS = 35_000;

interface PendingRequest {
  missing: Set<string>;
  replies: Reply[];
  done: () => void;
}

/** What is known of another server. */
export interface Server {
  /** The name of its node, in the short form that peers use. */
  node: string;
  /** Whether it runs version 0.1.5 or earlier. */
  isOld: boolean;
  /** Its run id. That of an old server is set once a message from it has arrived. */
  runId?: string | undefined;
  /** Whether it has sent its farewell. */
  isClosed?: boolean;
  /** Whether it replies to recovery requests. Version 0.1.1 servers do not. */
  supportsRecovery?: boolean | undefined;
  /** Whether it sends positions, and so also reads batches and resends messages. Servers up to version 0.1.4 do not. */
  hasPositions?: boolean | undefined;
}

/** Membership determines who must reply, so no request waits for a server that has left. */
export class Servers {
  readonly #others = new Map<string, Server>();
  /** The servers that were recently removed, oldest first. They may only be paused or cut off. */
  readonly #absent = new Map<string, { server: Server; until: number }>();
  readonly #requests = new Map<string, PendingRequest>();
  #onIdle: (() => void) | undefined;

  get others(): ReadonlyMap<string, Server> {
    return this.#others;
  }

  /** The run ids of the other servers. */
  runIds(): Set<string | undefined> {
    return new Set([...this.#others.values()].map(({ runId }) => runId));
  }

  /** The servers that must not miss a packet: the listed ones, and those that may return. */
  recipients(): ReadonlyMap<string, Server> {
    this.#expire();
    if (this.#absent.size === 0) return this.#others;
    return new Map([...this.#others, ...[...this.#absent].map(([name, { server }]) => [name, server] as const)]);
  }

  /** Adds a server. Only an old one has no run id. */
  add(name: string, node: string, runId: string | undefined): Server {
    const isOld = runId === undefined;
    const absent = this.#absent.get(name)?.server;
    const isKnown = isOld ? undefined : true;
    const details = { node, isOld, runId, supportsRecovery: isKnown, hasPositions: isKnown };
    // The outbox keeps state for the object of a server that returns.
    const server = absent && (isOld ? absent.isOld : absent.runId === runId) ? Object.assign(absent, details) : details;
    this.#absent.delete(name);
    this.#others.set(name, server);
    return server;
  }

  remove(name: string): void {
    const server = this.#others.get(name);
    this.#others.delete(name);
    this.#expire();
    if (server && !server.isClosed) this.#absent.set(name, { server, until: performance.now() + ABSENCE_MS });
    for (const request of this.#requests.values()) this.#settle(request, name);
  }

  /** Records that a run will not return once it is removed. */
  markClosed(runId: string): void {
    for (const [name, server] of this.recipients()) {
      if (server.runId !== runId) continue;
      server.isClosed = true;
      this.forget(name);
    }
  }

  /** Stops sending to a server that has been removed. */
  forget(name: string): void {
    this.#absent.delete(name);
  }

  #expire(): void {
    for (const [name, { until }] of this.#absent) {
      if (until > performance.now()) return;
      this.#absent.delete(name);
    }
  }

  /** Sends a request. Resolves once each server has replied or left, or after `timeout` milliseconds. */
  async request(
    send: (requestId: string) => void,
    timeout: number,
    requestId: string = randomUUID(),
    recipients: Iterable<string> = this.#others.keys(),
  ): Promise<{ replies: Reply[]; missing: number }> {
    const missing = new Set(recipients);
    if (missing.size === 0) return { replies: [], missing: 0 };
    const replies: Reply[] = [];
    await new Promise<void>((resolve) => {
      const timer = setTimeout(resolve, timeout);
      const done = (): void => {
        clearTimeout(timer);
        resolve();
      };
      this.#requests.set(requestId, { missing, replies, done });
      send(requestId);
    });
    this.#requests.delete(requestId);
    if (this.#requests.size === 0) this.#onIdle?.();
    return { replies, missing: missing.size };
  }

  /** Calls back now if no request is pending, and whenever the last one ends. */
  whenIdle(callback: () => void): void {
    this.#onIdle = callback;
    if (this.#requests.size === 0) callback();
  }

  /** Records a reply. Returns `false` if it matches no pending request. */
  receive(reply: Reply): boolean {
    const request = this.#requests.get(reply.data.requestId);
    if (!request) return false;
    // A server that has closed can receive a reply twice.
    if (request.missing.has(reply.uid)) request.replies.push(reply);
    this.#settle(request, reply.uid);
    return true;
  }

  #settle(request: PendingRequest, name: string): void {
    if (request.missing.delete(name) && request.missing.size === 0) request.done();
  }
}
