// Rosters and channels.
import assert from "node:assert/strict";
import { getEventListeners } from "node:events";
import { after, before, test } from "node:test";
import { setImmediate } from "node:timers/promises";

import { createClient } from "redis";

import { startNode, waitForReplication } from "../harness/nodes.mjs";
import { CLUSTER_ONLY, isOnRedis } from "../harness/redis-backend.mjs";
import { metasOf, mirror } from "../harness/rosters.mjs";
import { until } from "../harness/until.mjs";
import { nextWarning } from "../harness/warnings.mjs";

const MAX_WINDOW_MS = 600_000;

let a, b;
before(async () => {
  a = await startNode({ name: "a", resp: { listen: "127.0.0.1:0" } });
  b = await startNode({ name: "b" }, [a]);
});
after(() => [a, b].forEach((node) => node.kill()));

test("another node lists, counts and pages the sessions, whose references outlast updates", async () => {
  const [here, there] = [a.roster("lobby"), b.roster("lobby")];
  const alice = await here.track("alice", { level: 7 });
  await here.track("alice", { level: 1 });
  await here.track("__proto__", null);
  const [, { reference }] = await here.get("alice");
  await Promise.all([alice.update({ level: 8 }), alice.update({ level: 9 })]);

  const expected = { ["__proto__"]: [null], alice: [{ level: 1 }, { level: 9 }] };
  await until(async () => metasOf(await there.list()), expected);
  assert.deepEqual((await there.get("alice"))[1], { reference, meta: { level: 9 } });
  assert.deepEqual([await there.count(), await there.get("bob"), (await there.list()).constructor], [2, [], undefined]);
  const first = await there.page({ size: 1 });
  const second = await there.page({ after: first.next });
  assert.deepEqual([first.players, second.players].map(Object.keys), [["__proto__"], ["alice"]]);
  assert.equal(second.next, null);
});

test("a follower gets only its players, which can be added and removed", async () => {
  const online = a.roster("friends");
  const [bob] = await Promise.all(["bob", "carol", "dave"].map((name) => online.track(name, "online")));
  const seen = mirror();
  const friends = await a.roster("friends").follow(new Set(["bob", "carol", "erin"]), seen);
  assert.deepEqual(seen.metas(), { bob: ["online"], carol: ["online"] });

  friends.add("dave");
  await until(seen.metas, { bob: ["online"], carol: ["online"], dave: ["online"] });
  friends.remove("carol");
  await until(seen.metas, { bob: ["online"], dave: ["online"] });
  await bob.update("away");
  await b.roster("friends").track("erin", "playing");
  await until(seen.metas, { bob: ["away"], dave: ["online"], erin: ["playing"] });

  friends.end();
  friends.remove("bob");
  assert.throws(() => friends.add("carol"), { code: "CLOSED" });
});

test("with a reconnect window, a reload shows as no leave in any stream, and a leave shows later", async () => {
  const [room, brief] = [MAX_WINDOW_MS, 1000].map((reconnectWindow) => a.roster("reload:1", { reconnectWindow }));
  const [page, reloaded] = [new AbortController(), new AbortController()];
  await room.track("alice", 1, { signal: page.signal });
  const [watched, followed, late] = [mirror(), mirror(), mirror()];
  const [counts, diffs] = [[], []];
  await room.watch(watched);
  await room.follow(["alice"], followed);
  await a.presence.watchPresences("reload:1", (diff) => diffs.push(diff));
  await a.presence.watchPresenceCounts("reload:", (update) => counts.push(...update.counts));
  const playerCounts = () => counts.map(({ players }) => players).filter((it, index, all) => it !== all[index - 1]);

  page.abort();
  await until(() => watched.updates.at(-1).players.alice[0].away, true);
  await room.watch(late);
  assert.deepEqual(late.metas(), { alice: [1] });
  await brief.track("alice", 2, { signal: reloaded.signal });
  for (const seen of [watched, followed, late]) {
    await until(seen.metas, { alice: [2] });
    assert.ok(seen.updates.every(({ count }) => count === 1));
  }
  await until(() => diffs.some(({ joins }) => joins.alice?.[0].meta === "2"));
  assert.deepEqual(
    diffs.flatMap(({ arrived, gone }) => [...arrived, ...gone]),
    ["alice"],
  );
  await room.track("bob", 1);
  await until(playerCounts, [1, 2]);

  reloaded.abort();
  await until(() => [watched.metas(), followed.metas(), playerCounts()], [{ bob: [1] }, {}, [1, 2, 1]]);
  await until(() => diffs.flatMap(({ gone }) => gone), ["alice"]);
});

for (const [name, watch, keysOf] of [
  ["a roster", (topic, listener) => a.roster(topic).watch(listener), (update) => update.players],
  ["presences", (topic, listener) => a.presence.watchPresences(topic, listener), (diff) => diff.joins],
]) {
  test(`each watcher of ${name} starts where it was called, with its own copy, and ends alone`, async () => {
    const room = a.roster(name);
    const [watchers, expected, sessions] = [[], [], []];
    // In a cluster nothing is awaited, so all these snapshots and changes are queued together.
    for (let step = 0; step < 12; step++) {
      const items = [];
      watchers.push({ items, started: watch(name, (item) => items.push(item)) });
      // On Redis, a snapshot can include later calls.
      if (isOnRedis) await watchers.at(-1).started;
      expected.push(sessions.map((_, index) => `p${index}`));
      if (step % 3 !== 0) sessions.push(room.track(`p${sessions.length}`, step));
    }
    const handles = await Promise.all(watchers.map(({ started }) => started));
    assert.deepEqual(
      watchers.map(({ items: [first] }) => [first.snapshot, first.arrived, Object.keys(keysOf(first))]),
      expected.map((keys) => [true, keys, keys]),
    );
    assert.deepEqual(watchers[1].items[0], watchers[0].items[0]);
    assert.notEqual(watchers[1].items[0], watchers[0].items[0]);

    const all = sessions.map((_, index) => `p${index}`);
    for (const { items } of watchers) await until(() => items.flatMap(({ arrived }) => arrived), all);
    handles[0].end();
    handles[0].end();
    (await sessions[0]).end();
    const gone = () => watchers.map(({ items }) => items.flatMap(({ gone }) => gone).join());
    await until(gone, ["", ...Array(11).fill("p0")]);

    const firstItem = async () => {
      let first;
      (await watch(name, (item) => (first ??= item))).end();
      return first;
    };
    const ofSharedStream = await firstItem();
    for (const handle of handles) handle.end();
    assert.deepEqual(ofSharedStream, await firstItem());
    assert.deepEqual(ofSharedStream.arrived, all.slice(1));
  });
}

for (const moment of ["before the calls", "while they are pending", "afterwards"]) {
  test(`a signal that aborts ${moment} leaves nothing behind`, async (context) => {
    const [room, chat] = [a.roster(moment), a.channel(moment)];
    const [controller, reason, listener] = [new AbortController(), new Error("disconnected"), context.mock.fn()];
    const { signal } = controller;
    if (moment === "before the calls") controller.abort(reason);
    const calls = Promise.allSettled([
      room.track("alice", null, { signal }),
      room.tryTrack("bob", null, 6, { signal }),
      room.watch(listener, { signal }),
      room.follow(["carol"], listener, { signal }),
      chat.subscribe(listener, { signal }),
      a.presence.watchPresenceCounts(moment, listener, { signal }),
    ]);
    assert.ok(getEventListeners(signal, "abort").length <= 1);
    if (moment === "afterwards") await calls;
    controller.abort(reason);
    listener.mock.resetCalls();
    const reasons = (await calls).map((result) => result.reason);
    assert.deepEqual(reasons, Array(6).fill(moment === "afterwards" ? undefined : reason));

    // The node's thread may have granted a seat during the abort, which is then freed a moment later.
    await until(async () => (await room.tryTrack("carol", null, 1)) !== null, true);
    assert.equal(await a.presence.publish(moment, "1"), 0);
    await until(async () => Object.keys(await b.roster(moment).list()), ["carol"]);
    assert.equal(listener.mock.callCount(), 0);
  });
}

test("a crowd on two nodes fills the seats exactly", async () => {
  const rooms = [a.roster("crowd"), b.roster("crowd")];
  const calls = Array.from({ length: 2100 }, (_, index) => rooms[index % 2].tryTrack(`p${index}`, null, 2099));
  assert.equal((await Promise.all(calls)).filter(Boolean).length, 2099);
});

test("an abort withdraws a request, or frees its seat", CLUSTER_ONLY, async () => {
  for (const node of [a, b]) {
    const [room, controller] = [node.roster(`aborted on ${node.me().name}`), new AbortController()];
    const aborted = room.tryTrack("ann", null, 1, { signal: controller.signal });
    controller.abort();
    await aborted.catch((error) => assert.equal(error.name, "AbortError"));
    await until(() => room.tryTrack("bob", null, 1));
    assert.deepEqual(Object.keys(await room.list()), ["bob"]);
  }
});

test("half of an emoji is replaced, so that other languages can decode the value", async () => {
  await a.roster("cut").track("alice", ["cut 🎲".slice(0, 5), "🎲", "\\ud83c"]);
  assert.deepEqual((await a.roster("cut").get("alice"))[0].meta, ["cut \ufffd", "🎲", "\\ud83c"]);
});

function parseLevel(value) {
  if (typeof value.level !== "number") throw new TypeError("no level");
  return value.level;
}

test("undecodable metadata hides no player, and ends no stream", async () => {
  const [plain, parsed] = [a.roster("deploy"), a.roster("deploy", { parse: parseLevel })];
  const [watched, followed] = [mirror(), mirror()];
  const values = { broken: '1}],"forged":[{"meta":1', bytes: Buffer.from([0x22, 0xff, 0x22]), empty: "", old: "{}" };
  await parsed.watch(watched);
  await parsed.follow([...Object.keys(values), "valid"], followed);
  const warned = nextWarning(/a value in the roster "deploy" cannot be decoded/);
  for (const [key, meta] of Object.entries(values)) await a.presence.track("deploy", key, meta);
  await warned;
  await plain.track("valid", { level: 7 });

  const expected = { broken: [null], bytes: [null], empty: [null], old: [null], valid: [7] };
  for (const seen of [watched, followed]) await until(seen.metas, expected);
  assert.deepEqual([await parsed.list(), (await parsed.page()).players].map(metasOf), [expected, expected]);
  assert.deepEqual([await parsed.count(), (await parsed.get("valid"))[0].meta], [5, 7]);
  assert.deepEqual(metasOf(await plain.list()), { ...expected, old: [{}], valid: [{ level: 7 }] });
});

test("a subscription continues after an undecodable message", async () => {
  const [plain, parsed] = [[], []];
  const undecodable = (bytes, error) => parsed.push([bytes.toString("latin1"), error.name]);
  await b.channel("levels").subscribe((message) => plain.push(message));
  await b.channel("levels", { parse: parseLevel }).subscribe((level) => parsed.push(level), { undecodable });
  await waitForReplication(b);
  const warned = nextWarning(/a value in the channel "levels" cannot be decoded/);
  for (const message of ["{", Buffer.from([0x22, 0xff, 0x22]), ""]) await a.presence.publish("levels", message);
  await a.channel("levels").publish({ level: 7 });
  await until(() => parsed, [["{", "SyntaxError"], ['"\xff"', "SyntaxError"], ["", "TypeError"], 7]);
  await until(() => plain, [null, { level: 7 }]);
  await warned;
});

test("a Redis client shares the players and the messages, as plain JSON", CLUSTER_ONLY, async (context) => {
  const redis = await createClient({ url: `redis://${a.respAddress}` }).connect();
  context.after(() => redis.destroy());
  await redis.sendCommand(["TRACK", "shared", "bob", '{ "level": 2 }']);
  await a.roster("shared").track("alice", { level: 7 });
  assert.deepEqual(metasOf(await a.roster("shared").list()), { alice: [{ level: 7 }], bob: [{ level: 2 }] });
  assert.ok((await redis.sendCommand(["PRESENCES", "shared"])).flat().includes('{"level":7}'));

  const received = [];
  await redis.subscribe("shared", (message) => received.push(message));
  await a.channel("shared").publish("hello");
  await until(() => received, ['"hello"']);
});

test("invalid arguments are refused, and leave nothing behind", async () => {
  const [room, chat, { signal }, ignore] = [a.roster("invalid"), a.channel("invalid"), new AbortController(), () => {}];
  const calls = [
    () => a.roster(7),
    () => a.channel("chat", { parse: {} }),
    () => room.track(undefined, null),
    () => room.track("alice", { signal }),
    () => room.track("alice", null, signal),
    () => room.track("alice", null, { signal: new AbortController() }),
    () => room.track("alice", { score: NaN }),
    () => room.tryTrack("alice", new Map(), 6),
    () => room.tryTrack("alice", null, -1),
    () => room.tryTrack("alice", null, { signal }),
    () => room.page({ size: 0 }),
    () => room.watch(),
    () => room.watch(ignore, { end: true }),
    () => room.follow("bob", ignore),
    () => room.follow([7], ignore),
    () => chat.publish(ignore),
    () => chat.publish({ id: 1n }),
    () => chat.publish([{ scores: [NaN] }]),
    () => chat.publish({ toJSON: () => Infinity }),
    () => chat.publish({ items: Object.assign(new Map([["sword", 1]]), { capacity: 9 }) }),
    () => chat.subscribe(ignore, { gap: true }),
  ];
  for (const call of calls) await assert.rejects(async () => call(), { code: "BADOPTION" }, String(call));
  // On Redis, other servers may track with other limits.
  if (!isOnRedis) await assert.rejects(room.follow(["x".repeat(20 << 20)], ignore), { code: "ERR" });
  assert.equal(await room.count(), 0);
});

test("rosters and the watches of players refuse an unknown option, and name it", async () => {
  assert.throws(() => a.roster("unknown", { linger: 5000 }), { code: "BADOPTION", message: /but it got linger/ });
  const [room, ignore, options] = [a.roster("unknown"), () => {}, { delayLeaves: 5000 }];
  for (const call of [
    () => room.watch(ignore, options),
    () => room.follow(["ann"], ignore, options),
    () => a.presence.watchPresences("unknown", ignore, options),
    () => a.presence.watchPresenceCounts("unknown", ignore, options),
  ])
    await assert.rejects(call, { code: "BADOPTION", message: /but it got delayLeaves/ }, String(call));
});

test("a crash removes a node's players, and ends its own streams and calls", async (context) => {
  const c = await startNode({ name: "c" }, [a]);
  context.after(() => c.kill());
  const [room, seen, gap, end] = [c.roster("crash"), mirror(), context.mock.fn(), context.mock.fn()];
  await a.roster("crash").follow(["alice"], seen);
  await a.channel("crash").subscribe(() => {}, { gap });
  const alice = await room.track("alice", 1);
  await until(seen.metas, { alice: [1] });
  await Promise.all([room.watch(mirror(), { end }), room.watch(mirror(), { end }), room.follow([], mirror(), { end })]);
  await c.channel("crash").subscribe(() => {}, { end });

  const pending = [room.watch(mirror(), { end }), room.follow([], mirror())];
  // This call completes at once if its reply arrives before the native call returns.
  const seating = room.tryTrack("bob", 1, 6).then(assert.ok, (error) => assert.equal(error.code, "CLOSED"));
  c.kill();
  const later = [alice.update(2), room.count(), room.watch(mirror())];
  await Promise.all([...pending, ...later].map((call) => assert.rejects(call, { code: "CLOSED" })));
  await seating;
  assert.equal(end.mock.callCount(), 4);
  // On Redis, a publisher holds no messages that its crash could lose.
  await until(() => [seen.metas(), gap.mock.callCount() > 0], [{}, !isOnRedis]);
});

test("callbacks may be methods of the options", CLUSTER_ONLY, async (context) => {
  const sender = await startNode({ name: "sender" });
  const receiver = await startNode({ name: "receiver" }, [sender]);
  context.after(() => [sender, receiver].forEach((node) => node.kill()));
  class Callbacks {
    #calls = new Set();
    gap() {
      this.#calls.add("gap");
    }
    end() {
      this.#calls.add("end");
    }
    get calls() {
      return [...this.#calls];
    }
  }
  const [subscriber, follower] = [new Callbacks(), new Callbacks()];
  await receiver.channel("methods").subscribe(() => {}, subscriber);
  await receiver.roster("methods").follow([], () => {}, follower);
  await until(() => sender.presence.publish("methods", "1"), 1);
  sender.kill();
  await until(() => subscriber.calls, ["gap"]);
  receiver.kill();
  await until(() => [subscriber.calls, follower.calls], [["gap", "end"], ["end"]]);
});

for (const side of ["another", "the same"])
  test(`on ${side} server, a player's last message comes between earlier leaves and their own`, async () => {
    const [here, there] = [a, side === "another" ? b : a];
    const [name, players, events] = [`leaving on ${side}`, [...Array(200).keys()].map(String), []];
    const sessions = await Promise.all(players.map((player) => here.roster(name).track(player, null)));
    await waitForReplication(here);
    await there.roster(name).watch(({ gone }) => events.push(...gone.map((player) => `${player} is gone`)));
    await there.channel(name).subscribe((player) => events.push(`${player} says bye`));
    for (const [index, session] of sessions.entries()) {
      await here.channel(name).publish(players[index]);
      session.end();
      // Four players leave together.
      if (index % 4 === 3) await until(() => events.length, 2 * (index + 1));
    }
    const expected = players.flatMap((player) => [`${player} says bye`, `${player} is gone`]);
    // On Redis, a message can overtake the earlier leave of another player.
    if (isOnRedis) events.sort((one, other) => parseInt(one) - parseInt(other));
    assert.deepEqual(events, expected);
  });

test("a rate limiter keeps the expiry of its first increment", async () => {
  for (const [key, presence] of Object.entries({ plain: a.presence, atomic: a.presence.atomic() })) {
    const counts = await Promise.all([presence.incrbyExpireNx(key, 1, 1000), presence.incrbyExpireNx(key, 2, 9000)]);
    assert.deepEqual([counts, Math.ceil((await presence.ttl(key)) / 1000)], [[1, 3], 1]);
    await assert.rejects(presence.incrbyExpireNx(key, 1, 0), { code: "BADOPTION" });
  }
});

// A publish polls the streams that its message waits for, while the node's thread may be completing them.
test("local messages can be published while seats are granted", async () => {
  const chat = a.channel("beside seats");
  await chat.subscribe(() => {}, { gap() {} });
  let isSeating = true;
  const seat = async (room) => {
    for (let round = 0; round < 300; round++) void (await a.roster(`seats:${room}`).tryTrack("ann", null, 1)).end();
  };
  const seating = Promise.all([...Array(8).keys()].map(seat)).finally(() => (isSeating = false));
  for (; isSeating; await setImmediate()) await Promise.all([...Array(20).keys()].map((it) => chat.publish(it)));
  await seating;
});
