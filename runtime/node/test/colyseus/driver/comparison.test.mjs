// Runs the same lookups on `RedisDriver` and on `HeadcountDriver`, and compares the rooms that they find.
import assert from "node:assert/strict";
import { after, before, describe, test } from "node:test";
import { inspect } from "node:util";

import { initializeRoomCache } from "@colyseus/core";
import { RedisDriver } from "@colyseus/redis-driver";
import { HeadcountDriver, HeadcountPresence } from "headcount/colyseus";

import { NODE_OPTIONS } from "../../harness/nodes.mjs";
import { skip, startRedis } from "../../harness/redis.mjs";

const ROOMS = [
  { roomId: 1234, clients: 3, metadata: { code: "abc", level: 2 } },
  { roomId: "777", clients: 1, metadata: { code: null, level: "2", clients: 9, publicAddress: "hidden" } },
  { roomId: "bare", clients: 2, locked: true, publicAddress: "host" },
  { roomId: "unset", clients: 0, unlisted: undefined, metadata: { code: undefined, level: 0, tags: ["a"] } },
  { roomId: "null", clients: 4, name: "other", private: true, metadata: null },
];

const IDS = [1234, "1234", 777, "777", "bare", "missing", "", null, undefined];

const CONDITIONS = Object.entries({
  roomId: IDS,
  name: ["game", "other", undefined],
  code: ["abc", "", null, undefined],
  level: [2, "2", 0, false, NaN],
  tags: ["a", ["a"]],
  clients: [1, 9, "1"],
  locked: [true, false, undefined],
  unlisted: [false, undefined],
  metadata: [null, undefined],
  publicAddress: ["host", "hidden", undefined],
  toString: [undefined, Object.prototype.toString],
}).flatMap(([name, values]) => values.map((value) => ({ [name]: value })));

describe("RedisDriver and HeadcountDriver", { skip }, () => {
  let redis, drivers;

  before(async () => {
    redis = await startRedis();
    drivers = [
      new RedisDriver({ host: "127.0.0.1", port: redis.port }),
      new HeadcountDriver(new HeadcountPresence(NODE_OPTIONS)),
    ];
    for (const room of ROOMS)
      for (const driver of drivers)
        await driver.persist(initializeRoomCache({ name: "game", processId: "one", maxClients: 8, ...room }), true);
  });
  after(async () => {
    await Promise.all(drivers.map((driver) => driver.shutdown()));
    redis.end();
  });

  async function compare(input, lookUp) {
    const [expected, actual] = await Promise.all(drivers.map(lookUp));
    assert.deepEqual(actual, expected, `${inspect(input)} gives ${inspect(actual)} instead of ${inspect(expected)}`);
  }

  const idsOf = (rooms) => rooms.map(({ roomId }) => roomId);

  test("find the same rooms for each pair of conditions", async () => {
    for (const first of CONDITIONS)
      for (const second of [{}, { name: "game" }, { locked: false }, { code: undefined }]) {
        const conditions = { ...second, ...first };
        await compare(conditions, async (driver) => idsOf(await driver.query(conditions, { clients: 1 })));
        await compare(conditions, async (driver) => (await driver.findOne(conditions, { clients: -1 }))?.roomId);
      }
  });

  test("sort by a field that some rooms lack in the same way", async () => {
    const order = { missing: 1, clients: "desc" };
    await compare(order, async (driver) => idsOf(await driver.query({}, order)));
  });

  test("take an id as a number or as text", async () => {
    for (const id of IDS) {
      await compare(id, (driver) => driver.has(id));
      await compare(id, async (driver) => [...(await driver.findByIds([id]))].map(([key, room]) => [key, room.roomId]));
    }
    for (const id of ["1234", 777, 1234]) {
      await compare(id, (driver) => driver.remove(id));
      await compare(id, async (driver) => idsOf(await driver.query({}, { clients: 1 })));
    }
  });
});
