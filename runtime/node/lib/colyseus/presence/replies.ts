// Shared subscriptions for the replies to this process's Colyseus requests.
//
// Colyseus subscribes to `ipc:ID` for each request, which would involve every node. Requests are therefore sent with
// the id `PREFIX/ID`, and one pattern matches their replies. A responder treats the id as opaque.
//
// An application may use a topic of the same form, such as `ipc:broadcast`. That shows only after its `subscribe` has
// resolved, when no request follows. So that it misses nothing, a second pattern receives all topics of that form.
import { randomBytes } from "node:crypto";

import type { Ending } from "../../data/presence.js";
import { REPLY_TOPIC_PATTERN, isReplyTopic, replyTopicOf, requestIdOf } from "./ipc.js";
import type { WhenReady } from "./shared.js";
import { warnRarely } from "../warnings.js";
import { clearImmediate, setImmediate } from "../../timers.js";

/** So many replies fit into the queue of a subscription, even with a small `subscriberQueue`. */
const MAX_PENDING = 1_000;

interface ReplyOwner {
  deliver(topic: string, message: string): void;
  /** No request has followed the subscription, so the topic is the application's. */
  onOrdinary(topic: string): void;
  /** Such a topic may have missed messages. */
  onGap(topic: string): void;
}

/** The subscription for the replies whose ids have one prefix. */
interface Inbox {
  prefix: string;
  pending: number;
}

/** What is known about a topic that has a callback. */
type Use = { kind: "undecided"; check?: NodeJS.Immediate } | { kind: "reply"; inbox: Inbox } | { kind: "ordinary" };

export class Replies {
  readonly #whenReady: WhenReady;
  readonly #owner: ReplyOwner;
  readonly #uses = new Map<string, Use>();
  readonly #inboxes = new Set<Inbox>();
  readonly #subscriptions = new Set<Promise<Ending>>();
  /** The subscription to `REPLY_TOPIC_PATTERN`. */
  #unprefixed: Promise<Ending> | undefined;

  constructor(whenReady: WhenReady, owner: ReplyOwner) {
    this.#whenReady = whenReady;
    this.#owner = owner;
  }

  /** Receives a topic's messages. All callers wait for the same subscription, so their requests keep their order. */
  async expect(topic: string): Promise<void> {
    const use: Use | undefined = this.#uses.has(topic) ? undefined : { kind: "undecided" };
    if (use) this.#uses.set(topic, use);
    await (this.#unprefixed ??= this.#subscribeUnprefixed());
    // Colyseus 0.15 has sent its request by now. Later versions send it in this turn of the event loop.
    if (!use || this.#uses.get(topic) !== use) return;
    use.check = setImmediate(() => {
      this.#uses.set(topic, { kind: "ordinary" });
      this.#owner.onOrdinary(topic);
    });
  }

  /** If a message is the request for an expected reply, returns it with a prefixed id, and its reply's topic. */
  address(data: unknown): { request: unknown[]; replyTopic: string } | undefined {
    const id = requestIdOf(data);
    if (id === undefined) return undefined;
    const replyTopic = replyTopicOf(id);
    const use = this.#uses.get(replyTopic);
    if (use?.kind !== "undecided") return undefined;
    clearImmediate(use.check);
    const inbox = this.#freeInbox();
    inbox.pending++;
    this.#uses.set(replyTopic, { kind: "reply", inbox });
    const [method, , ...rest] = data as unknown[];
    return { request: [method, inbox.prefix + id, ...rest], replyTopic };
  }

  forget(topic: string): void {
    const use = this.#uses.get(topic);
    this.#uses.delete(topic);
    if (use?.kind === "undecided") clearImmediate(use.check);
    else if (use?.kind === "reply") use.inbox.pending--;
  }

  close(): void {
    for (const topic of this.#uses.keys()) this.forget(topic);
    for (const subscription of this.#subscriptions) subscription.then((it) => it.end()).catch(() => undefined);
    this.#subscriptions.clear();
    this.#inboxes.clear();
    this.#unprefixed = undefined;
  }

  #subscribeUnprefixed(): Promise<Ending> {
    const receive = (message: string, topic: string): void => {
      if (isReplyTopic(topic)) this.#deliver(topic, message);
    };
    const gap = (): void => {
      for (const [topic, { kind }] of this.#uses) if (kind === "ordinary") this.#owner.onGap(topic);
    };
    return this.#subscribe(REPLY_TOPIC_PATTERN, receive, gap, () => (this.#unprefixed = undefined));
  }

  /** Nothing waits for a new inbox, because a responder learns of its subscription before it receives the request. */
  #freeInbox(): Inbox {
    for (const inbox of this.#inboxes) if (inbox.pending < MAX_PENDING) return inbox;
    const inbox = { prefix: `${randomBytes(9).toString("base64url")}/`, pending: 0 };
    this.#inboxes.add(inbox);
    const head = replyTopicOf(inbox.prefix);
    const receive = (message: string, topic: string): void =>
      this.#deliver(replyTopicOf(topic.slice(head.length)), message);
    void this.#subscribe(`${head}*`, receive, warnOfLostReplies, () => this.#inboxes.delete(inbox));
    return inbox;
  }

  #deliver(topic: string, message: string): void {
    if (this.#uses.has(topic)) this.#owner.deliver(topic, message);
  }

  /** `onFailure` lets the next call try again. */
  #subscribe(
    pattern: string,
    receive: (message: string, topic: string) => void,
    gap: (missed: number | undefined) => void,
    onFailure: () => void,
  ): Promise<Ending> {
    const subscription = Promise.resolve(
      this.#whenReady((presence) => presence.psubscribe(pattern, receive, { gap, isInternal: true })),
    );
    this.#subscriptions.add(subscription);
    subscription.catch((error: unknown) => {
      if (!this.#subscriptions.delete(subscription)) return;
      onFailure();
      warnRarely("no replies", "could not subscribe to replies, so remote room calls time out", error);
    });
    return subscription;
  }
}

function warnOfLostReplies(missed: number | undefined): void {
  if (!missed) return;
  warnRarely(
    "lost replies",
    `${String(missed)} replies to remote room calls were dropped, so those calls time out; unless this process was unreachable, make fewer at once, or raise limits.subscriberQueue`,
  );
}
