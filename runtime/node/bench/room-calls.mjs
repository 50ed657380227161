// Compares Colyseus' remote room calls with those on one Redis. It needs Linux.
//
//   runtime/node/build && node bench/room-calls.mjs [servers]     (in the directory that the build prints)
import { fork } from "node:child_process";
import { once } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";

import { cpuMicroseconds, median } from "./processes.mjs";
import { startRedis } from "./redis.mjs";

const ROUNDS = 9;
const TIMEOUT_MS = 20_000;
const WARM_UP = { ticks: 100, callsPerTick: 50 };
const LOADS = { "one at a time": { ticks: 300, callsPerTick: 1 }, "50 a tick": { ticks: 30, callsPerTick: 50 } };

const started = [];

async function main(count) {
  if (!(Number.isInteger(count) && count >= 3 && count <= 32))
    throw new Error("the number of servers must be from 3 to 32");
  const redis = await startRedis();
  process.on("exit", () => {
    for (const child of started) child.kill("SIGKILL");
  });
  const clusters = [
    { name: "Redis", servers: await startServers(count, { redisPort: redis.port }), stores: [redis] },
    { name: "headcount", servers: await startServers(count, {}), stores: [] },
  ];
  const samples = {};
  const record = (row, name, value) => ((samples[row] ??= {})[name] ??= []).push(value);

  for (const { servers } of clusters) await run(servers, WARM_UP);
  for (const [label, load] of Object.entries(LOADS)) {
    for (let round = 0; round < ROUNDS; round++) {
      for (const { name, servers, stores } of clusters) {
        const before = cpuMicroseconds([...servers, ...stores]);
        const latency = await run(servers, load);
        record(
          `CPU for each call, ${label}`,
          name,
          (cpuMicroseconds([...servers, ...stores]) - before) / load.ticks / load.callsPerTick,
        );
        if (load.callsPerTick === 1) record("latency", name, latency);
      }
    }
  }
  for (const { name, servers } of clusters) {
    servers.at(-1).kill("SIGSTOP");
    await sleep(100);
    record("first call while a third server is paused", name, await run(servers, { ticks: 1, callsPerTick: 1 }));
    servers.at(-1).kill("SIGCONT");
  }
  console.log(`${count} servers; microseconds`);
  console.table(
    Object.fromEntries(
      Object.entries(samples).map(([row, byName]) => {
        const [Redis, headcount] = Object.values(byName).map((values) => Math.round(median(values)));
        return [row, { Redis, headcount, ratio: Number((headcount / Redis).toFixed(2)) }];
      }),
    ),
  );
  process.exit();
}

async function startServers(count, options) {
  const seeds = [];
  for (let index = 0; index < count; index++) {
    started.push(fork(fileURLToPath(import.meta.url), [JSON.stringify({ ...options, index, seeds })]));
    seeds.push(await nextMessage(started.at(-1)));
  }
  return started.slice(-count);
}

const nextMessage = async (child) =>
  (await once(child, "message", { signal: globalThis.AbortSignal.timeout(6 * TIMEOUT_MS) }))[0];

/** Makes the first server call the room of the second. Resolves with the median time of a tick, in microseconds. */
function run([caller], load) {
  caller.send(load);
  return nextMessage(caller);
}

async function serve({ redisPort, index, seeds }) {
  const { Room, matchMaker } = await import("@colyseus/core");
  const { RedisPresence } = await import("@colyseus/redis-presence");
  const { HeadcountPresence } = await import("headcount/colyseus");
  const presence = redisPort
    ? new RedisPresence({ host: "127.0.0.1", port: redisPort })
    : new HeadcountPresence({ listen: "127.0.0.1:0", seeds });
  // A call does not use the driver.
  await matchMaker.setup(presence);
  matchMaker.defineRoomType(
    "game",
    class extends Room {
      autoDispose = false;
      onCreate() {
        this.roomId = `room${index}`;
        this.patchRate = 60_000;
      }
    },
  );
  await matchMaker.accept();
  await matchMaker.handleCreateRoom("game", {});
  process.on("message", async ({ ticks, callsPerTick }) => {
    const times = [];
    for (let tick = 0; tick < ticks; tick++) {
      const start = performance.now();
      await Promise.all(
        Array.from({ length: callsPerTick }, () =>
          matchMaker.remoteRoomCall("room1", "hasReachedMaxClients", [], TIMEOUT_MS),
        ),
      );
      times.push((performance.now() - start) * 1000);
      await sleep(2);
    }
    process.send(median(times));
  });
  process.on("disconnect", () => process.exit());
  process.send((await presence.node)?.me().address ?? "");
}

await (process.send ? serve(JSON.parse(process.argv[2])) : main(Number(process.argv[2] ?? 4)));
