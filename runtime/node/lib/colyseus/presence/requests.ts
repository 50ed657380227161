// Sending of Colyseus' requests, which wait while their room or process is unreachable.
//
// A request for a held node waits here, and not in the node's backlog: it is dropped when its caller gives up, and it
// can follow a durable room to another process. Once sent, it is an ordinary message, which survives a broken link.
import { fastPaths } from "../../native/index.js";
import type { Listing } from "../driver/listing.js";
import { type RequestPolicy, processTopicOf, roomIdOf } from "./ipc.js";
import { warn } from "../warnings.js";
import { queueMicrotask, setTimeout, wallTime } from "../../timers.js";

const RETRY_INTERVAL_MS = 20;

/** The interval once a request waits for the end of an outage, when many rooms may have one. */
const OUTAGE_RETRY_INTERVAL_MS = 100;

export interface Request extends RequestPolicy {
  message: string;
  replyTopic: string;
  madeAt: number;
}

/** The part of a listing that says where its room runs. */
export type RoomLocation = Pick<Listing, "processId" | "durable">;

interface RequestOwner {
  /** Whether the caller has not timed out. */
  isWaiting(replyTopic: string): boolean;
  fail(replyTopic: string): void;
  listingOf(roomId: string): RoomLocation | undefined;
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
    } else if (!this.#trySend(handle, topic, request)) {
      this.#unsent.set(topic, [request]);
      // Colyseus sets its own timeout after `publish` has returned, and only then can a reply clear it.
      queueMicrotask(() => this.#retry(handle, topic));
    }
  }

  /** Retries, then fails, the requests with no subscriber, so that no player waits for a dead process or room. */
  #retry(handle: number, topic: string): void {
    const [unsent, failed]: [Request[], Request[]] = [[], []];
    const now = wallTime();
    let isOutage: boolean | undefined;
    for (const request of this.#unsent.get(topic) ?? []) {
      if (!this.#owner.isWaiting(request.replyTopic)) continue;
      try {
        // Before the attempt: a link that returns in between would otherwise look like a missing room.
        isOutage ??= this.#isOutage(handle, topic);
        if (unsent.length === 0 && this.#trySend(handle, topic, request)) continue;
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

  /** Returns whether the request had a subscriber. */
  #trySend(handle: number, topic: string, { message, survivesOutage }: Request): boolean {
    if (survivesOutage) {
      if (!isHeld(handle, topic)) return fastPaths.publish(handle, topic, message) > 0;
      // A node that is down may still have a link, which would take the request with it when it breaks.
      if (this.#isHeldRoom(handle, topic)) return false;
    }
    // This is not held for anyone, so a room that has moved does not get it twice.
    return fastPaths.publishTransient(handle, topic, message) > 0;
  }

  /** Whether a topic with a held subscriber is that of a room which runs nowhere else. */
  #isHeldRoom(handle: number, topic: string): boolean {
    const roomId = roomIdOf(topic);
    if (roomId === undefined) return false;
    const listing = this.#owner.listingOf(roomId);
    return !listing || isHeld(handle, processTopicOf(listing.processId));
  }

  /** Whether the topic's subscriber is expected to return. A durable room has none while it moves. */
  #isOutage(handle: number, topic: string): boolean {
    const roomId = roomIdOf(topic);
    return isHeld(handle, topic) || (roomId !== undefined && this.#owner.listingOf(roomId)?.durable === true);
  }
}

const isHeld = (handle: number, topic: string): boolean => fastPaths.heldSubscribers(handle, topic) > 0;
