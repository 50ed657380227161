// Colyseus' requests to a process that is paused, unlinked or dead.
//
// It runs alone, because its nodes have a detection time of two seconds.
import assert from "node:assert/strict";
import { once } from "node:events";
import net from "node:net";
import { after, describe, test } from "node:test";

import { requestFromIPC, subscribeIPC } from "@colyseus/core";
import { HeadcountPresence } from "headcount/colyseus";

import { NODE_OPTIONS, startNode } from "../../harness/nodes.mjs";
import { freePorts } from "../../harness/ports.mjs";
import { HUNG_MS, TIMEOUT, exited, pause, start, stopAll, until } from "../../harness/processes.mjs";

after(stopAll);

/** A request with this timeout fails by itself, or its test times out. */
const NEVER_MS = 2 * TIMEOUT.timeout;

/** Longer than a request waits for a room that does not exist. */
const SHORT_MS = 500;

const fails = (request) => assert.rejects(request, { message: "ipc_timeout" });

async function startResponder(t) {
  const options = { ...NODE_OPTIONS, detectionTime: "2s" };
  const node = await startNode(options);
  t.after(() => node.kill());
  const presence = new HeadcountPresence(node);
  const responder = await start("colyseus/presence/responder.mjs", { ...options, seeds: [node.me().address] });
  const waitForTopics = (count) => until(async () => (await presence.channels("[$op]*")).length, count);
  await waitForTopics(4);
  const call = (topic, value, timeout, method = "echo") => requestFromIPC(presence, topic, method, [value], timeout);
  return { ...responder, presence, call, waitForTopics };
}

/** Two nodes that reach each other through TCP proxies, which can lose what they receive. */
async function startProxiedNodes(t, detectionTime) {
  const [nodes, sockets] = [[], new Set()];
  let isLosing = false;
  for (const port of await freePorts(2)) {
    const proxy = net.createServer((client) => {
      const upstream = net.connect(port, "127.0.0.1");
      for (const [from, to] of [
        [client, upstream],
        [upstream, client],
      ]) {
        sockets.add(from);
        from.on("data", (data) => isLosing || to.write(data));
        from.on("error", () => {}).on("close", () => to.destroy());
      }
    });
    await once(proxy.listen(0, "127.0.0.1"), "listening");
    const advertise = `127.0.0.1:${proxy.address().port}`;
    const node = await startNode({ listen: `127.0.0.1:${port}`, advertise, detectionTime }, nodes);
    nodes.push(node);
    t.after(() => {
      node.kill();
      proxy.close();
    });
  }
  /** Loses all traffic while `action` runs, and then breaks the link. */
  async function loseDuring(action) {
    isLosing = true;
    await action();
    for (const socket of sockets) socket.destroy();
    isLosing = false;
  }
  return { nodes, loseDuring };
}

describe("requests", { concurrency: true }, () => {
  test("wait for a paused process in order, unless a player waits or their caller gives up", TIMEOUT, async (t) => {
    const { child, ask, presence, call, waitForTopics } = await startResponder(t);
    await pause(child);
    const calls = [];
    const callRoom = () => calls.push(call("$room", calls.length, HUNG_MS));
    // The process is first up, then down, and then unlinked.
    await until(() => (callRoom(), presence.channels("$room")), []);
    callRoom();
    const own = call("own channel", "own", HUNG_MS);
    await Promise.all([
      fails(call("$room", "abandoned", SHORT_MS)),
      fails(call("own channel", "abandoned", SHORT_MS)),
      fails(call("$room", "seat", NEVER_MS, "_reserveSeat")),
      fails(call("$room", "seats", NEVER_MS, "_reserveMultipleSeats")),
      fails(call("p:process", "new room", NEVER_MS)),
      fails(call("$missing", "nobody", NEVER_MS)),
    ]);
    callRoom();
    await presence.publish("$shop", ["like a request", "held", []]);
    child.kill("SIGCONT");
    await waitForTopics(4);
    callRoom();
    assert.deepEqual(await Promise.all([own, ...calls]), ["own", ...calls.keys()]);
    const { requests, messages } = await ask("received");
    assert.deepEqual([requests.filter((value) => value !== "own"), messages], [[...calls.keys()], ["held"]]);
  });

  test("do not wait for a crashed process", TIMEOUT, async (t) => {
    const { child, call, waitForTopics } = await startResponder(t);
    child.kill("SIGKILL");
    await exited(child);
    await waitForTopics(0);
    await fails(call("$room", 1, NEVER_MS));
  });

  test("and their replies arrive once if a link breaks with them on it", TIMEOUT, async (t) => {
    const { nodes, loseDuring } = await startProxiedNodes(t, "20s");
    const [caller, responder] = nodes.map((node) => new HeadcountPresence(node));
    const call = (value, timeout = HUNG_MS) => requestFromIPC(caller, "$room", "echo", [value], timeout);
    const served = [];
    let reply;
    const replying = new Promise((resolve) => (reply = resolve));
    await subscribeIPC(responder, "$room", (_, [value]) => (served.push(value), replying.then(() => value)));
    await until(() => caller.channels("$room"), ["$room"]);
    const calls = [call(1)];
    await until(() => served, [1]);
    await loseDuring(async () => {
      reply();
      calls.push(call(2), call(3));
      await fails(requestFromIPC(caller, "$missing", "echo", [], NEVER_MS));
    });
    calls.push(call(4));
    assert.deepEqual(await Promise.all(calls), [1, 2, 3, 4]);
    assert.deepEqual(served, [1, 2, 3, 4]);
  });

  test("arrive once and in order, at whichever stage of an outage they are made", TIMEOUT, async (t) => {
    const { nodes, loseDuring } = await startProxiedNodes(t, "2s");
    const [caller, responder] = nodes.map((node) => new HeadcountPresence(node));
    const [calls, served] = [[], []];
    await subscribeIPC(responder, "$room", (_, [value]) => served.push(value));
    await until(() => caller.channels("$room"), ["$room"]);
    const callAndList = () => {
      calls.push(requestFromIPC(caller, "$room", "echo", [calls.length], HUNG_MS));
      return caller.channels("$room");
    };
    await loseDuring(() => until(callAndList, []));
    await until(callAndList, ["$room"]);
    await until(() => served.at(-1), calls.length - 1);
    assert.deepEqual(served, [...calls.keys()]);
    await Promise.all(calls);
  });
});
