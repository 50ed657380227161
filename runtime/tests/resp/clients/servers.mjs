// Server processes that tests start and send commands to.
import { fork } from "node:child_process";
import { once } from "node:events";
import { fileURLToPath } from "node:url";

/** Starts a script that calls `serveCommands`. Returns its details, with `ask(command, ..)` and `stop(signal)`. */
export async function startServer(script, options) {
  const child = fork(fileURLToPath(script), [JSON.stringify(options)]);
  const exited = once(child, "exit");
  const ended = exited.then(([code]) => ({ error: `the server exited with ${code}; see its output` }));
  const waiting = [];
  child.on("message", (message) => waiting[message.id](message));
  const nextReply = async () => {
    const { result, error } = await Promise.race([new Promise((resolve) => waiting.push(resolve)), ended]);
    if (error !== undefined) throw new Error(error);
    return result;
  };
  const ask = (command, ...args) => {
    child.send({ id: waiting.length, command, args });
    return nextReply();
  };
  const stop = async (signal) => {
    child.kill(signal);
    await exited;
  };
  return { ...(await nextReply()), ask, stop };
}
