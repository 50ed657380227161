// The child processes of a benchmark: starting them, calling them, and their CPU time and memory.
import { fork } from "node:child_process";
import { once } from "node:events";
import fs from "node:fs";

export const median = (values) => values.toSorted((a, b) => a - b)[values.length >> 1];

/** Starts a script that calls `serve`. It ends with this process. */
export async function startWorker(script) {
  const worker = fork(new URL(script, import.meta.url));
  worker.on("exit", (code) => {
    throw new Error(`${script} has ended with code ${code}`);
  });
  await once(worker, "message");
  return worker;
}

/** Ends a worker as a crash would. */
export function kill(worker) {
  worker.removeAllListeners("exit").kill("SIGKILL");
}

export async function ask(worker, command, options) {
  worker.send([command, options]);
  return (await once(worker, "message"))[0];
}

/** Replies to each `ask` with the result of the named function. */
export function serve(commands) {
  process.on("message", async ([command, options]) => process.send((await commands[command](options)) ?? null));
  process.on("disconnect", () => process.kill(process.pid, "SIGKILL"));
  process.send(null);
}

/** The CPU time of all threads of these processes so far. It needs Linux. */
export function cpuMicroseconds(processes) {
  const threads = processes.flatMap(({ pid }) =>
    fs.readdirSync(`/proc/${pid}/task`).map((id) => `/proc/${pid}/task/${id}`),
  );
  return threads.reduce((sum, thread) => sum + parseInt(fs.readFileSync(`${thread}/schedstat`, "utf8")) / 1000, 0);
}

export function residentMegabytes(processes) {
  const kibibytes = ({ pid }) => Number(/VmRSS:\s*(\d+)/.exec(fs.readFileSync(`/proc/${pid}/status`, "utf8"))[1]);
  return processes.reduce((sum, it) => sum + (kibibytes(it) * 1024) / 1e6, 0);
}
