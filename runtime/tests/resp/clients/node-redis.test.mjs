// node-redis against two nodes, with RESP2 and RESP3.
import assert from "node:assert/strict";
import { Readable } from "node:stream";
import { after, afterEach, before, describe, test } from "node:test";

import { RESP_TYPES, createClient } from "redis";

import { PASSWORD, USER, startNodes, stopAll, waitForSubscriptions } from "./nodes.mjs";
import { HUNG_MS, until } from "./until.mjs";

const BYTES = Buffer.from(Array.from({ length: 256 }, (_, byte) => byte));

const collect = async (pages) => (await Readable.from(pages).toArray()).flat();

for (const RESP of [2, 3]) {
  describe(`node-redis in RESP${RESP}`, () => {
    const clients = [];
    const connect = ({ host, port }, options = USER) => {
      const socket = { host, port, reconnectStrategy: false, connectTimeout: HUNG_MS };
      clients.push(createClient({ socket, RESP, ...options }));
      return clients.at(-1).on("error", () => {}).connect(); // the calls fail with the same error
    };
    let a, b;
    before(async () => ([a, b] = await startNodes(2)));
    afterEach(() => clients.splice(0).forEach((client) => client.isOpen && client.destroy()));
    after(() => stopAll([a, b]));

    test("it authenticates by password or as a user, sets its name and closes", async () => {
      assert.equal(await (await connect(a, { password: PASSWORD })).aclWhoAmI(), "default");
      const redis = await connect(a, { ...USER, name: "backend" });
      const { user, name, resp } = await redis.clientInfo();
      assert.deepEqual({ user, name, resp }, { user: "web", name: "backend", resp: RESP });
      await redis.close();
    });

    test("a wrong password is rejected", async () => {
      await assert.rejects(connect(a, { ...USER, password: PASSWORD }), /WRONGPASS/);
    });

    test("strings can be set, incremented and given a TTL", async () => {
      const redis = await connect(a);
      assert.equal(await redis.set("string", 41, { condition: "NX", expiration: { type: "EX", value: 1000 } }), "OK");
      assert.equal(await redis.set("string", 0, { condition: "NX" }), null);
      assert.equal(await redis.incr("string"), 42);
      assert.deepEqual(await redis.mGet(["string", "missing"]), ["42", null]);
      assert.ok((await redis.ttl("string")) > 0);
      await assert.rejects(redis.sAdd("string", "x"), /WRONGTYPE/);
    });

    test("replies for hashes, sets, lists and sorted sets have the expected types", async () => {
      const redis = await connect(a);
      assert.equal(await redis.hSet("hash", { name: "ada", level: 1 }), 2);
      assert.equal(await redis.hIncrBy("hash", "level", 2), 3);
      assert.deepEqual({ ...(await redis.hGetAll("hash")) }, { name: "ada", level: "3" });
      assert.equal(await redis.sAdd("set", ["ada", "bob"]), 2);
      assert.deepEqual((await redis.sMembers("set")).sort(), ["ada", "bob"]);
      assert.deepEqual(await redis.smIsMember("set", ["ada", "eve"]), [1, 0]);
      assert.equal(await redis.rPush("list", ["x", "y", "z"]), 3);
      assert.deepEqual(await redis.lPopCount("list", 2), ["x", "y"]);
      assert.deepEqual(await redis.lRange("list", 0, -1), ["z"]);
      const [ada, bob] = [{ value: "ada", score: 7 }, { value: "bob", score: 8 }];
      assert.equal(await redis.zAdd("scores", [ada, { ...bob, score: 3 }]), 2);
      assert.equal(await redis.zIncrBy("scores", 5, "bob"), 8);
      assert.deepEqual(await redis.zRangeWithScores("scores", 0, -1), [ada, bob]);
      assert.deepEqual(await redis.zPopMax("scores"), bob);
    });

    test("binary values and messages reach the other node", async () => {
      const [here, there, subscriber] = await Promise.all([a, b, b].map((node) => connect(node)));
      const received = [];
      await subscriber.subscribe("bytes", (message) => received.push(message), true);
      await waitForSubscriptions(b);
      await here.set("bytes", BYTES);
      await here.publish("bytes", BYTES);
      await until(() => received, [BYTES]);
      const value = await there.withTypeMapping({ [RESP_TYPES.BLOB_STRING]: Buffer }).get("bytes");
      assert.deepEqual(value, BYTES, "a write is visible before a later message");
    });

    test("pipeline replies arrive in order", async () => {
      const pipeline = (await connect(a)).multi();
      const expected = [];
      for (let count = 1; count <= 100; count++) {
        pipeline.incr("count").get("count");
        expected.push(count, String(count));
      }
      assert.deepEqual(await pipeline.execAsPipeline(), expected);
    });

    test("MULTI executes mergeable writes, and an increment with its TTL", async () => {
      const redis = await connect(a);
      const merged = await redis.multi().set("state", "open").sAdd("open", "arena").get("state").exec();
      assert.deepEqual(merged, ["OK", 1, "open"]);
      assert.deepEqual(await redis.multi().incr("rate").expire("rate", 1000).exec(), [1, 1]);
    });

    test("a blocking pop receives a push on the other node, or times out", async () => {
      const [pusher, worker, watcher] = await Promise.all([a, b, b].map((node) => connect(node)));
      assert.equal(await worker.brPop("jobs", 0.01), null);
      const popped = worker.blPop(["urgent", "jobs"], 0);
      await until(async () => /^blocked_clients:1\b/m.test(await watcher.info("clients")));
      await pusher.rPush("jobs", "first");
      assert.deepEqual(await popped, { key: "jobs", element: "first" });
    });

    test("scan iterators return each key and each field once", async () => {
      const redis = await connect(a);
      const names = Array.from({ length: 300 }, (_, index) => `scanned:${index}`).sort();
      const pairs = Object.fromEntries(names.map((name) => [name, "x"]));
      await redis.mSet(pairs);
      await redis.hSet("fields", pairs);
      assert.deepEqual((await collect(redis.scanIterator({ MATCH: "scanned:*", COUNT: 20 }))).sort(), names);
      const entries = await collect(redis.hScanIterator("fields", { COUNT: 20 }));
      assert.deepEqual(entries.map(({ field }) => field).sort(), names);
    });

    test("channel, pattern and shard subscriptions work across nodes until unsubscribed", async () => {
      const [publisher, subscriber] = [await connect(a), await connect(b)];
      const received = [];
      const record = (kind) => (message, channel) => received.push([kind, channel, message]);
      await subscriber.subscribe("news", record("channel"));
      await subscriber.pSubscribe("room:*", record("pattern"));
      await subscriber.sSubscribe("shard", record("shard"));
      const publish = () =>
        publisher.multi().publish("news", "one").publish("room:7", "two").sPublish("shard", "three").execAsPipeline();
      await waitForSubscriptions(b);
      assert.deepEqual(await publish(), [1, 1, 1]);
      await until(() => received, [["channel", "news", "one"], ["pattern", "room:7", "two"], ["shard", "shard", "three"]]);
      await subscriber.unsubscribe();
      await subscriber.pUnsubscribe();
      await subscriber.sUnsubscribe();
      await until(publish, [0, 0, 0]);
      assert.equal(await subscriber.get("missing"), null);
    });
  });
}
