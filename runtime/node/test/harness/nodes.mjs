// Nodes whose timeouts a loaded machine does not reach.
import { Node } from "headcount";

import { until } from "./processes.mjs";

/**
 * A stalled node stays up for the detection time, and a crash is detected at once. If a stall interrupts the crash
 * check, detection can take several detection times, which must fit into the timeout of `until`.
 */
export const NODE_OPTIONS = {
  listen: "127.0.0.1:0",
  detectionTime: "10s",
  limits: { subscribeWait: "60s", homeWait: "60s" },
};

/** Starts a node with `peers` as its seeds, and waits until it is ready. */
export async function startNode(options = {}, peers = []) {
  const node = await Node.start({ ...NODE_OPTIONS, seeds: peers.map((peer) => peer.me().address), ...options });
  await node.ready();
  return node;
}

/** Waits until a node has detected that all its peers have stopped. Until then, a joining node would wait for them. */
export const waitUntilAlone = (node) => until(() => node.members().filter(({ state }) => state === "up").length === 1);
