// Processes that tests start and ask.
import assert from "node:assert/strict";
import { fork } from "node:child_process";
import { once } from "node:events";
import { fileURLToPath } from "node:url";

const started = [];

export function endAll() {
  for (const child of started) child.kill("SIGKILL");
}

/** Starts a script that says with its first message what it is, and answers orders. */
export async function start(script, options) {
  const child = fork(fileURLToPath(new URL(script, import.meta.url)), [JSON.stringify(options)]);
  started.push(child);
  const ended = once(child, "exit").then(([code]) => ({ error: `the process ended with ${code}; what it printed says why` }));
  const answer = async () => {
    const heard = new Promise((resolve) => child.once("message", resolve));
    const { outcome, error } = await Promise.race([heard, ended]);
    assert.equal(error, undefined);
    return outcome;
  };
  const is = await answer();
  const ask = async (order, ...args) => {
    child.send({ order, args });
    return answer();
  };
  return { child, ask, ...is };
}

/** Polls a condition until it holds. Fails after two minutes. */
export async function until(holds) {
  const deadline = performance.now() + 120_000;
  while (!(await holds())) {
    assert(performance.now() < deadline, `timed out waiting until ${holds}`);
    await new Promise((resolve) => setTimeout(resolve, 10));
  }
}
