// The reaper's program. When its input ends, it kills the servers that are left and removes the cluster's directory.
//
// Each line of its input lists the running servers' process ids.
import { rmSync } from "node:fs";

import { onLine } from "./control.js";
import { signalGroup } from "./process-group.js";

const [directory] = process.argv.slice(2) as [string];
let servers: number[] = [];

onLine(process.stdin, (line) => (servers = JSON.parse(line) as number[]));
process.stdin.on("close", () => {
  for (const pid of servers) signalGroup(pid, "SIGKILL");
  // A server may still complete a write.
  rmSync(directory, { recursive: true, force: true, maxRetries: 10 });
});
