// Colyseus' requests between processes, and the subscriptions that they need.
import assert from "node:assert/strict";
import { after, test } from "node:test";
import { setImmediate } from "node:timers/promises";

import { requestFromIPC, subscribeIPC } from "@colyseus/core";
import { HeadcountPresence, gapTopic } from "headcount/colyseus";

import { NODE_OPTIONS, startNode } from "../../harness/nodes.mjs";
import { COLYSEUS_CORES, HUNG_MS, TIMEOUT, pause, start, stopAll, until } from "../../harness/processes.mjs";

/** A paused node is waited for until it is down, which takes as long as the options allow. */
const PATIENT = { ...NODE_OPTIONS, detectionTime: "20s", limits: { subscribeWait: "300s" } };

const first = await startNode(PATIENT);
const second = await startNode(PATIENT, [first]);
const [caller, responder] = [first, second].map((node) => new HeadcountPresence(node));
after(() => {
  stopAll();
  return Promise.all([first.kill(), second.kill()]);
});

const call = (topic, value, from = caller, request = requestFromIPC) => request(from, topic, "echo", [value], HUNG_MS);

async function serve(topic, handler = (_, [value]) => value) {
  await subscribeIPC(responder, topic, handler);
  await until(() => caller.channels(topic), [topic]);
}

await serve("$echo");

for (const version of COLYSEUS_CORES) {
  test(`${version}: calls need no subscriptions of their own`, TIMEOUT, async () => {
    const { requestFromIPC: request } = await import(version);
    await serve(`$${version}`, () => responder.channels("ipc:*"));
    await until(() => call(`$${version}`, 0, caller, request), []);
  });
}

test("concurrent callers get their own replies, also on one node", TIMEOUT, async () => {
  const callers = [caller, responder, new HeadcountPresence(first)];
  const values = Array.from({ length: 300 }, (_, index) => index);
  assert.deepEqual(await Promise.all(values.map((value) => call("$echo", value, callers[value % 3]))), values);
});

test("a burst of replies is not limited by the queue of one subscription", TIMEOUT, async () => {
  const held = [];
  await serve("$slow", (_, [value]) => new Promise((resolve) => held.push(() => resolve(value))));
  const calls = [];
  while (calls.length < 2_500) {
    for (let count = 0; count < 500; count++) calls.push(call("$slow", calls.length));
    await until(() => held.length, calls.length);
  }
  for (const reply of held) reply();
  assert.deepEqual(await Promise.all(calls), [...calls.keys()]);
});

test("requests that wait for a new room keep their order", TIMEOUT, async (t) => {
  // The retries end after 200 ms, which must not pass on a slow machine.
  const frozen = Date.now();
  t.mock.method(Date, "now", () => frozen);
  const served = [];
  const calls = [call("$starting", 1), call("$starting", 2)];
  await setImmediate();
  subscribeIPC(caller, "$starting", (_, [value]) => served.push(value));
  await Promise.all([...calls, call("$starting", 3)]);
  assert.deepEqual(served, [1, 2, 3]);
});

test("an application's own ipc: topics are ordinary ones", TIMEOUT, async () => {
  const received = [];
  await caller.subscribe("ipc:broadcast", (message) => received.push(message));
  await until(() => responder.channels("ipc:broadcast"), ["ipc:broadcast"]);
  await responder.publish("ipc:broadcast", "hello");
  await until(() => received, ["hello"]);
  await caller.publish("ipc:broadcast", ["like a request", "broadcast", []]);
  await until(() => received[1], ["like a request", "broadcast", []]);
  await caller.unsubscribe("ipc:broadcast");
});

test("a topic that only looks like that of a reply misses no message, and repeats none", TIMEOUT, async () => {
  const received = [];
  for (let index = 100; index < 150; index++) {
    const topic = `ipc:player${index}`;
    await caller.subscribe(topic, (message) => received.push(message));
    await responder.publish(topic, index);
    await until(() => received.at(-1), index);
  }
  await caller.subscribe("ipc:a.b.c.d.e", (message) => received.push(message));
  for (const topic of ["ipc:a.b.c.d.e", "ipc:player100"]) {
    await responder.publish(topic, topic);
    await until(() => received.at(-1), topic);
  }
  assert.equal(received.length, 52);
  for (const topic of await caller.channels("ipc:*")) await caller.unsubscribe(topic);
});

test("requests do not depend on the source text of Colyseus' callbacks", TIMEOUT, async () => {
  // A bound function has none.
  const bundled = Object.create(caller, {
    subscribe: { value: (topic, callback) => caller.subscribe(topic, callback.bind()) },
  });
  await serve("$bundled", () => responder.channels("ipc:*"));
  await until(() => call("$bundled", 0, bundled), []);
  await assert.rejects(requestFromIPC(bundled, "$missing", "echo", [], 2 * TIMEOUT.timeout), {
    message: "ipc_timeout",
  });
});

test("a topic that looks like that of a reply is told of a gap", TIMEOUT, async (t) => {
  const node = await startNode(PATIENT);
  t.after(() => node.kill());
  const crashing = await startNode(PATIENT, [node]);
  const presence = new HeadcountPresence(node);
  const gaps = [];
  await presence.subscribe(gapTopic("ipc:broadcast"), ({ topic }) => gaps.push(topic));
  await presence.subscribe("ipc:broadcast", () => {});
  await until(() => crashing.presence.channels("ipc:*"), ["ipc:broadcast"]);
  crashing.kill();
  await until(() => gaps[0], "ipc:broadcast");
});

test(
  "only an application's subscriptions wait for a paused third process, and not until it resumes",
  TIMEOUT,
  async () => {
    const { child } = await start("harness/peer.mjs", { ...PATIENT, seeds: [first.me().address] });
    for (const node of [first, second])
      await until(() => node.members().filter(({ state }) => state === "up").length, 3);
    await caller.subscribe("linked", () => {});
    await pause(child);
    const confirmed = [];
    await Promise.all(
      ["chat", "p:ann", "concurrent:own:topic", "ipc:own", "$lobby"].map((topic) =>
        caller.subscribe(topic, () => {}).then(() => confirmed.push(topic)),
      ),
    );
    assert.equal(confirmed[0], "$lobby");

    await serve("$new-room");
    assert.equal(await call("$new-room", 1), 1);
    assert.equal(await call("$new-room", 2, new HeadcountPresence(first)), 2, "also the first call");
    child.kill("SIGCONT");
  },
);
