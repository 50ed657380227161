// The parent's side of `stalling-server.mjs`.
import fs from "node:fs";
import os from "node:os";
import path from "node:path";

import { current } from "./cluster.mjs";
import { until } from "../../harness/until.mjs";

const directory = (process.env.STALL_DIRECTORY = fs.mkdtempSync(path.join(os.tmpdir(), "headcount-")));
process.on("exit", () => fs.rmSync(directory, { recursive: true }));

export const STALLING = { ...current, script: "durable/processes/stalling-server.mjs" };

/** Blocks a server's event loop until the returned function is called. */
export async function stall({ child }) {
  const file = path.join(directory, String(child.pid));
  child.kill("SIGHUP");
  await until(() => fs.existsSync(file));
  return () => fs.rmSync(file, { force: true });
}
