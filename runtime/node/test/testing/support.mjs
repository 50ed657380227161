// Test clusters whose waits a loaded machine does not exhaust.
import { TestCluster } from "headcount/testing";

import { HUNG_MS } from "../harness/until.mjs";

export const SERVER = new URL("server.mjs", import.meta.url);

export async function startCluster(context, options) {
  const cluster = await TestCluster.start({ timeout: HUNG_MS, ...options });
  context.after(() => cluster.stop());
  return cluster;
}

/** The names of the members that a node considers up, including its own. */
export const namesUp = (node) =>
  node
    .members()
    .flatMap(({ name, state }) => (state === "up" ? name : []))
    .sort();

/** Resolves with "granted", or with the code with which an atomic command fails. */
export const tryAtomic = (node) =>
  node.presence
    .atomic()
    .incr("grants")
    .then(
      () => "granted",
      ({ code }) => code,
    );

/** Calls a route of `server.mjs`. */
export const call = async (server, route) =>
  (await globalThis.fetch(`http://127.0.0.1:${server.port}/${route}`)).json();

export function isRunning(pid) {
  try {
    return process.kill(pid, 0);
  } catch {
    return false;
  }
}
