// The social servers of one kind, and their Valkey if they have one. It runs in a network namespace of its own.
import { setTimeout as sleep } from "node:timers/promises";

import { percentile } from "../comparison.mjs";
import { ask, countWakeUps, cpuMicroseconds, kill, residentMegabytes, serve, startWorker } from "../processes.mjs";
import { startRedis } from "../redis.mjs";
import { measureRoundTrip, setUpNetwork, traffic } from "./network.mjs";

const ROUND_MS = 3_000;
const REST_SECONDS = 5;
/** V8 keeps compiling for about this many operations in each server. Until then, ioredis is at a disadvantage. */
const WARM_UP_OPERATIONS = 12_000;
/** The time for a round's last notices to arrive. */
const SETTLE_MS = 50;
const COUNT_TIMEOUT_MS = 30_000;
const FIRST_PORT = 7946;

let servers, processes, playersPerServer;

const askAll = (command, options, asked = servers) => Promise.all(asked.map((server) => ask(server, command, options)));

function totals() {
  return { "CPU us": cpuMicroseconds(processes), "wake-ups": countWakeUps(processes), ...traffic() };
}

/** Returns what all processes have used during `work`, divided by `units`. */
async function costOf(units, work) {
  const before = totals();
  await work();
  return Object.fromEntries(Object.entries(totals()).map(([name, total]) => [name, (total - before[name]) / units]));
}

/** Waits until each of these servers counts exactly their players. */
async function awaitCounts(running) {
  const [expected, deadline] = [playersPerServer * running.length, performance.now() + COUNT_TIMEOUT_MS];
  for (;;) {
    const counts = await askAll("count", null, running);
    if (counts.every((count) => count === expected)) return;
    if (performance.now() > deadline) throw new Error(`the servers count ${counts} players instead of ${expected}`);
    await sleep(10);
  }
}

serve({
  /** Returns the milliseconds of a round trip to Valkey. */
  async start({ servers: count, players, delay, window, module, hasValkey, weights }) {
    const hosts = await setUpNetwork(delay);
    const valkey = hasValkey ? await startRedis(hosts.listen) : undefined;
    const roundTrip = valkey && (await measureRoundTrip(hosts.dial, valkey.port));
    const ports = Array.from({ length: count }, (_, index) => FIRST_PORT + index);
    servers = await Promise.all(ports.map(() => startWorker("social/server.mjs")));
    processes = valkey ? [...servers, valkey] : servers;
    playersPerServer = Math.floor(players / count);
    const options = { module, hosts, ports, playersPerServer, window, redisPort: valkey?.port };
    await Promise.all(servers.map((server, index) => ask(server, "start", { ...options, index })));
    await askAll("fill");
    await askAll("warmUp", { weights, count: WARM_UP_OPERATIONS });
    return roundTrip;
  },

  async measure({ weights, rate, leadInMs }) {
    const countIn = (ms) => Math.round((rate * ms) / 1e3 / servers.length);
    const play = (ms) => askAll("play", { weights, count: countIn(ms), seconds: ms / 1e3 });
    await play(leadInMs);
    await askAll("takeReport");
    const operations = countIn(ROUND_MS) * servers.length;
    const results = await costOf(operations, () => play(ROUND_MS).then(() => sleep(SETTLE_MS)));
    const reports = await askAll("takeReport");
    const perOperation = (name) => reports.reduce((sum, report) => sum + report[name], 0) / operations;
    results.notices = perOperation("notices");
    if (perOperation("offlineEvents") > 0) results["offline events in 1,000"] = 1e3 * perOperation("offlineEvents");
    for (const name of Object.keys(weights)) {
      const latencies = reports.flatMap((report) => report.latencies[name]);
      results[`${name}: median ms`] = percentile(latencies, 0.5);
      results[`${name}: 99 % ms`] = percentile(latencies, 0.99);
    }
    return results;
  },

  rest: () => costOf(servers.length * REST_SECONDS, () => sleep(REST_SECONDS * 1e3)),

  async crash() {
    await awaitCounts(servers);
    const memory = residentMegabytes(processes);
    const start = performance.now();
    kill(servers[0]);
    await awaitCounts(servers.slice(1));
    return { "resident MB": memory, "a killed server's players are gone, ms": performance.now() - start };
  },
});
