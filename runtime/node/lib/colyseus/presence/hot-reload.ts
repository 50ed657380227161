// Reuse of a presence's node across hot reloads. `colyseus/vite` evaluates the application again after each edit, in the
// same process and without shutting anything down, so each evaluation would start one more node.
import { createRequire } from "node:module";

import { type Node, type NodeSource, resolveNode } from "../../node.js";
import { readOptions, toPlain } from "../../option-values.js";
import { toToml } from "../../options.js";

/** The running nodes that presences have started, by the text of their options. */
const running = new Map<string, Promise<Node>>();

/** Like `resolveNode`, but in Colyseus' development mode it returns a running node that has the same options. */
export function resolveReloadedNode(source: NodeSource): ReturnType<typeof resolveNode> {
  const key = optionsKey(source);
  const previous = key === undefined ? undefined : running.get(key);
  if (previous && isDevMode()) return { node: previous, ownsNode: false };

  const resolved = resolveNode(source, "HeadcountPresence");
  if (key === undefined || previous) return resolved;
  running.set(key, resolved.node);
  const forget = (): boolean => running.delete(key);
  resolved.node.then((node) => node.once("end", forget), forget);
  return resolved;
}

/** Returns nothing for an existing node, or for invalid options, which `Node.start` reports. */
function optionsKey(source: NodeSource): string | undefined {
  try {
    return "leave" in source || "then" in source
      ? undefined
      : toToml(toPlain(readOptions("HeadcountPresence", source)));
  } catch {
    return undefined;
  }
}

/** The Vite plugin turns this mode on before it loads the application. */
function isDevMode(): boolean {
  try {
    return (createRequire(__filename)("@colyseus/core") as { isDevMode?: boolean }).isDevMode === true;
  } catch {
    return false;
  }
}
