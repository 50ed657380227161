// What arrives of the values that an application sends: bytes, and what JSON cannot carry.
import assert from "node:assert/strict";
import { after, test } from "node:test";
import vm from "node:vm";

import { decode, encodeForClients } from "../../dist/socketio/protocol/codec.js";
import { startNode, waitForReplication } from "../harness/nodes.mjs";
import { CLUSTER_ONLY, isOnRedis } from "../harness/redis-backend.mjs";
import { until } from "../harness/until.mjs";

const a = await startNode({ name: "a" });
const b = await startNode({ name: "b" }, [a]);
after(() => [a, b].forEach((node) => node.kill()));

/** They are not valid UTF-8. */
const BYTES = Buffer.from([200, 0, 255, 1]);
const padded = Uint8Array.of(9, 9, 9, 9, ...BYTES, 9).buffer;
const FORMS = [
  BYTES,
  new Uint8Array(padded, 4, 4),
  new Float32Array(padded, 4, 1),
  new DataView(padded, 4, 4),
  padded.slice(4, 8),
  vm.runInNewContext("Uint8Array.of(200, 0, 255, 1)"),
];
const JSON_FORMS = [...FORMS, { toJSON: () => BYTES }, { toJSON: () => FORMS[1] }];

/** Opens a stream, sends, and resolves with the first item that `pick` finds. */
async function firstOf(open, send, pick = (item) => item) {
  const items = [];
  const handle = await open((item) => items.push(pick(item)));
  await waitForReplication(b);
  await send();
  await until(() => items.some((item) => item !== undefined));
  handle.end();
  return items.find((item) => item !== undefined);
}

let count = 0;
const fresh = () => `values:${count++}`;
const metaOf = ({ players }) => players.ann?.[0].meta;

/** Each sends a JSON value from one node, and resolves with what the other gets. */
const JSON_PATHS = {
  "a channel": (value, name) =>
    firstOf(
      (it) => b.channel(name).subscribe(it),
      () => a.channel(name).publish(value),
    ),
  "a roster's watch": (value, name) =>
    firstOf(
      (it) => b.roster(name).watch(it),
      () => a.roster(name).track("ann", value),
      metaOf,
    ),
  "a roster's follower": (value, name) =>
    firstOf(
      (it) => b.roster(name).follow(["ann"], it),
      () => a.roster(name).track("ann", value),
      metaOf,
    ),
  async "a roster's update"(value, name) {
    await (await a.roster(name).track("ann", null)).update(value);
    return (await a.roster(name).get("ann"))[0].meta;
  },
  "a request": (value, name) =>
    firstOf(
      (it) => b.serve(name, (asked) => void it(asked)),
      () => a.ask("b", name, value, 60_000),
    ),
};

for (const [path, send] of Object.entries(JSON_PATHS)) {
  test(`bytes of every type arrive as a Buffer through ${path}`, async () => {
    assert.deepEqual(await send({ inputs: JSON_FORMS }, fresh()), { inputs: JSON_FORMS.map(() => BYTES) });
    assert.deepEqual(await send(FORMS[2], fresh()), BYTES);
  });

  test(`what JSON would lose is refused by ${path}`, async () => {
    const circular = {};
    circular.self = circular;
    const lossy = [NaN, -Infinity, 1n, new Map([[1, 2]]), vm.runInNewContext("new Set([1])"), Promise.resolve(), /a/];
    lossy.push(new WeakMap(), new Date(NaN), () => 1, Symbol("a"), circular, { toJSON: () => new Map() });
    const name = fresh();
    for (const value of lossy)
      await assert.rejects(send({ inner: [value] }, path === "a request" ? fresh() : name), { code: "BADOPTION" });
    await assert.rejects(send({ score: () => 7 }, fresh()), { code: "BADOPTION", message: /"score" is a function/ });
  });
}

test("a reply carries bytes, and fails its request if JSON would lose it", async () => {
  await b.serve("reply", (isValid) => (isValid ? JSON_FORMS : new Set([1])));
  await waitForReplication(b);
  const expected = JSON_FORMS.map(() => BYTES);
  assert.deepEqual(await a.ask("b", "reply", true, 60_000), expected);
  assert.deepEqual((await a.askAll("reply", true, 60_000)).b, { reply: expected });
  await assert.rejects(a.ask("b", "reply", false, 60_000), { code: "UNKNOWN" });
});

test("Socket.IO's events carry the bytes that toJSON returns", () => {
  const inputs = [BYTES, ...JSON_FORMS.slice(-2)];
  assert.deepEqual(decode(encodeForClients(["event", ...inputs])), ["event", BYTES, BYTES, BYTES]);
});

test("the well-known rules of JSON stay", async () => {
  class Player {
    level = 7;
    onHit = () => {};
  }
  const error = Object.assign(new RangeError("too far"), { code: 7 });
  const lookalikes = [{ type: "Buffer", data: [256] }, { type: "Buffer", data: [1], more: 1 }, { type: "Buffer" }];
  const value = { absent: undefined, list: [undefined], date: new Date(0), player: new Player(), error, lookalikes };
  assert.deepEqual(await JSON_PATHS["a channel"](value, fresh()), {
    list: [null],
    date: "1970-01-01T00:00:00.000Z",
    player: { level: 7 },
    error: { name: "RangeError", message: "too far", code: 7 },
    lookalikes,
  });
});

test("other languages see bytes in the JSON form of a Buffer, and may write its keys in any order", async () => {
  const name = fresh();
  const text = await firstOf(
    (it) => b.presence.subscribe(name, it),
    () => a.channel(name).publish(FORMS[1]),
  );
  assert.equal(text, '{"type":"Buffer","data":[200,0,255,1]}');
  const sorted = '{"data": [0, 0, 128, 63], "type": "Buffer"}';
  const bytes = await firstOf(
    (it) => b.channel(name).subscribe(it),
    () => a.presence.publish(name, sorted),
  );
  assert.deepEqual(new Float32Array(bytes.buffer), Float32Array.of(1));
});

const [raw, rawB] = [a.presence.raw(), b.presence.raw()];

/** Each sends a key's or a topic's value, and resolves with what a `raw` handle reads. */
const DATA_PATHS = {
  "a key": (value, name) => a.presence.set(name, value).then(() => raw.get(name)),
  "a hash": (value, name) => a.presence.hset(name, { field: value }).then(() => raw.hget(name, "field")),
  "a list": (value, name) => a.presence.rpush(name, value).then(() => raw.atomic().lpop(name)),
  "a topic": (value, name) =>
    firstOf(
      (it) => rawB.subscribe(name, it),
      () => a.presence.publish(name, value),
    ),
  async "a tracked session"(value, name) {
    const track = () => a.presence.track(name, "ann", value);
    const meta = await firstOf(
      (it) => rawB.watchPresences(name, it),
      track,
      ({ joins }) => joins.ann?.[0].meta,
    );
    const lists = [
      (await raw.presences(name)).ann,
      await raw.owned().presencesOf(name, "ann"),
      (await raw.presencePage(name)).players[0].sessions,
    ];
    assert.deepEqual(
      lists.map(([session]) => session.meta),
      [meta, meta, meta],
    );
    assert.equal((await a.presence.presencesOf(name, "ann"))[0].meta, meta.toString());
    return meta;
  },
  ...(!isOnRedis && {
    "a watch": (value, name) =>
      firstOf(
        (it) => rawB.watch(name, it),
        () => a.presence.set(name, value),
        (change) => change.new,
      ),
    "a history": (value, name) =>
      firstOf(
        (it) => rawB.history(name).subscribe(it),
        () => a.presence.history(name).publish(value),
        (it) => it.payload,
      ),
    async rooms(value, name) {
      const [rooms, packets] = [(await a.rooms(name)).raw(), []];
      rooms.connect("ann", { packet: (packet) => packets.push(packet) }, value);
      await rooms.broadcast(value);
      await until(() => packets.length);
      assert.deepEqual((await rooms.to("ann").sockets())[0].data, packets[0]);
      return packets[0];
    },
  }),
};

for (const [path, send] of Object.entries(DATA_PATHS))
  test(`bytes of every type, and text, arrive as a Buffer through ${path}`, async () => {
    for (const form of FORMS) assert.deepEqual(await send(form, fresh()), BYTES);
    assert.deepEqual(await send("\ufeffé", fresh()), Buffer.from("\ufeffé"));
  });

test("a socket without raw gets text as a string, and other bytes undamaged", CLUSTER_ONLY, async () => {
  const [rooms, packets] = [await a.rooms("/mixed"), []];
  rooms.connect("ann", { packet: (packet) => packets.push(packet) });
  for (const packet of ["text", "\0text", BYTES]) await rooms.broadcast(packet);
  await until(() => packets, ["text", "\0text", BYTES]);
});

test("a game server and its players get the bytes of tickets, reservations and results", CLUSTER_ONLY, async () => {
  const matchmaking = a.matchmaking("bytes");
  const [statuses, offer] = [[], new AbortController()];
  const following = matchmaking.follow("ann", (status) => statuses.push(status));
  const assigned = new Promise((resolve) =>
    matchmaking.serve({ address: "server", signal: offer.signal }, async ({ tickets, accept }) =>
      resolve([tickets[0].attributes, await accept({ ann: FORMS[1] })]),
    ),
  );
  await matchmaking.pool("solo", 1).enqueue("ann", 0, { attributes: { token: FORMS[2] } });
  const [attributes, match] = await assigned;
  assert.deepEqual(attributes, { token: BYTES });
  await until(() => statuses.at(-1)?.reservations, { ann: BYTES });
  await match.finish(FORMS[3]);
  await until(() => matchmaking.result(match.id), BYTES);
  following.end();
  offer.abort();
});
