// One subscription for the replies to all of this process's Colyseus requests.
//
// Colyseus subscribes to `ipc:ID` for each request, which would involve every node. Requests are therefore sent with
// the id `PREFIX/ID`, and one pattern matches their replies. A responder treats the id as opaque.
import { randomBytes } from "node:crypto";

import type { Ending } from "../../data/presence.js";
import { replyTopicOf, requestIdOf } from "./ipc.js";
import type { WhenReady } from "./shared.js";
import { warnRarely } from "../warnings.js";
import { setImmediate } from "../../timers.js";

/** So many replies fit into the queue of a subscription, even with a small `subscriberQueue`. */
const MAX_EXPECTED = 1_000;

export class Replies {
  readonly #prefix = `${randomBytes(9).toString("base64url")}/`;
  readonly #whenReady: WhenReady;
  readonly #deliver: (topic: string, message: string) => void;
  /** By reply topic, the check that its request was sent. */
  readonly #expected = new Map<string, NodeJS.Immediate>();
  #subscription: Promise<Ending> | undefined;
  #isOpen = false;

  constructor(whenReady: WhenReady, deliver: (topic: string, message: string) => void) {
    this.#whenReady = whenReady;
    this.#deliver = deliver;
  }

  get canExpect(): boolean {
    return this.#isOpen && this.#expected.size < MAX_EXPECTED;
  }

  /** Subscribes in the background. After a failure, the next call tries again. */
  open(): void {
    if (this.#subscription) return;
    const head = replyTopicOf(this.#prefix);
    const receive = (message: string, topic: string): void =>
      this.#deliver(replyTopicOf(topic.slice(head.length)), message);
    const gap = (missed: number | undefined): void => {
      if (missed)
        warnRarely(
          "lost replies",
          `${String(missed)} replies to remote room calls were dropped, so those calls time out; unless this process was unreachable, make fewer at once, or raise limits.subscriberQueue`,
        );
    };
    const subscription = Promise.resolve(
      this.#whenReady((presence) => presence.psubscribe(`${head}*`, receive, { gap, isInternal: true })),
    );
    this.#subscription = subscription;
    subscription.then(
      () => {
        if (this.#subscription === subscription) this.#isOpen = true;
      },
      () => {
        if (this.#subscription === subscription) this.#subscription = undefined;
      },
    );
  }

  /** Receives a topic's reply. If no request follows in this turn of the event loop, it calls `onUnused` instead. */
  expect(topic: string, onUnused: () => void): void {
    this.forget(topic);
    const check = setImmediate(() => {
      this.#expected.delete(topic);
      onUnused();
    });
    this.#expected.set(topic, check);
  }

  forget(topic: string): void {
    clearImmediate(this.#expected.get(topic));
    this.#expected.delete(topic);
  }

  /** Prefixes the id of a request whose reply is expected. Returns any other message unchanged. */
  address(data: unknown): unknown {
    const id = requestIdOf(data);
    const check = id !== undefined && this.#expected.get(replyTopicOf(id));
    if (!check) return data;
    clearImmediate(check);
    const [method, , ...rest] = data as unknown[];
    return [method, this.#prefix + id, ...rest];
  }

  close(): void {
    for (const topic of this.#expected.keys()) this.forget(topic);
    this.#subscription?.then((subscription) => subscription.end()).catch(() => undefined);
    this.#subscription = undefined;
    this.#isOpen = false;
  }
}
