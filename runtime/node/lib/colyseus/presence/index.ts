// The Colyseus Presence API, implemented on a headcount node.
import { EventEmitter } from "node:events";

import { fastPaths } from "../../native/index.js";
import type { Node, NodeSource } from "../../node.js";
import { leaveIfExitInterrupts } from "../../process-end.js";
import { type Value, toData, toDataList, toName, toNumber } from "./arguments.js";
import { isReplyTopic } from "./ipc.js";
import { PROCESSES_KEY, SharedState } from "./shared.js";
import type { Callback } from "./topics.js";
import { isColyseus15, isLegacyColyseus, checkVersion, requireInstalled } from "../version.js";

export type { Value } from "./arguments.js";

/** Whether Colyseus stores per-process data in this hash. Such fields are ephemeral: they go with the process. */
const isPerProcessKey = (key: unknown): boolean =>
  key === PROCESSES_KEY || (typeof key === "string" && key.startsWith("colyseus:user-rooms:"));

/** Whether Colyseus 0.15 may count concurrent requests under this key. It does so for any name that a client sends. */
const isLegacyRequestCountKey = (key: unknown): boolean =>
  isColyseus15 && typeof key === "string" && key.startsWith("c:");

/** The set in which Colyseus 0.15 and 0.16 list their processes for a proxy. Its members are ephemeral. */
const ADDRESSES_KEY = "colyseus:nodes";

/**
 * A Colyseus presence backed by an embedded node in each process.
 *
 * ```js
 * const presence = new HeadcountPresence({ listen: "127.0.0.1:7946", seeds: ["127.0.0.1:7946", "127.0.0.1:7947"] });
 * new Server({ presence, driver: new HeadcountDriver(presence) });
 * ```
 *
 * Messages are JSON, as with `RedisPresence`, and counters are atomic. Colyseus and rooms ignore many of the returned
 * promises, so a failure emits a warning and never becomes an unhandled rejection.
 *
 * Counters such as `incr`, and pops, run on the leader. Without one they fail with `TRYAGAIN`, which leaves the counter
 * unchanged. All other calls, and messages, continue on every side of a partition. A `joinOrCreate` that needs a new
 * room then fails. With another driver than `HeadcountDriver`, it waits for a leader instead, and is dropped after a
 * minute.
 *
 * ## Smaller differences from `RedisPresence`
 *
 * - The results of `smembers`, `sinter`, `hgetall` and `channels` have no order, and it can differ between processes.
 * - `channels` omits the topics of a paused process once its link has broken.
 * - A plain object or an array as a single key or value is an error. `RedisPresence` stores `"[object Object]"`, or
 *   spreads the array into further arguments.
 * - A failed `set`, `setex`, `expire`, `del` or `sadd` rejects, instead of resolving with the error.
 * - A failed `hincrbyex` rejects and changes nothing, instead of applying one of its halves.
 * - A topic with the form of Colyseus' replies, `ipc:` and nine letters or digits, is sent to every process.
 * - `shutdown` rejects a blocked `brpop` with `CLOSED`.
 *
 * ## Colyseus' own messages
 *
 * - `remoteRoomCall`, health checks and all replies wait for a paused or unreachable process until the caller's
 *   timeout, through an outage of up to 30 s. After a gap, the caller gets Colyseus' timeout error. A call that was
 *   still waiting to be sent at its timeout is dropped.
 * - A call to a room that does not exist, or whose process has crashed, fails after 200 ms. If it was sent before the
 *   crash was detected, it times out.
 * - A call to a durable room that is moving or being restored waits, and runs in the new process. If it was already
 *   sent to the old one, it times out. It never starts in a process that has lost the room's lease.
 * - Seat reservations and room creation fail once the link to the process has broken, or at Colyseus' timeout after a
 *   gap. Colyseus then chooses another room or process.
 * - `$lobby` messages are held. After a gap, `HeadcountDriver` updates the lobbies from the listings, but adds only
 *   rooms of a type whose updates this process has received before.
 * - The id of a new room is held for concurrent `joinOrCreate` calls, but after about a second they look for the room
 *   themselves.
 */
export class HeadcountPresence {
  /** Resolves with the node once it is ready, that is, has loaded the cluster's data. */
  readonly node: Promise<Node>;
  /** The callbacks by topic, as in Colyseus' own presences. */
  protected readonly subscriptions: EventEmitter = new EventEmitter();
  // Holds all mutable state, because each room uses an object that inherits from this one. A `#field` would throw on
  // that object, and an assignment would affect only that object.
  /** @internal */
  readonly shared: SharedState;

  /**
   * Starts a node with these options, which leaves when Colyseus shuts down. If you pass an existing node instead, stop
   * it yourself with `server.onShutdown(() => node.leave())`.
   */
  constructor(source: NodeSource = {}) {
    checkVersion();
    this.subscriptions.setMaxListeners(0);
    this.shared = new SharedState(source, this.subscriptions);
    this.node = this.shared.node;
  }

  static {
    // Colyseus gives each room its own `subscribe`, which wraps this one. Rooms ignore that promise too.
    const subscribe = Object.getOwnPropertyDescriptor(this.prototype, "subscribe")
      ?.value as HeadcountPresence["subscribe"];
    Object.defineProperty(this.prototype, "subscribe", {
      configurable: true,
      get: () => subscribe,
      set(this: HeadcountPresence, roomSubscribe: HeadcountPresence["subscribe"]) {
        const value = (topic: string, callback: Function): Promise<HeadcountPresence> =>
          this.shared.warnOnFailure(["subscribe", topic], roomSubscribe.call(this, topic, callback));
        Object.defineProperty(this, "subscribe", { configurable: true, enumerable: true, writable: true, value });
      },
    });
  }

  subscribe(topic: string, callback: Function): Promise<this> {
    const name = toName(topic);
    const subscribing = this.shared.warnOnFailure(
      ["subscribe", name],
      this.shared.topics.add(name, callback as Callback).then(() => this),
    );
    return isReplyTopic(name) ? subscribing.catch(() => this) : subscribing;
  }

  // eslint-disable-next-line @typescript-eslint/require-await -- an invalid callback rejects
  async unsubscribe(topic: string, callback?: Function): Promise<this> {
    this.shared.topics.remove(toName(topic), callback as Callback | undefined);
    return this;
  }

  publish(topic: string, data: unknown): Promise<void> {
    return this.shared.publish(toName(topic), data);
  }

  channels(pattern = "*"): Promise<string[]> {
    return this.shared.run("channels", pattern, (presence) => presence.channels(toName(pattern)));
  }

  /** Whether the key exists. With Colyseus 0.15, as in its own presences, whether the topic has a subscriber. */
  exists(key: string): Promise<boolean> {
    if (isColyseus15)
      return this.shared.run("exists", key, async (presence) => (await presence.channels(key)).length > 0);
    const keys = toDataList([key]);
    return this.shared.run("exists", key, async (presence) => (await presence.exists(...keys)) === 1);
  }

  set(key: string, value: Value): Promise<void> {
    const name = toData(key);
    const data = toData(value);
    return this.shared.runFast("set", name, ({ handle }) => fastPaths.set(handle, name, data));
  }

  setex(key: string, value: Value, seconds: number): Promise<void> {
    // With a number as the value, `Presence` would take seconds in a string for swapped arguments.
    const [name, data] = [toData(key), toData(typeof value === "number" ? String(value) : value)];
    return this.shared.run("setex", name, (presence) => presence.setex(name, data, toNumber(seconds)));
  }

  expire(key: string, seconds: number): Promise<void> {
    const name = toData(key);
    return this.shared.run("expire", name, async (presence) => {
      await presence.expire(name, toNumber(seconds));
    });
  }

  get(key: string): Promise<string | null> {
    const name = toData(key);
    return this.shared.runFast("get", name, ({ handle }) => fastPaths.get(handle, name));
  }

  del(key: string): Promise<void> {
    const keys = toDataList([key]);
    return this.shared.run("del", key, async (presence) => {
      await presence.del(...keys);
    });
  }

  sadd(key: string, value: Value | Value[]): Promise<number> {
    const name = toData(key);
    if (key === ADDRESSES_KEY) requireInstalled();
    const isOwned = isLegacyColyseus && key === ADDRESSES_KEY;
    if (isOwned || Array.isArray(value)) {
      const members = toDataList([value]);
      return this.shared.run("sadd", name, (presence) =>
        (isOwned ? presence.owned() : presence).sadd(name, ...members),
      );
    }
    const member = toData(value);
    return this.shared.runFast("sadd", name, ({ handle }) => fastPaths.sadd(handle, name, member));
  }

  smembers(key: string): Promise<string[]> {
    const name = toData(key);
    return this.shared.run("smembers", name, (presence) => presence.smembers(name));
  }

  sismember(key: string, member: Value): Promise<number> {
    const name = toData(key);
    const data = toData(member);
    return this.shared.runFast("sismember", name, ({ handle }) => Number(fastPaths.sismember(handle, name, data)));
  }

  srem(key: string, value: Value | Value[]): Promise<number> {
    const [name, members] = [toData(key), toDataList([value])];
    return this.shared.run("srem", name, (presence) => presence.srem(name, ...members));
  }

  scard(key: string): Promise<number> {
    const name = toData(key);
    return this.shared.run("scard", name, (presence) => presence.scard(name));
  }

  sinter(...keys: string[]): Promise<string[]> {
    const names = toDataList(keys);
    return this.shared.run("sinter", names[0], (presence) => presence.sinter(...names));
  }

  hset(key: string, field: string, value: Value): Promise<boolean> {
    if (key === PROCESSES_KEY) this.shared.noteProcessId(field);
    const name = toData(key);
    const fieldName = toData(field);
    const data = toData(value);
    if (isPerProcessKey(key))
      return this.shared.runFast(
        "hset",
        name,
        (presence) => fastPaths.hsetBeyondMemoryLimit(presence.owned().handle, name, fieldName, data),
        fieldName,
      );
    return this.shared.runFast("hset", name, ({ handle }) => fastPaths.hset(handle, name, fieldName, data), fieldName);
  }

  hincrby(key: string, field: string, by: number): Promise<number> {
    if (isLegacyColyseus && this.shared.roomTypes.isCountKey(key))
      return this.shared.requestCounter.add(key, toName(field), by);
    const name = toData(key);
    const fieldName = toData(field);
    return this.shared.run("hincrby", name, (presence) =>
      presence.atomic().incrementField(name, fieldName, toNumber(by)),
    );
  }

  hincrbyex(key: string, field: string, by: number, seconds: number): Promise<number> {
    const { requestCounter, roomTypes } = this.shared;
    if (!requestCounter.canFailRequests) roomTypes.addIfCounted(key, field, by, seconds);
    if (roomTypes.isCountKey(key)) return requestCounter.add(key, toName(field), by, seconds);
    const [name, fieldName] = [toData(key), toData(field)];
    return this.shared.run("hincrbyex", name, (presence) =>
      presence.atomic().hincrbyex(name, fieldName, toNumber(by), toNumber(seconds)),
    );
  }

  hget(key: string, field: string): Promise<string | null>;
  /** Makes this class fit the `Presence` of Colyseus 0.15, which omits the `null` from the result. */
  hget<Result extends string | null>(key: string, field: string): Promise<Result>;
  hget(key: string, field: string): Promise<string | null> {
    const name = toData(key);
    const fieldName = toData(field);
    return this.shared.runFast("hget", name, ({ handle }) => fastPaths.hget(handle, name, fieldName), fieldName);
  }

  hgetall(key: string): Promise<Record<string, string>> {
    const name = toData(key);
    // Copy into a plain object, because rooms call methods such as `hasOwnProperty` on the result.
    return this.shared.run("hgetall", name, async (presence) => ({ ...(await presence.hgetall(name)) }));
  }

  hdel(key: string, field: string): Promise<boolean> {
    const [name, fields] = [toData(key), toDataList([field])];
    return this.shared.run("hdel", name, async (presence) => (await presence.hdel(name, ...fields)) > 0);
  }

  hlen(key: string): Promise<number> {
    const name = toData(key);
    return this.shared.run("hlen", name, (presence) => presence.hlen(name));
  }

  incr(key: string): Promise<number> {
    if (isLegacyRequestCountKey(key)) return this.shared.requestCounter.addToKey(key, 1);
    const name = toData(key);
    return this.shared.run("incr", name, (presence) => presence.atomic().increment(name, 1));
  }

  decr(key: string): Promise<number> {
    if (isLegacyRequestCountKey(key)) return this.shared.requestCounter.addToKey(key, -1);
    const name = toData(key);
    return this.shared.run("decr", name, (presence) => presence.atomic().increment(name, -1));
  }

  llen(key: string): Promise<number> {
    const name = toData(key);
    return this.shared.run("llen", name, (presence) => presence.llen(name));
  }

  rpush(key: string, ...values: (Value | Value[])[]): Promise<number> {
    const [name, elements] = [toData(key), toDataList(values)];
    return this.shared.run("rpush", name, (presence) => presence.rpush(name, ...elements));
  }

  lpush(key: string, ...values: (Value | Value[])[]): Promise<number> {
    const [name, elements] = [toData(key), toDataList(values)];
    return this.shared.run("lpush", name, (presence) => presence.lpush(name, ...elements));
  }

  rpop(key: string): Promise<string | null>;
  /** As with `hget`, for early releases of Colyseus 0.16. */
  rpop<Result extends string | null>(key: string): Promise<Result>;
  rpop(key: string): Promise<string | null> {
    const name = toData(key);
    return this.shared.run("rpop", name, (presence) => presence.rpop(name));
  }

  lpop(key: string): Promise<string | null>;
  /** As with `hget`, for early releases of Colyseus 0.16. */
  lpop<Result extends string | null>(key: string): Promise<Result>;
  lpop(key: string): Promise<string | null> {
    const name = toData(key);
    return this.shared.run("lpop", name, (presence) => presence.lpop(name));
  }

  brpop(...args: [...keys: string[], timeoutInSeconds: number]): Promise<[string, string] | null>;
  /** As with `hget`, for early releases of Colyseus 0.16. */
  brpop<Result extends [string, string] | null>(
    ...args: [...keys: string[], timeoutInSeconds: number]
  ): Promise<Result>;
  brpop(...args: [...keys: string[], timeoutInSeconds: number]): Promise<[string, string] | null> {
    const keys = toDataList(args);
    const seconds = toNumber(keys.pop());
    const popping = this.shared.run("brpop", keys[0], (presence) => presence.brpop(keys, seconds));
    // Colyseus 0.16 awaits this where nothing could catch the error. After a timeout, it looks for a room again.
    return isLegacyColyseus && this.shared.roomTypes.isNewRoomList(args[0]) ? popping.catch(() => null) : popping;
  }

  setMaxListeners(number: number): void {
    this.subscriptions.setMaxListeners(number);
  }

  /**
   * Ends all subscriptions. If this presence started its node, the node leaves gracefully, so that this process's
   * ephemeral entries are removed everywhere immediately.
   */
  shutdown(): Promise<void> {
    const stopping = this.shared.warnOnFailure(["shutdown"], this.shared.shutdown());
    // Colyseus 0.15 and 0.16 exit without awaiting this.
    if (isLegacyColyseus) leaveIfExitInterrupts(stopping);
    return stopping;
  }
}
