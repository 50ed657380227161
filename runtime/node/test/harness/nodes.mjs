// Nodes whose timeouts a loaded machine does not reach.
import { Node } from "headcount";

import { HUNG_MS, until } from "./processes.mjs";
import { isOnRedis, startOnRedis, waitForNotifications } from "./redis-backend.mjs";

/**
 * A stalled node stays up for the detection time, and a crash is detected at once. If a stall interrupts the crash
 * check, detection can take several detection times, which must fit into the timeout of `until`.
 */
export const NODE_OPTIONS = {
  listen: "127.0.0.1:0",
  detectionTime: "10s",
  joinTimeout: "60s",
  limits: { subscribeWait: "60s", homeWait: "60s" },
};

/** Adds options to `NODE_OPTIONS`. Setting one limit keeps the others. */
export const nodeOptions = (options = {}) => ({
  ...NODE_OPTIONS,
  // On a fixed port, a later test could load what this node keeps.
  ...(options.listen && { saveOnLeave: false }),
  ...options,
  limits: { ...NODE_OPTIONS.limits, ...options.limits },
});

/** Starts a node that shares the data of `peers`, and waits until it is ready. */
export async function startNode(options = {}, peers = []) {
  if (isOnRedis) return startOnRedis(options, peers);
  const node = await Node.start(nodeOptions({ seeds: peers.map((peer) => peer.me().address), ...options }));
  await node.ready();
  return node;
}

/**
 * Waits until all peers have a node's earlier writes and subscriptions. Whatever `subscribeWait` is, `subscribe` waits
 * only half a second for a stalled peer.
 */
export const waitForReplication = (node) =>
  isOnRedis ? waitForNotifications(node) : node.presence.acknowledged("all", HUNG_MS).set("replicated", Math.random());

/** Waits until a node has detected that all its peers have stopped. Until then, a joining node would wait for them. */
export const waitUntilAlone = (node) => until(() => node.members().filter(({ state }) => state === "up").length === 1);
