// The hook through which a test cluster configures the node of an unchanged server.
//
// It is a global, so that it also reaches another installation of the package. A node that it missed would contact the
// server's real seeds.
import type { Node } from "../node.js";
import type { NodeOptions } from "../options.js";

/** Takes the place of `Node.start`. `start` is the original. */
export type StartHook = (options: NodeOptions, start: (options: NodeOptions) => Promise<Node>) => Promise<Node>;

const KEY: unique symbol = Symbol.for("headcount.testing.start");
const globals = globalThis as { [KEY]?: StartHook };

export const startHook = (): StartHook | undefined => globals[KEY];

export function setStartHook(hook: StartHook): void {
  globals[KEY] = hook;
}
