// Three Socket.IO servers, each on its own node, and guests using the real client. The tests depend on their order.
import assert from "node:assert/strict";
import { after, before, describe, test } from "node:test";

import { Emitter } from "@socket.io/redis-emitter";
import { io } from "socket.io-client";

import { startNodes, stopAll } from "../nodes.mjs";
import { startServer } from "../servers.mjs";
import { HUNG_MS, until } from "../until.mjs";
import { connect } from "./libraries.mjs";

const GUESTS = {
  ada: { server: 0, rooms: ["red"] },
  bob: { server: 1, rooms: ["red", "blue"] },
  cleo: { server: 1, rooms: [] },
  dan: { server: 2, rooms: ["red"] },
  eve: { server: 2, rooms: ["blue"] },
};
const EVERYBODY = Object.keys(GUESTS);

for (const [adapter, library] of [
  ["classic", "node-redis"],
  ["classic", "ioredis"],
  ["sharded", "node-redis"],
  ["sharded", "ioredis"],
]) {
  describe(`Socket.IO's ${adapter} adapter with ${library}`, () => {
    const guests = new Map();
    let nodes, servers;

    /** Expects exactly these guests to receive a text, once each. A final broadcast marks the end of the messages. */
    const reaches = async (names, say, target) => {
      for (const { received } of guests.values()) received.length = 0;
      await say("hello", target);
      await say("end", {});
      await until(() => [...guests.values()].every(({ received }) => received.includes("end")));
      for (const [name, { received }] of guests) {
        assert.deepEqual(received, names.includes(name) ? ["hello", "end"] : ["end"], `messages received by ${name}`);
      }
    };
    const from = (server) => (text, target) => server.ask("say", text, target);

    before(async () => {
      nodes = await startNodes(3);
      const script = new URL("server.mjs", import.meta.url);
      const start = (node, at) => startServer(script, { name: "abc"[at], adapter, library, node });
      servers = await Promise.all(nodes.map(start));
      // A subscription does not wait for a node that is not linked yet.
      for (const server of servers) await until(() => server.ask("servers"), servers.length);
      for (const [guest, { server, rooms }] of Object.entries(GUESTS)) {
        const options = { auth: { guest, rooms }, transports: ["websocket"], forceNew: true, reconnection: false };
        const socket = io(servers[server].url, { ...options, timeout: HUNG_MS });
        const received = [];
        guests.set(guest, { socket: socket.on("said", (text) => received.push(text)), received });
        await new Promise((resolve, reject) => socket.once("welcome", resolve).once("connect_error", reject));
      }
    });
    after(() => stopAll([...(servers ?? []), ...nodes]));

    test("a broadcast from any server reaches each guest once", async () => {
      for (const server of servers) await reaches(EVERYBODY, from(server), {});
    });

    test("a broadcast to rooms reaches only their guests", async () => {
      for (const server of servers) {
        await reaches(["ada", "bob", "dan"], from(server), { to: "red" });
        await reaches(["ada", "bob", "dan", "eve"], from(server), { to: ["red", "blue"] });
        await reaches(["ada", "dan"], from(server), { to: "red", except: "blue" });
        await reaches(["cleo"], from(server), { to: guests.get("cleo").socket.id });
      }
    });

    test("binary data arrives unchanged", async () => {
      const bytes = Array.from({ length: 256 }, (_, byte) => byte);
      await servers[0].ask("sayBytes", bytes);
      for (const { received } of guests.values()) await until(() => received.at(-1), Buffer.from(bytes));
    });

    test("fetchSockets finds the guests of all servers", async () => {
      for (const server of servers) {
        assert.deepEqual(await server.ask("guests"), EVERYBODY);
        assert.deepEqual(await server.ask("guests", "blue"), ["bob", "eve"]);
      }
    });

    test("serverSideEmit is acknowledged by each other server", async () => {
      for (const [at, server] of servers.entries()) {
        const others = ["a heard who", "b heard who", "c heard who"].toSpliced(at, 1);
        assert.deepEqual(await server.ask("rollCall", "who"), others);
      }
    });

    // The emitter publishes only on the classic adapter's channels.
    if (adapter === "classic") {
      test("the emitter reaches guests and moves them into a room", async (t) => {
        const redis = await connect[library](nodes[0]);
        t.after(() => redis.quit());
        const emitter = new Emitter(redis);
        const say = (text, { to = [], except = [] }) => emitter.to(to).except(except).emit("said", text);
        await reaches(EVERYBODY, say, {});
        await reaches(["ada", "dan"], say, { to: "red", except: "blue" });
        emitter.in("blue").socketsJoin("green");
        await until(() => servers[0].ask("guests", "green"), ["bob", "eve"]);
      });
    }

    test("a killed node's server is no longer counted, and no call waits for it", async () => {
      await stopAll([nodes[2], servers[2]]);
      guests.delete("dan");
      guests.delete("eve");
      const survivors = servers.slice(0, 2);
      for (const server of survivors) await reaches(["ada", "bob"], from(server), { to: "red" });
      for (const server of survivors) await until(() => server.ask("servers"), 2);
      // The adapters reject these calls when a server that they count does not answer.
      for (const server of survivors) assert.deepEqual(await server.ask("guests"), ["ada", "bob", "cleo"]);
      assert.deepEqual(await survivors[0].ask("rollCall", "who"), ["b heard who"]);
    });
  });
}
