// The settings of the Redis backend, and the calls that need a cluster.
import assert from "node:assert/strict";
import { once } from "node:events";
import { after, before, describe, test } from "node:test";

import { Node } from "headcount";
import { HeadcountPresence } from "headcount/colyseus";
import { createAdapter } from "headcount/socket.io";

import { startNode } from "../harness/nodes.mjs";
import { freePorts } from "../harness/ports.mjs";
import { until } from "../harness/processes.mjs";
import { startProxy } from "../harness/proxy.mjs";
import { askRedis, skip, startRedis } from "../harness/redis.mjs";
import { PATIENT_REDIS } from "../harness/redis-backend.mjs";

// With `fromEnv`, a node refuses a variable that it does not know.
delete process.env.HEADCOUNT_LONG;

const ignore = () => {};

describe("a node on Redis", { skip }, () => {
  let redis, backend, node;
  before(async () => {
    redis = await startRedis();
    backend = `redis://127.0.0.1:${redis.port}`;
    node = await Node.start({ name: "a", backend, redis: PATIENT_REDIS });
  });
  after(() => [node.kill(), redis.end()]);

  test("refuses what needs a cluster, and names the alternative", async () => {
    const { presence } = node;
    const calls = [
      () => presence.acknowledged(1, 1000),
      () => presence.history("chat"),
      () => presence.topicsOf("ann"),
      () => presence.watch("key", ignore),
      () => presence.owned().rpush("list", "element"),
      () => node.actors("match"),
      () => node.matchmaking("match"),
      () => node.leaderboard("wins"),
      () => node.lock("lock"),
      () => node.tryLock("lock"),
      () => node.rooms("/"),
      () => node.save(),
      () => node.forget("b"),
      () => node.proceed(),
    ];
    for (const call of calls)
      await assert.rejects(async () => call(), { code: "UNSUPPORTED", message: /; use / }, String(call));
  });

  test("names the Redis packages of Colyseus and Socket.IO", async () => {
    const colyseus = { code: "UNSUPPORTED", message: /@colyseus\/redis-presence/ };
    for (const source of [node, { backend }]) {
      assert.throws(() => new HeadcountPresence(source), colyseus);
      assert.throws(() => createAdapter(source), { code: "UNSUPPORTED", message: /@socket.io\/redis-adapter/ });
    }
    await assert.rejects(new HeadcountPresence(Promise.resolve(node)).node, colyseus);
  });

  test("reads its variable only with fromEnv", async (context) => {
    process.env.HEADCOUNT_BACKEND = backend;
    context.after(() => delete process.env.HEADCOUNT_BACKEND);
    const ignoring = await startNode({ fromEnv: false });
    context.after(() => ignoring.kill());
    const reading = await Node.start({ name: "b", redis: PATIENT_REDIS, fromEnv: true });
    context.after(() => reading.kill());
    assert.notEqual(ignoring.me().address, "");
    assert.deepEqual(
      reading.members().map(({ name }) => name),
      ["b", "a"],
    );
    assert.equal(await reading.ready(), `Redis at 127.0.0.1:${redis.port}`);
    assert.deepEqual([reading.stats().cluster.lease_held, reading.respAddress], [true, undefined]);
    assert.throws(() => createAdapter({ fromEnv: true }), { code: "UNSUPPORTED" });
  });

  test("uses its login, database and prefix", async (context) => {
    await askRedis(redis.port, "ACL", "SETUSER", "game", "on", ">p@ss", "~game:*", "resetchannels", "&game:*", "+@all");
    const options = {
      ...PATIENT_REDIS,
      port: redis.port,
      user: "game",
      password: "p@ss",
      database: 0,
      keyPrefix: "game:",
    };
    const prefixed = await Node.start({ backend: "redis", redis: options });
    context.after(() => prefixed.kill());
    await prefixed.presence.set("motd", "hello");
    assert.equal(await askRedis(redis.port, "GET", "game:motd"), "hello");
    const refused = Node.start({ backend: "redis", redis: { ...options, password: "wrong" } });
    await assert.rejects(refused, { code: "NOSTART", message: /rejected the user or password/ });
  });

  test("refuses an option that it would drop, and a second installation", async () => {
    for (const [options, code, message] of [
      [{ backend, redis: { database: 1 } }, "BADOPTION", /`redis.database`/],
      [{ backend, redis: { unixSocket: "socket" } }, "BADOPTION", /`redis.unixSocket`/],
      [{ backend, dataDir: "data" }, "BADOPTION", /`dataDir`/],
      [{ backend: `${backend}?ssl=true` }, "NOSTART", /rediss:/],
      [{ backend: `${backend}/1`, redis: PATIENT_REDIS }, "NOSTART", /another installation.*`keyPrefix`/],
      [{ backend, cluster: "staging", redis: PATIENT_REDIS }, "NOSTART", /another installation/],
    ])
      await assert.rejects(Node.start(options), { code, message });
    const presence = new HeadcountPresence({ backend: "cluster", redis: { password: "secret" } });
    await assert.rejects(presence.node, { code: "BADOPTION", message: /`redis.password`/ });
  });

  test("ends if it has started while an earlier installation was cut off", async (context) => {
    const [proxy, options] = [await startProxy(redis.port), { redis: { ...PATIENT_REDIS, keyPrefix: "shared:" } }];
    const production = await Node.start({ ...options, backend: `redis://127.0.0.1:${proxy.port}` });
    context.after(() => production.kill());
    proxy.setDown(true);
    await until(async () => (await askRedis(redis.port, "PUBSUB", "CHANNELS", "shared:*")).length === 0);
    const staging = await Node.start({ ...options, backend: `${backend}/1` });
    const ended = once(staging, "end");
    proxy.setDown(false);
    await ended;
    await assert.rejects(async () => staging.presence.get("motd"), { code: "CLOSED" });
    assert.equal(await production.presence.incr("logins"), 1);
  });

  test("explains a wrong server or option at the start", async (context) => {
    const [port] = await freePorts(1);
    await assert.rejects(Node.start({ backend: `redis://127.0.0.1:${port}` }), {
      code: "NOSTART",
      message: /`waitForRedis`/,
    });
    await assert.rejects(Node.start({ backend, redis: { keyPrefx: "" } }), {
      code: "BADOPTION",
      message: /`redis.keyPrefix`/,
    });
    await assert.rejects(Node.start({ backend: true }), { code: "BADOPTION" });
    for (const [options, message] of [
      [{ backend, redis: { tls: {} } }, /`tls: true`/],
      [{ backend, redis: { sentinels: [{ host: "127.0.0.1", port }] } }, /"host:port"/],
      [{ redis: backend }, /a URL as `backend`/],
      [{ redis: { host: "127.0.0.1" } }, /needs `backend`/],
    ])
      await assert.rejects(Node.start(options), { code: "BADOPTION", message });
    const member = await startNode({ resp: { listen: "127.0.0.1:0" } });
    context.after(() => member.kill());
    const onNode = Node.start({ backend: `redis://${member.respAddress}`, redis: PATIENT_REDIS });
    await assert.rejects(onNode, { code: "NOSTART", message: /join that cluster as a node/ });
  });
});
