// Remote calls to a durable room whose process fails.
//
// It runs alone, because a blocked process must resume before it loses its room.
import assert from "node:assert/strict";
import { after, describe, test } from "node:test";

import { requestFromIPC } from "@colyseus/core";
import { HeadcountDriver, HeadcountPresence } from "headcount/colyseus";

import { Cluster } from "./cluster.mjs";
import { STALLING, stall } from "./stalling.mjs";
import { startNode } from "../../harness/nodes.mjs";
import { HUNG_MS, TIMEOUT, stopAll, until } from "../../harness/processes.mjs";

after(stopAll);

const OPTIONS = { detectionTime: "3s" };

/** Starts a server with a room, and a caller that hosts no rooms. */
async function setUp(t, settings) {
  const cluster = new Cluster(STALLING, OPTIONS);
  t.after(() => cluster.close());
  cluster.prepare(2);
  const first = await cluster.start({ settings });
  const node = await startNode({ ...OPTIONS, seeds: [first.address] });
  t.after(() => node.kill());
  const presence = new HeadcountPresence(node);
  const driver = new HeadcountDriver(presence);
  const roomId = await first.ask("create", "game");
  const waitForSubscriber = (count) => until(async () => (await presence.channels(`$${roomId}`)).length, count);
  await until(() => driver.findOne({ roomId }));
  await waitForSubscriber(1);
  const greet = (name, timeout = HUNG_MS) => requestFromIPC(presence, `$${roomId}`, "greet", [name], timeout);
  return { cluster, first, roomId, greet, waitForSubscriber, address: node.me().address };
}

const greetings = async (server) => (await server.ask("notes")).filter((note) => note.startsWith("greet"));

describe("calls to a durable room", { concurrency: true }, () => {
  test("wait until it is restored after a crash", TIMEOUT, async (t) => {
    const { cluster, first, greet, waitForSubscriber, address } = await setUp(t);
    await cluster.kill(first);
    await waitForSubscriber(0);
    const calls = Promise.all([greet("ann"), greet("bob")]);
    calls.catch(() => {});
    await assert.rejects(greet("abandoned", 500), { message: "ipc_timeout" });
    const second = await cluster.start({ seeds: [address] });
    assert.deepEqual(await calls, ["ann", "bob"]);
    assert.deepEqual(await greetings(second), ["greet ann", "greet bob"]);
  });

  test("follow it from a blocked process, which runs none of them later", TIMEOUT, async (t) => {
    const { cluster, first, roomId, greet } = await setUp(t, { moveAfterStall: 4_000 });
    const second = await cluster.start();
    // Both calls are then delivered in one turn, so no timer notices the lost lease between them.
    const resume = await stall(first);
    await Promise.all(["stall", "bob"].map((name) => assert.rejects(greet(name, 500), { message: "ipc_timeout" })));
    resume();
    await until(() => second.ask("has", roomId));
    await until(() => greet("ann", 500).catch(() => false), "ann");
    resume();
    await until(async () => !(await first.ask("has", roomId)));
    assert.deepEqual(await greetings(first), []);
  });
});
