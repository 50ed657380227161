// Child processes that end with this process, also if it is killed.
import { spawn } from "node:child_process";

/** Has a shell kill the child when a pipe from this process ends. It does nothing on Windows. */
export function endWithThisProcess(child) {
  if (process.platform === "win32" || child.pid === undefined) return;
  const options = { stdio: ["pipe", "ignore", "ignore"], detached: true };
  const watchdog = spawn("/bin/sh", ["-c", 'read -r line; kill -KILL "$0"', String(child.pid)], options);
  watchdog.unref();
  watchdog.stdin.unref();
  child.on("exit", () => watchdog.kill("SIGKILL"));
}
