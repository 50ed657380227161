// Child processes that tests start and send commands to.
import assert from "node:assert/strict";
import { fork } from "node:child_process";
import { once } from "node:events";
import { fileURLToPath } from "node:url";

const started = [];

export function stopAll() {
  for (const child of started) child.kill("SIGKILL");
}

/** Starts a script that calls `serveCommands`. Resolves with its details and an `ask` function. */
export async function start(script, options) {
  const child = fork(fileURLToPath(new URL(script, import.meta.url)), [JSON.stringify(options)]);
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

/** Polls a condition until it holds. Fails after two minutes. */
export async function until(holds) {
  const deadline = performance.now() + 120_000;
  while (!(await holds())) {
    assert(performance.now() < deadline, `timed out waiting until ${holds}`);
    await new Promise((resolve) => setTimeout(resolve, 10));
  }
}
