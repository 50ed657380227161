// Shutdown of the nodes that are still running when their process ends, by an exit or by a signal.
//
// A signal's listener replaces the default action, so it acts only if there is no other. `signal-exit` has the same
// purpose, but overlooks an earlier `once` listener, and would end the process in the middle of that one's shutdown.
import { constants } from "node:os";

import type { HeadcountError } from "./errors.js";
import { native } from "./native/index.js";
import { nextTick } from "./timers.js";

/** The signals with which terminals and supervisors stop a process. nodemon sends SIGUSR2. */
const SIGNALS: NodeJS.Signals[] =
  process.platform === "win32" ? ["SIGINT"] : ["SIGINT", "SIGTERM", "SIGHUP", "SIGUSR2"];

/** The two ways to stop a node. Both block, so that the application never runs with a node that has stopped. */
interface Stoppable {
  flush(): void;
  leave(): void;
}

const running = new Set<Stoppable>();

const shutdowns = new Set<Promise<unknown>>();

/** The signals that have lost a listener in this tick. A `once` listener is removed just before it is called. */
const justHandled = new Set<NodeJS.Signals>();

/** Stops a node before the process ends, unless the returned function is called first. */
export function stopWithProcess(node: Stoppable): () => void {
  if (running.add(node).size === 1) listen();
  return () => {
    if (running.delete(node) && running.size === 0) stopListening();
  };
}

/** Makes the nodes leave, instead of only flushing, if the process exits before this shutdown has finished. */
export function leaveIfExitInterrupts(shutdown: Promise<unknown>): void {
  shutdowns.add(shutdown);
  const forget = (): boolean => shutdowns.delete(shutdown);
  shutdown.then(forget, forget);
}

/** Turns a successful exit into a failure. Colyseus passes its own code to `process.exit`. */
export function failAtExit(): void {
  process.once("exit", (code) => {
    if (code === 0) process.exitCode = 1;
  });
}

function listen(): void {
  process.on("exit", onExit);
  process.on("removeListener", onListenerRemoved);
  for (const signal of SIGNALS) process.prependListener(signal, leaveClustersOnSignal);
}

function stopListening(): void {
  process.off("exit", onExit);
  process.off("removeListener", onListenerRemoved);
  for (const signal of SIGNALS) process.off(signal, leaveClustersOnSignal);
}

function onExit(code: number): void {
  if (shutdowns.size === 0) for (const node of running) node.flush();
  else if (Array.from(running, leave).includes("DATALOST") && code === 0) process.exitCode = 1;
  writeLog();
}

function leaveClustersOnSignal(signal: NodeJS.Signals): void {
  if (justHandled.has(signal)) return;
  if (process.listenerCount(signal) > 1) {
    // The others may follow the same rule, and must not count this listener. It returns when they are gone.
    process.off(signal, leaveClustersOnSignal);
    return;
  }
  // The listener stays meanwhile, because npm forwards a signal that the terminal has also sent.
  const hasLostData = Array.from(running, leave).includes("DATALOST");
  running.clear();
  stopListening();
  writeLog();
  if (hasLostData) process.exit(1);
  process.kill(process.pid, signal);
  // The first process of a container ignores that signal.
  process.exit(128 + constants.signals[signal]);
}

function onListenerRemoved(event: string | symbol, listener: { name: string }): void {
  const signal = SIGNALS.find((it) => it === event);
  if (!signal) return;
  // The name also identifies the listeners of other copies of this package.
  if (listener.name !== leaveClustersOnSignal.name) {
    justHandled.add(signal);
    nextTick(() => justHandled.delete(signal));
  }
  if (process.listenerCount(signal) === 0) process.on(signal, leaveClustersOnSignal);
}

/** Returns the error's code if the leave fails. The signal must end the process all the same. */
function leave(node: Stoppable): string | undefined {
  try {
    node.leave();
    return undefined;
  } catch (error) {
    return (error as HeadcountError).code;
  }
}

function writeLog(): void {
  const lines = native.takeLeaveLog();
  // The console ignores a closed pipe.
  if (lines !== "") console.error(lines.trimEnd());
}
