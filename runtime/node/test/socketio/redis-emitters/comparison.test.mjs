// The real Redis emitters, unmodified. Each program runs on headcount's adapter, and on Redis with its adapter.
import assert from "node:assert/strict";
import { execFile, spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import fs from "node:fs";
import os from "node:os";
import path from "node:path";
import { after, before, describe, test } from "node:test";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";

import { createAdapter as createRedisAdapter } from "@socket.io/redis-adapter";
import { Emitter } from "@socket.io/redis-emitter";
import { createAdapter } from "headcount/socket.io";
import { Redis } from "ioredis";
import { createClient } from "redis";
import createEmitter from "socket.io-emitter";
import createOldEmitter from "socket.io-emitter-1";

import { CLI_FILE_NAME, platform } from "../../../dist/platform.js";
import { NODE_OPTIONS, startNode, waitForReplication } from "../../harness/nodes.mjs";
import { freePorts, isListening } from "../../harness/ports.mjs";
import { TIMEOUT, until } from "../../harness/processes.mjs";
import { skip as withoutRedis, startRedis } from "../../harness/redis.mjs";
import { client, closeAll, range } from "../harness/cluster.mjs";
import { startServerOn, stopAll } from "../harness/servers.mjs";

const run = promisify(execFile);
const here = (name) => fileURLToPath(new URL(name, import.meta.url));
const withoutPython = spawnSync("python3", ["-m", "pip", "--version"]).status !== 0 && "needs Python with pip";

const KEY = "shop";
const GUESTS = {
  ada: { server: 0, namespace: "/", rooms: ["red"] },
  bob: { server: 1, namespace: "/", rooms: ["red", "blue"] },
  cleo: { server: 2, namespace: "/", rooms: ["blue", 7, "a#b"] },
  dan: { server: 0, namespace: "/chat", rooms: ["red"] },
  eve: { server: 2, namespace: "/chat", rooms: ["blue"] },
  // Its channel is also that of the room `red` in `/chat`.
  finn: { server: 1, namespace: "/chat#red", rooms: [] },
  gus: { server: 1, namespace: "/ch*", rooms: [] },
};
const NAMESPACES = new Set(Object.values(GUESTS).map(({ namespace }) => namespace));

/** Each starts three servers, and returns them with the ports at which emitters can publish. */
const BACKENDS = {
  async headcount(cleanUp) {
    const first = await startNode({ name: "a", resp: { listen: "127.0.0.1:0" } });
    const second = await startNode({ name: "b" }, [first]);
    const [port] = await freePorts(1);
    const standalone = spawn(
      here(`../../../native/${platform()}/${CLI_FILE_NAME}`),
      ["node", "--no-console", "--name", "standalone", "--listen", "127.0.0.1:0", "--require-join"].concat(
        ["--seeds", first.me().address],
        ["--resp-listen", `127.0.0.1:${port}`],
      ),
      {
        stdio: ["ignore", "pipe", "ignore"],
        env: { ...process.env, HEADCOUNT_LONG: undefined, HEADCOUNT_DETECTION_TIME: NODE_OPTIONS.detectionTime },
      },
    );
    cleanUp(() => [first, second, standalone].forEach((node) => node.kill("SIGKILL")));
    await once(standalone.stdout, "data");
    await until(() => isListening(port));
    for (const node of [first, second]) await until(() => node.members().length, 3);
    const create = (node, options) => createAdapter(node, { ...options, key: KEY, redisEmitters: true });
    const servers = [];
    // Two of them share a node.
    for (const node of [first, second, second]) servers.push(await startServerOn(node, { create, closeDelay: 0 }));
    return { servers, ports: [port, Number(first.respAddress.split(":")[1])] };
  },
  async Redis(cleanUp) {
    const { port, end } = await startRedis();
    const clients = await Promise.all(range(6).map(() => createClient({ url: `redis://127.0.0.1:${port}` }).connect()));
    cleanUp(() => Promise.all(clients.map((redis) => redis.close())).finally(end));
    const unused = [...clients];
    const create = () => createRedisAdapter(unused.pop(), unused.pop(), { key: KEY });
    return { servers: await Promise.all(range(3).map(() => startServerOn(null, { create }))), ports: [port] };
  },
};

let pythonModules;
after(() => pythonModules && fs.rmSync(pythonModules, { recursive: true }));

async function runPython(port) {
  if (!pythonModules) {
    pythonModules = fs.mkdtempSync(path.join(os.tmpdir(), "headcount-python-"));
    const flags = ["--quiet", "--disable-pip-version-check", "--no-deps", "--no-compile", "--target", pythonModules];
    await run("python3", ["-m", "pip", "install", ...flags, "--requirement", here("requirements.txt")]);
  }
  await run("python3", [here("emit.py"), port, KEY], { env: { ...process.env, PYTHONPATH: pythonModules } });
}

for (const [backend, start] of Object.entries(BACKENDS)) {
  const isRedis = backend === "Redis";
  describe(`on ${backend}`, { skip: isRedis && withoutRedis }, () => {
    const [guests, cleanUps] = [{}, []];
    let servers, ports, redis, emitter;

    /** The events of each guest that has received any since the last call. */
    async function received(through = emitter) {
      for (const namespace of NAMESPACES) through.of(namespace).emit("end");
      const connected = Object.entries(guests).filter(([, socket]) => socket.connected);
      await until(() => connected.every(([, { received }]) => received.at(-1)?.[0] === "end"));
      const events = connected.map(([name, { received }]) => [name, received.splice(0).slice(0, -1)]);
      return Object.fromEntries(events.filter(([, { length }]) => length > 0));
    }

    before(async () => {
      ({ servers, ports } = await start((cleanUp) => cleanUps.push(cleanUp)));
      for (const { io } of servers)
        for (const name of NAMESPACES)
          io.of(name).on("connection", (socket) => socket.join(socket.handshake.auth.rooms));
      for (const [name, { server, namespace, rooms }] of Object.entries(GUESTS)) {
        // A URL cannot name a namespace with `#`.
        const socket = (await client(servers[server], "/", { auth: { rooms: [] } })).disconnect();
        const guest = socket.io.socket(namespace);
        guest.auth = { rooms };
        guest.received = [];
        guest.offAny().onAny((...event) => guest.received.push(event));
        await once((guests[name] = guest).connect(), "connect");
      }
      redis = new Redis(ports[0], "127.0.0.1");
      cleanUps.unshift(() => redis.disconnect());
      emitter = new Emitter(redis, { key: KEY });
      // The Redis adapter does not wait for its subscriptions.
      if (isRedis) for (const { adapter } of servers) await adapter.subClient.ping();
      else for (const { node } of servers) await waitForReplication(node);
    });
    after(async () => {
      closeAll();
      for (const guest of Object.values(guests)) guest.close();
      await stopAll();
      for (const cleanUp of cleanUps) await cleanUp();
    });

    for (const [name, create] of Object.entries({
      "@socket.io/redis-emitter": (redis, key) => new Emitter(redis, { key }),
      "socket.io-emitter": (redis, key) => createEmitter(redis, { key }),
    })) {
      test(`${name} reaches the selected clients once, through any node`, TIMEOUT, async (context) => {
        for (const port of ports) {
          const redis = new Redis(port, "127.0.0.1");
          context.after(() => redis.disconnect());
          const emitter = create(redis, KEY);
          for (const key of ["socket.io", `${KEY}2`, `${KEY}#x`, `${KEY}-x`]) create(redis, key).emit("other key");
          const values = [Buffer.from([0, 255]), { deep: [Buffer.alloc(70_000, 1)] }, "ü".repeat(300), -1.5, 2 ** 40];
          emitter.emit("all", ...values, new Date(1e12 + 1), undefined);
          emitter.to("red").emit("red");
          emitter.to("red").to("blue").emit("both");
          emitter.to(7).emit("number");
          emitter.to("a#b").emit("hash");
          emitter.to(guests.ada.id).emit("id");
          emitter.to("empty").emit("nobody");
          emitter.of("/unknown").emit("nobody");
          emitter.of("/chat").to("red").emit("room");
          emitter.of("/chat#red").emit("namespace");
          emitter.of("/ch*").emit("glob");
          const all = ["all", ...values, new Date(1e12 + 1).toJSON(), null];
          assert.deepEqual(await received(emitter), {
            ada: [all, ["red"], ["both"], ["id"]],
            bob: [all, ["red"], ["both"]],
            cleo: [all, ["both"], ["number"], ["hash"]],
            dan: [["room"]],
            finn: [["namespace"]],
            gus: [["glob"]],
          });
        }
      });
    }

    test("the Python emitter reaches the selected clients", { ...TIMEOUT, skip: withoutPython }, async () => {
      await runPython(ports[0]);
      const all = ["all", { text: "grüße", list: [1, -2.5, null, true] }, Buffer.from([0, 255])];
      // It publishes a packet once for each of its rooms, and the Redis adapter delivers each copy to all of them.
      const copies = (count) => Array(isRedis ? count : 1).fill(["both"]);
      assert.deepEqual(await received(), {
        ada: [all, ["red"], ...copies(1)],
        bob: [all, ["red"], ...copies(2)],
        cleo: [all, ...copies(1)],
        eve: [["chat"]],
      });
    });

    // The Redis adapter throws on its encoding of binary data.
    if (!isRedis) {
      test("socket.io-emitter 1 reaches the selected clients once", TIMEOUT, async () => {
        const values = [Buffer.alloc(15, 1), Buffer.alloc(70_000, 2), "long".repeat(20)];
        createOldEmitter(redis, { key: KEY })
          .of("/chat")
          .to("red")
          .to("blue")
          .emit("old", ...values, undefined);
        assert.deepEqual(await received(), { dan: [["old", ...values, null]], eve: [["old", ...values, null]] });
      });
    }

    test("`except` and flags apply", TIMEOUT, async (context) => {
      const write = context.mock.method(servers[0].io.of("/").sockets.get(guests.ada.id).client, "writeToEngine");
      emitter.except("blue").compress(false).emit("plain");
      emitter.to("blue").except(guests.cleo.id).emit("rest");
      assert.deepEqual(await received(), { ada: [["plain"]], bob: [["rest"]] });
      emitter.volatile.to(guests.ada.id).emit("volatile");
      await received();
      const [plain, , volatile] = write.mock.calls.map((call) => call.arguments[1]);
      assert.deepEqual([plain.compress, Boolean(plain.volatile), volatile.volatile], [false, false, true]);
    });

    test("room operations and server-side events stay in order with events", TIMEOUT, async () => {
      for (const { io } of servers) io.on("echo", (...event) => io.local.to("match").emit(...event));
      for (const round of range(100)) {
        emitter.to("match").emit("before joining");
        emitter.in("blue").except("red").socketsJoin(["match", "other"]);
        emitter.to("match").emit("event", round);
        emitter.serverSideEmit("echo", "echoed", round);
        emitter.in("match").socketsLeave("match");
      }
      const rounds = range(100).flatMap((round) => [
        ["event", round],
        ["echoed", round],
      ]);
      assert.deepEqual(await received(), { cleo: rounds });
    });

    test(
      "disconnectSockets follows the earlier events, and closes connections if asked to",
      TIMEOUT,
      async (context) => {
        const reasons = [guests.dan, guests.eve].map((socket) => once(socket, "disconnect"));
        const spies = ["dan", "eve"].map((name) =>
          context.mock.method(
            servers[GUESTS[name].server].io.of("/chat").sockets.get(guests[name].id).client,
            "_disconnect",
          ),
        );
        emitter.of("/chat").emit("banned");
        emitter.of("/chat").in("red").disconnectSockets();
        emitter.of("/chat").in("blue").disconnectSockets(true);
        await Promise.all(reasons);
        assert.deepEqual([guests.dan.received, guests.eve.received], [[["banned"]], [["banned"]]]);
        assert.deepEqual(
          spies.map(({ mock }) => mock.callCount()),
          [0, 1],
        );
        assert.deepEqual(await received(), {});
        assert.deepEqual(
          servers.map(({ losses }) => losses()),
          [0, 0, 0],
        );
      },
    );
  });
}
