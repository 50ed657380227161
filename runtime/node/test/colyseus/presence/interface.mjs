// Checks for the whole Colyseus Presence interface: the calls and their expected results.
import assert from "node:assert/strict";

import { until } from "../../harness/processes.mjs";

/** A method, its arguments and its expected result. The result is omitted where Colyseus ignores it. */
export const STEPS = [
  ["set", "name", "ann"],
  ["get", "name", { is: "ann" }],
  ["get", "nothing", { is: null }],
  ["exists", "name", { is: true }],
  ["exists", "nothing", { is: false }],
  ["setex", "brief", "soon gone", 100],
  ["get", "brief", { is: "soon gone" }],
  ["expire", "name", 100],
  ["set", "flag", true],
  ["get", "flag", { is: "true" }],
  ["set", "blank", null],
  ["get", "blank", { is: "" }],
  ["hset", "sizes", "large", 9007199254740993n, { is: true }],
  ["hget", "sizes", "large", { is: "9007199254740993" }],
  ["sadd", "several", ["a", "b"]],
  ["scard", "several", { is: 2 }],
  ["del", "name"],
  ["exists", "name", { is: false }],
  ["sadd", "lobby", "ann"],
  ["sadd", "lobby", "bob"],
  ["sadd", "lobby", "bob"],
  ["sadd", "friends", "bob"],
  ["smembers", "lobby", { set: ["ann", "bob"] }],
  ["smembers", "nothing", { is: [] }],
  ["sismember", "lobby", "ann", { is: 1 }],
  ["sismember", "lobby", "cat", { is: 0 }],
  ["scard", "lobby", { is: 2 }],
  ["sinter", "lobby", "friends", { is: ["bob"] }],
  ["srem", "lobby", "ann"],
  ["scard", "lobby", { is: 1 }],
  ["hset", "room", "map", "desert", { is: true }],
  ["hset", "room", "map", "forest", { is: false }],
  ["hset", "room", "__proto__", "a field like any other", { is: true }],
  ["hget", "room", "map", { is: "forest" }],
  ["hget", "room", "nothing", { is: null }],
  ["hget", "nothing", "nothing", { is: null }],
  ["hlen", "room", { is: 2 }],
  ["hdel", "room", "__proto__", { is: true }],
  ["hdel", "room", "nothing", { is: false }],
  ["hgetall", "room", { fields: { map: "forest" } }],
  ["hgetall", "nothing", { fields: {} }],
  ["hincrby", "room", "players", 5, { is: 5 }],
  ["hincrby", "room", "players", -2, { is: 3 }],
  ["hincrbyex", "locks", "game", 1, 100, { is: 1 }],
  ["hincrbyex", "locks", "game", 1, 100, { is: 2 }],
  ["incr", "games", { is: 1 }],
  ["incr", "games", { is: 2 }],
  ["decr", "games", { is: 1 }],
  ["rpush", "queue", "b", "c", { is: 2 }],
  ["lpush", "queue", "a", { is: 3 }],
  ["llen", "queue", { is: 3 }],
  ["lpop", "queue", { is: "a" }],
  ["rpop", "queue", { is: "c" }],
  ["brpop", "empty", "queue", 100, { is: ["queue", "b"] }],
  ["brpop", "empty", 0.1, { is: null }],
  ["rpop", "queue", { is: null }],
  ["llen", "queue", { is: 0 }],
];

/** The remaining methods, which `checkPubSub` and the tests call. */
export const OTHER_METHODS = ["subscribe", "unsubscribe", "publish", "channels", "setMaxListeners", "shutdown"];

export async function checkCommands(presence) {
  for (const step of STEPS) {
    const last = step.at(-1);
    const isExpected = typeof last === "object" && last !== null && !Array.isArray(last);
    const expected = isExpected ? last : {};
    const [method, ...args] = isExpected ? step.slice(0, -1) : step;
    const result = await presence[method](...args);
    const label = `${method} ${args.join(" ")}`;
    if ("is" in expected) assert.deepEqual(result, expected.is, label);
    if ("set" in expected) assert.deepEqual([...result].sort(), expected.set, label);
    if ("fields" in expected) assert.deepEqual(result, expected.fields, label);
  }
}

export async function checkPubSub(presence) {
  const [received, alsoReceived] = [[], []];
  const [first, second] = [(message) => received.push(message), (message) => alsoReceived.push(message)];
  presence.setMaxListeners(100);
  assert.equal(await presence.subscribe("chat", first), presence);
  await presence.subscribe("chat", second);
  await presence.subscribe("other", first);
  for (const message of [{ n: 1 }, [1, "two", null], "text", undefined]) await presence.publish("chat", message);
  await until(() => alsoReceived.length === 4);
  assert.deepEqual(received, [{ n: 1 }, [1, "two", null], "text", false]);
  // Each Colyseus process subscribes to a `p:` topic of its own.
  assert.deepEqual((await presence.channels()).filter((topic) => !topic.startsWith("p:")).sort(), ["chat", "other"]);
  assert.deepEqual(await presence.channels("ch*"), ["chat"]);
  const changing = { n: 1 };
  const publishing = presence.publish("other", changing);
  changing.n = 2;
  await publishing;
  await until(() => received.length === 5);
  assert.deepEqual(received.pop(), { n: 1 }, "as it was when it was published");
  await presence.unsubscribe("chat", first);
  await presence.publish("chat", "one hears it");
  await until(() => alsoReceived.length === 5);
  assert.equal(received.length, 4);
  await presence.unsubscribe("chat");
  await until(async () => !(await presence.channels()).includes("chat"));
}
