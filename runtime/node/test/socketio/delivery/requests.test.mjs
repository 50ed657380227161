// Acknowledged emits, `serverSideEmitWithAck` and `fetchSockets`: they wait for every server that may still run.
import assert from "node:assert/strict";
import { after, describe, test } from "node:test";
import { setTimeout } from "node:timers/promises";

import { Absence } from "../../../dist/socketio/membership/absence.js";
import { Servers } from "../../../dist/socketio/membership/servers.js";
import { recordsKey } from "../../../dist/socketio/protocol/names.js";
import { startNode } from "../../harness/nodes.mjs";
import { HUNG_MS, TIMEOUT, pause, stopAll as stopProcesses, until } from "../../harness/processes.mjs";
import { client, closeAll, dropConnection, news, reconnect, server } from "../harness/cluster.mjs";
import { dropMessages, startServer, stopAll, synchronize, waitForPeers } from "../harness/servers.mjs";
import { useGlobalTimers } from "../../harness/timers.mjs";

useGlobalTimers();

const node = { detectionTime: "3s" };
const HOUR_MS = 3_600_000;

after(async () => {
  closeAll();
  stopProcesses();
  await stopAll();
});

/** Connects a client that acknowledges each `news` event with its argument. */
const echoingClient = async (target) =>
  (await client(target)).on("news", (value, acknowledge) => typeof acknowledge === "function" && acknowledge(value));

/** Makes one request of each kind. */
const requestAll = (io) =>
  Promise.all([
    io.timeout(HUNG_MS).emitWithAck("news", "gift"),
    io.serverSideEmitWithAck("ask", "this"),
    io.allSockets().then((ids) => [...ids]),
  ]);

/** Runs `send` as if this machine's clock were wrong. */
function withClockOffset(offset, send) {
  const { now } = Date;
  Date.now = () => now() + offset;
  try {
    return send();
  } finally {
    Date.now = now;
  }
}

async function startPair(options) {
  const sender = await startServer("sender", [], { closeDelay: 0, ...options });
  const receiver = await startServer("receiver", [sender], { closeDelay: 0, ...options });
  await synchronize(sender, receiver);
  return { sender, receiver, socket: await echoingClient(receiver) };
}

describe("requests", { concurrency: true }, () => {
  /** Starts a server in this process, and one with a client that is paused until it counts as down. */
  async function startDown(limits) {
    const sender = await startServer("sender", [], { node: { ...node, ...limits } });
    const paused = await server("paused", [sender.node.me().address], { node });
    const socket = await echoingClient(paused);
    await until(async () => (await sender.io.fetchSockets()).length, 1);
    await pause(paused.child);
    await waitForPeers(sender);
    return { io: sender.io, sender, paused, socket };
  }

  test("wait for a paused server, or time out and are discarded, whatever the clocks say", TIMEOUT, async () => {
    const { io, paused, socket } = await startDown();
    const waiting = requestAll(io);
    const behind = withClockOffset(-HOUR_MS, () => io.timeout(HUNG_MS).emitWithAck("news", "behind"));
    const ahead = withClockOffset(HOUR_MS, () => io.timeout(100).emitWithAck("news", "ahead"));
    await assert.rejects(ahead, /timed out/);
    await assert.rejects(io.timeout(100).fetchSockets(), /timed out/);
    assert.deepEqual(await io.local.timeout(HUNG_MS).emitWithAck("news", "local"), []);
    await setTimeout(1_100);
    paused.child.kill("SIGCONT");
    assert.deepEqual(await waiting, [["gift"], ["paused heard this"], [socket.id]]);
    assert.deepEqual([await behind, news(socket), await paused.ask("losses")], [["behind"], ["gift", "behind"], 0]);
  });

  test("stop waiting when a paused server is replaced", TIMEOUT, async (context) => {
    const { io, sender, paused } = await startDown();
    const waiting = requestAll(io);
    paused.child.kill("SIGKILL");
    const successor = await startNode({ name: "paused", ...node }, [sender.node]);
    context.after(() => successor.kill());
    assert.deepEqual(await waiting, [[], [], []]);
    assert.deepEqual(await requestAll(io), [[], [], []]);
  });

  test("time out if the messages for a paused server have been discarded", TIMEOUT, async () => {
    const { io, sender } = await startDown({ limits: { peerQueueBytes: 4 * 1024 * 1024 } });
    await until(() => (io.emit("news", Buffer.alloc(512 * 1024)), sender.node.heldNodes()), []);
    await assert.rejects(io.timeout(500).emitWithAck("news", "gift"), /timed out/);
  });

  for (const [ending, end] of Object.entries({
    crashes: (receiver) => receiver.node.kill(),
    closes: (receiver) => receiver.end(),
    leaves: (receiver) => receiver.node.leave(),
  })) {
    test(`do not wait for a server that ${ending} before it replies`, TIMEOUT, async () => {
      const { sender, receiver } = await startPair();
      let waiting;
      await dropMessages(sender, receiver, () => void (waiting = requestAll(sender.io)));
      await end(receiver);
      assert.deepEqual(await waiting, [[], [], []]);
    });
  }

  test("fail if their own node stops", TIMEOUT, async () => {
    const { sender } = await startPair();
    // The other server has no handler, so it never replies.
    const waiting = sender.io.serverSideEmitWithAck("ask", "this");
    sender.node.kill();
    await assert.rejects(waiting, /only 0 responses received out of 1/);
  });

  test("get each acknowledgement once, on a server that is joining or has closed", TIMEOUT, async () => {
    const { sender, receiver } = await startPair();
    receiver.io.of("/game");
    const socket = await client(receiver, "/game");
    socket.on("news", (value, acknowledge) => acknowledge(value));
    await until(() => sender.node.presence.hlen(recordsKey("/game")), 1);
    const game = sender.io.of("/game");
    const emit = (value) => game.timeout(HUNG_MS).emitWithAck("news", value);
    assert.deepEqual(await emit(0), [0]);
    await game.adapter.close();
    assert.deepEqual(await Promise.all([emit(1), emit(2)]), [[1], [2]]);
  });

  test("of a recovering client do not go to a server that is up but held", TIMEOUT, async (context) => {
    const recovery = { connectionStateRecovery: {} };
    const { sender, receiver: held } = await startPair(recovery);
    const socket = await client(sender);
    sender.io.emit("news", 0);
    await until(() => news(socket), [0]);
    await dropConnection(socket);
    sender.io.emit("news", 1);
    const fresh = await startServer("fresh", [sender], recovery);
    await synchronize(sender, held, fresh);
    context.mock.method(fresh.node, "heldNodes", () => ["receiver"]);
    const asked = context.mock.method(fresh.node.presence, "publishTransient");
    await reconnect(socket, fresh);
    await until(() => news(socket), [0, 1]);
    assert.deepEqual(
      asked.mock.calls.filter(({ arguments: [topic] }) => topic.endsWith(":receiver")),
      [],
    );
  });
});

describe("an absent server", () => {
  /** Each step is a node's state, the seconds since the server disappeared, and the outcome. */
  const CASES = {
    "has ended if its node is up": [["up", 0, "ended"]],
    "has ended if its node is gone": [["gone", 0, "ended"]],
    "has time to be listed again when its node returns": [
      ["held", 5, "absent"],
      ["up", 5.5, "absent"],
      ["up", 7, "ended"],
    ],
    "has ended if its node is down after a gap": [["held", 0, "absent"], "gap", ["down", 5, "ended"]],
    "may have outlasted the hold": [["held", 30, "absent"], "gap", ["down", 37, "expired"]],
    "is awaited without a backlog, but not for ever": [
      ["down", 5, "absent"],
      ["down", 60, "expired"],
    ],
  };
  for (const [name, steps] of Object.entries(CASES)) {
    test(name, (context) => {
      let [now, lastGapAt] = [0, -Infinity];
      context.mock.method(performance, "now", () => now);
      const absence = new Absence();
      for (const step of steps) {
        if (step === "gap") lastGapAt = now;
        else assert.equal(((now = step[1] * 1000), absence.check(step[0], lastGapAt)), step[2]);
      }
    });
  }

  test("that outlasts the hold makes a pending request time out, but no later one", async (context) => {
    context.mock.timers.enable({ apis: ["setInterval", "setTimeout"] });
    let now = 0;
    context.mock.method(performance, "now", () => now);
    const servers = new Servers({ stateOf: () => "down", refresh() {} });
    servers.add("other", "other", "run");
    const pending = servers.requestAll(() => {}, 60_000);
    servers.remove("other");
    context.mock.timers.tick((now = 60_000));
    assert.deepEqual([(await pending).missing, (await servers.requestAll(() => {}, 1)).missing], [1, 0]);
  });
});
