// The decoding of Redis emitters' packets.
import assert from "node:assert/strict";
import { test } from "node:test";

import notepack from "notepack.io";

import { decodeMessagePack } from "../../../dist/socketio/emitter/redis/message-pack.js";
import { decodePacket } from "../../../dist/socketio/emitter/redis/packets.js";
import { randomFor } from "../../harness/random.mjs";

const hex = (text) => Buffer.from(text.replaceAll(" ", ""), "hex");

function randomValue(random, depth = 0) {
  const { below, pick } = random;
  const length = () => pick([0, 1, 15, 16, 31, 32, 255, 256, 65_535, 65_536]);
  const items = () => Array.from({ length: pick([0, 1, 2, 16]) }, () => randomValue(random, depth + 1));
  const leaves = [
    () => pick([null, true, false, 0.1, -1e-300, NaN, Infinity]),
    () => pick([1, -1]) * (2 ** below(53) + below(2)),
    () => pick(["a", "ü", "🙂"]).repeat(length()),
    () => Buffer.alloc(length(), below(256)),
    () => new Date(pick([0, 1e12, 1e12 + 123, 2e13 + 1])),
  ];
  const parents = [items, () => Object.fromEntries(items().map((item, index) => [`key${index}`, item]))];
  return pick(depth < 2 ? [...leaves, ...parents] : leaves)();
}

test("the decoder reads whatever notepack.io writes", () => {
  for (let seed = 0; seed < 500; seed++) {
    const value = randomValue(randomFor(seed));
    assert.deepEqual(decodeMessagePack(notepack.encode(value)), value, `seed ${seed}`);
  }
  for (const value of [Array(65_536).fill(1), Object.fromEntries([...Array(65_536).keys()].map((key) => [key, 1]))])
    assert.deepEqual(decodeMessagePack(notepack.encode(value)), value);
});

test("the decoder reads what only other encoders write", () => {
  for (const [bytes, value] of [
    ["ca 3fc00000", 1.5],
    ["81 07 01", { 7: 1 }],
    ["83 c0 01 c3 02 c4 01 61 03", { null: 1, true: 2, a: 3 }],
    ["c7 0c ff 1dcd6500 ffffffffffffffff", new Date(-500)],
    // notepack.io 2
    ["d4 00 00", undefined],
    ["d7 00 000000e8d4a51001", new Date(1e12 + 1)],
    ["c7 02 00 0102", hex("0102")],
    // msgpack-js
    ["93 c4 d8 0001 07 d9 00000001 08", [undefined, hex("07"), hex("08")]],
  ])
    assert.deepEqual(decodeMessagePack(hex(bytes)), value, bytes);
  const value = decodeMessagePack(notepack.encode(JSON.parse('{"__proto__":{"admin":true}}')));
  assert.deepEqual([value.admin, Object.keys(value)], [undefined, ["__proto__"]]);
});

test("the forms of the Go, PHP and Python ports select the right clients", () => {
  const packet = { type: 2, data: ["news"], nsp: "/" };
  for (const [channel, value, rooms, volatile = false] of [
    ["#emitter", [packet, { rooms: null, flags: null }], []],
    [
      "#emitter",
      [
        { type: 5, data: ["news"] },
        { rooms: ["a", "b"], flags: { volatile: "true" } },
      ],
      ["a", "b"],
      true,
    ],
    ["#emitter", [packet, { rooms: {}, flags: [] }], []],
    ["#/#", ["emitter", packet, { flags: [] }], []],
    ["#/#", ["emitter", packet, { rooms: "", flags: "" }], []],
    ["#/#", ["emitter", packet, { rooms: ["a", 1], flags: { local: false, timeout: 1 } }], ["a", 1]],
    ["#/#1#", ["emitter", packet, { rooms: [1, "b"] }], [1, "b"]],
    ["#/#b#", ["emitter", packet, { rooms: [1, "b"] }], undefined],
    ["#/", ["emitter", packet, { rooms: null, except: null }], []],
    ["#/#a", ["emitter", packet, { rooms: ["a", "b"] }], ["a", "b"]],
    ["#/#b", ["emitter", packet, { rooms: ["a", "b"] }], undefined],
  ]) {
    const opts = { rooms: new Set(rooms), except: new Set(), flags: { local: true, volatile } };
    assert.deepEqual(
      decodePacket("key", `key${channel}`, notepack.encode(value)),
      rooms && { type: "emit", namespace: "/", opts, event: ["news"] },
      JSON.stringify([channel, value]),
    );
  }
});

test("a damaged packet is either rejected or a valid call", () => {
  const opts = { rooms: ["red"], except: [7], flags: { volatile: true } };
  const valid = [
    ["key#/#red#", notepack.encode(["emitter", { type: 2, data: ["news", hex("00"), new Date(1)], nsp: "/" }, opts])],
    ["key-request#/#", Buffer.from(JSON.stringify({ type: 2, opts, rooms: ["blue"] }))],
  ];
  for (let seed = 0; seed < 5_000; seed++) {
    const { below, pick } = randomFor(seed);
    const [channel, original] = pick(valid);
    const bytes = Buffer.from(original.subarray(0, original.length - pick([0, 0, 0, below(original.length)])));
    for (let count = 1 + below(3); count > 0; count--) bytes[below(bytes.length)] = below(256);
    let call;
    try {
      call = decodePacket("key", channel, bytes);
    } catch (error) {
      assert.equal(error.name, "Error", `seed ${seed}: ${error.message}`);
    }
    for (const room of [...(call?.opts?.rooms ?? []), ...(call?.opts?.except ?? []), ...(call?.rooms ?? [])])
      assert.match(typeof room, /string|number/);
  }
});
