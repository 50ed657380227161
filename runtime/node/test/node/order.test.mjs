// Calls on one key or topic take effect in the order in which they were made, whether or not they are awaited.
import assert from "node:assert/strict";
import fs from "node:fs";
import os from "node:os";
import path from "node:path";
import { after, test } from "node:test";
import { setImmediate } from "node:timers/promises";

import { HeadcountPresence } from "headcount/colyseus";

import { CallOrder } from "../../dist/native/call-order.js";
import { fastPaths, native } from "../../dist/native/index.js";
import { PROGRAMS, assertSameUnawaited } from "../harness/programs.mjs";
import { NODE_OPTIONS, startNode } from "../harness/nodes.mjs";
import { HUNG_MS, TIMEOUT, pause, start, stopAll, until } from "../harness/processes.mjs";

const range = (count) => [...Array(count).keys()];

/** Stays up while its peer is paused. */
const PATIENT = { ...NODE_OPTIONS, detectionTime: "20s" };

// The peer starts first and leads, so atomic calls wait while it is paused. Otherwise one may still complete at once:
// the reply can arrive before the native call returns.
const peer = await start("harness/peer.mjs", PATIENT);
const node = await startNode({ ...PATIENT, seeds: [peer.address] });
const { presence } = node;
after(() => {
  stopAll();
  node.kill();
});

const newKey = () => `key:${Math.random()}`;

/** Starts a pop that holds its key, which only a later turn of the event loop can release. Returns both. */
function startPendingPop(from) {
  for (const deadline = performance.now() + HUNG_MS; performance.now() < deadline;) {
    const key = newKey();
    const pop = from.lpop(key);
    if (!from.isFree(key)) return [key, pop];
  }
  assert.fail("every pop completed at once");
}

async function whilePaused(action) {
  await pause(peer.child);
  try {
    await action();
  } finally {
    peer.child.kill("SIGCONT");
  }
}

const isSettled = (promise) => Promise.race([promise.then(() => true), setImmediate(false)]);

for (const [name, calls] of Object.entries(PROGRAMS))
  test(`a random ${name} has the same results whether or not its calls are awaited`, TIMEOUT, async () => {
    const handles = [
      presence,
      presence.atomic(),
      presence.atomic(),
      presence.raw(),
      presence.atomic().raw(),
      presence.acknowledged(1, HUNG_MS),
      presence.atomic().acknowledged(1, HUNG_MS),
    ];
    await assertSameUnawaited(calls, handles);
  });

test("an expiry does not overtake an increment, also in Colyseus", TIMEOUT, async () => {
  for (const caller of [presence.atomic(), new HeadcountPresence(node)]) {
    const key = newKey();
    const results = await Promise.all([
      caller.incr(key),
      caller.expire(key, 1000),
      caller.get(key),
      caller.incr(key),
      caller.get(key),
    ]);
    assert.deepEqual([results[0], ...results.slice(2)], [1, "1", 2, "2"]);
    assert.ok((await presence.ttl(key)) > 0);
  }
});

test("Colyseus' calls keep their order while the node becomes ready", TIMEOUT, async () => {
  const colyseus = new HeadcountPresence(node);
  const received = [];
  const calls = [colyseus.subscribe("early", (message) => received.push(message))];
  const call = () => calls.push(colyseus.rpush("early", calls.length), colyseus.publish("early", calls.length));
  call();
  await colyseus.node.then(call);
  call();
  await Promise.all(calls);
  assert.deepEqual(await presence.lrange("early", 0, -1), ["1", "3", "5"]);
  await until(() => received, [1, 3, 5]);
});

test("a subscription begins and ends between the calls around it", TIMEOUT, async () => {
  for (const round of range(50)) {
    const topic = `topic:${round}`;
    const received = [];
    const receive = (message) => received.push(message);
    const before = presence.publish(topic, "before");
    const subscribing = [presence.subscribe(topic, receive), presence.owned().psubscribe(topic, receive)];
    assert.deepEqual(await Promise.all([before, presence.raw().publish(topic, "after")]), [0, 2]);
    await until(() => received, ["after", "after"]);
    for (const subscription of await Promise.all(subscribing)) subscription.end();
    assert.equal(await presence.publish(topic, "ended"), 0);
  }
});

test("Colyseus unsubscribes at once from a subscription that is still pending", TIMEOUT, async () => {
  const colyseus = new HeadcountPresence(node);
  await colyseus.node;
  await whilePaused(async () => {
    const [, listed, , unlisted] = await Promise.all([
      colyseus.subscribe("brief", () => {}),
      colyseus.channels("brief"),
      colyseus.unsubscribe("brief"),
      colyseus.channels("brief"),
    ]);
    assert.deepEqual([listed, unlisted], [["brief"], []]);
  });
});

test("a reply reaches a subscription that was made just before the request", TIMEOUT, async (t) => {
  const responder = await startNode(PATIENT, [node]);
  t.after(() => responder.leave());
  await responder.presence.subscribe("requests", (topic) => responder.presence.publish(topic, "reply"));
  await until(() => presence.channels("requests"), ["requests"]);
  let replies = 0;
  for (const round of range(200)) {
    presence.subscribe(`reply:${round}`, () => replies++);
    presence.publish("requests", `reply:${round}`);
  }
  await until(() => replies, 200);
});

test("a watch sees the changes of later calls, and none of earlier ones", TIMEOUT, async () => {
  const key = newKey();
  const [values, ofPrefix] = [[], []];
  await Promise.all([
    presence.getset(key, "before"),
    presence.watch(key, (change) => values.push(change.new)),
    presence.set(key, "after"),
    presence.watch("prefix:", (change) => ofPrefix.push(change.new), { prefix: true }),
    presence.set("prefix:key", "after"),
  ]);
  await until(() => [values, ofPrefix], [["after"], ["after"]]);
});

test("a tracked session is listed from its call until its end", TIMEOUT, async () => {
  for (const round of range(50)) {
    const topic = `arena:${round}`;
    const [before, tracked, listed] = await Promise.all([
      presence.presences(topic),
      presence.track(topic, "ann"),
      presence.presences(topic),
    ]);
    tracked.end();
    assert.deepEqual([before, listed, await presence.presences(topic)].map(Object.keys), [[], ["ann"], []]);
  }
});

test("a history's subscription follows the calls before it", TIMEOUT, async () => {
  for (const round of range(10)) {
    const history = presence.history(`chat:${round}`);
    const received = [];
    await history.publish("old");
    await Promise.all([
      history.clear(),
      history.publish("a"),
      history.subscribe(({ payload }) => received.push(payload), { gap() {} }),
      history.publish("b"),
    ]);
    await until(() => received, ["a", "b"]);
  }
});

test("a session ends after its waiting calls, and its handle stays closed", TIMEOUT, async () => {
  const key = newKey();
  const session = presence.session();
  const calls = [presence.lpop(key), session.sadd(key, "ann")];
  session.end();
  calls.push(presence.scard(key));
  await assert.rejects(session.get("other"), { code: "CLOSED" });
  assert.deepEqual(await Promise.all(calls), [null, 1, 0]);

  // This one gets the number of the ended handle.
  const next = presence.session();
  await next.set(key, "kept");
  session.end();
  await assert.rejects(session.set(key, "changed"), { code: "CLOSED" });
  assert.equal(await presence.get(key), "kept");
});

test("a waiting call keeps the bytes that it was given", TIMEOUT, async () => {
  for (const caller of [presence.atomic(), new HeadcountPresence(node)]) {
    const key = newKey();
    const [name, value] = [Buffer.from(key), Buffer.from("given")];
    const calls = [caller.incr(key), caller.set(name, value), caller.get(key)];
    for (const bytes of [name, value]) bytes.fill(0);
    assert.equal((await Promise.all(calls))[2], "given");
  }
});

test("a blocking pop takes an element before later calls do", TIMEOUT, async () => {
  const key = newKey();
  const results = await Promise.all([
    presence.rpush(key, "a", "b", "c"),
    presence.blpop(key, 0),
    presence.blpop(["empty", key], 0),
    presence.lpop(key),
    presence.llen(key),
  ]);
  assert.deepEqual(results, [3, [key, "a"], [key, "b"], "c", 0]);
});

test("a blocked pop delays nothing, also if an earlier one has emptied the list", TIMEOUT, async () => {
  const key = newKey();
  const pops = [presence.rpush(key, "a"), presence.brpop(key, 0), presence.brpop(key, 0)];
  assert.equal(await presence.llen(key), 0);
  await whilePaused(async () => {
    pops.push(presence.brpop(key, 0));
    assert.equal(await presence.lpush(key, "b", "c"), 2);
  });
  assert.deepEqual(await Promise.all(pops), [1, [key, "a"], [key, "b"], [key, "c"]]);
});

test("a stalled key delays no other key and no topic, and its atomic calls are pipelined", TIMEOUT, async (t) => {
  const key = newKey();
  const sent = t.mock.method(fastPaths, "countKey");
  let sums, read;
  await whilePaused(async () => {
    sums = range(100).map(() => presence.atomic().incr(key));
    assert.equal(sent.mock.callCount(), 100);
    read = presence.get(key);
    assert.deepEqual(
      await Promise.all([presence.set("free", "yes"), presence.get("free"), presence.publish(key, "message")]),
      [undefined, "yes", 0],
    );
    assert.equal(await isSettled(read), false);
  });
  assert.deepEqual(
    await Promise.all(sums),
    range(100).map((index) => index + 1),
  );
  assert.equal(await read, "100");
});

test("a message does not overtake a write that follows the increment of another field", TIMEOUT, async () => {
  const colyseus = new HeadcountPresence(node);
  await colyseus.node;
  const atomic = presence.atomic();
  for (const [caller, increment] of [
    [colyseus, (key) => colyseus.hincrby(key, "rounds", 1)],
    [colyseus, (key) => colyseus.hincrbyex(key, "rounds", 1, 1000)],
    [presence, (key) => atomic.hincrby(key, "rounds", 1)],
    [atomic, (key) => atomic.hincrbyBigInt(key, "rounds", 1n)],
  ]) {
    const key = newKey();
    let read, rounds;
    // It reads past the order of calls, as a subscriber on another node does.
    await presence.subscribe(key, () => (read = [fastPaths.hget(presence.handle, key, "winner")]));
    await whilePaused(async () => {
      increment(key);
      caller.hset(key, "winner", "ann");
      caller.publish(key, "ended");
      await until(() => read);
      assert.deepEqual(read, ["ann"]);
      const reads = Promise.all([caller.hget(key, "winner"), presence.hexists(key, "loser")]);
      assert.ok(await isSettled(reads));
      assert.deepEqual(await reads, ["ann", false]);
      rounds = caller.hget(key, "rounds");
    });
    assert.equal(await rounds, "1");
  }
});

test("a hash keeps its expiry if its last field is deleted after the increment of another", TIMEOUT, async () => {
  const key = newKey();
  await presence.hset(key, "winner", "ann");
  await presence.expire(key, 1000);
  await Promise.all([presence.atomic().hincrby(key, "rounds", 1), presence.hdel(key, "winner")]);
  assert.ok((await presence.ttl(key)) > 0);
});

test("a write does not hold its key while it waits for acknowledgements", TIMEOUT, async () => {
  let written;
  await whilePaused(async () => {
    written = presence.acknowledged(1, HUNG_MS).set("acknowledged", "yes");
    assert.equal(await presence.get("acknowledged"), "yes");
  });
  await written;
});

test("a burst of atomic calls waits instead of exceeding the node's limit", TIMEOUT, async () => {
  const keys = range(11).map(newKey);
  let sums;
  await whilePaused(() => (sums = keys.map((key) => range(1_010).map(() => presence.atomic().incr(key)))));
  for (const ofKey of sums)
    assert.deepEqual(
      await Promise.all(ofKey),
      range(1_010).map((index) => index + 1),
    );
});

test("the queue of waiting calls is bounded", async () => {
  const order = new CallOrder(100);
  let [release, started] = [undefined, 0];
  order.hold(["key"], "atomic", new Promise((resolve) => (release = resolve)));
  const count = () => started++;
  for (let index = 0; index < 100; index++) order.enqueue(["key"], "local", count);
  assert.throws(() => order.enqueue(["key"], "local", count), { code: "TRYAGAIN" });
  release();
  await until(() => started, 100);
  assert.ok(order.isFree("key"));
});

test("save and leave follow the waiting calls, and a kill rejects them", TIMEOUT, async (t) => {
  const dataDir = fs.mkdtempSync(path.join(os.tmpdir(), "headcount-"));
  t.after(() => fs.rmSync(dataDir, { recursive: true }));
  const leaving = await startNode({ ...PATIENT, name: "leaving", dataDir }, [node]);
  t.after(() => leaving.kill());
  const key = newKey();
  const rateLimit = (caller) => range(3).flatMap(() => [caller.atomic().incr(key), caller.expire(key, 1000)]);

  const calls = rateLimit(leaving.presence);
  const { save } = native;
  let saved;
  t.mock.method(native, "save", (...args) => ((saved = fastPaths.get(leaving.presence.handle, key)), save(...args)));
  await leaving.save(1, HUNG_MS);
  assert.equal(saved, "3");
  await Promise.all([...calls, ...rateLimit(leaving.presence), leaving.leave()]);
  await until(() => presence.get(key), "6");

  const killed = await startNode(PATIENT, [node]);
  const [stalled, pop] = startPendingPop(killed.presence);
  const rejected = [pop, killed.presence.set(stalled, "never"), killed.presence.lpop(stalled)];
  killed.kill();
  await Promise.all(rejected.map((call) => assert.rejects(call, { code: "CLOSED" })));
});

test("pipelined atomic calls keep their order while the leader changes", TIMEOUT, async (t) => {
  const others = [await startNode()];
  const caller = await startNode({}, others);
  t.after(() => [caller, ...others].forEach((each) => each.kill()));
  let isChanging = true;
  const calling = (async () => {
    const sums = range(8).map(() => []);
    for (
      const deadline = performance.now() + HUNG_MS;
      isChanging && performance.now() < deadline;
      await setImmediate()
    ) {
      for (const [key, ofKey] of sums.entries()) ofKey.push(caller.presence.atomic().incr(key));
      await sums[0].at(-50);
    }
    return Promise.all(sums.map((ofKey) => Promise.all(ofKey)));
  })();
  for (let change = 0; change < (process.env.HEADCOUNT_LONG ? 30 : 2); change++) {
    others.push(await startNode({}, [caller]));
    await others.shift().leave();
  }
  isChanging = false;
  for (const sums of await calling)
    assert.deepEqual(
      sums.filter((sum, index) => sum !== index + 1),
      [],
    );
});

test("a message does not overtake the events of earlier calls", TIMEOUT, async () => {
  const events = [];
  await presence.watchPresences("hall", ({ arrived }) => events.push(...arrived.map((name) => `${name} arrived`)));
  await presence.subscribe("hall", (text) => events.push(text));
  for (const name of range(100).map(String)) {
    void presence.track("hall", name);
    void presence.publish("hall", `${name} spoke`);
    while (events.length < 2) await setImmediate();
    assert.deepEqual(events.splice(0), [`${name} arrived`, `${name} spoke`]);
  }
});

test("a message does not overtake the events of earlier calls in a burst", TIMEOUT, async () => {
  const arrivals = new Set();
  const speakers = [];
  await presence.watchPresences("square", ({ arrived }) => arrived.forEach((name) => arrivals.add(name)));
  await presence.subscribe("square", (name) => speakers.push({ name, hasArrived: arrivals.has(name) }));
  const names = range(5000).map(String);
  for (const name of names) {
    void presence.track("square", name);
    void presence.publish("square", name);
  }
  await until(() => speakers.length === names.length);
  assert.deepEqual(
    speakers,
    names.map((name) => ({ name, hasArrived: true })),
  );
});

test("a message does not overtake the key changes of earlier calls in a burst", TIMEOUT, async () => {
  let score;
  const scores = [];
  await presence.watch("score", (change) => (score = Number(change.new)));
  await presence.subscribe("goals", (goal) => scores.push({ goal, isCounted: score >= Number(goal) }));
  const goals = range(500).map(String);
  for (const goal of goals) {
    void presence.set("score", goal);
    void presence.publish("goals", goal);
  }
  await until(() => scores.length === goals.length);
  assert.deepEqual(
    scores,
    goals.map((goal) => ({ goal, isCounted: true })),
  );
});

test("a full event queue drops messages, counts them, and keeps a topic's order", TIMEOUT, async (t) => {
  const behind = await startNode({ limits: { subscriberQueue: 1 } });
  t.after(() => behind.kill());
  const { presence } = behind;
  const [arrivals, speakers] = [[], []];
  let missed = 0;
  await presence.watchPresences("stage", ({ arrived }) => arrivals.push(...arrived));
  await presence.subscribe("stage", (text) => speakers.push(Number(text)), { gap: (count) => (missed += count) });
  for (const name of range(150).map(String)) {
    void presence.track("stage", name);
    void presence.publish("stage", name.padEnd(1 << 20));
  }
  await until(() => [arrivals.length, speakers.length + missed], [150, 150]);
  assert.ok(speakers.length <= 70, `${speakers.length} messages of 1 MiB were queued`);
  assert.deepEqual(
    speakers,
    speakers.toSorted((a, b) => a - b),
  );
});
