// The other Socket.IO servers of a namespace, and the requests that await their replies.
import { randomUUID } from "node:crypto";

import type { Reply } from "./messages.js";

interface PendingRequest {
  missing: Set<string>;
  replies: Reply[];
  done: () => void;
}

/** What is known of another server. */
export interface Server {
  /** The name of its node, in the short form that peers use. */
  node: string;
  /** Its run id, set once a message from it has arrived. */
  runId?: string;
  /** Whether it replies to recovery requests. Version 0.1.1 servers do not. */
  supportsRecovery?: boolean;
  /** Whether it sends positions, and so also reads batches and resends messages. Servers up to version 0.1.4 do not. */
  hasPositions?: boolean;
}

/** Membership determines who must reply, so no request waits for a server that has left. */
export class Servers {
  readonly #others = new Map<string, Server>();
  readonly #requests = new Map<string, PendingRequest>();

  get others(): ReadonlyMap<string, Server> {
    return this.#others;
  }

  /** The run ids of the other servers. */
  runIds(): Set<string | undefined> {
    return new Set([...this.#others.values()].map(({ runId }) => runId));
  }

  /** Adds a server. Returns `true` if it is new. */
  add(name: string, node: string): boolean {
    if (this.#others.has(name)) return false;
    this.#others.set(name, { node });
    return true;
  }

  remove(name: string): void {
    this.#others.delete(name);
    for (const request of this.#requests.values()) this.#settle(request, name);
  }

  /** Sends a request. Resolves once each server has replied or left, or after `timeout` milliseconds. */
  async request(send: (requestId: string) => void, timeout: number, requestId: string = randomUUID(), recipients: Iterable<string> = this.#others.keys()): Promise<{ replies: Reply[]; missing: number }> {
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
    return { replies, missing: missing.size };
  }

  /** Records a reply. Returns `false` if it matches no pending request. */
  receive(reply: Reply): boolean {
    const request = this.#requests.get(reply.data.requestId);
    if (!request) return false;
    request.replies.push(reply);
    this.#settle(request, reply.uid);
    return true;
  }

  #settle(request: PendingRequest, name: string): void {
    if (request.missing.delete(name) && request.missing.size === 0) request.done();
  }
}
