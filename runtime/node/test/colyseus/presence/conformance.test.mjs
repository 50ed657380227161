// Runs the same checks of the Colyseus Presence interface against Redis and headcount.
import assert from "node:assert/strict";
import { test } from "node:test";

import { LocalPresence } from "@colyseus/core";
import { RedisPresence } from "@colyseus/redis-presence";
import { Node } from "headcount";
import { HeadcountPresence } from "headcount/colyseus";

import { NODE_OPTIONS } from "../../harness/nodes.mjs";
import { TIMEOUT, until } from "../../harness/processes.mjs";
import { skip, startRedis } from "../../harness/redis.mjs";
import { OTHER_METHODS, STEPS, checkCommands, checkPubSub } from "./interface.mjs";

test("the steps cover the interface", () => {
  const methods = Object.getOwnPropertyNames(LocalPresence.prototype).filter((name) => name !== "constructor");
  const tried = new Set([...STEPS.map(([method]) => method), ...OTHER_METHODS]);
  assert.deepEqual(
    methods.filter((method) => !tried.has(method)),
    [],
  );
  assert.equal(methods.length, 33);
});

test("HeadcountPresence conforms", TIMEOUT, async (t) => {
  const presence = new HeadcountPresence(NODE_OPTIONS);
  t.after(() => presence.shutdown());
  await checkCommands(presence);
  await checkPubSub(presence);
});

test("shutting down a presence ends its subscriptions but not the application's node", async () => {
  const node = await Node.start(NODE_OPTIONS);
  const [one, other] = [new HeadcountPresence(node), new HeadcountPresence(node)];
  const [received, alsoReceived] = [[], []];
  await one.subscribe("chat", (message) => received.push(message));
  await other.subscribe("chat", (message) => alsoReceived.push(message));
  await one.shutdown();
  await node.presence.publish("chat", "1");
  await until(() => alsoReceived.length === 1);
  assert.deepEqual(received, []);
  await other.shutdown();
  await until(async () => (await node.presence.channels()).length === 0);
  await node.leave();
});

test("RedisPresence conforms", { ...TIMEOUT, skip }, async (t) => {
  const redis = await startRedis();
  const presence = new RedisPresence(redis.port);
  t.after(async () => {
    // Its `shutdown` does not wait for these, and they fail if Redis stops first.
    await Promise.allSettled([presence.sub.quit(), presence.pub.quit()]);
    await redis.end();
  });
  await checkCommands(presence);
  await checkPubSub(presence);
});
