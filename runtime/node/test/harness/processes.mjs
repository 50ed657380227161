// Child processes that tests start and send commands to.
import assert from "node:assert/strict";
import { execFileSync, fork } from "node:child_process";
import { once } from "node:events";
import fs from "node:fs";
import os from "node:os";
import path from "node:path";
import { fileURLToPath } from "node:url";

import { HUNG_MS, until } from "./until.mjs";

export { HUNG_MS, until };

/** The options of a test that waits for events. It outlasts `until`, whose failure names the condition. */
export const TIMEOUT = { timeout: HUNG_MS + 170_000 };

const TESTS = new URL("..", import.meta.url);

const started = [];
const directories = [];
process.on("exit", () => directories.forEach((it) => fs.rmSync(it, { recursive: true, force: true, maxRetries: 5 })));

/** Returns an empty working directory for a child, whose node would otherwise load what an earlier one has kept. */
export function emptyDirectory() {
  directories.push(fs.mkdtempSync(path.join(os.tmpdir(), "headcount-")));
  return directories.at(-1);
}

export function stopAll() {
  for (const child of started) child.kill("SIGKILL");
}

/** Starts a script that calls `serveCommands`, by its path below `test/`. Resolves with its details and an `ask` function. */
export async function start(script, options) {
  const child = fork(fileURLToPath(new URL(script, TESTS)), [JSON.stringify(options)], { cwd: emptyDirectory() });
  started.push(child);
  const ended = once(child, "exit").then(([code]) => ({ error: `the process exited with ${code}; see its output` }));
  const nextReply = async () => {
    const message = new Promise((resolve) => child.once("message", resolve));
    const { result, error } = await Promise.race([message, ended]);
    assert.equal(error, undefined);
    return result;
  };
  const info = await nextReply();
  const ask = async (command, ...args) => {
    child.send({ command, args });
    return nextReply();
  };
  return { child, ask, ...info };
}

/** Resolves with a child's exit code and signal, even if it has already exited. */
export async function exited(child) {
  return child.exitCode === null && child.signalCode === null
    ? once(child, "exit")
    : [child.exitCode, child.signalCode];
}

/** Pauses a child, and waits until the signal has taken effect. */
export async function pause(child) {
  const state = () =>
    process.platform === "linux"
      ? fs.readFileSync(`/proc/${child.pid}/stat`, "utf8").split(") ").at(-1)
      : execFileSync("ps", ["-o", "state=", "-p", String(child.pid)], { encoding: "utf8" });
  child.kill("SIGSTOP");
  await until(() => state().startsWith("T"));
}

/** The releases of Colyseus for tests that start several processes. */
export const COLYSEUS_CORES = process.env.HEADCOUNT_LONG
  ? ["@colyseus/core", "colyseus-core-0.17"]
  : ["@colyseus/core"];
