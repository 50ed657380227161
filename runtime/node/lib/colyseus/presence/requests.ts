// Sending of Colyseus' requests, which wait while their room or process is unreachable.
//
// A request for a held node waits here, and not in the node's backlog: it is dropped when its caller gives up, and it
// can follow a durable room to another process. Once sent, it is an ordinary message, which survives a broken link.
import { fastPaths } from "../../native/index.js";
import type { RequestPolicy } from "./ipc.js";
import { warn } from "../warnings.js";

const RETRY_INTERVAL_MS = 20;

/** The interval once a request waits for the end of an outage, when many rooms may have one. */
const OUTAGE_RETRY_INTERVAL_MS = 100;

export interface Request extends RequestPolicy {
  message: string;
  replyTopic: string;
  madeAt: number;
}

interface RequestOwner {
  /** Whether the caller has not timed out. */
  isWaiting(replyTopic: string): boolean;
  fail(replyTopic: string): void;
  /** Whether the topic is that of a durable room, which has no subscriber while it moves. */
  isDurableRoom(topic: string): boolean;
}

export class Requests {
  readonly #owner: RequestOwner;
  /** By topic, the requests that wait for a subscriber, oldest first. */
  readonly #unsent = new Map<string, Request[]>();

  constructor(owner: RequestOwner) {
    this.#owner = owner;
  }

  send(handle: number, topic: string, request: Request): void {
    // The caller may have timed out before the node was ready.
    if (!this.#owner.isWaiting(request.replyTopic)) return;
    const earlier = this.#unsent.get(topic);
    if (earlier) {
      earlier.push(request);
    } else if (!trySend(handle, topic, request)) {
      this.#unsent.set(topic, [request]);
      // Colyseus sets its own timeout after `publish` has returned, and only then can a reply clear it.
      queueMicrotask(() => this.#retry(handle, topic));
    }
  }

  /** Retries, then fails, the requests with no subscriber, so that no player waits for a dead process or room. */
  #retry(handle: number, topic: string): void {
    const [unsent, failed]: [Request[], Request[]] = [[], []];
    const now = Date.now();
    let isOutage: boolean | undefined;
    for (const request of this.#unsent.get(topic) ?? []) {
      if (!this.#owner.isWaiting(request.replyTopic)) continue;
      try {
        // Before the attempt: a link that returns in between would otherwise look like a missing room.
        isOutage ??= this.#isOutage(handle, topic);
        if (unsent.length === 0 && trySend(handle, topic, request)) continue;
        const mayWait = now < request.madeAt + request.timeout || (request.survivesOutage && isOutage);
        (mayWait ? unsent : failed).push(request);
      } catch (error) {
        warn(`a request on ${JSON.stringify(topic.slice(0, 100))} failed`, error);
        failed.push(request);
      }
    }
    if (unsent.length === 0) {
      this.#unsent.delete(topic);
    } else {
      this.#unsent.set(topic, unsent);
      setTimeout(() => this.#retry(handle, topic), isOutage ? OUTAGE_RETRY_INTERVAL_MS : RETRY_INTERVAL_MS);
    }
    for (const { replyTopic } of failed) this.#owner.fail(replyTopic);
  }

  /** Whether the topic's subscriber is expected to return. */
  #isOutage(handle: number, topic: string): boolean {
    return fastPaths.heldSubscribers(handle, topic) > 0 || this.#owner.isDurableRoom(topic);
  }
}

/** Returns whether the request had a subscriber. A transient message skips those on held nodes. */
function trySend(handle: number, topic: string, { message, survivesOutage }: Request): boolean {
  return survivesOutage && fastPaths.heldSubscribers(handle, topic) === 0
    ? fastPaths.publish(handle, topic, message) > 0
    : fastPaths.publishTransient(handle, topic, message) > 0;
}
