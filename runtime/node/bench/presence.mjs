// Compares three Colyseus presences: throughput and message latency.
//
//   runtime/node/build && node bench/presence.mjs     (in the directory that the build prints)
import { fork } from "node:child_process";
import { once } from "node:events";
import { fileURLToPath } from "node:url";

import { LocalPresence } from "@colyseus/core";
import { RedisPresence } from "@colyseus/redis-presence";
import { HeadcountPresence } from "headcount/colyseus";

import { median } from "./processes.mjs";
import { startRedis } from "./redis.mjs";

const ROUNDS = 5;
const ROUND = 200; // ms
const MESSAGES = 2000;

/** Measures throughput, in thousands of awaited calls per second. */
async function throughput(call) {
  const rates = [];
  for (let round = 0; round < ROUNDS; round++) {
    const start = performance.now();
    let calls = 0;
    for (; performance.now() - start < ROUND; calls += 50) for (let n = 0; n < 50; n++) await call(calls + n);
    rates.push(calls / (performance.now() - start));
  }
  return median(rates);
}

/** Measures the median time from `publish` to the reply, in microseconds per hop. */
async function latency(presence, topic, answerTopic, hops) {
  let onMessage;
  await presence.subscribe(answerTopic, () => onMessage());
  const times = [];
  for (let n = 0; n < MESSAGES; n++) {
    const start = performance.now();
    const answered = new Promise((resolve) => (onMessage = resolve));
    presence.publish(topic, n);
    await answered;
    times.push(((performance.now() - start) * 1000) / hops);
  }
  await presence.unsubscribe(answerTopic);
  return median(times);
}

const open = {
  redis: (port) => new RedisPresence(port),
  headcount: (seed) => new HeadcountPresence({ listen: "127.0.0.1:0", seeds: seed ? [seed] : [] }),
};

if (process.argv[2]) {
  // The child process, which echoes each message.
  const [, , kind, where] = process.argv;
  const presence = open[kind](kind === "redis" ? Number(where) : where);
  await presence.node;
  await presence.subscribe("ping", (message) => presence.publish("pong", message));
  process.on("disconnect", () => process.exit());
  process.send("ready");
} else {
  const redis = await startRedis();
  const presences = {
    LocalPresence: new LocalPresence(),
    RedisPresence: open.redis(redis.port),
    HeadcountPresence: open.headcount(),
  };
  const node = await presences.HeadcountPresence.node;
  const rows = {};
  const calls = {
    "hset, thousand a second": (presence) => (n) => presence.hset("room", `f${n & 1023}`, "playing"),
    hget: (presence) => (n) => presence.hget("room", `f${n & 1023}`),
    incr: (presence) => () => presence.incr("games"),
    "sadd, a set of 64": (presence) => (n) => presence.sadd("lobby", `p${n & 63}`),
    "publish, nobody subscribed": (presence) => () => presence.publish("nobody", "hello"),
  };
  for (const [name, call] of Object.entries(calls)) {
    rows[name] = {};
    for (const [kind, presence] of Object.entries(presences))
      rows[name][kind] = Math.round(await throughput(call(presence)));
  }
  const here = "latency in this process, us";
  rows[here] = {};
  for (const [kind, presence] of Object.entries(presences))
    rows[here][kind] = Math.round(await latency(presence, "echo", "echo", 1));
  const there = "latency to another process, us";
  rows[there] = {};
  for (const [kind, argument, presence] of [
    ["redis", redis.port, "RedisPresence"],
    ["headcount", node.me().address, "HeadcountPresence"],
  ]) {
    const other = fork(fileURLToPath(import.meta.url), [kind, argument]);
    await once(other, "message");
    rows[there][presence] = Math.round(await latency(presences[presence], "ping", "pong", 2));
    other.kill("SIGKILL");
  }
  console.table(rows);
  presences.RedisPresence.shutdown();
  await presences.HeadcountPresence.shutdown();
  redis.end();
}
