// Runs a file of tests again, with Redis as the backend of every node that `startNode` starts.
import { test } from "node:test";

import { Node } from "headcount";

import { skip, startRedis } from "./redis.mjs";
import { until } from "./until.mjs";

export let isOnRedis = false;
/** The `skip` option of a test that needs a cluster. */
export const CLUSTER_ONLY = { skip: false };
/** A loaded machine does not reach these. */
export const PATIENT_REDIS = { connectTimeout: "60s", commandTimeout: "60s" };

let port;
/** Each running node's key prefix, and the barriers that it has received. */
const running = new Map();

export async function runOnRedis(file) {
  if (skip) return test(file, { skip });
  const redis = await startRedis();
  redis.unref();
  [isOnRedis, CLUSTER_ONLY.skip, port] = [true, "it needs a cluster", redis.port];
  await import(`../node/${file}`);
}

/** Like a new cluster, a node without peers shares nothing. */
export async function startOnRedis({ name, limits }, [peer]) {
  const keyPrefix = running.get(peer)?.keyPrefix ?? `${Math.random()}:`;
  const redis = { ...PATIENT_REDIS, keyPrefix };
  const node = await Node.start({ name, limits, backend: `redis://127.0.0.1:${port}`, redis });
  const barriers = new Set();
  await node.presence.subscribe("barrier", (barrier) => barriers.add(barrier), { gap() {} });
  running.set(node, { keyPrefix, barriers });
  return node.once("end", () => running.delete(node));
}

/** The environment of another process that shares a node's data. */
export const redisVariablesOf = (node) => ({
  HEADCOUNT_BACKEND: `redis://127.0.0.1:${port}`,
  HEADCOUNT_REDIS_KEY_PREFIX: running.get(node).keyPrefix,
  HEADCOUNT_REDIS_CONNECT_TIMEOUT: PATIENT_REDIS.connectTimeout,
  HEADCOUNT_REDIS_COMMAND_TIMEOUT: PATIENT_REDIS.commandTimeout,
});

/** Waits until all peers have been notified of a node's earlier writes. */
export async function waitForNotifications(node) {
  const [barrier, { keyPrefix }] = [String(Math.random()), running.get(node)];
  await node.presence.publish("barrier", barrier);
  await until(() => [...running.values()].every((it) => it.keyPrefix !== keyPrefix || it.barriers.has(barrier)));
}
