// Paused servers and bursts: packets arrive once and in order, requests never late, and what is lost is reported.
import assert from "node:assert/strict";
import { after, describe, test } from "node:test";
import { setTimeout } from "node:timers/promises";

import { Emitter } from "headcount/socket.io";

import { native } from "../../../dist/native/index.js";
import { nodeTopic } from "../../../dist/socketio/protocol/names.js";
import { hasStalled } from "../../../dist/socketio/delivery/stalls.js";
import { REQUEST_TIMEOUT_MS } from "../../../dist/socketio/emitter/call-queue.js";
import { startNode, waitUntilAlone } from "../../harness/nodes.mjs";
import { TIMEOUT, pause, stopAll as stopProcesses, until } from "../../harness/processes.mjs";
import { client, closeAll, join, news, range, server } from "../harness/cluster.mjs";
import { dropMessages, startServer, startServerOn, stopAll, synchronize, waitForPeers } from "../harness/servers.mjs";

const recovery = { connectionStateRecovery: {} };
const node = { detectionTime: "3s" };

after(async () => {
  closeAll();
  stopProcesses();
  await stopAll();
});

/** Starts a server in this process, and a paused one with a client in the room `red`. */
async function startPaused(options, senderOptions) {
  const sender = await startServer("sender", [], { ...options, ...senderOptions, node });
  const paused = await server("paused", [sender.node.me().address], { ...options, node });
  const socket = await client(paused);
  await join(socket, "red");
  // On a busy machine, a request can exceed the short timeout that some tests set.
  await until(
    async () =>
      (await sender.adapter.allRooms()).has("red") && (await sender.io.fetchSockets().catch(() => [])).length === 1,
  );
  await pause(paused.child);
  return { sender, paused, socket };
}

describe("a paused server", { concurrency: true }, () => {
  for (const [name, options] of Object.entries({
    "by default": [{}],
    "with recovery": [recovery],
    "with toMembersOnly": [{}, { toMembersOnly: true }],
  })) {
    test(
      `gets every packet once and in order, but no volatile packet and no expired request, ${name}`,
      TIMEOUT,
      async () => {
        const { sender, paused, socket } = await startPaused(options[0], { ...options[1], requestsTimeout: 100 });
        const { io } = sender;
        let sent = 0;
        const send = () => {
          io.to("red").emit("news", sent++);
          io.to("red").volatile.emit("news", "volatile");
          io.to("empty").emit("news", "unwanted");
          io.timeout(100).emit("news", "acknowledged", () => {});
          io.serverSideEmit("note", "request", () => {});
          io.serverSideEmit("note", sent);
        };
        // The first are written to the open link, and the last follow its failure.
        await until(async () => {
          send();
          await setTimeout(100);
          return (await sender.adapter.serverCount()) === 1;
        });
        send();
        await setTimeout(process.env.HEADCOUNT_LONG ? 22_000 : 1_100);
        paused.child.kill("SIGCONT");
        await until(() => sender.adapter.serverCount(), 2);
        io.emit("news", sent);
        await until(() => news(socket).includes(sent));
        assert.deepEqual(news(socket), range(sent + 1));
        assert.deepEqual(
          await paused.ask("notes"),
          range(sent).map((number) => number + 1),
        );
        assert.deepEqual([socket.connected, await paused.ask("losses"), sender.losses()], [true, 0, 0]);
      },
    );
  }

  test("gets the room operations of an emitter, in order with its events", TIMEOUT, async (context) => {
    const { sender, paused, socket } = await startPaused({});
    const emitter = await Emitter.connect({ nodes: [sender.node.me().address] });
    context.after(() => emitter.close());
    await waitForPeers(sender);
    const calls = [
      emitter.in("red").socketsJoin("blue"),
      emitter.to("blue").emit("news", 0),
      emitter.socketsLeave("red"),
      emitter.to("red").emit("news", "unwanted"),
    ];
    await Promise.all([...calls, emitter.in(socket.id).disconnectSockets()]);
    paused.child.kill("SIGCONT");
    await until(() => socket.connected, false);
    assert.deepEqual(news(socket), [0]);
  });

  test("does not execute the call of an emitter that has timed out", TIMEOUT, async (context) => {
    const paused = await server("paused", []);
    const relay = await startNode({ name: "relay", seeds: [paused.address] });
    const emitter = await Emitter.connect({ nodes: [relay.me().address] });
    context.after(() => (emitter.close(), relay.kill()));
    await until(async () => (await emitter.serverSideEmit("note", "first"), (await paused.ask("notes")).length > 0));
    await pause(paused.child);
    const { askServer } = native;
    let sentAt;
    context.mock.method(native, "askServer", (handle, name, request, ...rest) => {
      if (request.includes('"late"')) sentAt = Date.now();
      return askServer(handle, name, request, ...rest);
    });
    await assert.rejects(emitter.serverSideEmit("note", "late"), { code: "UNKNOWN" });
    // The timeout starts after the probes. If the relay finds the server down, the call fails earlier, and may still run.
    await until(() => Date.now() > sentAt + REQUEST_TIMEOUT_MS);
    paused.child.kill("SIGCONT");
    await until(
      async () => (
        await emitter.serverSideEmit("note", "last").catch(() => {}),
        (await paused.ask("notes")).includes("last")
      ),
    );
    assert.ok(!(await paused.ask("notes")).includes("late"));
  });

  for (const key of ["socket.io", "shop"]) {
    test(
      `gets an emitter's server-side event although no other server holds it, in ${key}`,
      TIMEOUT,
      async (context) => {
        const paused = await server("paused", [], { key, node });
        const relay = await startNode({ name: "relay", seeds: [paused.address], ...node });
        const emitter = await Emitter.connect({ nodes: [relay.me().address], application: key });
        context.after(() => (emitter.close(), relay.kill()));
        await until(
          async () => (await emitter.serverSideEmit("note", "first"), (await paused.ask("notes")).length > 0),
        );
        await pause(paused.child);
        await waitUntilAlone(relay);
        await emitter.serverSideEmit("note", "held");
        paused.child.kill("SIGCONT");
        await until(async () => (await paused.ask("notes")).includes("held"));
      },
    );
  }

  test("gets the packets for a room that it has yet to join, with toMembersOnly", TIMEOUT, async () => {
    const { sender, paused, socket } = await startPaused({}, { toMembersOnly: true });
    sender.io.in("red").socketsJoin("blue");
    sender.io.to("blue").emit("news", 0);
    await waitForPeers(sender);
    sender.io.to("blue").emit("news", 1);
    paused.child.kill("SIGCONT");
    sender.io.emit("news", 2);
    await until(() => news(socket).includes(2));
    assert.deepEqual(news(socket), [0, 1, 2]);
  });

  test("is not taken for a Rust server, whose sockets get their packets too", TIMEOUT, async () => {
    const sender = await startServer("sender", [], { ...recovery, node });
    const paused = await server("paused", [sender.node.me().address], { ...recovery, node });
    const [socket, other] = [await client(paused), sender.io.of("/other")];
    await paused.ask("connectPlain", "/other", "plain");
    await until(async () => (await other.adapter.allRooms()).has("plain"));
    await until(() => sender.adapter.serverCount(), 2);
    await pause(paused.child);
    await waitForPeers(sender);
    // This server has never seen the paused one in the list.
    const late = await startServerOn(sender.node, recovery);
    await until(() => late.adapter.serverCount(), 2);
    await assert.rejects(late.io.timeout(100).emitWithAck("question"), /timed out/);
    for (const number of range(3)) for (const namespace of [sender.io, other]) namespace.emit("news", number);
    late.io.emit("news", 3);
    paused.child.kill("SIGCONT");
    await until(() => late.adapter.serverCount(), 3);
    for (const { io } of [sender, late]) await io.fetchSockets();
    await until(() => paused.ask("notes"), range(3));
    late.io.emit("news", 4);
    await until(() => news(socket).includes(4));
    assert.deepEqual(news(socket).sort(), range(5));
  });

  test("reports the packets of its only peer, whose successor has another name", TIMEOUT, async () => {
    const { sender, paused, socket } = await startPaused(recovery);
    await until(() => sender.node.presence.channels(nodeTopic("paused")), []);
    sender.io.emit("news", 0);
    sender.node.kill();
    paused.child.kill("SIGCONT");
    await startServer("successor", [], { ...recovery, node: { ...node, seeds: [paused.address] } });
    await until(() => paused.ask("losses"), 1);
    await until(() => socket.connected, false);
  });

  test("reports a short job that it never met", TIMEOUT, async (context) => {
    const seed = await startNode({ name: "seed", ...node });
    context.after(() => seed.kill());
    const paused = await server("paused", [seed.me().address], { node });
    await client(paused);
    await pause(paused.child);
    await waitUntilAlone(seed);
    const job = await startServer("job", [{ node: seed }], { node });
    job.io.emit("news", 0);
    await job.end();
    await job.node.leave();
    paused.child.kill("SIGCONT");
    await until(async () => (await paused.ask("losses")) > 0);
  });

  for (const [name, options] of Object.entries({ "by default": {}, "with recovery": recovery })) {
    for (const [ending, end] of Object.entries({
      crashes: (sender) => sender.node.kill(),
      leaves: (sender) => sender.end().then(() => sender.node.leave()),
    })) {
      test(
        `reports the packets of its only peer, which ${ending} and restarts meanwhile, ${name}`,
        { ...TIMEOUT, skip: ending === "leaves" && !process.env.HEADCOUNT_LONG && "needs HEADCOUNT_LONG=1" },
        async () => {
          const { sender, paused, socket } = await startPaused(options);
          // While the link is open, the paused machine still receives the packet.
          await until(() => sender.node.presence.channels(nodeTopic("paused")), []);
          sender.io.emit("news", 0);
          const listen = sender.node.me().address;
          await end(sender);
          // A killed node releases its port in the background.
          const isPortTaken = (error) => assert.equal(error.code, "NOSTART");
          await until(() => startServer("sender", [], { ...options, node: { ...node, listen } }).catch(isPortTaken));
          paused.child.kill("SIGCONT");
          await until(() => paused.ask("losses"), 1);
          await until(() => socket.connected, options !== recovery);
          assert.deepEqual(news(socket), []);
        },
      );
    }
  }
});

describe("two servers", () => {
  async function startPair(options) {
    const sender = await startServer("sender", [], options);
    const receiver = await startServer("receiver", [sender], options);
    await synchronize(sender, receiver);
    return { sender, receiver, socket: await client(receiver) };
  }

  test("never resend a request, and report a crash without disconnecting anybody", TIMEOUT, async () => {
    const { sender, receiver, socket } = await startPair(recovery);
    await dropMessages(sender, receiver, () => {
      sender.io.timeout(2_000).emit("news", "acknowledged", () => {});
      sender.io.emit("news", 0);
    });
    sender.io.emit("news", 1);
    await until(() => news(socket), [0, 1]);
    await dropMessages(sender, receiver, () => sender.io.emit("news", 2));
    // A server that has just stalled waits for the sender to return.
    await until(hasStalled, false);
    sender.node.kill();
    await until(receiver.losses, 1);
    assert.ok(socket.connected);
  });

  // It comes last, because it stalls this process, which the test above would have to wait out.
  test("lose nothing of a burst, in which each message is published on its own", TIMEOUT, async () => {
    const { sender, receiver, socket } = await startPair();
    const events = [];
    receiver.io.on("note", (number) => events.push(number));
    for (const number of range(20_000)) sender.io.serverSideEmit("note", number);
    for (const number of range(20_000)) sender.io.emit("news", number);
    await until(() => socket.received.length >= 20_000);
    assert.deepEqual([events, news(socket), receiver.losses()], [range(20_000), range(20_000), 0]);
  });
});
