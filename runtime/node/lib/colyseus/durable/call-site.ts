// Where in the game's code a call was made, according to the stack.
import path from "node:path";
import { fileURLToPath } from "node:url";

import { resolvePeer } from "../peers.js";
import type { Callback } from "./internals/core.js";

/** Enough to get past the frames of Node's timers. */
const STACK_FRAMES = 10;

const PACKAGE_DIRECTORY = path.resolve(__dirname, "../..") + path.sep;

let coreDirectory: string | undefined;

/** Where the game has called an API. */
export interface CallSite {
  /** The calling function, unless it is anonymous. */
  caller: string | undefined;
  /** The file's name and the line. */
  place: string;
}

/** Returns nothing if a library has made the call, such as Colyseus for a seat's timeout. */
export function findCallSite(api: Callback): CallSite | undefined {
  const trace: { stack?: unknown } = {};
  const limit = Error.stackTraceLimit;
  Error.stackTraceLimit = STACK_FRAMES;
  Error.captureStackTrace(trace, api);
  Error.stackTraceLimit = limit;
  for (const frame of String(trace.stack).split("\n")) {
    const [, caller, location, line = ""] =
      /^\s*at (?:async |new )?(?:(\S+).*? \()?(.+?):(\d+):\d+\)?$/.exec(frame) ?? [];
    if (location === undefined || location.startsWith("node:")) continue;
    const file = location.startsWith("file:") ? fileURLToPath(location) : location;
    if (isLibrary(file)) return undefined;
    const name = caller?.split(".").at(-1);
    return { caller: name === "<anonymous>" ? undefined : name, place: `${path.basename(file)}:${line}` };
  }
  return undefined;
}

/** A linked package, or one in the cache of Deno or Bun, is in no `node_modules`. */
function isLibrary(file: string): boolean {
  coreDirectory ??= path.resolve(resolvePeer("@colyseus/core"), "../..") + path.sep;
  return (
    file.startsWith(PACKAGE_DIRECTORY) ||
    file.startsWith(coreDirectory) ||
    file.includes(`${path.sep}node_modules${path.sep}`)
  );
}
