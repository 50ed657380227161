// Unknown fields without a cluster: a property test of states, and the snapshots of releases before 0.2.
import assert from "node:assert/strict";
import { test } from "node:test";

import * as library from "@colyseus/schema";

import { TrackedState } from "../../dist/colyseus/durable/internals/schema.js";
import { applySnapshot } from "../../dist/colyseus/durable/snapshot/index.js";
import { restoreState, saveState } from "../../dist/colyseus/durable/snapshot/state.js";
import { UnknownState } from "../../dist/colyseus/durable/snapshot/unknown/state.js";
import { randomFor } from "../harness/random.mjs";

const { ArraySchema, Encoder, MapSchema, Schema, type } = library;

const track = (root) => new TrackedState(root, new Encoder(root));
const throughJson = (value) => JSON.parse(JSON.stringify(value));

/** Class names with their bases. A class contains only those of earlier hierarchies. */
const HIERARCHIES = [{ Item: null, Sword: "Item", Saber: "Sword" }, { Unit: null, Boss: "Unit" }, { State: null }];

/** Returns the fields of each class. `since` is the first version that has one. */
function randomFields({ pick, below }) {
  const fields = {};
  HIERARCHIES.forEach((hierarchy, level) => {
    const elements = [undefined, ...HIERARCHIES.slice(0, level).flatMap(Object.keys)];
    for (const name of Object.keys(hierarchy))
      fields[name] = Array.from({ length: 2 + 2 * level }, (_, index) => ({
        name: `${name}${index}`,
        kind: pick(["single", "array", "map"]),
        element: pick(elements),
        since: below(3),
      }));
  });
  return fields;
}

function compile(fields, version) {
  const classes = {};
  for (const [name, base] of HIERARCHIES.flatMap(Object.entries)) {
    classes[name] = Object.defineProperty(class extends (classes[base] ?? Schema) {}, "name", { value: name });
    classes[name].all = [...(classes[base]?.all ?? []), ...fields[name]];
    type("number")(classes[name].prototype, `${name}Mark`);
    for (const field of fields[name].filter(({ since }) => since <= version)) {
      const element = classes[field.element] ?? "number";
      type(field.kind === "single" ? element : { [field.kind]: element })(classes[name].prototype, field.name);
    }
  }
  return classes;
}

function randomState(classes, { pick, below }) {
  const made = [];
  const element = (name) => {
    if (!name) return below(100);
    const fits = (candidate) => candidate === classes[name] || candidate.prototype instanceof classes[name];
    const existing = made.filter(({ constructor }) => fits(constructor));
    return existing.length > 0 && below(2) ? pick(existing) : instance(pick(Object.values(classes).filter(fits)));
  };
  const instance = (schemaClass) => {
    const object = new schemaClass();
    for (const field of schemaClass.all.filter(() => below(5))) {
      const elements = Array.from({ length: field.kind === "single" ? 1 : below(3) }, () => element(field.element));
      if (field.kind === "single") object[field.name] = elements[0];
      else if (field.kind === "array") object[field.name] = new ArraySchema(...elements);
      else object[field.name] = new MapSchema(new Map(elements.map((each, index) => [`key${index}`, each])));
    }
    made.push(object);
    return object;
  };
  return instance(classes.State);
}

/** Without the next index of each map, which every restore raises. */
const contentOf = ({ root, classes }) => JSON.stringify([root, classes]).replace(/\d+,"key0"/g, `"key0"`);

test("any state has the same values, classes, ids and shared objects after it has been in older versions", () => {
  for (let seed = 0; seed < 200; seed++) {
    const random = randomFor(seed);
    const fields = randomFields(random);
    const versions = [0, 1, 2].map((version) => compile(fields, version));
    const first = throughJson(saveState(track(randomState(versions[2], random))));
    let saved = first;
    for (const version of [random.below(2), random.below(2), random.below(2), 2]) {
      const [state, unknown] = [track(new versions[version].State()), new UnknownState()];
      restoreState(state, saved, library, 0, unknown);
      saved = throughJson(saveState(state, unknown));
    }
    assert.equal(contentOf(saved), contentOf(first), `seed ${seed}`);
  }
});

test("after a crash, a map in an unknown field skips the indexes that clients may know", () => {
  class State extends Schema {}
  type({ map: "number" })(State.prototype, "scores");
  const saved = saveState(track(new State().assign({ scores: new MapSchema({ ann: 1 }) })));
  const [old, unknown] = [track(new (class extends Schema {})()), new UnknownState()];
  restoreState(old, throughJson(saved), library, 1_000, unknown);
  const nextIndexIn = ({ root: [, , [, nextIndex]] }) => nextIndex;
  assert.equal(nextIndexIn(saveState(old, unknown)), nextIndexIn(saved) + 1_000);
});

test("a snapshot that does not state its snapshotVersion keeps its fields, and is refused only if raising that helps", async () => {
  const adapter = { sessions: { restoreClients() {} }, restoreMatchmaking() {} };
  const restore = (snapshotVersion) => {
    const cache = { jackpot: 5, bodies: [{ x: 1, spin: 2 }] };
    const snapshot = { elapsedTime: 0, details: { matchmaking: {}, cache }, views: [] };
    const room = { clock: {}, onCacheRoom: () => ({ bodies: [{ x: 1 }] }) };
    return applySnapshot(snapshot, room, adapter, { gameClass: { words: new Set() }, fields: [], snapshotVersion });
  };
  await assert.rejects(restore(0), /"spin" inside a list/);
  assert.deepEqual((await restore(1)).cache.mergeInto({}), { jackpot: 5 });
});
