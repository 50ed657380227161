// Compares the CPU time and latency of the Redis and headcount adapters. CPU time is summed over the Socket.IO servers
// and one Redis, and excludes the clients. The adapters take turns, and each result is a median. It needs Linux.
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

import { cpuMicroseconds, median } from "./processes.mjs";
import { startRedis } from "./redis.mjs";

const CLIENTS_PER_SERVER = 50;
const ROUNDS = 5;
const TICK_MS = 8;
const LATENCY_SAMPLES = 500;
const DELIVERY_TIMEOUT_MS = 60_000;

const CLIENTS_WITH_FRIENDS = 120;
const FRIENDS = 100;
const USERS = 20_000;
const REPLICATION_MS = 200;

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

/** Unlike ioredis by default, this client writes the publishes of a burst together. */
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
    const { room, friends } = socket.handshake.auth;
    if (friends) return socket.join(friends);
    socket.join(["all", room]);
    targets.room.push(room);
    targets.socket.push(socket.id);
    socket.on("say", () => io.to(room).emit("said"));
  });
  // Runs a workload, and replies at its end.
  process.on("message", async ({ target, payload, ticks, perTick }) => {
    for (let tick = 0; tick < ticks; tick++) {
      for (let n = 0; n < perTick; n++)
        io.to(targets[target][(tick + n) % targets[target].length]).emit("update", payload);
      await sleep(TICK_MS);
    }
    process.send(null);
  });
  process.on("disconnect", () => process.exit());
  http.listen(0, "127.0.0.1", () => process.send({ port: http.address().port, address: node?.me().address }));
}

async function ask(server, workload) {
  server.send(workload);
  return (await once(server, "message"))[0];
}

/** Starts servers and their clients. They use `redis`, or without it headcount. */
async function startCluster(size, redis) {
  const cluster = { servers: [], ports: [], clients: [], stores: redis ? [redis] : [], received: 0 };
  const seeds = [];
  for (let index = 0; index < size; index++) {
    const server = fork(fileURLToPath(import.meta.url), ["serve", JSON.stringify({ redisPort: redis?.port, seeds })]);
    const [{ port, address }] = await once(server, "message");
    seeds.push(address);
    cluster.servers.push(server);
    cluster.ports.push(port);
    for (let n = 0; n < CLIENTS_PER_SERVER; n++) {
      // A room has two clients on each of two servers.
      const client = connectTo(port, { room: `room:${index >> 1}:${n >> 1}` });
      cluster.clients.push(client.on("update", () => cluster.received++));
      await once(client, "connect");
    }
  }
  return cluster;
}

const connectTo = (port, auth) =>
  connect(`http://127.0.0.1:${port}`, { transports: ["websocket"], forceNew: true, auth });
const cpuOf = ({ servers, stores }) => cpuMicroseconds([...servers, ...stores]);

async function cpuPerBroadcast(cluster, workload) {
  const broadcasts = workload.ticks * workload.perTick;
  const expected = cluster.received + broadcasts * { room: 4, socket: 1, all: cluster.clients.length }[workload.target];
  const before = cpuOf(cluster);
  await ask(cluster.servers[0], workload);
  const deadline = performance.now() + DELIVERY_TIMEOUT_MS;
  while (cluster.received !== expected) {
    if (performance.now() > deadline)
      throw new Error(`the clients have received ${cluster.received} of ${expected} packets`);
    await sleep(TICK_MS);
  }
  return (cpuOf(cluster) - before) / broadcasts;
}

/** Connects clients that each join a room for each friend. The Redis adapter keeps rooms in their process. */
async function cpuPerConnection(cluster) {
  const before = cpuOf(cluster);
  for (let n = 0; n < CLIENTS_WITH_FRIENDS; n += cluster.ports.length) {
    const friends = () => Array.from({ length: FRIENDS }, () => `friend:${Math.floor(Math.random() * USERS)}`);
    await Promise.all(cluster.ports.map((port) => once(connectTo(port, { friends: friends() }), "connect")));
  }
  await sleep(REPLICATION_MS);
  return (cpuOf(cluster) - before) / CLIENTS_WITH_FRIENDS;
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
  const redis = await startRedis();
  const clusters = [await startCluster(size), await startCluster(size, redis)];
  const rows = {};
  for (const [name, workload] of Object.entries(WORKLOADS))
    rows[`CPU us: ${name}`] = await compare(clusters, ROUNDS, (cluster) => cpuPerBroadcast(cluster, workload));
  rows["latency, us"] = await compare(clusters, LATENCY_SAMPLES, latency);
  rows[`CPU us: connecting with ${FRIENDS} rooms`] = await compare(clusters, ROUNDS, cpuPerConnection);
  console.table(rows);
  for (const server of clusters.flatMap(({ servers }) => servers)) server.kill("SIGKILL");
  process.exit();
}

await (process.argv[2] === "serve" ? serve(JSON.parse(process.argv[3])) : main(Number(process.argv[2] ?? 4)));
