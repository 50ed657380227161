// Runs in a server's process before its main file. It places the server's node in the test cluster, and reports its view.
import { Socket } from "node:net";

import { createError } from "../errors.js";
import type { Node } from "../node.js";
import { CONTROL_FD, PLACEMENT_VARIABLE, type Report, onLine, send } from "./control.js";
import { type Placement, placedOptions } from "./node-options.js";
import { setStartHook } from "./start-hook.js";
import { readView } from "./views.js";

const placement = process.env[PLACEMENT_VARIABLE];
// Workers and forked processes load this file too.
Reflect.deleteProperty(process.env, PLACEMENT_VARIABLE);
if (placement === undefined) refuseNodes("start it in the main thread of the file that the test names");
else join(JSON.parse(placement) as Placement);

function refuseNodes(remedy: string): void {
  const message = `a server in a test cluster has exactly one node; ${remedy}`;
  setStartHook(() => Promise.reject(createError("UNSUPPORTED", message)));
}

function join(placement: Placement): void {
  let state: Node | Exclude<Report, object> = "absent";
  setStartHook(async (options, start) => {
    refuseNodes("call Node.start once, and pass that node to the presence and the adapter");
    state = "joining";
    const node = await start(placedOptions(placement, options));
    node.once("end", () => (state = "ended"));
    node.ready().then(
      () => (state = state === "ended" ? state : node),
      () => undefined, // it has ended
    );
    return node;
  });

  const pipe = new Socket({ fd: CONTROL_FD }).unref();
  onLine(pipe, (line) => send(pipe, typeof state === "string" ? state : readView(state, JSON.parse(line) as string[])));
}
