// An embedded node serves Redis clients.
import assert from "node:assert/strict";
import { test } from "node:test";

import { Node } from "headcount";
import { createClient } from "redis";

test("a Redis client and the process share their data", async (context) => {
  const node = await Node.start({
    name: "a",
    listen: "127.0.0.1:0",
    resp: { listen: "127.0.0.1:0", users: ["web:secret"] },
  });
  context.after(() => node.kill());
  await node.ready();
  const redis = await createClient({ url: `redis://web:secret@${node.respAddress}` }).connect();
  await node.presence.sadd("lobby", "ann");
  assert.equal(await redis.sAdd("lobby", ["ann", "bob"]), 1);
  assert.equal(await node.presence.scard("lobby"), 2);
  redis.destroy();
});

test("a Redis listener on a non-loopback address requires a password", async () => {
  await assert.rejects(Node.start({ resp: { listen: "0.0.0.0:0" } }), {
    code: "BADOPTION",
    message: /no password is set/,
  });
});
