// Warnings for failures that no caller awaits.
import type { HeadcountError } from "../errors.js";

/** Emits a warning, unless the error is that the node has left: the server then continues alone. */
export function warn(error: Error): void {
  if ((error as Partial<HeadcountError>).code !== "CLOSED") process.emitWarning(error.message, "headcount");
}

/** Returns the first line of a JSON serialization error. */
export function firstLine(error: unknown): string {
  return (error as Error).message.split("\n", 1).join();
}

/** Runs work on behalf of other servers or applications. A failure emits a warning instead of throwing. */
export function tryOrWarn(work: () => void): void {
  try {
    work();
  } catch (error) {
    warn(error as Error);
  }
}
