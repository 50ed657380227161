// Runs the same checks of the Colyseus Presence interface against Redis and headcount.
import assert from "node:assert/strict";
import { spawn, spawnSync } from "node:child_process";
import { after, test } from "node:test";

import { LocalPresence } from "@colyseus/core";
import { RedisPresence } from "@colyseus/redis-presence";
import { Node } from "headcount";
import { HeadcountPresence } from "headcount/colyseus";

import { until } from "../processes.mjs";
import { OTHER_METHODS, STEPS, checkCommands, checkPubSub } from "./interface.mjs";
import { freePorts, isListening } from "../ports.mjs";

test("the steps cover the interface", () => {
  const methods = Object.getOwnPropertyNames(LocalPresence.prototype).filter((name) => name !== "constructor");
  const tried = new Set([...STEPS.map(([method]) => method), ...OTHER_METHODS]);
  assert.deepEqual(methods.filter((method) => !tried.has(method)), []);
  assert.equal(methods.length, 33);
});

test("HeadcountPresence conforms", { timeout: 30_000 }, async () => {
  const presence = new HeadcountPresence({ listen: "127.0.0.1:0" });
  await checkCommands(presence);
  await checkPubSub(presence);
  await presence.shutdown();
});

test("shutting down a presence ends its subscriptions but not the application's node", async () => {
  const node = await Node.start({ listen: "127.0.0.1:0" });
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

const hasRedis = spawnSync("redis-server", ["--version"]).status === 0;

test("RedisPresence conforms", { timeout: 30_000, skip: hasRedis ? false : "redis-server is not installed" }, async () => {
  const [port] = await freePorts(1);
  const redis = spawn("redis-server", ["--port", port, "--bind", "127.0.0.1", "--save", "", "--appendonly", "no"], { stdio: "ignore" });
  after(() => redis.kill());
  await until(() => isListening(port));
  const presence = new RedisPresence(port);
  // Otherwise it would keep reconnecting after a failed test.
  after(() => presence.shutdown());
  await checkCommands(presence);
  await checkPubSub(presence);
});
