// Compares Colyseus' remote room calls and `joinOrCreate` with those on one Valkey, without and with `dataDir`. The
// stacks take turns. It needs Linux with user namespaces and iproute2, and for a delay a C compiler.
//
//   runtime/node/build && node bench/room-calls.mjs [servers] [microseconds that each packet takes]
//
// Run it in the directory that the build prints.
import { fork, spawnSync } from "node:child_process";
import { once } from "node:events";
import fs from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";

import { compare } from "./comparison.mjs";
import { cpuMicroseconds, median } from "./processes.mjs";
import { startRedis } from "./redis.mjs";
import { IN_NEW_NETWORK, isNewNetwork, measureRoundTrip, setUpNetwork } from "./social/network.mjs";

const ROUNDS = 9;
const TIMEOUT_MS = 20_000;
const FIRST_PORT = 7946;

/** The servers share the ticks of each load, because the leader's requests are the fastest. */
const LOADS = {
  "a room call": { request: "call", ticks: 300, callsPerTick: 1 },
  "50 room calls at once": { request: "call", ticks: 32, callsPerTick: 50 },
  "joinOrCreate, an open room": { request: "join", ticks: 100, callsPerTick: 1 },
  "joinOrCreate, a new room": { request: "create", ticks: 60, callsPerTick: 1 },
  "joinOrCreate, 10 new rooms at once": { request: "create", ticks: 12, callsPerTick: 10 },
};

const started = [];

async function main(count, delay) {
  if (!(Number.isInteger(count) && count >= 3 && count <= 32))
    throw new Error("the number of servers must be from 3 to 32");
  if (!(Number.isInteger(delay) && delay >= 0)) throw new Error("the delay must be a whole number of microseconds");
  if (!isNewNetwork()) {
    const { execPath, execArgv } = IN_NEW_NETWORK;
    process.exit(spawnSync(execPath, [...execArgv, ...process.argv.slice(1)], { stdio: "inherit" }).status ?? 1);
  }
  const hosts = await setUpNetwork(delay);
  const redis = await startRedis(hosts.listen);
  const roundTrip = await measureRoundTrip(hosts.dial, redis.port);
  // Not in the temporary directory, which may be in memory.
  const dataDir = fs.mkdtempSync("room-calls-");
  process.on("exit", () => {
    for (const child of started) child.kill("SIGKILL");
    fs.rmSync(dataDir, { recursive: true, maxRetries: 5 });
  });
  const stacks = {
    Valkey: { servers: await startServers(count, { hosts, redisPort: redis.port }), stores: [redis] },
    headcount: { servers: await startServers(count, { hosts }), stores: [] },
    "with dataDir": { servers: await startServers(count, { hosts, dataDir }), stores: [] },
  };
  // The first rounds warm the engine up.
  for (const stack of Object.values(stacks)) for (let round = 0; round < 2; round++) await measureLoads(stack);
  console.log(`${count} servers, with a round trip of ${roundTrip.toFixed(2)} ms; microseconds`);
  await compare(stacks, ROUNDS, measureLoads);
  await compare(stacks, 1, async ({ servers }) => {
    servers.at(-1).kill("SIGSTOP");
    await sleep(100);
    const latency = await run(servers[0], { request: "call", ticks: 1, callsPerTick: 1 });
    servers.at(-1).kill("SIGCONT");
    return { "first call while a third server is paused": latency };
  });
  process.exit();
}

async function measureLoads({ servers, stores }) {
  const results = {};
  for (const [name, load] of Object.entries(LOADS)) {
    const ticks = Math.ceil(load.ticks / servers.length);
    const before = cpuMicroseconds([...servers, ...stores]);
    let latencies = 0;
    for (const server of servers) latencies += await run(server, { ...load, ticks });
    const cpu = cpuMicroseconds([...servers, ...stores]) - before;
    results[`${name}: latency`] = latencies / servers.length;
    results[`${name}: CPU for each`] = cpu / servers.length / ticks / load.callsPerTick;
    // `RedisDriver` reads all listings for each request, so rooms must not accumulate.
    for (const server of servers) await run(server, { request: "dispose", ticks: 1, callsPerTick: 1 });
  }
  return results;
}

async function startServers(count, options) {
  const seeds = [];
  for (let index = 0; index < count; index++) {
    const port = FIRST_PORT + started.length;
    started.push(fork(fileURLToPath(import.meta.url), [JSON.stringify({ ...options, index, count, port, seeds })]));
    seeds.push(await nextMessage(started.at(-1)));
  }
  return started.slice(-count);
}

const nextMessage = async (child) =>
  (await once(child, "message", { signal: globalThis.AbortSignal.timeout(6 * TIMEOUT_MS) }))[0];

/** Makes a server send requests. Resolves with the median time of a tick, in microseconds. */
function run(caller, load) {
  caller.send(load);
  return nextMessage(caller);
}

async function serve({ hosts, redisPort, dataDir, index, count, port, seeds }) {
  const { Room, matchMaker } = await import("@colyseus/core");
  const { RedisDriver } = await import("@colyseus/redis-driver");
  const { RedisPresence } = await import("@colyseus/redis-presence");
  const { HeadcountDriver, HeadcountPresence } = await import("headcount/colyseus");
  const redis = { host: hosts.dial, port: redisPort };
  const addresses = { listen: `${hosts.listen}:${port}`, advertise: `${hosts.dial}:${port}`, requireKey: false };
  const presence = redisPort
    ? new RedisPresence(redis)
    : new HeadcountPresence({ name: `server-${index}`, ...addresses, seeds, dataDir });
  await matchMaker.setup(presence, redisPort ? new RedisDriver(redis) : new HeadcountDriver(presence));
  const created = [];
  class Game extends Room {
    autoDispose = false;
    seatReservationTimeout = 3600;
    onCreate({ map, isPermanent }) {
      if (isPermanent) this.roomId = map;
      else created.push(this);
      this.patchRate = 60_000;
    }
  }
  matchMaker.defineRoomType("game", Game).filterBy(["map"]);
  await matchMaker.accept();
  await matchMaker.handleCreateRoom("game", { map: `room${index}`, isPermanent: true });

  const nextRoom = `room${(index + 1) % count}`;
  let maps = 0;
  const requests = {
    call: () => matchMaker.remoteRoomCall(nextRoom, "hasReachedMaxClients", [], TIMEOUT_MS),
    join: () => matchMaker.joinOrCreate("game", { map: nextRoom }),
    create: () => matchMaker.joinOrCreate("game", { map: `${index}-${maps++}` }),
    dispose: () => Promise.all(created.splice(0).map((room) => room.disconnect())),
  };
  process.on("message", async ({ request, ticks, callsPerTick }) => {
    const times = [];
    for (let tick = 0; tick < ticks; tick++) {
      const start = performance.now();
      await Promise.all(Array.from({ length: callsPerTick }, requests[request]));
      times.push((performance.now() - start) * 1000);
      await sleep(2);
    }
    process.send(median(times));
  });
  process.on("disconnect", () => process.exit());
  process.send((await presence.node)?.me().address ?? "");
}

const [first, second] = process.argv.slice(2);
await (process.send ? serve(JSON.parse(first)) : main(Number(first ?? 4), Number(second ?? 0)));
