// Embedded nodes: data, pub/sub, sessions and errors.
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { after, before, test } from "node:test";
import { Worker } from "node:worker_threads";

import { Node } from "headcount";

import { startNode, waitForReplication } from "../harness/nodes.mjs";
import { HUNG_MS, until } from "../harness/processes.mjs";
import { CLUSTER_ONLY, isOnRedis } from "../harness/redis-backend.mjs";
import { nextWarning } from "../harness/warnings.mjs";

let a, b;
before(async () => {
  a = await startNode({ name: "a" });
  b = await startNode({ name: "b" }, [a]);
});
// Leaving would wait for the node that a test has killed.
after(() => [a, b].forEach((node) => node.kill()));

const acknowledgedHandles = (nodes) => (isOnRedis ? [] : [a.presence.acknowledged(nodes, HUNG_MS)]);
const countSubscriptions = () => a.stats().presence[isOnRedis ? "topics" : "subscriptions"];
const code = (expected) => (error) => error.code === expected && error instanceof Error;

test("an option that is out of range is refused under its JavaScript name", async () => {
  const start = (options) => Node.start({ listen: "127.0.0.1:0", ...options });
  await assert.rejects(start({ clusterSize: 501 }), /`clusterSize` is 501/);
  await assert.rejects(start({ limits: { maxAtomicCalls: 0 } }), /`limits.maxAtomicCalls` is 0/);
});

test("writes on one node are readable on another", async () => {
  const [here, there] = [a.presence, b.presence];
  assert.equal(await here.hset("room", "players", 5), true);
  assert.equal(await here.hset("room", "players", "7"), false);
  assert.equal(await here.sadd("lobby", "ann", "bob"), 2);
  assert.equal(await here.sadd("lobby", "ann"), 0);
  await here.set("name", "Zoë ☂");
  await here.rpush("queue", "one", "two");
  await until(async () => (await there.llen("queue")) === 2);
  assert.deepEqual({ ...(await there.hgetall("room")) }, { players: "7" });
  assert.deepEqual((await there.smembers("lobby")).sort(), ["ann", "bob"]);
  assert.equal(await there.sismember("lobby", "ann"), true);
  assert.equal(await there.get("name"), "Zoë ☂");
  assert.equal(await there.get("nothing"), null);
  assert.equal(await there.lpop("queue"), "one");
  assert.deepEqual(await there.brpop(["none", "queue"], HUNG_MS / 1000), ["queue", "two"]);
  assert.equal(await there.brpop("queue", 0.05), null);
});

test("binary and string values round-trip unchanged", async () => {
  const bytes = Buffer.from([0, 255, 254, 10]);
  await a.presence.set("bytes", bytes);
  assert.deepEqual(await a.presence.raw().get("bytes"), bytes);
  const long = "ü".repeat(500);
  for (const text of [long, "x".repeat(123), "x".repeat(124), "x".repeat(128), ""]) {
    await a.presence.set("text", text);
    assert.equal(await a.presence.get("text"), text);
  }
});

test("atomic commands return unique results across nodes", async () => {
  const sums = await Promise.all([a, b, a, b].map(({ presence }) => presence.atomic().incr("ticket")));
  assert.deepEqual(sums.sort(), [1, 2, 3, 4]);
  const won = await Promise.all([a, b].map(({ presence }) => presence.setNx("seat", "taken", 600)));
  assert.deepEqual(won.sort(), [false, true]);
  assert.equal(await a.presence.compareAndSet("seat", "taken", null), true);
  assert.equal(await a.presence.compareAndSet("seat", "taken", "mine"), false);
});

test("topic and pattern subscribers receive messages in order until they unsubscribe", async () => {
  const [received, matched] = [[], []];
  const chat = await b.presence.subscribe("chat:1", (message) => received.push(message));
  const all = await b.presence.psubscribe("chat:*", (message, topic) => matched.push([topic, message]));
  await waitForReplication(b);
  for (let n = 0; n < 1000; n++) await a.presence.publish("chat:1", n);
  await until(() => received.length === 1000 && matched.length === 1000);
  assert.deepEqual(
    received,
    Array.from({ length: 1000 }, (_, n) => String(n)),
  );
  assert.deepEqual(matched[0], ["chat:1", "0"]);
  chat.end();
  all.end();
  await until(async () => (await a.presence.publish("chat:1", "nobody hears this")) === 0);
  assert.equal(received.length, 1000);
});

test("a tracked key is present until its session ends, and watchers see the changes", CLUSTER_ONLY, async () => {
  const [diffs, changes] = [[], []];
  const following = await b.presence.watchPresences("arena", (diff) => diffs.push(diff));
  const watching = await b.presence.watch("door", (change) => changes.push(change));
  const seat = await a.presence.track("arena", "ann", "level 7");
  await until(() => diffs.some((diff) => diff.arrived.includes("ann")));
  const { ann } = await b.presence.presences("arena");
  assert.deepEqual([ann[0].node, ann[0].meta], ["a", "level 7"]);
  const session = a.presence.session();
  await session.set("door", "open");
  await until(() => changes.length === 1);
  seat.end();
  session.end();
  await until(() => diffs.some((diff) => diff.gone.includes("ann")) && changes.length === 2);
  assert.deepEqual(
    changes.map(({ kind, old, new: now, node }) => [kind, old, now, node]),
    [
      ["set", null, "open", "a"],
      ["removed", "open", null, "a"],
    ],
  );
  following.end();
  watching.end();
});

test("track ends at once, also through a handle that waits for acknowledgements, and leaves nothing behind if it fails", async () => {
  for (const presence of [a.presence, ...acknowledgedHandles("all")]) {
    const seat = await presence.track("gate", "ann");
    assert.equal((await a.presence.presenceCount("gate")).players, 1);
    seat.end();
    seat.end();
    assert.deepEqual(await a.presence.presences("gate"), {});
  }
  if (!isOnRedis) await assert.rejects(a.presence.acknowledged(9, 10).track("gate", "bob"));
  await assert.rejects(a.presence.track("x".repeat(1 << 20), "bob"), /max_key_bytes/);
  assert.deepEqual(await a.presence.presences("gate"), {});
});

test("a session that ends takes its tracked keys and other entries with it, also if they were not awaited", async () => {
  for (const presence of [a.presence, ...acknowledgedHandles("all")]) {
    const session = presence.session();
    await session.sadd("yard", "ann");
    const seat = await session.track("fence", "ann");
    const pending = session.track("fence", "bob");
    session.end();
    await pending;
    assert.deepEqual([await a.presence.smembers("yard"), await a.presence.presences("fence")], [[], {}]);
    seat.end();
  }
});

test("presence queries count, page and look up players, and a stream follows the counts", async () => {
  const updates = [];
  const counting = await b.presence.watchPresenceCounts("hall:", (update) => updates.push(update));
  await until(() => updates, [{ counts: [], snapshot: true }]);
  const seats = await Promise.all(
    [
      ["hall:1", "10"],
      ["hall:1", "9"],
      ["hall:1", "9"],
      ["hall:1", Buffer.from([0xfe])],
      ["hall:1", Buffer.from([0xff])],
      ["hall:2", "9"],
    ].map(([topic, key]) => a.presence.track(topic, key, "here")),
  );
  const counts = [
    { topic: "hall:1", players: 4, sessions: 5 },
    { topic: "hall:2", players: 1, sessions: 1 },
  ];
  await until(() => b.presence.presenceCounts("hall:"), counts);
  assert.deepEqual(await b.presence.presenceCount("hall:1"), counts[0]);
  if (!isOnRedis) assert.deepEqual(await b.presence.topicsOf("9"), ["hall:1", "hall:2"]);
  assert.deepEqual(
    (await b.presence.presencesOf("hall:1", "9")).map(({ node, meta }) => [node, meta]),
    Array(2).fill([isOnRedis ? null : "a", "here"]),
  );
  const keys = [];
  for (let after; after !== null;) {
    const { players, next } = await b.presence.presencePage("hall:1", { after, size: 3 });
    keys.push(players.map(({ key }) => key));
    after = next;
  }
  assert.deepEqual(keys, [["10", "9", "\ufffd"], ["\ufffd"]]);
  for (const size of [0, -1, 1.5, 10_001, 2 ** 32 + 1, "3"])
    await assert.rejects(b.presence.presencePage("hall:1", { size }), /from 1 to 10000/);
  for (const call of [
    b.presence.presencePage("hall:1", 1),
    b.presence.presencePage("hall:1", { limit: 1 }),
    b.presence.watchPresenceCounts("hall:"),
  ])
    await assert.rejects(call, { code: "BADOPTION" });
  const latest = (topic) =>
    updates.flatMap((update) => update.counts).findLast((count) => count.topic === topic)?.players;
  await until(() => latest("hall:2"), 1);
  for (const seat of seats) seat.end();
  await until(() => [latest("hall:1"), latest("hall:2")], [0, 0]);
  counting.end();
});

test("values and messages keep a byte-order mark, and invalid UTF-8 in them is replaced", async () => {
  const long = "é".repeat(500);
  const bytes = Buffer.concat([Buffer.from(`\ufeff${long}`), Buffer.from([0xff, 0x41, 0xe2, 0x98])]);
  const [expected, received] = [`\ufeff${long}\ufffdA\ufffd`, []];
  await a.presence.set("invalid text", bytes);
  await a.presence.sadd("invalid members", bytes);
  const subscription = await a.presence.subscribe("invalid text", (message) => received.push(message));
  await a.presence.publish("invalid text", bytes);
  assert.equal(await a.presence.get("invalid text"), expected);
  assert.deepEqual(await a.presence.smembers("invalid members"), [expected]);
  await until(() => received, [expected]);
  subscription.end();
});

test("nodes send requests to each other", async () => {
  const ends = [];
  for (const node of [a, b]) ends.push(await node.serve("size", (value, from) => ({ from, length: value.length })));
  await Promise.all([a, b].map(waitForReplication));
  assert.deepEqual(await a.ask("b", "size", "arena", HUNG_MS), { from: "a", length: 5 });
  assert.deepEqual(
    { ...(await b.askAll("size", [1, 2], HUNG_MS)) },
    { a: { reply: { from: "b", length: 2 } }, b: { reply: { from: "b", length: 2 } } },
  );
  const warned = nextWarning(/length/);
  await assert.rejects(a.ask("b", "size", null, HUNG_MS), {
    code: "UNKNOWN",
    message: /the handler on b failed or was stopped/,
  });
  await warned;
  ends.forEach((serving) => serving.end());
  await assert.rejects(a.ask("nobody", "size"), /no node named "nobody"/);
  await until(() => a.ask("b", "size", "").then(() => false, code("NOTSENT")));
});

test("sockets of a custom protocol join cluster-wide rooms", CLUSTER_ONLY, async () => {
  const [here, there] = await Promise.all([a.rooms("/game"), b.rooms("/game")]);
  const received = [];
  const ended = new Promise((end) => {
    const ann = here.connect("ann", { packet: (packet) => received.push(packet), end }, "level 7");
    ann.join("red", "blue");
  });
  await until(async () => (await there.to("red").sockets()).length === 1);
  await until(() => there.sockets(), [{ id: "ann", server: "a", rooms: ["blue", "red"], data: "level 7" }]);
  await there.to("red").broadcast("to red");
  await there.except("blue").broadcast("not to ann");
  await there.to("ann").leave("red");
  await there.to("red").broadcast("she has left");
  await there.broadcast("to all");
  await until(() => received.length === 2);
  assert.deepEqual(received, ["to red", "to all"]);
  await there.to("blue").disconnect();
  await ended;
});

test("64-bit counters are exact on every kind of handle", async () => {
  const [here, above] = [a.presence, 2n ** 53n];
  for (const presence of [here, here.owned(), here.atomic(), here.raw(), ...acknowledgedHandles(1)]) {
    assert.equal(await presence.incrbyBigInt("exact", above), above);
    assert.equal(await presence.incrbyBigInt("exact", 1n), above + 1n);
    assert.equal(await here.get("exact"), String(above + 1n));
    assert.equal(await presence.hincrbyBigInt("exact fields", "f", -(2n ** 63n)), -(2n ** 63n));
    assert.equal(await presence.hincrbyBigInt("exact fields", "f", 1n), 1n - 2n ** 63n);
    await here.del("exact", "exact fields");
  }
  await here.incrbyBigInt("exact", 2n ** 63n - 1n);
  await assert.rejects(here.incrbyBigInt("exact", 1n), /overflow/);
  await assert.rejects(here.incrbyBigInt("exact", 2n ** 63n), /not an integer/);
  await assert.rejects(here.incrbyBigInt("exact", 1), /must be a BigInt, such as 5n/);
});

test("the queue of large messages is bounded, and dropped ones are reported as a gap", async () => {
  const node = await Node.start({ name: "behind", listen: "127.0.0.1:0", limits: { subscriberQueue: 1 } });
  let [received, missed] = [0, 0];
  await node.presence.subscribe("large", () => received++, { gap: (count) => (missed += count) });
  const message = Buffer.alloc(1 << 20);
  // This loop never yields to the event loop.
  for (let sent = 0; sent < 150; sent++) await node.presence.publish("large", message);
  await until(() => received + missed === 150);
  assert.ok(received <= 70, `${received} messages of 1 MiB were queued`);
  await node.leave();
});

test("an invalid call fails with a code and a message", async () => {
  await a.presence.hset("hash", "f", "v");
  await assert.rejects(a.presence.incr("hash"), code("WRONGTYPE"));
  await assert.rejects(a.presence.incrby("hash", 1.5), /not an integer/);
  for (const value of [undefined, null, {}, true])
    await assert.rejects(a.presence.set("k", value), /a string, a number or a Uint8Array/);
  await assert.rejects(Node.start({ sedes: [] }), /there is no option `sedes`; did you mean `seeds`\?/);
  await assert.rejects(Node.start({ joinTimeout: 5 }), /the option `joinTimeout` is 5, but must be a duration/);
  await assert.rejects(Node.start({ limits: { maxKeyByte: 5 } }), /did you mean `limits.maxKeyBytes`\?/);
  if (!isOnRedis)
    await assert.rejects(Node.start({ listen: a.me().address }), /this process has already started a node/);
  const gone = await startNode({ name: "gone" });
  const waiting = assert.rejects(gone.presence.blpop("never", 0), code("CLOSED"));
  gone.kill();
  await waiting;
  await until(() => gone.presence.get("k").then(() => false, code("CLOSED")));
  assert.throws(() => gone.members(), code("CLOSED"));
  await assert.rejects(
    gone.presence.subscribe("t", () => {}),
    code("CLOSED"),
  );
  await assert.rejects(Node.start(null), /options must be an object/);
});

test("a killed node is reported as down, and its ephemeral entries are removed", async () => {
  const states = [];
  a.on("member", ({ name, state }) => name === "c" && states.push(state));
  const c = await startNode({ name: "c" }, [a]);
  await c.presence.owned().sadd("online", "cat");
  await until(() => a.presence.sismember("online", "cat"));
  await until(() => states.length > 0);
  c.kill();
  await until(async () => !(await a.presence.sismember("online", "cat")));
  await until(() => states.length > 1);
  // On Redis, its lease may be removed between two polls.
  assert.deepEqual(states.slice(0, 2), ["up", isOnRedis && states[1] === "gone" ? "gone" : "down"]);
  if (!isOnRedis) await until(countSubscriptions, 0);
});

test("a node stays up while its event loop is blocked", CLUSTER_ONLY, async (context) => {
  const observer = await startNode({ name: "observer", detectionTime: "3s" });
  context.after(() => observer.kill());
  const script = `
    const { Node } = require("headcount");
    Node.start({ name: "busy", listen: "127.0.0.1:0", detectionTime: "3s", seeds: ["${observer.me().address}"] }).then(async (node) => {
      await node.ready();
      await node.presence.owned().set("busy", "yes");
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 5000);
      await node.leave();
    });`;
  const states = [];
  observer.on("member", ({ name, state }) => name === "busy" && states.push(state));
  const worker = new Worker(script, { eval: true });
  await new Promise((resolve, reject) => worker.on("exit", resolve).on("error", reject));
  await until(() => states.includes("gone"));
  assert.deepEqual(states, ["up", "gone"]);
});

test("the process exits after its node leaves, and a throwing callback affects no other subscriber", () => {
  const script = `
    const { Node } = require("headcount");
    process.on("uncaughtException", (error) => console.log(error.message));
    (async () => {
      const node = await Node.start({ listen: "127.0.0.1:0" });
      const received = [];
      await node.presence.subscribe("t", (message) => { received.push(message); throw new Error("thrown at " + message); });
      let resolve;
      const done = new Promise((done) => (resolve = done));
      await node.presence.subscribe("t", (message) => message === "2" && resolve());
      for (const message of [1, 2]) await node.presence.publish("t", message);
      await done;
      while (received.length < 2) await new Promise(setImmediate);
      console.log(received.join());
      await node.leave();
    })();`;
  const result = spawnSync(process.execPath, ["-e", script], { encoding: "utf8", timeout: HUNG_MS });
  assert.equal(result.status, 0, result.stderr);
  assert.deepEqual(result.stdout.trim().split("\n").sort(), ["1,2", "thrown at 1", "thrown at 2"]);
});

test("ended subscriptions do not leak", async () => {
  // On Redis, the copies of topics have subscriptions too.
  const kept = isOnRedis ? countSubscriptions() : 0;
  for (let round = 0; round < 20; round++) {
    const subscriptions = await Promise.all(
      Array.from({ length: 500 }, (_, n) => a.presence.subscribe(`t${n}`, () => {})),
    );
    subscriptions.forEach((subscription) => subscription.end());
  }
  await until(() => countSubscriptions() <= kept);
});
