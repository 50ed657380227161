// Every loss of messages is reported: to a callback or, without one, in a warning.
import assert from "node:assert/strict";
import { test } from "node:test";

import { HeadcountPresence, gapTopic } from "headcount/colyseus";

import { startNode } from "../harness/nodes.mjs";
import { TIMEOUT, until } from "../harness/processes.mjs";

const warnings = [];
process.removeAllListeners("warning").on("warning", ({ message }) => warnings.push(message));
const warned = (pattern) => until(() => warnings.some((message) => pattern.test(message)));

/** 100 of these overflow the node's queue of events, if they are sent in one turn of the event loop. */
const LARGE = "x".repeat(1_000_000);

let skipped = 0;

/** Also lets the time pass during which a warning is not repeated. */
async function setUp(t, options) {
  const now = performance.now.bind(performance);
  skipped += 10_000;
  t.mock.method(performance, "now", () => now() + skipped);
  warnings.length = 0;
  const node = await startNode(options);
  t.after(() => node.kill());
  return node;
}

/** Crashes a peer from which the node has received a message. */
async function crashPublisher(node, topic, hasReceived) {
  const peer = await startNode({}, [node]);
  await until(async () => (await peer.presence.publish(topic, "1")) > 0);
  await until(hasReceived);
  peer.kill();
}

for (const method of ["subscribe", "psubscribe"]) {
  test(`${method} without a gap callback warns when a publisher crashes`, TIMEOUT, async (t) => {
    const node = await setUp(t);
    let [received, gaps] = [0, 0];
    await node.presence[method]("handled", () => {}, { gap: () => gaps++ });
    await node.presence[method]("gifts", () => received++);
    await crashPublisher(node, "gifts", () => received);
    await warned(/subscription for "gifts" may have missed messages.*pass a gap callback/);
    await until(() => gaps);
    assert.equal(warnings.length, 1);
  });
}

test("a watch without a gap callback warns when it falls behind", TIMEOUT, async (t) => {
  const { presence } = await setUp(t, { limits: { watcherQueue: 1 } });
  await presence.watch("busy", () => {});
  await until(() => {
    for (let count = 0; count < 1_000; count++) presence.set("busy", count);
    return warnings.some((message) => /watch for "busy" (has|may have) missed/.test(message));
  });
});

test("a history subscription without a gap callback warns of trimmed messages", TIMEOUT, async (t) => {
  const history = (await setUp(t)).presence.history("chat", { maxLen: 1 });
  const [after] = await Promise.all(["a", "b", "c"].map((message) => history.publish(message)));
  await history.subscribe(() => {}, { after });
  await warned(/history subscription for "chat" may have missed/);
});

test("Colyseus: the gap topic counts the messages that a full queue drops", TIMEOUT, async (t) => {
  const presence = new HeadcountPresence(await setUp(t, { limits: { subscriberQueue: 1 } }));
  let [received, missed] = [0, 0];
  await presence.subscribe("gifts", () => received++);
  await presence.subscribe(gapTopic("gifts"), (gap) => {
    assert.equal(gap.topic, "gifts");
    missed += gap.missed;
  });
  assert.deepEqual(await presence.channels(), ["gifts"], "the gap topic is local");
  for (let count = 0; count < 100; count++) presence.publish("gifts", LARGE);
  await until(() => received + missed, 100);
  assert.ok(missed > 0);
  assert.deepEqual(warnings, []);
});

test(
  "Colyseus: a crash is reported on gap topics, and for other topics of the application in a warning",
  TIMEOUT,
  async (t) => {
    const node = await setUp(t);
    const presence = new HeadcountPresence(node);
    const [received, gaps] = [[], []];
    // As Colyseus does at its start. Requests to a process time out, so their topic needs no warning.
    await presence.subscribe("p:process", () => {});
    await presence.hset("roomcount", "process", "0,0");
    await presence.subscribe("gifts", (gift) => received.push(gift));
    await presence.subscribe(gapTopic("gifts"), (gap) => gaps.push(gap));
    await presence.subscribe("unhandled", () => {});
    await crashPublisher(node, "gifts", () => received.length);
    await until(() => gaps[0], { topic: "gifts", missed: undefined });
    await warned(/subscription for "unhandled" may have missed messages.*gapTopic/);
    assert.equal(warnings.length, 1);
  },
);

test("Colyseus: a message that is not JSON is ignored with a warning", TIMEOUT, async (t) => {
  const node = await setUp(t);
  await new HeadcountPresence(node).subscribe("gifts", assert.fail);
  await node.presence.publish("gifts", "{");
  await warned(/message on "gifts" that is not valid JSON/);
});
