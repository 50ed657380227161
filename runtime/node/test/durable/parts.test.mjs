// The parts of durable rooms that need no cluster: options, values and states.
import assert from "node:assert/strict";
import { once } from "node:events";
import { PassThrough } from "node:stream";
import { test } from "node:test";

import { Room, matchMaker } from "@colyseus/core";
import * as library from "@colyseus/schema";
import { drainRooms, durable, saveRoom } from "headcount/colyseus";

import { TrackedState } from "../../dist/colyseus/durable/internals/schema.js";
import { MAX_GROUP_SIZE, scheduleSaves } from "../../dist/colyseus/durable/save-timers.js";
import { parseSnapshot } from "../../dist/colyseus/durable/snapshot/index.js";
import { restoreState, saveState } from "../../dist/colyseus/durable/snapshot/state.js";
import { decodeValue, encodeValue } from "../../dist/colyseus/durable/snapshot/values.js";
import { ForwardingRouter } from "../../dist/colyseus/forwarding/router.js";
import { until } from "../harness/processes.mjs";
import { useGlobalTimers } from "../harness/timers.mjs";

useGlobalTimers();

const { $refId, Decoder, Encoder, StateView, schema, t } = library;
const throughJson = (value) => JSON.parse(JSON.stringify(value));

class Game extends Room {}

test("invalid arguments are refused", async () => {
  const refuses = (call, message) => assert.throws(call, { code: "BADOPTION", message });
  refuses(() => durable(Game), /needs the matchMaker/);
  refuses(() => durable(class {}, { matchMaker }), /extends the Room/);
  refuses(() => durable(durable(Game, { matchMaker }), { matchMaker }), /Game is already durable/);
  refuses(() => durable(Game, { matchMaker, saveEvery: 1 }), /no option `saveEvery`/);
  for (const [name, min, max] of [
    ["saveInterval", 50, 60_000],
    ["reconnectionTimeout", 100, 86_400_000],
    ["handoverTimeout", 0, 60_000],
  ]) {
    for (const value of [min, max]) assert.equal(durable(Game, { matchMaker, [name]: value }).name, "Game");
    for (const value of [min - 1, max + 1, "1s"])
      refuses(() => durable(Game, { matchMaker, [name]: value }), new RegExp(name));
  }
  const invalid = [
    { fields: "deck" },
    { fields: [1] },
    { fields: ["#deck"] },
    { fields: ["clients"] },
    { ignore: true },
    { capacity: -1 },
    { capacity: 1.5 },
    { capacity: 2 ** 32 },
    { rebalance: "no" },
    { backupNodes: 0 },
    { backupNodes: 1.5 },
  ];
  for (const options of invalid)
    refuses(() => durable(Game, { matchMaker, ...options }), new RegExp(`\`${Object.keys(options)[0]}\``));
  await assert.rejects(drainRooms({}), { code: "BADOPTION" });
  await assert.rejects(saveRoom(new Game()), { code: "BADOPTION" });
});

test("a durable room needs the headcount driver", async (t) => {
  t.mock.method(console, "error", () => {});
  matchMaker.defineRoomType("game", durable(Game, { matchMaker }));
  const { mock } = t.mock.method(process, "emitWarning", () => {});
  await matchMaker.setup();
  await until(() => mock.callCount() > 0);
  assert.match(mock.calls[0].arguments[0], /durable rooms need a HeadcountDriver/);
  // Colyseus uses the code as the HTTP status of its reply to the client.
  await assert.rejects(matchMaker.handleCreateRoom("game", {}), {
    code: 523,
    message: /durable rooms need a HeadcountDriver/,
  });
});

test("values come back unchanged, or are refused", () => {
  const values = [
    null,
    undefined,
    "",
    NaN,
    -Infinity,
    2n ** 70n,
    new Date(5),
    [1, undefined],
    new Map([[{ a: 1 }, new Set([1n])]]),
    Buffer.of(1, 2),
    Uint8Array.of(3),
    { $: "Date", value: 1 },
    JSON.parse(`{"__proto__":1}`),
  ];
  for (const value of values) assert.deepEqual(decodeValue(throughJson(encodeValue(value))), value);
  const nested = (depth) => (depth === 0 ? 0 : [nested(depth - 1)]);
  assert.deepEqual(encodeValue(nested(100)), nested(100));
  assert.throws(() => encodeValue(nested(101)), /circular or nested more than 100 levels/);
  assert.throws(
    () => encodeValue({ maps: [new Float32Array(1)] }, { name: "options" }),
    /options\.maps\[0] is a Float32Array, which cannot be saved/,
  );
  assert.throws(() => parseSnapshot(`{"version":2}`), /format version 2/);
});

function track(root) {
  const encoder = new Encoder(root);
  return { root, encoder, state: new TrackedState(root, encoder) };
}

function move(from, root, idGap = 0) {
  const to = track(root);
  return { ...to, ...restoreState(to.state, throughJson(saveState(from.state)), library, idGap) };
}

test("a state keeps its ids, classes and shared objects", () => {
  const Unit = schema({ health: t.number(), path: t.array("number"), cooldown: t.number().noSync() }, "Unit");
  const [Archer, Knight] = [Unit.extend({ arrows: t.number() }), Unit.extend({ horse: t.string() })];
  const State = schema(
    {
      units: t.map(Unit),
      queue: t.array(Unit),
      bag: t.collection("string"),
      best: t.ref(Unit),
      angle: t.quantized({ min: 0, max: 8, bits: 8 }),
    },
    "State",
  );
  const old = track(new State({ angle: 3 }));
  old.root.units
    .set("a", new Archer({ health: Infinity, arrows: 2, path: [1, 2], cooldown: 7 }))
    .set("k", new Knight({ horse: "grey" }));
  old.root.queue.push(old.root.units.get("k"), new Unit({ health: 1 }));
  old.root.best = old.root.units.get("a");
  for (const item of ["x", "y", "y"]) old.root.bag.add(item);
  old.root.bag.delete("x");
  const client = new Decoder(new State());
  client.decode(old.encoder.encodeAll());

  const leftover = new Unit({ health: 9 });
  const { root, encoder } = move(old, new State({ queue: [leftover] }), 1_000);
  assert.deepEqual(root.toJSON(), old.root.toJSON());
  assert.deepEqual(
    [root.units.get("a").constructor, root.units.get("k").constructor, root.best.cooldown],
    [Archer, Knight, 7],
  );
  assert.equal(root.best, root.units.get("a"));
  assert.equal(root.best[$refId], old.root.best[$refId]);

  // A client of the old process can apply the new one's patches, even without a full state.
  root.queue.push(leftover, new Archer({ arrows: 1 }));
  root.best.health = 5;
  root.bag.delete("y");
  client.decode(encoder.encode());
  assert.deepEqual(client.state.toJSON(), root.toJSON());
  assert.ok(leftover[$refId] >= 1_000);
});

test("a restored map does not reuse the indexes by which clients knew its entries", () => {
  const State = schema({ scores: t.map("number") }, "State");
  for (const idGap of [0, 100_000]) {
    const old = track(new State({ scores: { gone: 0, ann: 1 } }));
    old.root.scores.delete("gone");
    old.encoder.discardChanges();
    const snapshot = throughJson(saveState(old.state));
    // After a crash, a client may know entries that are in no snapshot.
    if (idGap > 0) old.root.scores.delete("ann");
    old.encoder.discardChanges();
    old.root.scores.set("ann", 1);
    const client = new Decoder(new State());
    client.decode(old.encoder.encodeAll());

    const { root, encoder, state } = track(new State());
    restoreState(state, snapshot, library, idGap);
    client.decodeResync(encoder.encodeAll());
    // For an entry that comes and goes between two patches, the client receives only the deletion of its index.
    for (const key of ["a", "b", "c"]) root.scores.set(key, 0).delete(key);
    client.decode(encoder.encode());
    assert.deepEqual(client.state.toJSON(), { scores: { ann: 1 } });
  }
});

test("a client can apply the patch that empties its collections, whichever of them it knows", (context) => {
  const Team = schema({ members: t.array("string") }, "Team");
  const Guild = Team.extend({ ranks: t.map("number") }, "Guild");
  const State = schema({ scores: t.map("number"), team: t.ref(Team) }, "State");
  const { root, encoder, state } = track(new State({ scores: { ann: 1 }, team: new Team({ members: ["ann"] }) }));
  const [fresh, outdated] = [new Decoder(new State()), new Decoder(new State())];
  outdated.decode(encoder.encodeAll());
  root.team = new Guild({ members: ["bob"], ranks: { bob: 2 } });
  const reports = context.mock.method(console, "error", () => {});
  for (const client of [fresh, outdated]) {
    client.decode(state.clearPatch(undefined), { offset: 1 });
    assert.deepEqual(
      reports.mock.calls.map((call) => call.arguments[0]),
      [],
    );
    assert.deepEqual(client.state.toJSON(), { scores: {}, team: { members: [], ranks: {} } });
    client.decode(encoder.encodeAll());
    assert.deepEqual(client.state.toJSON(), root.toJSON());
  }
});

test("a new version may add and remove fields, but not change their kind or drop a subclass", () => {
  const Unit = schema({ health: t.number() }, "Unit");
  const old = track(new (schema({ gone: t.string(), round: t.number(), unit: t.ref(Unit) }))({ gone: "x", round: 3 }));
  const Next = schema({ added: t.string(), round: t.number() });
  assert.deepEqual(move(old, new Next({ added: "new" })).root.toJSON(), { added: "new", round: 3 });
  assert.deepEqual(
    [new Next(), new old.root.constructor()].map((root) => move(old, root).hasOtherFields),
    [true, false],
  );
  assert.throws(
    () => move(old, new (schema({ round: t.map("number") }))()),
    /round was saved with the type "value", but now has the type "map of value"/,
  );

  const Boss = Unit.extend({ rage: t.number() }, "Boss");
  const withBoss = track(new (schema({ unit: t.ref(Unit) }))({ unit: new Boss() }));
  assert.throws(
    () => move(withBoss, new (schema({ unit: t.ref(schema({ health: t.number() }, "Unit")) }))()),
    /Boss, which is not a known subclass of Unit/,
  );
});

test("a restored view shows the same elements of a collection, and keeps its subscriptions", () => {
  const Card = schema({ face: t.string() }, "Card");
  const State = schema({ hands: t.map(Card).view(), table: t.map(Card).view(), effects: t.stream(Card) }, "State");
  const old = track(new State({ hands: { mine: new Card({ face: "A" }), theirs: new Card({ face: "K" }) } }));
  old.root.effects.add(new Card({ face: "spark" }));
  const oldView = new StateView();
  oldView.add(old.root.hands.get("mine"));
  oldView.subscribe(old.root.table).subscribe(old.root.effects);

  const { root, encoder, state, refs } = move(old, new State());
  const view = new StateView();
  for (const entry of old.state.saveView(oldView, old.state.refs())) state.showInView(view, refs.get(entry[0]), entry);
  const client = new Decoder(new State());
  const cursor = { offset: 0 };
  encoder.encodeAll(cursor);
  client.decode(encoder.encodeAllView(view, cursor.offset, cursor));
  root.table.set("open", new Card({ face: "7" }));
  const patchCursor = { offset: 0 };
  encoder.encode(patchCursor);
  client.decode(encoder.encodeView(view, patchCursor.offset, patchCursor));
  assert.deepEqual(client.state.toJSON(), {
    hands: { mine: { face: "A" } },
    table: { open: { face: "7" } },
    effects: [{ face: "spark" }],
  });
});

test("a restored view shows the object in a tagged field without the tag, and nothing else that has that tag", () => {
  const Card = schema({ face: t.string() }, "Card");
  const State = schema({ card: t.ref(Card).view(1), secret: t.string().view(1) }, "State");
  const old = track(new State({ card: new Card({ face: "A" }), secret: "a secret" }));
  const oldView = new StateView();
  oldView.add(old.root.card);

  const { encoder, state, refs } = move(old, new State());
  const view = new StateView();
  for (const entry of throughJson(old.state.saveView(oldView, old.state.refs())))
    state.showInView(view, refs.get(entry[0]), entry);
  const client = new Decoder(new State());
  const cursor = { offset: 0 };
  encoder.encodeAll(cursor);
  client.decode(encoder.encodeAllView(view, cursor.offset, cursor));
  assert.deepEqual(client.state.toJSON(), { card: { face: "A" } });
});

test("rooms share a timer up to the size of a group, and it ends with its last room", (context) => {
  const timers = [];
  context.mock.method(globalThis, "setInterval", (fire, interval) => {
    const timer = { fire, interval, unref: () => timer };
    timers.push(timer);
    return timer;
  });
  const cleared = context.mock.method(globalThis, "clearInterval", () => {});
  const saved = [];
  const stops = Array.from({ length: MAX_GROUP_SIZE + 1 }, (_, room) => scheduleSaves(777, () => saved.push(room)));
  stops.push(scheduleSaves(888, () => saved.push("slower")));
  assert.deepEqual(
    timers.map(({ interval }) => interval),
    [777, 777, 888],
  );
  stops[0]();
  timers[0].fire();
  assert.deepEqual(
    saved,
    Array.from({ length: MAX_GROUP_SIZE - 1 }, (_, index) => index + 1),
  );
  assert.equal(cleared.mock.callCount(), 0);
  for (const stop of stops.slice(1)) stop();
  assert.deepEqual(
    cleared.mock.calls.map((call) => call.arguments[0]),
    timers,
  );
});

test("the warning about a client of a suspended room names the missing node as the cause", async (context) => {
  const listings = { peek: () => ({ processId: "crashed" }) };
  const local = { has: () => false, processId: () => "here" };
  const router = new ForwardingRouter({ listings, local, isSuspended: () => true, timeout: 1, maxWaiting: 1 });
  const socket = new PassThrough();
  const warned = once(process, "warning");
  // With the clock almost stopped, the router looks at the room once before the timeout.
  let time = performance.now();
  const clock = context.mock.method(performance, "now", () => (time += 0.001));
  router.route({ socket }, "room");
  clock.mock.restore();
  await until(() => socket.writableEnded);
  router.close();
  assert.match((await warned)[0].message, /refused a client .*: the room is waiting for a persistent node/);
});
