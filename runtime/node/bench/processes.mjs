// The child processes of a benchmark: starting them, calling them, and their CPU time and memory.
import { fork } from "node:child_process";
import { once } from "node:events";
import fs from "node:fs";

export const median = (values) => values.toSorted((a, b) => a - b)[values.length >> 1];

/** Starts a script that calls `serve`. It ends with this process. */
export async function startWorker(script, forkOptions = { execArgv: [] }) {
  const worker = fork(new URL(script, import.meta.url), forkOptions);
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

/** Sums a number in a file of each thread of these processes. It needs Linux. */
function sumOverThreads(processes, file, pattern) {
  const paths = processes.flatMap(({ pid }) =>
    fs.readdirSync(`/proc/${pid}/task`).map((id) => `/proc/${pid}/task/${id}/${file}`),
  );
  return paths.reduce((sum, path) => sum + Number(pattern.exec(fs.readFileSync(path, "utf8"))[1]), 0);
}

/** The CPU time of all threads of these processes so far. */
export const cpuMicroseconds = (processes) => sumOverThreads(processes, "schedstat", /^(\d+)/) / 1000;

/** How often their threads have slept so far. */
export const countWakeUps = (processes) => sumOverThreads(processes, "status", /\nvoluntary_ctxt_switches:\s*(\d+)/);

export function residentMegabytes(processes) {
  const kibibytes = ({ pid }) => Number(/VmRSS:\s*(\d+)/.exec(fs.readFileSync(`/proc/${pid}/status`, "utf8"))[1]);
  return processes.reduce((sum, it) => sum + (kibibytes(it) * 1024) / 1e6, 0);
}
