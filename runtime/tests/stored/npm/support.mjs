// What the readers share. The package's build stages all of `stored/` beside its other tests.
import assert from "node:assert/strict";
import fs from "node:fs";
import os from "node:os";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";

import { Node } from "headcount";

/** Options whose timeouts a loaded machine does not reach. */
export const NODE_OPTIONS = {
  listen: "127.0.0.1:0",
  detectionTime: "20s",
  limits: { subscribeWait: "60s", homeWait: "60s" },
};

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
  const node = await Node.start({ ...NODE_OPTIONS, ...options });
  t.after(() => node.kill());
  await node.ready();
  return node;
}

const fixture = (name) => new URL(`../${name}`, import.meta.url);

/** Reads a fixture such as `0.1.5/npm/left.json`. */
export const readJson = (name) => JSON.parse(fs.readFileSync(fixture(name), "utf8"));

/** Makes a `dataDir` in which the node `a` has a copy of a stored data file. It is removed when the process exits. */
export function dataDirWith(name) {
  const dataDir = fs.mkdtempSync(path.join(os.tmpdir(), "headcount-"));
  process.once("exit", () => fs.rmSync(dataDir, { recursive: true, maxRetries: 5 }));
  fs.mkdirSync(path.join(dataDir, "a"));
  fs.copyFileSync(fixture(name), path.join(dataDir, "a/data"));
  return dataDir;
}
