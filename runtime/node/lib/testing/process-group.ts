// Signals for a server and the processes that it has started.

/** Signals the group that a detached process leads, or on Windows only that process. */
export function signalGroup(pid: number, signal: NodeJS.Signals): void {
  try {
    process.kill(process.platform === "win32" ? pid : -pid, signal);
  } catch (error) {
    // The group has ended. macOS reports EPERM while its processes are zombies.
    if (!["ESRCH", "EPERM"].includes((error as NodeJS.ErrnoException).code ?? "")) throw error;
  }
}
