// A server with durable rooms, whose event loop its parent can block.
import fs from "node:fs";

import "./server.mjs";
import { HUNG_MS } from "../../harness/until.mjs";

// It stalls for as long as the file exists.
process.on("SIGHUP", () => {
  const file = `${process.env.STALL_DIRECTORY}/${process.pid}`;
  fs.writeFileSync(file, "");
  const deadline = performance.now() + HUNG_MS;
  while (fs.existsSync(file) && performance.now() < deadline)
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 20);
});
