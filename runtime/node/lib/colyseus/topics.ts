// This process's pub/sub callbacks, by topic. Messages are JSON.
import type { EventEmitter } from "node:events";
import timers from "node:timers/promises";

import { invokeCallback } from "../dispatcher.js";
import { fastPaths } from "../native.js";
import type { Ending, Presence } from "../presence.js";
import { TIMEOUT_REPLY, isIpcSubscription, isReplyTopic, parseRequest } from "./ipc.js";
import { Replies } from "./replies.js";
import { isLegacyColyseus } from "./version.js";
import { warn } from "./warnings.js";

/** Retry interval for a request that had no subscriber. */
const RETRY_INTERVAL_MS = 20; // ms

/** How long a pending subscription holds messages back. One unresponsive node can keep it pending for seconds. */
const HOLD_TIMEOUT_MS = 250; // ms

/**
 * A `LobbyRoom` handles an update asynchronously and a removal at once. Each message on this topic therefore gets its
 * own turn of the event loop, or a removal would overtake an update that arrived with it.
 */
const LOBBY_TOPIC = "$lobby";

export type Callback = (message: unknown) => void;

const encode = (data: unknown): string => JSON.stringify(data === undefined ? false : data);

export class Topics {
  readonly #callbacks: EventEmitter;
  readonly #presence: () => Promise<Presence>;
  /** Active and pending subscriptions. */
  readonly #subscriptions = new Map<string, Promise<Ending>>();
  readonly #replies: Replies;
  #queuedCalls = 0;
  /** Resolves when no earlier subscription holds messages back. */
  #released: Promise<void> | undefined;

  constructor(callbacks: EventEmitter, presence: () => Promise<Presence>) {
    this.#callbacks = callbacks;
    this.#presence = presence;
    this.#replies = new Replies(presence, (topic, message) => this.#deliver(topic, message));
  }

  /** Whether earlier calls are still queued. A new message must not overtake them. */
  get hasQueuedCalls(): boolean {
    return this.#queuedCalls > 0;
  }

  async #enqueue<Result>(command: (presence: Presence) => Promise<Result>, after?: Promise<void>): Promise<Result> {
    this.#queuedCalls++;
    try {
      if (after) await after;
      return command(await this.#presence()); // eslint-disable-line @typescript-eslint/return-await -- the turn ends with the call
    } finally {
      this.#queuedCalls--;
    }
  }

  async add(topic: string, callback: Callback): Promise<void> {
    this.#callbacks.on(topic, callback);
    const isIpc = isIpcSubscription(topic, callback);
    if (isIpc) this.#replies.open();
    // While the shared subscription is pending or full, a reply has one of its own.
    if (isIpc && isReplyTopic(topic) && this.#replies.canExpect) {
      this.#replies.expect(topic, () => void this.#listen(topic, false).catch((error: unknown) => warn(`presence.subscribe("${topic}") failed`, error)));
      return;
    }
    try {
      await this.#listen(topic, isIpc || topic === LOBBY_TOPIC);
    } catch (error) {
      this.#callbacks.removeListener(topic, callback);
      throw error;
    }
  }

  /** A player waits for Colyseus' internal subscriptions, so those do not wait for a paused process. */
  #listen(topic: string, isInternal: boolean): Promise<Ending> {
    const existing = this.#subscriptions.get(topic);
    if (existing) return existing;
    const subscription = this.#enqueue((presence) =>
      presence.subscribe(topic, (message) => {
        // Ignore a subscription that was replaced while pending, or each message would be delivered twice.
        if (this.#subscriptions.get(topic) === subscription) this.#deliver(topic, message);
      }, { isInternal }),
    );
    this.#subscriptions.set(topic, subscription);
    subscription.catch(() => {
      if (this.#subscriptions.get(topic) === subscription) this.#subscriptions.delete(topic);
    });
    if (isLegacyColyseus) this.#holdMessagesUntil(subscription);
    return subscription;
  }

  /**
   * Colyseus 0.15, early releases of 0.16 and games written for them subscribe to a reply and publish the request
   * without awaiting the subscription. The reply would be lost if the request overtook it.
   */
  #holdMessagesUntil(subscription: Promise<Ending>): void {
    const confirmed = Promise.race([subscription, timers.setTimeout(HOLD_TIMEOUT_MS, undefined, { ref: false })]);
    this.#queuedCalls++;
    this.#released = Promise.allSettled([this.#released, confirmed]).then(() => {
      this.#queuedCalls--;
    });
  }

  #deliver(topic: string, message: string): void {
    let data: unknown;
    try {
      data = JSON.parse(message);
    } catch {
      // Not JSON, so another application sent it. `RedisPresence` ignores it too.
      return;
    }
    if (topic === LOBBY_TOPIC) setImmediate(() => this.deliverLocally(topic, data));
    else this.deliverLocally(topic, data);
  }

  /** Whether this process has a callback for the topic. */
  has(topic: string): boolean {
    return this.#callbacks.listenerCount(topic) > 0;
  }

  /** Calls this process's callbacks for the topic, without publishing. */
  deliverLocally(topic: string, data: unknown): void {
    for (const callback of this.#callbacks.listeners(topic) as Callback[]) invokeCallback(() => callback(data));
  }

  async publish(topic: string, data: unknown, since = Date.now()): Promise<void> {
    // Encode before awaiting, because the caller may mutate the data.
    const message = encode(this.#replies.address(data));
    const subscribers = await this.#enqueue((presence) => presence.publish(topic, message), this.#released);
    if (subscribers === 0) this.#retryOrFail(topic, data, since);
  }

  publishNow(presence: Presence, topic: string, data: unknown): void {
    const hasNoSubscriber = fastPaths.publish(presence.handle, topic, encode(this.#replies.address(data))) === 0;
    if (hasNoSubscriber && Array.isArray(data)) queueMicrotask(() => this.#retryOrFail(topic, data, Date.now()));
  }

  /** Retries, then fails, a request with no subscriber, so that no player waits for a dead process or room. */
  #retryOrFail(topic: string, data: unknown, since: number): void {
    const request = parseRequest(topic, data);
    if (!request || this.#callbacks.listenerCount(request.replyTopic) === 0) return;
    if (Date.now() - since >= request.timeout) this.#deliver(request.replyTopic, TIMEOUT_REPLY);
    else setTimeout(() => void this.publish(topic, data, since).catch(() => undefined), RETRY_INTERVAL_MS);
  }

  /** Removes a callback, or all of the topic's callbacks in this process if none is given. */
  async remove(topic: string, callback?: Callback): Promise<void> {
    if (callback) this.#callbacks.removeListener(topic, callback);
    else this.#callbacks.removeAllListeners(topic);
    if (this.#callbacks.listenerCount(topic) === 0) await this.#unsubscribe(topic);
  }

  async #unsubscribe(topic: string): Promise<void> {
    this.#replies.forget(topic);
    const subscription = this.#subscriptions.get(topic);
    this.#subscriptions.delete(topic);
    // A failed subscription has already reported its error to its callers.
    (await subscription?.catch(() => undefined))?.end();
  }

  /** Ends all subscriptions. */
  removeAll(): void {
    this.#callbacks.removeAllListeners();
    this.#replies.close();
    for (const topic of this.#subscriptions.keys()) void this.#unsubscribe(topic);
  }
}
