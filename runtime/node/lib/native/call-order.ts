// The order of one node's calls on each key.
//
// Most commands take effect before the native call returns, so they are in order by themselves. An atomic command takes
// effect later, on the leader. It holds its key until then, and later calls on that key wait in a queue.
//
// A message waits for nothing, or a paused leader would stop every publish. So that it overtakes few writes, a call
// on one field of a hash passes the running increments of other fields, which cannot change its result.
import { isUint8Array } from "node:util/types";

import { createError } from "../errors.js";
import type { Data } from "./index.js";
import { clearTimeout, setTimeout } from "../timers.js";

/**
 * How a call takes effect. Calls of one kind do not wait for each other: the leader executes a caller's atomic
 * commands in order, and serves its blocking pops in order.
 */
export type CallKind = "local" | "atomic" | "blockingPop";

/** Further atomic commands wait, so that a burst does not fail at the default `maxAtomicCalls` of 10,000. */
const MAX_RUNNING = 8_000;
/** Keeps a burst on one key from delaying the others. */
const MAX_RUNNING_PER_KEY = 1_000;
const MAX_WAITING = 250_000;

/** The calls on one key. It exists only while it has any. */
interface Lane {
  name: string;
  /** The number of calls that have started, and have yet to take effect. All are of one kind. */
  running: number;
  kind: CallKind;
  /** How many of the running calls may affect the whole key. */
  runningOnKey: number;
  /** How many of the others affect each field. */
  runningOnFields: Map<string, number> | undefined;
  waiting: Queue<WaitingCall>;
  /** Whether it is listed in `CallOrder.#throttled`. */
  isThrottled: boolean;
}

interface WaitingCall {
  lanes: Lane[];
  kind: CallKind;
  start(): void;
}

/** Equal keys have equal names. Binary keys may share one, which only makes a call wait needlessly. */
export function keyName(key: Data): string {
  if (typeof key === "string") return key;
  if (isUint8Array(key)) return Buffer.from(key.buffer, key.byteOffset, key.byteLength).toString();
  // The native module rejects any other type.
  return typeof key === "number" ? String(key) : "";
}

/** Copies bytes, which the caller may change while its call waits. */
export const snapshot = <Value>(value: Value): Value => (isUint8Array(value) ? (Buffer.from(value) as Value) : value);

export class CallOrder {
  readonly #lanes = new Map<string, Lane>();
  /** The lanes whose next call waits only because of `MAX_RUNNING`. */
  readonly #throttled = new Queue<Lane>();
  #running = 0;
  #waiting = 0;
  readonly #maxWaiting: number;

  constructor(maxWaiting = MAX_WAITING) {
    this.#maxWaiting = maxWaiting;
  }

  /** Whether a call on this key, or only on its `field`, may start now. Otherwise it must go through `enqueue`. */
  isFree(key: Data, kind: CallKind = "local", field?: Data): boolean {
    if (this.#lanes.size === 0) return true;
    if (this.#isThrottled(kind)) return false;
    const lane = this.#lanes.get(keyName(key));
    if (!lane) return true;
    return !lane.waiting.first && (admits(lane, kind) || (kind === "local" && isFieldFree(lane, field)));
  }

  /** Calls `start` after the earlier calls on these keys. One of the keys must not be free. Throws if too many calls wait. */
  enqueue<Result>(keys: Data[], kind: CallKind, start: () => Result | Promise<Result>): Promise<Result> {
    if (this.#waiting >= this.#maxWaiting)
      throw createError(
        "TRYAGAIN",
        `TRYAGAIN ${String(this.#maxWaiting)} calls already wait for atomic commands; await some before making more`,
      );
    // An executor runs at once, and turns an exception into a rejection.
    return new Promise((resolve) =>
      this.#add(this.#lanesOf(keys), kind, () => resolve(new Promise((settle) => settle(start())))),
    );
  }

  /** Holds the keys of a call that has just started, or only their `field`, until `effect` settles. */
  hold(keys: Data[], kind: CallKind, effect: Promise<unknown>, field?: Data): void {
    const lanes = this.#lanesOf(keys);
    const fieldName = field === undefined ? undefined : keyName(field);
    for (const lane of lanes) {
      countRunning(lane, fieldName, 1);
      lane.kind = kind;
    }
    this.#running++;
    const release = (): void => {
      for (const lane of lanes) countRunning(lane, fieldName, -1);
      this.#running--;
      this.#advance(lanes);
    };
    effect.then(release, release);
  }

  /** Resolves with whether the calls that are waiting now have taken effect in time. Returns nothing if there are none. */
  flush(milliseconds: number): Promise<boolean> | undefined {
    if (this.#waiting === 0) return undefined;
    const lanes = [...this.#lanes.values()].filter((lane) => lane.waiting.first);
    return new Promise((resolve) => {
      const timer = setTimeout(resolve, Math.min(milliseconds, 2 ** 31 - 1), false);
      let remaining = lanes.length;
      const reached = (): void => {
        if (--remaining > 0) return;
        clearTimeout(timer);
        resolve(true);
      };
      for (const lane of lanes) this.#add([lane], "local", reached);
    });
  }

  #add(lanes: Lane[], kind: CallKind, start: () => void): void {
    const call = { lanes, kind, start };
    for (const lane of lanes) lane.waiting.push(call);
    this.#waiting++;
    if (this.#isThrottled(kind)) this.#advance([...lanes]);
  }

  /** Starts the calls that may start, beginning with these lanes. */
  #advance(lanes: Lane[]): void {
    for (let lane; (lane = lanes.pop() ?? this.#nextThrottled());) {
      const call = lane.waiting.first;
      if (!call) {
        if (lane.running === 0 && this.#lanes.get(lane.name) === lane) this.#lanes.delete(lane.name);
      } else if (!call.lanes.every((each) => each.waiting.first === call && admits(each, call.kind))) {
        // The call that it waits for advances it.
      } else if (this.#isThrottled(call.kind)) {
        if (!lane.isThrottled) this.#throttled.push(lane);
        lane.isThrottled = true;
      } else {
        for (const each of call.lanes) {
          each.waiting.shift();
          lanes.push(each);
        }
        this.#waiting--;
        call.start();
      }
    }
  }

  #isThrottled(kind: CallKind): boolean {
    return kind === "atomic" && this.#running >= MAX_RUNNING;
  }

  #nextThrottled(): Lane | undefined {
    const lane = this.#running < MAX_RUNNING ? this.#throttled.shift() : undefined;
    if (lane) lane.isThrottled = false;
    return lane;
  }

  #lanesOf(keys: Data[]): Lane[] {
    const names = keys.map(keyName);
    return (names.length > 1 ? [...new Set(names)] : names).map((name) => {
      let lane = this.#lanes.get(name);
      if (!lane) this.#lanes.set(name, (lane = createLane(name)));
      return lane;
    });
  }
}

const createLane = (name: string): Lane => ({
  name,
  running: 0,
  kind: "local",
  runningOnKey: 0,
  runningOnFields: undefined,
  waiting: new Queue(),
  isThrottled: false,
});

function countRunning(lane: Lane, field: string | undefined, by: 1 | -1): void {
  lane.running += by;
  if (field === undefined) {
    lane.runningOnKey += by;
    return;
  }
  const fields = (lane.runningOnFields ??= new Map<string, number>());
  const count = (fields.get(field) ?? 0) + by;
  if (count === 0) fields.delete(field);
  else fields.set(field, count);
}

const isFieldFree = (lane: Lane, field: Data | undefined): boolean =>
  field !== undefined && lane.runningOnKey === 0 && !lane.runningOnFields?.has(keyName(field));

const admits = (lane: Lane, kind: CallKind): boolean =>
  lane.running === 0 || (lane.kind === kind && lane.running < MAX_RUNNING_PER_KEY);

interface Link<Item> {
  item: Item;
  next: Link<Item> | undefined;
}

/** A linked list, because `Array.shift` moves all elements of a large array. */
class Queue<Item> {
  #head: Link<Item> | undefined;
  #tail: Link<Item> | undefined;

  get first(): Item | undefined {
    return this.#head?.item;
  }

  push(item: Item): void {
    const link = { item, next: undefined };
    if (this.#tail) this.#tail.next = link;
    else this.#head = link;
    this.#tail = link;
  }

  shift(): Item | undefined {
    const item = this.first;
    this.#head = this.#head?.next;
    if (!this.#head) this.#tail = undefined;
    return item;
  }
}
