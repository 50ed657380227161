// A process with either presence, which runs the calls that its parent sends.
import { createHash } from "node:crypto";

import { serveCommands } from "../../harness/child.mjs";
import { HUNG_MS } from "../../harness/until.mjs";
import { decodeArgument } from "./comparison-program.mjs";

const { redisPort, ...options } = JSON.parse(process.argv[2]);
const presence = redisPort
  ? new (await import("@colyseus/redis-presence")).RedisPresence(redisPort)
  : new (await import("headcount/colyseus")).HeadcountPresence(options);
const node = await presence.node;
// Many calls fail on purpose, and their results show that.
process.removeAllListeners("warning");

/** Colyseus' interface gives these no result. `RedisPresence` resolves with their error instead of rejecting. */
const WITHOUT_RESULT = new Set(["set", "setex", "expire", "del", "sadd", "publish", "subscribe", "unsubscribe"]);
const UNORDERED = new Set(["smembers", "sinter", "channels"]);

function normalize(method, result) {
  // `RedisPresence` drops the error of `hincrbyex`.
  if (result instanceof Error || (method === "hincrbyex" && result === undefined))
    return { error: method === "hincrbyex" || result.message.split(" ")[0] };
  if (WITHOUT_RESULT.has(method)) return null;
  // Beyond 2^53, the client of `RedisPresence` does not return the nearest number.
  if (typeof result === "number" && !Number.isSafeInteger(result)) return result.toPrecision(12);
  if (method === "hgetall") return Object.entries(result).sort();
  return UNORDERED.has(method) ? result.sort() : result;
}

/** The number and the hash of the messages that each callback has received on each topic. */
const received = {};
const callbacks = new Map();

function callbackFor(topic, index) {
  const name = `${JSON.stringify(topic)} ${index}`;
  const receive = (message) => {
    const [count, hash] = received[name] ?? [0, ""];
    received[name] = [
      count + 1,
      createHash("md5")
        .update(hash + JSON.stringify(message))
        .digest("hex"),
    ];
  };
  if (!callbacks.has(name)) callbacks.set(name, receive);
  return callbacks.get(name);
}

function call([method, ...encoded]) {
  const args = encoded.map(decodeArgument);
  if (method.endsWith("subscribe") && args.length > 1) args[1] = callbackFor(...encoded);
  return presence[method](...args)
    .catch((error) => error)
    .then((result) => normalize(method, result));
}

/** The string "await" awaits all earlier calls. */
async function run(calls) {
  const results = [];
  for (const each of calls) results.push(each === "await" ? await Promise.all(results).then(() => null) : call(each));
  return Promise.all(results);
}

let running;
let nextMark = 0;
const marks = new Map();
if (redisPort) await presence.subscribe("mark", ([pid, mark]) => pid === process.pid && marks.get(mark)());

serveCommands(
  {
    run,
    begin: (calls) => void (running = run(calls)),
    finish: () => running,
    received: () => received,
    hasExpiry: (keys) =>
      Promise.all(keys.map(async (key) => (await (redisPort ? presence.pub : node.presence).ttl(key)) > 0)),
    upNodes: () => node.members().filter(({ state }) => state === "up").length,

    /** With Redis, waits for all messages so far. With headcount, waits until all nodes have this one's writes. */
    async settle() {
      if (node) return node.presence.acknowledged("all", HUNG_MS).set(`settled:${process.pid}`, "yes");
      return new Promise((resolve) => {
        marks.set(++nextMark, resolve);
        presence.publish("mark", [process.pid, nextMark]);
      });
    },

    /** Shuts down in the turn of these calls. The process must then exit by itself. */
    async end(calls) {
      const results = run(calls);
      await presence.shutdown();
      return results;
    },
  },
  { address: node?.me().address },
);
