// This process's pub/sub callbacks, by topic. Messages are JSON.
import { EventEmitter } from "node:events";

import { invokeCallback } from "../../native/dispatcher.js";
import { fastPaths } from "../../native/index.js";
import { type StartedStream, warnOfGap } from "../../native/streams.js";
import { TIMEOUT_REPLY, isReplyTopic, policyOf, processTopicOf, roomIdOf } from "./ipc.js";
import { Replies } from "./replies.js";
import { Requests, type RoomLocation } from "./requests.js";
import type { RoomTypes } from "./room-types.js";
import type { WhenReady } from "./shared.js";
import { warnRarely } from "../warnings.js";
import { setImmediate, wallTime } from "../../timers.js";

/** Colyseus' lobby topic. Its messages are `roomId,1` for a removed room and `roomId,0` for a new or changed one. */
export const LOBBY_TOPIC = "$lobby";

const GAP_PREFIX = "headcount:gap:";

/**
 * Returns the topic on which this process learns that it has or may have missed messages of `topic`. Its callbacks
 * receive a {@link Gap}. If it has none, a gap emits a warning. Only `HeadcountPresence` reports gaps, and only to the
 * affected process.
 *
 * ```js
 * this.presence.subscribe("gifts", (gift) => this.give(gift));
 * this.presence.subscribe(gapTopic("gifts"), () => this.reloadGifts());
 * ```
 */
export const gapTopic = (topic: string): string => GAP_PREFIX + topic;

/** The message of a {@link gapTopic}. */
export interface Gap {
  topic: string;
  /** The number of lost messages, or `undefined` if it is unknown and may be zero. */
  missed: number | undefined;
}

export type Callback = (message: unknown) => void;

interface Subscription {
  /** Set once the node is ready. */
  stream?: StartedStream;
  active: Promise<unknown>;
}

/** What the driver knows about rooms. */
export interface RoomDirectory {
  listingOf(roomId: string): RoomLocation | undefined;
  /** Whether this process has an instance of a durable room that may have been replaced. */
  isSuperseded(roomId: string): boolean;
  /** Resolves once the other processes have the listing of a new room. It never rejects. */
  replicationOf(roomId: string): Promise<void> | undefined;
}

/** What the presence knows about Colyseus in this process. */
interface Matchmaker {
  readonly processId: string | undefined;
  readonly roomTypes: RoomTypes;
}

/** As with `RedisPresence`, a function becomes an empty message, of which subscribers warn. */
function encode(data: unknown): string {
  const json = JSON.stringify(data === undefined ? false : data) as string | undefined;
  return json ?? "";
}

const ignore = (): void => undefined;

export class Topics {
  /** Lets the driver repair the lobbies after a gap. */
  readonly lobby = new EventEmitter<{ message: [message: unknown]; gap: [] }>();
  /** Set by the driver. */
  rooms: RoomDirectory | undefined;
  readonly #callbacks: EventEmitter;
  readonly #whenReady: WhenReady;
  /** Active and pending subscriptions. */
  readonly #subscriptions = new Map<string, Subscription>();
  readonly #matchmaker: Matchmaker;
  readonly #requests: Requests;
  readonly #replies: Replies;

  constructor(callbacks: EventEmitter, whenReady: WhenReady, matchmaker: Matchmaker) {
    this.#callbacks = callbacks;
    this.#whenReady = whenReady;
    this.#matchmaker = matchmaker;
    this.#replies = new Replies(whenReady, {
      deliver: (topic, message) => this.#deliver(topic, message),
      // If this fails, the node has stopped.
      onOrdinary: (topic) => void this.#listen(topic).catch(() => undefined),
      onGap: (topic) => this.#reportGap(topic, undefined),
    });
    this.#requests = new Requests({
      isWaiting: (replyTopic) => this.has(replyTopic),
      fail: (replyTopic) => this.#deliver(replyTopic, TIMEOUT_REPLY),
      listingOf: (roomId) => this.rooms?.listingOf(roomId),
    });
  }

  async add(topic: string, callback: Callback): Promise<void> {
    this.#callbacks.on(topic, callback);
    if (topic.startsWith(GAP_PREFIX)) return;
    try {
      await (isReplyTopic(topic) ? this.#replies.expect(topic) : this.#listen(topic));
    } catch (error) {
      this.remove(topic, callback);
      throw error;
    }
    const roomId = roomIdOf(topic);
    if (roomId !== undefined) await this.rooms?.replicationOf(roomId);
  }

  #listen(topic: string): Promise<unknown> {
    const existing = this.#subscriptions.get(topic);
    if (existing) return existing.active;
    // A player waits for the subscriptions of rooms, lobbies and new rooms, so those wait less for a paused process.
    const isInternal = roomIdOf(topic) !== undefined || this.#matchmaker.roomTypes.isNewRoomTopic(topic);
    // `Replies` delivers such a topic. Its own subscription only makes `channels` list it.
    const isSilent = isReplyTopic(topic);
    const receive = isSilent ? ignore : (message: string): void => this.#deliver(topic, message);
    const gap = isSilent ? ignore : (missed: number | undefined): void => this.#reportGap(topic, missed);
    const subscription = {} as Subscription;
    subscription.active = Promise.resolve(
      this.#whenReady((presence) => {
        subscription.stream = presence.startSubscription(topic, receive, { isInternal, gap });
        return subscription.stream.active;
      }),
    );
    this.#subscriptions.set(topic, subscription);
    subscription.active.catch(() => {
      if (this.#subscriptions.get(topic) === subscription) this.#subscriptions.delete(topic);
    });
    return subscription.active;
  }

  #deliver(topic: string, message: string): void {
    let data: unknown;
    try {
      data = JSON.parse(message);
    } catch {
      warnRarely(
        "invalid message",
        `ignoring a message on ${JSON.stringify(topic.slice(0, 100))} that is not valid JSON`,
      );
      return;
    }
    if (topic === LOBBY_TOPIC) {
      this.lobby.emit("message", data);
      // A `LobbyRoom` handles an update asynchronously and a removal at once. Each message therefore gets its own turn
      // of the event loop, or a removal would overtake an update that arrived with it.
      setImmediate(() => this.deliverLocally(topic, data));
      return;
    }
    // After a pause, a call can reach a durable room that has moved. It would succeed here, and its effect would be lost.
    const roomId = roomIdOf(topic);
    if (roomId === undefined || !this.rooms?.isSuperseded(roomId)) this.deliverLocally(topic, data);
  }

  #reportGap(topic: string, missed: number | undefined): void {
    const isRepaired = topic === LOBBY_TOPIC && this.lobby.emit("gap");
    if (this.has(gapTopic(topic))) this.deliverLocally(gapTopic(topic), { topic, missed } satisfies Gap);
    else if (!isRepaired && !(missed === undefined && this.#hasTimeout(topic)))
      warnOfGap("subscription", topic, missed, "subscribe to its gapTopic");
  }

  /** A caller whose request is lost gets a timeout, and a player who waits for a new room looks for it again. */
  #hasTimeout(topic: string): boolean {
    const roomId = topic === LOBBY_TOPIC ? undefined : roomIdOf(topic);
    // With another driver, any such topic may be a room's.
    if (roomId !== undefined) return !this.rooms || this.rooms.listingOf(roomId) !== undefined;
    const { processId, roomTypes } = this.#matchmaker;
    return (processId !== undefined && topic === processTopicOf(processId)) || roomTypes.isNewRoomTopic(topic);
  }

  /** Whether this process has a callback for the topic. */
  has(topic: string): boolean {
    return this.#callbacks.listenerCount(topic) > 0;
  }

  /** Calls this process's callbacks for the topic, without publishing. */
  deliverLocally(topic: string, data: unknown): void {
    for (const callback of this.#callbacks.listeners(topic) as Callback[]) invokeCallback(() => callback(data));
  }

  /** The data is encoded at once, because the caller may change it. */
  publish(topic: string, data: unknown): void | Promise<void> {
    const addressed = this.#replies.address(data);
    if (addressed) {
      const request = {
        message: encode(addressed.request),
        replyTopic: addressed.replyTopic,
        madeAt: wallTime(),
        ...policyOf(topic, addressed.request),
      };
      return this.#whenReady(({ handle }) => this.#requests.send(handle, topic, request));
    }
    const message = encode(data);
    return this.#whenReady(({ handle }) => void fastPaths.publish(handle, topic, message));
  }

  /** Removes a callback, or all of the topic's callbacks in this process if none is given. */
  remove(topic: string, callback?: Callback): void {
    if (callback) this.#callbacks.removeListener(topic, callback);
    else this.#callbacks.removeAllListeners(topic);
    if (!this.has(topic)) this.#unsubscribe(topic);
  }

  #unsubscribe(topic: string): void {
    this.#replies.forget(topic);
    const subscription = this.#subscriptions.get(topic);
    this.#subscriptions.delete(topic);
    // If the node does not start, the subscription reports that to its callers.
    if (subscription) this.#whenReady(() => subscription.stream?.end())?.catch(() => undefined);
  }

  /** Ends all subscriptions. */
  removeAll(): void {
    this.#callbacks.removeAllListeners();
    this.#replies.close();
    for (const topic of this.#subscriptions.keys()) this.#unsubscribe(topic);
  }
}
