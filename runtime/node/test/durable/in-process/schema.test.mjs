// A property test: whatever the schema and its changes, a client has the server's state or has been told to rejoin.
//
// HEADCOUNT_CASES=FIRST..END selects the cases.
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { setImmediate as nextTurn } from "node:timers/promises";

import { Room } from "@colyseus/core";
import { ArraySchema, CollectionSchema, MapSchema, Schema, SetSchema } from "@colyseus/schema";
import { getStateCallbacks } from "@colyseus/sdk";
import { moveRoom, saveRoom } from "headcount/colyseus";

import { until } from "../../harness/processes.mjs";
import {
  connectionOf,
  create,
  define,
  join,
  keepAway,
  lossesOf,
  schemaClass,
  sdk,
  settle,
  successorOf,
  track,
  warnings,
} from "./local.mjs";
import { randomFor } from "../../harness/random.mjs";

const [FIRST_SEED, END_SEED] = (process.env.HEADCOUNT_CASES ?? (process.env.HEADCOUNT_LONG ? "0..400" : "0..8"))
  .split("..")
  .map(Number);
const STEPS = 8;

/** Its clients cannot decode a set or a collection of objects in any room. A durable one warns of that. */
const IS_SCHEMA_4 = !("reset" in Schema);

const COLLECTIONS = { map: MapSchema, array: ArraySchema, set: SetSchema, collection: CollectionSchema };
const NUMBER_TYPES = ["number", "int8", "uint16", "float64"];

/** The SDK's decoder reports an inconsistent state only on the console. */
const decoderReports = [];
console.warn = console.error = (message) => decoderReports.push(String(message));

/** A schema as data. A class may contain only classes that precede it and all their subclasses, and the last is the root. */
class Layout {
  #random;
  #fieldCount = 0;
  classes = [];

  constructor(random) {
    this.#random = random;
    for (let count = 1 + random.below(2); count > 0; count--) {
      const base = this.#addClass(1 + random.below(3));
      if (random.below(2)) this.#addClass(1 + random.below(2), base);
    }
    this.root = this.#addClass(3 + random.below(3));
  }

  #addClass(fieldCount, base) {
    const added = {
      name: `Class${this.classes.length}`,
      base,
      fields: [],
      containable: base?.containable ?? [...this.classes],
    };
    while (added.fields.length < fieldCount) added.fields.push(this.#newField(added));
    this.classes.push(added);
    return added;
  }

  #newField({ containable }) {
    const { pick, below } = this.#random;
    const kind = pick(["single", "single", ...Object.keys(COLLECTIONS)]);
    const mayHoldObjects = containable.length > 0 && !(IS_SCHEMA_4 && ["set", "collection"].includes(kind));
    return {
      name: `field${this.#fieldCount++}`,
      kind,
      element: mayHoldObjects && below(2) ? pick(containable) : pick(["string", ...NUMBER_TYPES]),
    };
  }

  /** Makes one of the changes from which a room can be restored. */
  change() {
    const { pick, below } = this.#random;
    const changed = pick(this.classes);
    const { fields } = changed;
    const retyped = fields.find(({ element }) => NUMBER_TYPES.includes(element));
    const choice = below(5);
    if (choice === 0 && fields.length > 1) fields.splice(below(fields.length), 1);
    else if (choice === 1 && fields.length > 1) fields.push(fields.shift());
    else if (choice === 2 && retyped) retyped.element = pick(NUMBER_TYPES.filter((type) => type !== retyped.element));
    else fields.splice(choice === 3 ? fields.length : below(fields.length), 0, this.#newField(changed));
  }

  fieldsOf = ({ base, fields }) => [...(base?.fields ?? []), ...fields];

  /** Returns a room class with this schema. */
  compile() {
    const compiled = new Map();
    const typeOf = ({ kind, element }) =>
      kind === "single" ? (compiled.get(element) ?? element) : { [kind]: compiled.get(element) ?? element };
    for (const each of this.classes)
      compiled.set(
        each,
        schemaClass(
          Object.fromEntries(each.fields.map((field) => [field.name, typeOf(field)])),
          compiled.get(each.base),
          each.name,
        ),
      );
    const State = compiled.get(this.root);
    this.compiled = compiled;
    return class extends Room {
      state = new State();
      autoDispose = false;
    };
  }

  /** Makes a random change to an object or to one that it contains. */
  mutate(object) {
    const { pick, below } = this.#random;
    const { name, kind, element } = pick(
      this.fieldsOf(this.classes.find((each) => each.name === object.constructor.name)),
    );
    const value = object[name];
    const children = typeof element === "string" || !value ? [] : kind === "single" ? [value] : [...value.values()];
    if (children.length > 0 && below(2)) return this.mutate(pick(children));
    if (kind === "single") return void (object[name] = below(6) ? this.#newElement(element) : undefined);
    if (!value) return void (object[name] = new COLLECTIONS[kind]());
    const existing = [...(kind === "map" ? value.keys() : value.values())];
    if (existing.length > 0 && below(3) === 0) return kind === "array" ? value.pop() : value.delete(pick(existing));
    if (kind === "map") return value.set(`key${below(4)}`, this.#newElement(element));
    return kind === "array" ? value.push(this.#newElement(element)) : value.add(this.#newElement(element));
  }

  #newElement(type) {
    const { pick, below } = this.#random;
    // Not zero: in any room, the schema library encodes `pop(); push(0); push(5)` as two fives.
    if (typeof type === "string") return type === "string" ? `text${below(100)}` : 1 + below(100);
    const object = new (this.compiled.get(pick(this.classes.filter((each) => each === type || each.base === type))))();
    this.mutate(object);
    return object;
  }
}

/** A state as plain data. Only arrays have an order. */
function plain(value) {
  if (typeof value !== "object" || value === null) return value;
  if (value.push) return value.map(plain);
  if (value.add) return [...value.values()].map((element) => JSON.stringify(plain(element))).sort();
  const entries = value.set ? [...value.entries()] : Object.keys(value.toJSON()).map((name) => [name, value[name]]);
  return Object.fromEntries(
    entries.sort(([a], [b]) => (a < b ? -1 : 1)).map(([key, element]) => [key, plain(element)]),
  );
}

async function runCase(seed) {
  const random = randomFor(seed);
  const layout = new Layout(random);
  let room = await create(layout.compile(), { saveInterval: 60_000 });
  const mutate = () => {
    for (let count = 5 + random.below(20); count > 0; count--) {
      layout.mutate(room.state);
      if (random.below(3) === 0) room.broadcastPatch();
    }
  };
  const clients = [await join(room), await join(room)];
  const history = [];
  const events = {
    move: async () => void (room = await moveRoom(room)),
    async crash() {
      // A loaded machine may not confirm in time.
      await until(() =>
        saveRoom(room).then(
          () => true,
          (error) => (error.outcome === "unconfirmed" ? false : Promise.reject(error)),
        ),
      );
      mutate();
      // The second would wait for two seconds.
      events.crash = events.move;
      room.clock.setTimeout(() => assert.fail("a crash"), 0);
      room = await successorOf(room);
    },
    drop: () => random.pick(room.clients).ref.terminate(),
    join: async () => void clients.push(await join(room)),
    async deploy() {
      const before = plain(room.state);
      layout.change();
      define(layout.compile(), { saveInterval: 60_000 }, room.roomName);
      room = await moveRoom(room);
      for (const [index, client] of clients.entries()) {
        await settle(room, client);
        // A class that the state cannot contain is no part of its layout.
        if (!client.left) assert.deepEqual(plain(room.state), before);
        else
          assert.deepEqual(client.left, {
            code: 4003,
            reason: "the schema of the room's state has changed; rejoin with client.reconnect(token)",
          });
        if (client.left) clients[index] = await track(sdk.reconnect(client.reconnectionToken));
      }
    },
  };
  const compare = async () => {
    await until(() => room.clients.every(({ ref }) => ref.readyState === ref.OPEN));
    for (const client of clients) {
      await settle(room, client);
      assert.deepEqual(
        [client.left, plain(client.state)],
        [undefined, plain(room.state)],
        `after ${history.join(", ")}: ${JSON.stringify(plain(client.state))} instead of ${JSON.stringify(plain(room.state))}`,
      );
    }
  };
  mutate();
  for (let step = 0; step < STEPS; step++) {
    history.push(random.pick(Object.keys(events)));
    await events[history.at(-1)]();
    // These changes happen while clients are away.
    mutate();
    await compare();
    mutate();
    await compare();
  }
  await room.disconnect();
}

describe("clients have the server's state across moves, crashes and deploys", { concurrency: 8 }, () => {
  for (let seed = FIRST_SEED; seed < END_SEED; seed++) test(`seed ${seed}`, () => runCase(seed));
});

test("no client's decoder has met an unknown object or field", () => assert.deepEqual(decoderReports, []));

const gameWith = (State, initial = () => ({})) =>
  class extends Room {
    state = new State().assign(initial());
  };

test("a client of an older schema is refused until it rejoins, also after further moves, and the server logs it", async () => {
  const version = (baseFields) => {
    const Hero = schemaClass({ health: "number" }, schemaClass(baseFields), "Hero");
    return gameWith(schemaClass({ hero: Hero }), () => ({ hero: new Hero().assign({ x: 1, health: 90 }) }));
  };
  let room = await create(version({ x: "number" }));
  const client = await join(room);
  const comeBack = keepAway(client);
  define(version({ x: "number", speed: "number" }), {}, room.roomName);
  room = await moveRoom(await moveRoom(room));
  comeBack();
  await until(() => client.left);
  assert.ok(warnings.some((warning) => warning.startsWith(`the schema of the room ${room.roomId} has changed`)));
  const back = await track(sdk.reconnect(client.reconnectionToken));
  await settle(room, back);
  await settle((room = await moveRoom(room)), back);
  assert.deepEqual([back.sessionId, back.left, back.state.hero.health], [client.sessionId, undefined, 90]);
});

test("a value that its field's new type cannot hold keeps the room from being restored", async () => {
  for (const [type, fits] of [
    ["int16", true],
    ["int8", false],
    ["string", false],
    ["boolean", false],
  ]) {
    const room = await create(gameWith(schemaClass({ gold: "number" }), () => ({ gold: 128 })));
    define(gameWith(schemaClass({ gold: type })), {}, room.roomName);
    if (fits) assert.equal((await moveRoom(room)).state.gold, 128);
    else await assert.rejects(moveRoom(room), new RegExp(`gold has a number that its new type "${type}" cannot hold`));
  }
});

test("a set's deletions and its callbacks work after a reconnection", async () => {
  const room = await create(
    gameWith(schemaClass({ tags: { set: "string" } }), () => ({ tags: new SetSchema(["a", "b", "c"]) })),
  );
  const client = await join(room);
  await settle(room, client);
  const added = [];
  getStateCallbacks(client)(client.state).tags.onAdd((tag) => added.push(tag));
  room.state.tags.delete("b");
  const lost = connectionOf(room, client);
  lost.ref.terminate();
  await until(() => (connectionOf(room, client) ?? lost) !== lost);
  room.state.tags.add("d");
  room.state.tags.delete("c");
  await settle(room, client);
  assert.deepEqual([[...client.state.tags.values()].sort(), added.at(-1)], [["a", "d"], "d"]);
});

test("a set of objects causes a warning only if clients cannot decode it", async () => {
  const room = await create(
    gameWith(schemaClass({ items: { set: schemaClass({ weight: "number" }) } }, Schema, "State")),
  );
  await settle(room, await join(room));
  await room.disconnect();
  await nextTurn();
  assert.equal(/the objects in State.items/.test(lossesOf(room)), IS_SCHEMA_4);
});
