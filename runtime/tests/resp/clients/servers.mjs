// Server processes that tests start and ask.
import { fork } from "node:child_process";
import { once } from "node:events";
import { fileURLToPath } from "node:url";

/** Starts a script that calls `answer`. Gives what it says of itself, with `ask(order, ..)` and `stop(signal)`. */
export async function startServer(script, options) {
  const child = fork(fileURLToPath(script), [JSON.stringify(options)]);
  const exited = once(child, "exit");
  const ended = exited.then(([code]) => ({ error: `the server ended with ${code}; what it printed says why` }));
  const waiting = [];
  child.on("message", (message) => waiting[message.id](message));
  const nextAnswer = async () => {
    const { outcome, error } = await Promise.race([new Promise((resolve) => waiting.push(resolve)), ended]);
    if (error !== undefined) throw new Error(error);
    return outcome;
  };
  const ask = (order, ...args) => {
    child.send({ id: waiting.length, order, args });
    return nextAnswer();
  };
  const stop = async (signal) => {
    child.kill(signal);
    await exited;
  };
  return { ...(await nextAnswer()), ask, stop };
}
