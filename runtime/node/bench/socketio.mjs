// Compares the CPU time and latency of the Redis and headcount adapters. CPU time is summed over the Socket.IO servers
// and Redis with two replicas, and excludes the clients. The adapters take turns, and each result is a median.
//
//   runtime/node/build && node bench/socketio.mjs [servers]     (in the directory that the build prints)
import { fork } from "node:child_process";
import { once } from "node:events";
import { createServer } from "node:http";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";

import { createAdapter as createRedisAdapter } from "@socket.io/redis-adapter";
import { Node } from "headcount";
import { createAdapter } from "headcount/socket.io";
import { createClient } from "redis";
import { Server } from "socket.io";
import { io as connect } from "socket.io-client";

import { startRedis } from "./redis.mjs";

const CLIENTS_PER_SERVER = 50;
const ROUNDS = 5;
const TICK_MS = 8;
const LATENCY_SAMPLES = 500;
const DELIVERY_TIMEOUT_MS = 60_000;

const MOVE = { x: 12.5, y: 7, name: "ann" };
const STATE = {
  players: Array.from({ length: 20 }, (_, id) => ({ id, name: `player${id}`, x: id * 3, y: 9, hp: 100 })),
};

const WORKLOADS = {
  "rooms of four": { target: "room", payload: MOVE, ticks: 40, perTick: 50 },
  "rooms of four, 1 kB": { target: "room", payload: STATE, ticks: 20, perTick: 50 },
  "one socket": { target: "socket", payload: MOVE, ticks: 40, perTick: 50 },
  "rooms of four, one a tick": { target: "room", payload: MOVE, ticks: 150, perTick: 1 },
  "all clients": { target: "all", payload: MOVE, ticks: 2, perTick: 50 },
};

const median = (values) => values.toSorted((a, b) => a - b)[values.length >> 1];
const sum = (values) => values.reduce((total, value) => total + value, 0);
const connectToRedis = (port) => createClient({ url: `redis://127.0.0.1:${port}` }).connect();

async function serve({ redisPort, seeds }) {
  const node = redisPort ? undefined : await Node.start({ listen: "127.0.0.1:0", seeds });
  await node?.ready();
  const adapter = node
    ? createAdapter(node)
    : createRedisAdapter(await connectToRedis(redisPort), await connectToRedis(redisPort));
  const http = createServer();
  const io = new Server(http, { adapter });
  const targets = { room: [], socket: [], all: ["all"] };
  io.on("connection", (socket) => {
    const { room } = socket.handshake.auth;
    socket.join(["all", room]);
    targets.room.push(room);
    targets.socket.push(socket.id);
    socket.on("say", () => io.to(room).emit("said"));
  });
  // Runs a workload, if there is one, and replies with the CPU time so far.
  process.on("message", async ({ target, payload, ticks = 0, perTick }) => {
    for (let tick = 0; tick < ticks; tick++) {
      for (let n = 0; n < perTick; n++)
        io.to(targets[target][(tick + n) % targets[target].length]).emit("update", payload);
      await sleep(TICK_MS);
    }
    process.send(sum(Object.values(process.cpuUsage())));
  });
  process.on("disconnect", () => process.exit());
  http.listen(0, "127.0.0.1", () => process.send({ port: http.address().port, address: node?.me().address }));
}

async function ask(server, workload = {}) {
  server.send(workload);
  return (await once(server, "message"))[0];
}

/** Starts servers and their clients. They use the first of `redisPorts`, or headcount if there is none. */
async function startCluster(size, redisPorts = []) {
  const cluster = { servers: [], clients: [], redis: await Promise.all(redisPorts.map(connectToRedis)), received: 0 };
  const seeds = [];
  for (let index = 0; index < size; index++) {
    const server = fork(fileURLToPath(import.meta.url), ["serve", JSON.stringify({ redisPort: redisPorts[0], seeds })]);
    const [{ port, address }] = await once(server, "message");
    seeds.push(address);
    cluster.servers.push(server);
    for (let n = 0; n < CLIENTS_PER_SERVER; n++) {
      // A room has two clients on each of two servers.
      const client = connect(`http://127.0.0.1:${port}`, {
        transports: ["websocket"],
        forceNew: true,
        auth: { room: `room:${index >> 1}:${n >> 1}` },
      });
      cluster.clients.push(client.on("update", () => cluster.received++));
      await once(client, "connect");
    }
  }
  return cluster;
}

async function cpuMicroseconds({ servers, redis }) {
  const ofRedis = async (client) =>
    sum([...(await client.info("cpu")).matchAll(/used_cpu_(?:sys|user):(\S+)/g)].map(([, seconds]) => seconds * 1e6));
  return sum(await Promise.all([...servers.map((server) => ask(server)), ...redis.map(ofRedis)]));
}

async function cpuPerBroadcast(cluster, workload) {
  const broadcasts = workload.ticks * workload.perTick;
  const expected = cluster.received + broadcasts * { room: 4, socket: 1, all: cluster.clients.length }[workload.target];
  const before = await cpuMicroseconds(cluster);
  await ask(cluster.servers[0], workload);
  const deadline = performance.now() + DELIVERY_TIMEOUT_MS;
  while (cluster.received !== expected) {
    if (performance.now() > deadline)
      throw new Error(`the clients have received ${cluster.received} of ${expected} packets`);
    await sleep(TICK_MS);
  }
  return ((await cpuMicroseconds(cluster)) - before) / broadcasts;
}

/** The microseconds from one client to another of its room on the next server. */
async function latency({ clients }) {
  await sleep(2);
  const start = performance.now();
  clients[0].emit("say");
  await once(clients[CLIENTS_PER_SERVER], "said");
  return (performance.now() - start) * 1000;
}

async function compare(clusters, rounds, measure) {
  const samples = clusters.map(() => []);
  // The first two rounds warm up the compiler.
  for (let round = 0; round < 2 + rounds; round++)
    for (const [index, cluster] of clusters.entries()) samples[index].push(await measure(cluster));
  const [headcount, redis] = samples.map((values) => median(values.slice(2)));
  return { headcount: Math.round(headcount), Redis: Math.round(redis), ratio: Number((headcount / redis).toFixed(2)) };
}

async function main(size) {
  if (!Number.isInteger(size) || size < 2) throw new Error("the number of servers must be at least 2");
  const redis = [await startRedis()];
  process.on("exit", () => redis.forEach(({ end }) => end()));
  while (redis.length < 3) redis.push(await startRedis("--replicaof", "127.0.0.1", redis[0].port));
  const clusters = [
    await startCluster(size),
    await startCluster(
      size,
      redis.map(({ port }) => port),
    ),
  ];
  if ((await clusters[1].redis[0].wait(2, DELIVERY_TIMEOUT_MS)) < 2)
    throw new Error("the Redis replicas have not connected");
  const rows = {};
  for (const [name, workload] of Object.entries(WORKLOADS))
    rows[`CPU us: ${name}`] = await compare(clusters, ROUNDS, (cluster) => cpuPerBroadcast(cluster, workload));
  rows["latency, us"] = await compare(clusters, LATENCY_SAMPLES, latency);
  console.table(rows);
  for (const server of clusters.flatMap(({ servers }) => servers)) server.kill("SIGKILL");
  process.exit();
}

await (process.argv[2] === "serve" ? serve(JSON.parse(process.argv[3])) : main(Number(process.argv[2] ?? 4)));
