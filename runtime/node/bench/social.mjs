// Social servers, with logins, statuses, friends, seats, room lists and chat: the npm package in a cluster and on
// Valkey, against ioredis on another Valkey. CPU time is summed over the servers and Valkey. It needs Linux with user namespaces, and iproute2.
//
//   runtime/node/build && node bench/social.mjs     (in the directory that the build prints)
import { setTimeout as sleep } from "node:timers/promises";
import { parseArgs } from "node:util";

import { compare, percentile } from "./comparison.mjs";
import { ask, cpuMicroseconds, kill, residentMegabytes, startWorker } from "./processes.mjs";
import { startRedis } from "./redis.mjs";
import { enterNetwork, measureRoundTrip, transferredBytes } from "./social/network.mjs";

const USAGE = `node bench/social.mjs [OPTIONS] [LOAD...]

  LOAD           mix (the default), or one of its operations: session, status, seat, chat, rooms or players
  --servers 3
  --players 3000
  --rate 1200    operations a second in the mix; a single operation runs at a quarter of that
  --delay 0      microseconds that each packet takes; this needs a C compiler
  --rounds 5`;

/** The weights of the operations. */
const MIX = { session: 2, status: 10, seat: 4, chat: 30, rooms: 7, players: 7 };
const DEFAULTS = { servers: 3, players: 3_000, rate: 1_200, delay: 0, rounds: 5 };
const ROUND_SECONDS = 3;
/** V8 keeps compiling for about this many operations in each server. Until then, ioredis is at a disadvantage. */
const WARM_UP_OPERATIONS = 20_000;
/** The time for a round's last notices to arrive. */
const SETTLE_MS = 50;
const COUNT_TIMEOUT_MS = 30_000;
const FIRST_PORT = 7946;

function readArguments() {
  const options = Object.fromEntries(Object.keys(DEFAULTS).map((name) => [name, { type: "string" }]));
  const { values, positionals } = parseArgs({ options, allowPositionals: true });
  const settings = { ...DEFAULTS };
  for (const [name, text] of Object.entries(values)) settings[name] = Number(text);
  const minimums = { servers: 2, players: 100 * settings.servers, rate: 100, delay: 0, rounds: 1 };
  for (const [name, minimum] of Object.entries(minimums))
    if (!Number.isInteger(settings[name]) || settings[name] < minimum)
      throw new Error(`--${name} must be an integer of at least ${minimum}\n\n${USAGE}`);
  for (const load of positionals)
    if (load !== "mix" && !Object.hasOwn(MIX, load)) throw new Error(`there is no load "${load}"\n\n${USAGE}`);
  return { settings, loads: positionals.length > 0 ? positionals : ["mix"] };
}

const askAll = (servers, command, options) => Promise.all(servers.map((server) => ask(server, command, options)));

async function startStack(store, redis) {
  const ports = Array.from({ length: settings.servers }, (_, index) => FIRST_PORT + index);
  const servers = await Promise.all(ports.map(() => startWorker("social/server.mjs")));
  const options = { store, hosts, ports, playersPerServer, redisPort: redis?.port };
  await Promise.all(servers.map((server, index) => ask(server, "start", { ...options, index })));
  await askAll(servers, "fill");
  await askAll(servers, "warmUp", { weights: MIX, count: WARM_UP_OPERATIONS });
  return { servers, processes: redis ? [...servers, redis] : servers };
}

async function measure({ servers, processes }, weights, rate) {
  const count = Math.round((rate * ROUND_SECONDS) / servers.length);
  await askAll(servers, "takeReport");
  const [cpuBefore, bytesBefore] = [cpuMicroseconds(processes), transferredBytes()];
  await askAll(servers, "play", { weights, count, seconds: ROUND_SECONDS });
  await sleep(SETTLE_MS);
  const operations = count * servers.length;
  const results = {
    "CPU us": (cpuMicroseconds(processes) - cpuBefore) / operations,
    bytes: (transferredBytes() - bytesBefore) / operations,
  };
  const reports = await askAll(servers, "takeReport");
  results.notices = reports.reduce((sum, { notices }) => sum + notices, 0) / operations;
  for (const name of Object.keys(weights)) {
    const latencies = reports.flatMap((report) => report.latencies[name]);
    results[`${name}: median ms`] = percentile(latencies, 0.5);
    results[`${name}: 99 % ms`] = percentile(latencies, 0.99);
  }
  return results;
}

/** Waits until each of these servers counts exactly their players. */
async function awaitCounts(servers) {
  const [expected, deadline] = [playersPerServer * servers.length, performance.now() + COUNT_TIMEOUT_MS];
  for (;;) {
    const counts = await askAll(servers, "count");
    if (counts.every((count) => count === expected)) return;
    if (performance.now() > deadline) throw new Error(`the servers count ${counts} players instead of ${expected}`);
    await sleep(10);
  }
}

async function crash({ servers, processes }) {
  await awaitCounts(servers);
  const memory = residentMegabytes(processes);
  const start = performance.now();
  kill(servers[0]);
  await awaitCounts(servers.slice(1));
  return { "resident MB": memory, "a killed server's players are gone, ms": performance.now() - start };
}

const { settings, loads } = readArguments();
const playersPerServer = Math.floor(settings.players / settings.servers);
const hosts = await enterNetwork(settings.delay);
const [backend, redis] = [await startRedis(hosts.listen), await startRedis(hosts.listen)];
console.log(settings, `round trip: ${(await measureRoundTrip(hosts.dial, redis.port)).toFixed(2)} ms`);
const stacks = {
  cluster: await startStack("headcount"),
  backend: await startStack("headcount", backend),
  Valkey: await startStack("ioredis", redis),
};
for (const load of loads) {
  const [weights, rate] = load === "mix" ? [MIX, settings.rate] : [{ [load]: 1 }, settings.rate / 4];
  console.log(`${load}, ${rate} a second; for each operation`);
  // A new load makes V8 compile again.
  for (const stack of [stacks, stacks].flatMap(Object.values)) await measure(stack, weights, rate);
  await compare(stacks, settings.rounds, (stack) => measure(stack, weights, rate));
}
await compare(stacks, 1, crash);
process.exit();
