// The order of an emitter's calls, and bursts of calls.
//
// With HEADCOUNT_LONG=1, the burst has 60,000 events.
import assert from "node:assert/strict";
import { once } from "node:events";
import { after, before, describe, test } from "node:test";

import { Emitter } from "headcount/socket.io";

import { CallQueue } from "../../dist/socketio/emitter/call-queue.js";
import { batchRequestName } from "../../dist/socketio/protocol/names.js";
import { startNode } from "../harness/nodes.mjs";
import { TIMEOUT, until } from "../harness/processes.mjs";
import { nextWarning } from "../harness/warnings.mjs";
import { client, closeAll, connected } from "./harness/cluster.mjs";
import { stopAll, waitForPeers, startServer } from "./harness/servers.mjs";

const BURST = process.env.HEADCOUNT_LONG ? 60_000 : 1_000;
const range = (length) => Array.from({ length }, (_, index) => index);
const names = (socket) => socket.received.map(([name]) => name);

let servers, relay, emitter;
const connect = () => Emitter.connect({ nodes: relay.me().address });
before(async () => {
  const a = await startServer("a");
  servers = [a, await startServer("b", [a])];
  await waitForPeers(...servers);
  // A node without a server, so that events and room operations take different routes.
  relay = await startNode({ name: "relay" }, [a.node]);
  emitter = await connect();
});
after(async () => {
  emitter.close();
  closeAll();
  await stopAll();
  relay.kill();
});

/** Connects a client to each server, and waits until the emitter sees them. */
async function connectClients() {
  const sockets = await Promise.all(servers.map((server) => client(server)));
  await until(async () => (await emitter.in(sockets.map(({ id }) => id)).fetchSockets()).length === sockets.length);
  return sockets;
}

describe("an emitter", () => {
  test("executes calls in order although they are not awaited", TIMEOUT, async () => {
    const sockets = await connectClients();
    const both = emitter.in(sockets.map(({ id }) => id));
    for (const round of range(20)) {
      emitter.to("match").emit("before joining");
      both.socketsJoin("match");
      emitter.to("match").emit(`round ${round}`);
      both.socketsLeave("match");
    }
    both.emit("banned");
    both.disconnectSockets();
    await until(() => sockets.every((socket) => !socket.connected));
    for (const socket of sockets)
      assert.deepEqual(names(socket), [...range(20).map((round) => `round ${round}`), "banned"]);
  });

  test("keeps server-side events in order with events for clients", TIMEOUT, async () => {
    const sockets = await connectClients();
    for (const { io } of servers) io.on("echo", (number) => io.local.emit("number", number));
    for (const number of range(200))
      void (number % 2 ? emitter.serverSideEmit("echo", number) : emitter.emit("number", number));
    await until(() => sockets.every(({ received }) => received.length === 200));
    for (const { received } of sockets)
      assert.deepEqual(
        received.map(([, number]) => number),
        range(200),
      );
  });

  test(`delivers ${BURST} events from one loop, in order`, TIMEOUT, async () => {
    const [, socket] = await connectClients();
    const counts = await Promise.all(range(BURST).map((number) => emitter.to(socket.id).emit("number", number)));
    assert.deepEqual(new Set(counts), new Set([1]));
    await until(() => socket.received.length === BURST);
    assert.ok(socket.received.every(([, number], index) => number === index));
  });

  test("executes the calls that were made before it was closed", TIMEOUT, async () => {
    const [socket] = await connectClients();
    const brief = await connect();
    const calls = [brief.in(socket.id).socketsJoin("last"), brief.to("last").emit("goodbye")];
    brief.close();
    await assert.rejects(brief.emit("too late"), { code: "CLOSED" });
    assert.deepEqual(await Promise.all(calls), [undefined, 1]);
    await until(() => names(socket).includes("goodbye"));
  });

  test("continues after a call that fails", TIMEOUT, async () => {
    const [socket] = await connectClients();
    const [refused, sent] = await Promise.allSettled([emitter.socketsJoin(""), emitter.to(socket.id).emit("next")]);
    assert.deepEqual([refused.reason.code, sent.value], ["NOTSENT", 1]);
  });

  for (const [args, closes] of [
    [[false], false],
    [[true], true],
    [[], true],
  ]) {
    test(
      `disconnectSockets(${args}) ${closes ? "closes connections" : "leaves other namespaces connected"}`,
      TIMEOUT,
      async () => {
        for (const { io } of servers) io.of("/other");
        const sockets = await connectClients();
        const others = sockets.map((socket) => socket.io.socket("/other"));
        await Promise.all(others.map(connected));
        await waitForPeers(...servers.map(({ io }) => io.of("/other")));
        const plain = await (await relay.rooms("/")).connect(`plain ${args}`, { packet() {} });
        const ids = [...sockets.map(({ id }) => id), plain.id];
        for (const { adapter } of servers) await until(async () => (await adapter.allRooms()).has(plain.id));
        await emitter.in(ids).disconnectSockets(...args);
        await until(() => sockets.every((socket) => !socket.connected) && plain.disconnectReason === "requested");
        if (closes) await until(() => others.every((other) => !other.connected));
        else {
          const greeted = Promise.all(others.map((other) => once(other, "still here")));
          assert.deepEqual(
            servers.map(({ io }) => io.of("/other").sockets.size),
            [1, 1],
          );
          await emitter.of("/other").emit("still here");
          await greeted;
        }
      },
    );
  }

  test("sends plain JSON in order if the namespace has no Node.js server", TIMEOUT, async () => {
    const packets = [];
    await (await relay.rooms("/plain")).connect("alice", { packet: (packet) => packets.push(packet) });
    await Promise.all(range(100).map((number) => emitter.of("/plain").emit("at", new Date(number))));
    await until(() => packets.length === 100);
    assert.deepEqual(
      packets,
      range(100).map((number) => JSON.stringify(["at", new Date(number)])),
    );
  });
});

test("a server rejects malformed batches, and accepts the next", TIMEOUT, async () => {
  const [, socket] = await connectClients();
  for (const batch of [
    null,
    {},
    { commands: [null] },
    { commands: [{ type: "new" }] },
    { commands: [{ type: "emit" }] },
    { commands: [{ type: "disconnect" }] },
    { commands: [], held: { operation: "join", rooms: [], except: [], args: ["without an age"] } },
  ]) {
    const warned = nextWarning(/malformed emitter request/);
    await assert.rejects(relay.ask("a", batchRequestName("socket.io", "/"), batch), { code: "UNKNOWN" });
    await warned;
  }
  await emitter.to(socket.id).emit("next");
  await until(() => names(socket).includes("next"));
});

describe("the call queue", () => {
  test("refuses a call beyond 256 MiB, and accepts calls again once it has drained", async () => {
    const queue = new CallQueue({
      canBatch: () => true,
      execute: async (batch) => batch.forEach(({ call, resolve }) => resolve(call)),
    });
    const half = 128 * 1024 * 1024 - 256;
    const accepted = [queue.add("first", half), queue.add("second", half)];
    await assert.rejects(queue.add("third", 0), { code: "NOTSENT", message: /queue is full/ });
    assert.deepEqual(await Promise.all(accepted), ["first", "second"]);
    assert.equal(await queue.add("large", 4 * half), "large");
  });

  test("fails all waiting calls after one timeout if no node can be reached", async (context) => {
    let now = 0;
    context.mock.method(performance, "now", () => now);
    const execute = context.mock.fn(async () => {
      now += 5_000;
      throw Object.assign(new Error("no node"), { code: "NOTSENT" });
    });
    const queue = new CallQueue({ canBatch: () => false, execute });
    const results = await Promise.allSettled(range(10).map((call) => queue.add(call, 0)));
    assert.deepEqual(
      results.map(({ reason }) => reason.code),
      Array(10).fill("NOTSENT"),
    );
    assert.equal(execute.mock.callCount(), 1);
  });
});
