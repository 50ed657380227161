// Chat servers with players in rooms of six: the npm package against one Valkey, with the usual library of each.
// CPU time is summed over three servers and Valkey, and excludes the players. It needs Linux.
//
//   runtime/node/build && node bench/chat.mjs socket.io|ws [rounds]     (in the directory that the build prints)
import { compare } from "./comparison.mjs";
import { ask, cpuMicroseconds, startWorker } from "./processes.mjs";
import { startRedis } from "./redis.mjs";

const SERVERS = 3;
const PLAYERS = 1_200;
const MESSAGES_PER_SECOND = { "socket.io": 600, ws: 1_200 };
const ROUND_SECONDS = 3;
/** V8 keeps compiling for about this many messages. */
const WARM_UP_MESSAGES = 24_000;

async function startStack(protocol, redis) {
  const [servers, seeds, ports] = [[], [], []];
  while (servers.length < SERVERS) {
    const server = await startWorker("chat/server.mjs");
    const { port, address } = await ask(server, "start", { protocol, redisPort: redis?.port, seeds });
    servers.push(server);
    seeds.push(address);
    ports.push(port);
  }
  const players = await startWorker("chat/players.mjs");
  await ask(players, "connect", { protocol, ports, count: PLAYERS });
  return { players, processes: redis ? [...servers, redis] : servers };
}

async function measure({ players, processes }, rate, seconds) {
  const before = cpuMicroseconds(processes);
  const { sent, ...latency } = await ask(players, "talk", { rate, seconds });
  return { "CPU us": (cpuMicroseconds(processes) - before) / sent, ...latency };
}

const [protocol, rounds = 15] = process.argv.slice(2);
const rate = MESSAGES_PER_SECOND[protocol];
if (!rate || !(rounds > 0)) throw new Error("pass socket.io or ws, and optionally the number of rounds");
const redis = await startRedis();
const stacks = { headcount: await startStack(protocol), Valkey: await startStack(protocol, redis) };
await Promise.all(Object.values(stacks).map((stack) => measure(stack, rate, WARM_UP_MESSAGES / rate)));
console.log(`${PLAYERS} players, ${rate} messages a second; for a message with its six deliveries`);
await compare(stacks, rounds, (stack) => measure(stack, rate, ROUND_SECONDS));
process.exit();
