// Compares the Redis and headcount adapters on a room with 100 clients on each of two Socket.IO servers.
//
//   runtime/node/build && node bench/socketio.mjs     (in the directory that the build prints)
import { fork } from "node:child_process";
import { once } from "node:events";
import { createServer } from "node:http";
import { fileURLToPath } from "node:url";

import { createAdapter as createRedisAdapter } from "@socket.io/redis-adapter";
import { Node } from "headcount";
import { createAdapter } from "headcount/socket.io";
import { createClient } from "redis";
import { Server } from "socket.io";
import { io as connect } from "socket.io-client";

import { startRedis } from "./redis.mjs";

const CLIENTS = 100;
const PACKETS = 500;
const BURST = 2000;

async function serve(kind, where) {
  let adapter, address;
  if (kind === "redis") {
    const clients = [1, 2].map(() => createClient({ url: `redis://127.0.0.1:${where}` }));
    await Promise.all(clients.map((client) => client.connect()));
    adapter = createRedisAdapter(...clients);
  } else {
    const node = await Node.start({ listen: "127.0.0.1:0", seeds: where ? [where] : [] });
    await node.ready();
    address = node.me().address;
    adapter = createAdapter(node);
  }
  const http = createServer();
  const io = new Server(http, { adapter });
  io.on("connection", (socket) => {
    socket.join("room");
    socket.on("say", (sent) => io.to("room").emit("said", sent));
  });
  http.listen(0, "127.0.0.1", () => process.send({ port: http.address().port, address }));
}

const percentile = (values, part) => values.sort((a, b) => a - b)[Math.floor(values.length * part)];

async function measure(kind, where) {
  const servers = [];
  for (let n = 0; n < 2; n++) {
    const child = fork(fileURLToPath(import.meta.url), [kind, where ?? ""]);
    const [info] = await once(child, "message");
    where ??= info.address;
    servers.push({ child, ...info });
  }
  const clients = servers.flatMap(({ port }) => Array.from({ length: CLIENTS }, () => connect(`http://127.0.0.1:${port}`, { transports: ["websocket"], forceNew: true })));
  await Promise.all(clients.map((client) => once(client, "connect")));
  await new Promise((resolve) => setTimeout(resolve, 500)); // wait for the joins to replicate
  let received = 0;
  let delays = [];
  let all;
  clients.forEach((client, index) => client.on("said", (sent) => {
    // Only the other server's clients measure the latency between servers.
    if (index >= CLIENTS && sent) delays.push(performance.now() - sent);
    if (++received === all.expected) all.resolve();
  }));
  const say = async (packets, pause) => {
    received = 0;
    const done = new Promise((resolve) => (all = { expected: packets * clients.length, resolve }));
    const start = performance.now();
    for (let n = 0; n < packets; n++) {
      clients[0].emit("say", pause ? performance.now() : 0);
      if (pause) await new Promise((resolve) => setTimeout(resolve, pause));
    }
    await done;
    return (packets * clients.length) / (performance.now() - start);
  };
  await say(50, 5);
  delays = [];
  await say(PACKETS, 5);
  const row = { "median, ms": percentile(delays, 0.5).toFixed(2), "99th percentile, ms": percentile(delays, 0.99).toFixed(2) };
  row["thousand deliveries a second"] = Math.round(await say(BURST));
  clients.forEach((client) => client.close());
  servers.forEach(({ child }) => child.kill("SIGKILL"));
  return row;
}

if (process.argv[2]) {
  await serve(process.argv[2], process.argv[3]);
} else {
  const redis = await startRedis();
  const rows = { "@socket.io/redis-adapter": await measure("redis", String(redis.port)), headcount: await measure("headcount") };
  redis.end();
  console.table(rows);
}
