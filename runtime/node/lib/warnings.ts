// Warnings for failures that would otherwise go unnoticed, because nobody awaits the result.
import { performance } from "./timers.js";

/** Errors already reported. One error may pass through several promises. */
const reported = new WeakSet<Error>();

/** How long `warnRarely` does not repeat a warning. */
const QUIET_TIME_MS = 10_000;

const recent = new Map<string, { warnedAt: number; omitted: number }>();

/** Like `warn`, but at most once in ten seconds for each of a fixed set of topics. The next warning counts the omitted ones. */
export function warnRarely(topic: string, message: string, cause?: unknown): void {
  const now = performance.now();
  const last = recent.get(topic);
  if (last && now - last.warnedAt < QUIET_TIME_MS) {
    last.omitted++;
    return;
  }
  recent.set(topic, { warnedAt: now, omitted: 0 });
  warn(last?.omitted ? `${message} (${String(last.omitted)} similar warnings were omitted)` : message, cause);
}

export function warn(message: string, cause?: unknown): void {
  if (!(cause instanceof Error)) {
    process.emitWarning(message, "HeadcountWarning");
  } else if (!reported.has(cause)) {
    reported.add(cause);
    process.emitWarning(`${message}: ${cause.message}`, "HeadcountWarning");
  }
}
