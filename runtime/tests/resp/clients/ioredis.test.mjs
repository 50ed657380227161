// ioredis against two nodes: version 6 with RESP2 and RESP3, and version 5, which Colyseus uses.
import assert from "node:assert/strict";
import { once } from "node:events";
import { after, afterEach, before, describe, test } from "node:test";

import Redis6 from "ioredis";
import Redis5 from "ioredis-5";

import { PASSWORD, USER, startNodes, stopAll, waitForSubscriptions } from "./nodes.mjs";
import { HUNG_MS, until } from "./until.mjs";

const BYTES = Buffer.from(Array.from({ length: 256 }, (_, byte) => byte));

for (const [version, Redis, protocol] of [[6, Redis6, 3], [6, Redis6, 2], [5, Redis5, 2]]) {
  describe(`ioredis ${version} in RESP${protocol}`, () => {
    const clients = [];
    const connect = ({ host, port }, options = USER) => {
      clients.push(new Redis({ host, port, protocol, connectTimeout: HUNG_MS, ...options }));
      return clients.at(-1);
    };
    /** Subscribes to a channel, a pattern and a shard channel. Returns the list of received messages. */
    const listen = async (subscriber, prefix) => {
      const received = [];
      for (const kind of ["message", "pmessage", "smessage"]) {
        subscriber.on(kind, (...args) => received.push([kind, ...args]));
      }
      await subscriber.subscribe(`${prefix}:news`);
      await subscriber.psubscribe(`${prefix}:room:*`);
      await subscriber.ssubscribe(`${prefix}:shard`);
      return received;
    };
    /** Publishes to each of the three subscriptions, and expects one subscriber to receive each message. */
    const reaches = async (publisher, prefix, received) => {
      await waitForSubscriptions(b);
      assert.equal(await publisher.publish(`${prefix}:news`, "one"), 1);
      assert.equal(await publisher.publish(`${prefix}:room:7`, "two"), 1);
      assert.equal(await publisher.spublish(`${prefix}:shard`, "three"), 1);
      await until(() => received, [
        ["message", `${prefix}:news`, "one"],
        ["pmessage", `${prefix}:room:*`, `${prefix}:room:7`, "two"],
        ["smessage", `${prefix}:shard`, "three"],
      ]);
    };
    let a, b;
    before(async () => ([a, b] = await startNodes(2)));
    afterEach(() => clients.splice(0).forEach((client) => client.disconnect()));
    after(() => stopAll([a, b]));

    test("it authenticates by password or as a user, sets its name and quits", async () => {
      assert.equal(await connect(a, { password: PASSWORD }).acl("WHOAMI"), "default");
      const redis = connect(a, { ...USER, connectionName: "backend" });
      const info = (await redis.client("INFO")).trim().split(" ");
      for (const fact of ["user=web", "name=backend", `resp=${protocol}`, "lib-name=ioredis"]) {
        assert.ok(info.includes(fact), `${fact} in ${info}`);
      }
      assert.equal(await redis.quit(), "OK");
    });

    test("a wrong password is rejected", async () => {
      const [error] = await once(connect(a, { ...USER, password: PASSWORD }).on("error", () => {}), "error");
      assert.match(error.message, /^WRONGPASS/);
    });

    test("strings can be set, incremented and given a TTL", async () => {
      const redis = connect(a);
      assert.equal(await redis.set("string", 41, "EX", 1000, "NX"), "OK");
      assert.equal(await redis.set("string", 0, "NX"), null);
      assert.equal(await redis.incr("string"), 42);
      assert.deepEqual(await redis.mget("string", "missing"), ["42", null]);
      assert.ok((await redis.ttl("string")) > 0);
      await assert.rejects(redis.sadd("string", "x"), /WRONGTYPE/);
    });

    test("replies for hashes, sets, lists and sorted sets have the expected types", async () => {
      const redis = connect(a);
      assert.equal(await redis.hset("hash", { name: "ada", level: 1 }), 2);
      assert.equal(await redis.hincrby("hash", "level", 2), 3);
      assert.deepEqual(await redis.hgetall("hash"), { name: "ada", level: "3" });
      assert.deepEqual(await redis.hgetall("missing"), {});
      assert.equal(await redis.sadd("set", "ada", "bob"), 2);
      assert.deepEqual((await redis.smembers("set")).sort(), ["ada", "bob"]);
      assert.deepEqual(await redis.smismember("set", "ada", "eve"), [1, 0]);
      assert.equal(await redis.rpush("list", "x", "y", "z"), 3);
      assert.deepEqual(await redis.lpop("list", 2), ["x", "y"]);
      assert.deepEqual(await redis.lrange("list", 0, -1), ["z"]);
      assert.equal(await redis.zadd("scores", 7, "ada", 3, "bob"), 2);
      assert.equal(await redis.zincrby("scores", 5, "bob"), "8");
      assert.deepEqual(await redis.zrange("scores", 0, -1, "WITHSCORES"), ["ada", "7", "bob", "8"]);
      assert.deepEqual(await redis.zpopmax("scores"), ["bob", "8"]);
    });

    test("binary values and messages reach the other node", async () => {
      const [here, there, subscriber] = [connect(a), connect(b), connect(b)];
      await subscriber.subscribe("bytes");
      const received = once(subscriber, "messageBuffer");
      await waitForSubscriptions(b);
      await here.set("bytes", BYTES);
      await here.publish("bytes", BYTES);
      assert.deepEqual((await received)[1], BYTES);
      assert.deepEqual(await there.getBuffer("bytes"), BYTES, "a write is visible before a later message");
    });

    test("pipeline replies stay in order after an error", async () => {
      const pipeline = connect(a).pipeline().set("word", "x").incr("word");
      const expected = [];
      for (let count = 1; count <= 100; count++) {
        pipeline.incr("count").get("count");
        expected.push([null, count], [null, String(count)]);
      }
      const [, [error], ...replies] = await pipeline.exec();
      assert.match(error.message, /not an integer/);
      assert.deepEqual(replies, expected);
    });

    test("MULTI executes mergeable writes, and an increment with its TTL", async () => {
      const redis = connect(a);
      const merged = await redis.multi().set("state", "open").sadd("open", "arena").get("state").exec();
      assert.deepEqual(merged, [[null, "OK"], [null, 1], [null, "open"]]);
      const counted = await redis.multi().hincrby("rate", "ada", 1).expire("rate", 1000).exec();
      assert.deepEqual(counted, [[null, 1], [null, 1]]);
    });

    test("a blocking pop receives a push on the other node, or times out", async () => {
      const [worker, watcher] = [connect(b), connect(b)];
      assert.equal(await worker.brpop("jobs", 0.01), null);
      const popped = worker.blpop("urgent", "jobs", 0);
      await until(async () => /^blocked_clients:1\b/m.test(await watcher.info("clients")));
      await connect(a).rpush("jobs", "first");
      assert.deepEqual(await popped, ["jobs", "first"]);
    });

    test("scan streams return each key and each member once", async () => {
      const redis = connect(a);
      const names = Array.from({ length: 300 }, (_, index) => `scanned:${index}`).sort();
      await redis.mset(names.flatMap((name) => [name, "x"]));
      await redis.sadd("members", names);
      assert.deepEqual((await redis.scanStream({ match: "scanned:*", count: 20 }).toArray()).flat().sort(), names);
      assert.deepEqual((await redis.sscanStream("members", { count: 20 }).toArray()).flat().sort(), names);
    });

    test("channel, pattern and shard subscriptions work across nodes until unsubscribed", async () => {
      const [publisher, subscriber] = [connect(a), connect(b)];
      await reaches(publisher, "first", await listen(subscriber, "first"));
      // By name: without one, ioredis 5 waits for a count of 0 that the other kinds prevent, on a Redis too.
      await subscriber.unsubscribe("first:news");
      await subscriber.punsubscribe("first:room:*");
      await subscriber.sunsubscribe("first:shard");
      await until(() => publisher.publish("first:news", "x"), 0);
      await until(() => publisher.publish("first:room:7", "x"), 0);
      await until(() => publisher.spublish("first:shard", "x"), 0);
      assert.equal(await subscriber.get("missing"), null);
    });

    test("it resubscribes after a reconnect", async () => {
      const subscriber = connect(b);
      const id = await subscriber.client("ID");
      const received = await listen(subscriber, "again");
      const back = once(subscriber, "ready");
      assert.equal(await connect(b).client("KILL", "ID", id), 1);
      await back;
      await subscriber.ping(); // answered after the subscriptions that it has sent again
      await reaches(connect(a), "again", received);
    });
  });
}
