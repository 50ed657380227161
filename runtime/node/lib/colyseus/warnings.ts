// Warnings for failures that would otherwise go unnoticed, because Colyseus does not await the result.

/** Errors already reported. One error may pass through several promises. */
const reported = new WeakSet<Error>();

export function warn(message: string, cause?: unknown): void {
  if (!(cause instanceof Error)) {
    process.emitWarning(message, "HeadcountWarning");
  } else if (!reported.has(cause)) {
    reported.add(cause);
    process.emitWarning(`${message}: ${cause.message}`, "HeadcountWarning");
  }
}
