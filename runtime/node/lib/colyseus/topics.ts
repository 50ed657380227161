// Which callbacks of this process hear which topics. Messages are JSON.
import type { EventEmitter } from "node:events";

import { callUser } from "../mail.js";
import { commonest } from "../native.js";
import type { Ending, Presence } from "../presence.js";
import { UNANSWERED, requestIn } from "./requests.js";

/** How soon a request is sent again that nobody has heard. */
const AGAIN = 20; // ms

export type Callback = (message: unknown) => void;

const encode = (data: unknown): string => JSON.stringify(data === undefined ? false : data);

export class Topics {
  readonly #callbacks: EventEmitter;
  readonly #presence: () => Promise<Presence>;
  /** What is subscribed to, or is about to be. */
  readonly #subscriptions = new Map<string, Promise<Ending>>();
  #waiting = 0;

  constructor(callbacks: EventEmitter, presence: () => Promise<Presence>) {
    this.#callbacks = callbacks;
    this.#presence = presence;
  }

  /** Whether calls wait for their turn. A message must not pass them. */
  get isBehind(): boolean {
    return this.#waiting > 0;
  }

  async #inTurn<Answer>(ask: (presence: Presence) => Promise<Answer>): Promise<Answer> {
    this.#waiting++;
    try {
      return ask(await this.#presence()); // eslint-disable-line @typescript-eslint/return-await -- the turn ends with the call
    } finally {
      this.#waiting--;
    }
  }

  async add(topic: string, callback: Callback): Promise<void> {
    this.#callbacks.on(topic, callback);
    try {
      await (this.#subscriptions.get(topic) ?? this.#listen(topic));
    } catch (error) {
      this.#callbacks.removeListener(topic, callback);
      throw error;
    }
  }

  #listen(topic: string): Promise<Ending> {
    const subscription = this.#inTurn((presence) =>
      presence.subscribe(topic, (message) => {
        // One that was replaced while it began would bring each message twice.
        if (this.#subscriptions.get(topic) === subscription) this.#deliver(topic, message);
      }),
    );
    this.#subscriptions.set(topic, subscription);
    subscription.catch(() => {
      if (this.#subscriptions.get(topic) === subscription) this.#subscriptions.delete(topic);
    });
    return subscription;
  }

  #deliver(topic: string, message: string): void {
    let data: unknown;
    try {
      data = JSON.parse(message);
    } catch {
      // Another program's message. Theirs ignores it too.
      return;
    }
    for (const callback of this.#callbacks.listeners(topic) as Callback[]) callUser(() => callback(data));
  }

  async publish(topic: string, data: unknown, since = Date.now()): Promise<void> {
    // Now, because the caller may change it next.
    const message = encode(data);
    const subscribers = await this.#inTurn((presence) => presence.publish(topic, message));
    if (subscribers === 0) this.#unheard(topic, data, since);
  }

  publishNow(presence: Presence, topic: string, data: unknown): void {
    const isUnheard = commonest.publish(presence.handle, topic, encode(data)) === 0;
    if (isUnheard && Array.isArray(data)) queueMicrotask(() => this.#unheard(topic, data, Date.now()));
  }

  /** Answers a request that nobody hears, because its process or room has ended. So no player waits for them. */
  #unheard(topic: string, data: unknown, since: number): void {
    const request = requestIn(topic, data);
    if (!request || this.#callbacks.listenerCount(request.answer) === 0) return;
    if (Date.now() - since >= request.patience) this.#deliver(request.answer, UNANSWERED);
    else setTimeout(() => void this.publish(topic, data, since).catch(() => undefined), AGAIN);
  }

  /** Without a callback, nothing in this process hears the topic any more. */
  async remove(topic: string, callback?: Callback): Promise<void> {
    if (callback) this.#callbacks.removeListener(topic, callback);
    else this.#callbacks.removeAllListeners(topic);
    if (this.#callbacks.listenerCount(topic) === 0) await this.#forget(topic);
  }

  async #forget(topic: string): Promise<void> {
    const subscription = this.#subscriptions.get(topic);
    this.#subscriptions.delete(topic);
    // One that failed has told those that asked for it.
    (await subscription?.catch(() => undefined))?.end();
  }

  /** Nothing that was subscribed hears anything more. */
  removeAll(): void {
    this.#callbacks.removeAllListeners();
    for (const topic of this.#subscriptions.keys()) void this.#forget(topic);
  }
}
