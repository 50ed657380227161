// A warning for a process that exits while its node is still leaving, as Colyseus 0.15 and 0.16 do by default.

const MESSAGE =
  "the process exited before its node had left, so the other nodes treat it as a crash and its last writes may be lost; " +
  "Colyseus 0.15 and 0.16 need `server.onShutdown(() => presence.shutdown())`";

let unfinished = 0;

/** `process.emitWarning` would print on the next tick, which never comes. */
const report = (): void => console.error(`HeadcountWarning: ${MESSAGE}`);

export function warnIfExitInterrupts(shutdown: Promise<void>): void {
  if (unfinished++ === 0) process.on("exit", report);
  const finish = (): void => {
    if (--unfinished === 0) process.off("exit", report);
  };
  shutdown.then(finish, finish);
}
