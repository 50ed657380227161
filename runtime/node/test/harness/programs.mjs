// Random programs of data commands.
import assert from "node:assert/strict";

import { randomFor } from "./random.mjs";

const range = (count) => [...Array(count).keys()];

/** Each returns a method and its arguments, from functions that choose a key and a value. */
const CALLS = [
  ...["get", "incr", "decr", "persist", "lpop", "rpop", "llen", "scard", "hlen"].map((method) => (key) => [
    method,
    key(),
  ]),
  ...["set", "setNx", "getset", "rpush", "lpush", "sadd", "srem", "sismember", "hget", "hdel", "hexists"].map(
    (method) => (key, value) => [method, key(), value()],
  ),
  ...["del", "del", "del", "exists", "sinter"].map((method) => (key) => [method, key(), key()]),
  (key, value) => ["compareAndSet", key(), value(), value()],
  (key, value) => ["hset", key(), value(), value()],
  (key, value) => ["hincrby", key(), value(), 2],
  (key, value) => ["hincrbyex", key(), value(), 1, 1000],
  (key, value) => ["setex", key(), value(), 1000],
  (key) => ["incrbyBigInt", key(), 3n],
  (key) => ["expire", key(), 1000],
  (key) => ["expire", key(), 0],
  (key) => ["lrange", key(), 0, -1],
];

/** Most of these affect one field, and so may pass each other. */
const HASH_CALLS = [
  ...["hget", "hexists", "hdel"].map((method) => (key, value) => [method, key(), value()]),
  ...["hlen", "del"].map((method) => (key) => [method, key()]),
  ...range(3).map(() => (key, value) => ["hset", key(), value(), value()]),
  ...range(3).map(() => (key, value) => ["hincrby", key(), Buffer.from(String(value())), 2]),
  (key, value) => ["hincrbyBigInt", key(), String(value()), 3n],
  (key, value) => ["hincrbyex", key(), value(), 1, value() * 1000],
];

export const PROGRAMS = { program: CALLS, "program on hashes": HASH_CALLS };

/** Runs programs through random handles of one node, and compares their results with and without `await`. */
export async function assertSameUnawaited(calls, handles) {
  for (const seed of range(process.env.HEADCOUNT_LONG ? 100 : 3)) {
    const run = async (isAwaited) => {
      const { below, pick } = randomFor(seed);
      // A key has three forms.
      const key = () => pick([Number, String, (name) => Buffer.from(String(name))])(seed * 10 + below(6));
      const results = [];
      for (let count = 0; count < 300; count++) {
        const [method, ...args] = pick(calls)(key, () => below(3));
        const handle = pick(handles);
        const result = handle[method](...args).then(
          (value) => (method === "sinter" ? value.sort() : value),
          ({ code }) => code,
        );
        results.push(result.then((value) => [method, ...args, value]));
        if (isAwaited) await result;
      }
      await handles[0].del(...range(6).map((index) => seed * 10 + index));
      return Promise.all(results);
    };
    assert.deepEqual(await run(false), await run(true), `seed ${seed}`);
  }
}
