// Social servers, with logins, statuses, friends, seats, room lists and chat: the npm package in a cluster and on
// Valkey, against ioredis on another Valkey. CPU time is summed over the servers and Valkey. It needs Linux with user namespaces, and iproute2.
//
//   runtime/node/build && node bench/social.mjs     (in the directory that the build prints)
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { pathToFileURL } from "node:url";
import { parseArgs } from "node:util";

import { compare } from "./comparison.mjs";
import { ask, kill, startWorker } from "./processes.mjs";
import { IN_NEW_NETWORK } from "./social/network.mjs";

const USAGE = `node bench/social.mjs [OPTIONS] [LOAD...]

  LOAD                 mix (the default), or one of its operations: session, status, seat, chat, rooms or players
  --servers 3,6,12,24  a run for each of these numbers
  --players 3000
  --rate 600           operations a second in the mix; a single operation runs at a quarter of that
  --delay 0            microseconds that each packet takes; this needs a C compiler
  --window 0           milliseconds of a reconnect window, and then of the delay of offline events
  --rounds 5
  --before DIRECTORY   also runs a cluster with the package that is built there`;

/** The weights of the operations. */
const MIX = { session: 2, status: 10, seat: 4, chat: 30, rooms: 7, players: 7 };
const DEFAULTS = { servers: "3,6,12,24", players: "3000", rate: "600", delay: "0", window: "0", rounds: "5" };
/** Each round begins so long before its measurement, so that it includes the work that operations leave for later. */
const LEAD_IN_MS = 1_000;
/** The time after which no stack does anything for the last operation. */
const QUIET_AFTER_MS = 14_000;

function readArguments() {
  const options = Object.fromEntries(
    Object.entries(DEFAULTS).map(([name, it]) => [name, { type: "string", default: it }]),
  );
  const { values, positionals } = parseArgs({
    options: { ...options, before: { type: "string" } },
    allowPositionals: true,
  });
  const integer = (name, minimum, text = values[name]) => {
    if (Number.isInteger(Number(text)) && Number(text) >= minimum) return Number(text);
    throw new Error(`--${name} must be an integer of at least ${minimum}\n\n${USAGE}`);
  };
  for (const load of positionals)
    if (load !== "mix" && !Object.hasOwn(MIX, load)) throw new Error(`there is no load "${load}"\n\n${USAGE}`);
  const sizes = values.servers.split(",").map((text) => integer("servers", 2, text));
  const settings = {
    players: integer("players", 100 * Math.max(...sizes)),
    rate: integer("rate", 100),
    delay: integer("delay", 0),
    window: integer("window", values.window === "0" ? 0 : 1_000),
    rounds: integer("rounds", 1),
  };
  return { sizes, settings, before: values.before, loads: positionals.length > 0 ? positionals : ["mix"] };
}

async function startStacks(servers) {
  const kinds = {
    ...(before && { before: { module: pathToFileURL(path.resolve(before, "dist/index.js")).href } }),
    cluster: { module: "headcount" },
    backend: { module: "headcount", hasValkey: true },
    Valkey: { hasValkey: true },
  };
  const stacks = {};
  for (const [name, kind] of Object.entries(kinds)) {
    stacks[name] = await startWorker("social/stack.mjs", IN_NEW_NETWORK);
    const roundTrip = await ask(stacks[name], "start", { ...settings, ...kind, servers, weights: MIX });
    if (name === "Valkey") console.log({ servers, ...settings }, `round trip: ${roundTrip.toFixed(2)} ms`);
  }
  return stacks;
}

async function run(servers) {
  const stacks = await startStacks(servers);
  for (const load of loads) {
    const [weights, rate] = load === "mix" ? [MIX, settings.rate] : [{ [load]: 1 }, settings.rate / 4];
    const measure = (stack) => ask(stack, "measure", { weights, rate, leadInMs: LEAD_IN_MS + 2 * settings.window });
    console.log(`${load}, ${rate} a second; for each operation`);
    // A new load makes V8 compile again.
    for (const stack of Object.values(stacks)) await measure(stack);
    await compare(stacks, settings.rounds, measure);
  }
  await sleep(QUIET_AFTER_MS + 2 * settings.window);
  console.log("at rest; for each server and second");
  const resting = new Map(Object.values(stacks).map((stack) => [stack, ask(stack, "rest")]));
  await compare(stacks, 1, (stack) => resting.get(stack));
  await compare(stacks, 1, (stack) => ask(stack, "crash"));
  Object.values(stacks).forEach(kill);
}

const { sizes, settings, before, loads } = readArguments();
for (const servers of sizes) await run(servers);
process.exit();
