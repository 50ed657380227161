// What the frozen programs share. They use no helper of the package's other tests, which may change.
import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";

import { Node } from "headcount";

/** Options whose timeouts a loaded machine does not reach. */
export const NODE_OPTIONS = { listen: "127.0.0.1:0", detectionTime: "20s", limits: { subscribeWait: "60s", homeWait: "60s" } };

const TIMEOUT_MS = 120_000;

/** Polls until a function returns something truthy, and resolves with that. */
export async function until(holds) {
  const deadline = performance.now() + TIMEOUT_MS;
  for (;;) {
    const result = await holds();
    if (result) return result;
    assert(performance.now() < deadline, `timed out waiting until ${holds}`);
    await sleep(10);
  }
}

/** Starts a node that ends with the test. */
export async function start(t, options) {
  const node = await Node.start({ ...NODE_OPTIONS, fromEnv: false, ...options });
  t.after(() => node.kill());
  await node.ready();
  return node;
}
