// The channel between a test cluster and a server: lines of JSON on a pipe of their own. Node's IPC channel would be
// visible to the server, whose code may take it for that of pm2.
import { createInterface } from "node:readline";
import type { Readable, Writable } from "node:stream";

import type { View } from "./views.js";

/** The variable in which a server gets its `Placement`. */
export const PLACEMENT_VARIABLE = "HEADCOUNT_TEST_PLACEMENT";

/** The pipe's file descriptor in the server. */
export const CONTROL_FD = 3;

/** The reply to a request, which is the writes for `readView`. Replies have the order of their requests. */
export type Report = View | "absent" | "joining" | "ended";

export function send(pipe: Writable, message: unknown): void {
  pipe.write(`${JSON.stringify(message)}\n`);
}

export function onLine(stream: Readable, listener: (line: string) => void): void {
  // A broken pipe means that the other process has ended, which is handled elsewhere.
  const ignore = (): void => undefined;
  createInterface({ input: stream.on("error", ignore) })
    .on("line", listener)
    .on("error", ignore);
}
