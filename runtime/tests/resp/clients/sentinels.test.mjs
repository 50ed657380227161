// Clients that use the nodes as their sentinels, as in "Client failover" in docs/guides/redis/redis-clients.md.
import assert from "node:assert/strict";
import { test } from "node:test";

import Redis6 from "ioredis";
import Redis5 from "ioredis-5";
import { createSentinel } from "redis";

import { PASSWORD, startNodes, stopAll } from "./nodes.mjs";
import { until } from "./until.mjs";

const ioredis = (Redis, options) => (sentinels) => {
  const redis = new Redis({ name: "headcount", sentinels, password: PASSWORD, sentinelPassword: PASSWORD, ...options });
  return { redis, close: () => redis.disconnect() };
};

const nodeRedis = (RESP) => async (sentinelRootNodes) => {
  const login = { password: PASSWORD };
  const options = { name: "headcount", sentinelRootNodes, nodeClientOptions: login, sentinelClientOptions: login };
  // It reports an error for each unreachable address, then tries the next.
  const redis = await createSentinel({ ...options, RESP }).on("error", () => {}).connect();
  return { redis, close: () => redis.destroy() };
};

const CLIENTS = {
  "ioredis 6 in RESP3": ioredis(Redis6),
  "ioredis 6 in RESP2": ioredis(Redis6, { protocol: 2 }),
  "ioredis 5": ioredis(Redis5),
  "node-redis in RESP3": nodeRedis(3),
  "node-redis in RESP2": nodeRedis(2),
};

const portOf = async (redis) => Number(/^tcp_port:(\d+)/m.exec(await redis.info("server"))[1]);

for (const [name, connect] of Object.entries(CLIENTS)) {
  for (const signal of ["SIGTERM", "SIGKILL"]) {
    test(`${name} fails over to the next node after ${signal}`, async (t) => {
      const nodes = await startNodes(2);
      t.after(() => stopAll(nodes));
      const [first, next] = nodes;
      const { redis, close } = await connect(nodes.map(({ host, port }) => ({ host, port })));
      const witness = new Redis6({ host: next.host, port: next.port, password: PASSWORD });
      try {
        assert.equal(await portOf(redis), first.port);
        await redis.set("before", "kept");
        // Only a graceful leave guarantees that writes have been replicated.
        if (signal === "SIGKILL") await until(() => witness.get("before"), "kept");

        assert.equal(await first.stop(signal), signal === "SIGTERM" ? 0 : null);
        assert.equal(await redis.get("before"), "kept");
        assert.equal(await portOf(redis), next.port);
        await redis.set("after", "written");
        assert.equal(await witness.get("after"), "written");
      } finally {
        witness.disconnect();
        await close();
      }
    });
  }
}

for (const [name, Redis] of Object.entries({ "ioredis 5": Redis5, "ioredis 6": Redis6 })) {
  test(`${name} finds a replica and the other sentinels through one node`, async (t) => {
    const nodes = await startNodes(2, { HEADCOUNT_RESP_MODE: "primary" });
    t.after(() => stopAll(nodes));
    const [first, next] = nodes;
    const connect = (role) => {
      const { redis, close } = ioredis(Redis, { role })([{ host: first.host, port: first.port }]);
      t.after(close);
      return redis.on("error", () => {});
    };
    assert.equal(await portOf(connect("slave")), next.port);
    const master = connect("master");
    assert.equal(await portOf(master), first.port);
    await first.stop("SIGKILL");
    assert.equal(await portOf(master), next.port);
  });
}
