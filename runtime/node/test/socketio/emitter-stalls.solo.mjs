// An emitter in a cluster with one stalled server.
//
// It runs alone, because an emitter also takes a healthy server for stalled if it does not reply within a second.
import assert from "node:assert/strict";
import { after, describe, test } from "node:test";
import { setTimeout } from "node:timers/promises";

import { Emitter } from "headcount/socket.io";

import { NODE_OPTIONS, startNode } from "../harness/nodes.mjs";
import { freePortRange } from "../harness/ports.mjs";
import { TIMEOUT, pause, start, stopAll, until } from "../harness/processes.mjs";
import { client, closeAll, news, range } from "./harness/cluster.mjs";

after(() => {
  closeAll();
  stopAll();
});

const STALLS = {
  paused: ({ child }) => pause(child),
  blocked: ({ ask }) => ask("block"),
};

describe("the clients of other servers get all of an emitter's events", { concurrency: true }, () => {
  for (const [stall, hasRelay] of [
    ["blocked", false],
    ["paused", false],
    ["paused", true],
  ]) {
    const name = `if its server is ${stall}, and it is connected to ${hasRelay ? "another" : "that server's"} node`;
    test(name, TIMEOUT, async (context) => {
      const ports = await freePortRange(2);
      // The stalled server stays a member throughout.
      const options = { cluster: `${stall}-${hasRelay}`, detectionTime: "20s" };
      const server = (name, seeds) =>
        start("socketio/harness/stalling-server.mjs", { ...NODE_OPTIONS, ...options, listen: ports, name, seeds });
      const stalled = await server("a", []);
      const healthy = await server("b", [stalled.address]);
      const relay = hasRelay && (await startNode({ ...options, name: "relay", seeds: [stalled.address] }));
      const [unlucky, socket] = await Promise.all([client(stalled), client(healthy)]);
      const emitter = await Emitter.connect({ cluster: options.cluster, nodes: relay ? relay.me().address : ports });
      context.after(() => (emitter.close(), relay && relay.kill()));
      await until(async () => (await emitter.fetchSockets()).length, 2);
      for (const { ask } of [stalled, healthy]) await until(() => ask("servers"), 2);
      await STALLS[stall](stalled);
      // An emitter trusts a server for 50 ms after a reply.
      await setTimeout(100);
      for (const number of range(5)) await emitter.emit("news", number);
      await until(() => news(socket), range(5));
      assert.deepEqual((await emitter.in(socket.id).fetchSockets())[0].data, { server: "b" });
      if (stall === "blocked") await assert.rejects(emitter.fetchSockets(), { code: "UNKNOWN" });
      else {
        stalled.child.kill("SIGCONT");
        await until(() => news(unlucky), range(5));
      }
    });
  }
});

test(
  "fetchSockets fails if a selected socket's server goes down before it has sent its data",
  TIMEOUT,
  async (context) => {
    const options = { ...NODE_OPTIONS, cluster: "down-while-fetching", detectionTime: "2s" };
    const server = (name, seeds) => start("socketio/harness/stalling-server.mjs", { ...options, name, seeds });
    const healthy = await server("a", []);
    const stalled = await server("b", [healthy.address]);
    await Promise.all([client(healthy), client(stalled)]);
    const emitter = await Emitter.connect({ cluster: options.cluster, nodes: healthy.address });
    context.after(() => emitter.close());
    for (const { ask } of [healthy, stalled]) await until(() => ask("servers"), 2);
    const fetchData = async () => (await emitter.fetchSockets()).map(({ data }) => data.server).sort();
    await until(fetchData, ["a", "b"]);
    await pause(stalled.child);
    // The sockets of a server that is already down are not selected.
    const outcome = await fetchData().catch(({ code }) => code);
    if (outcome !== "UNKNOWN") assert.deepEqual(outcome, ["a"]);
  },
);
