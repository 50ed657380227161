// The warning of the last node to leave, as the user of a process that exits at once sees it.
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import fs from "node:fs";
import os from "node:os";
import path from "node:path";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";

import { HUNG_MS } from "../harness/until.mjs";

/** Runs code that has `start(name, options)`. Resolves with the names of the nodes that have warned. */
async function warnersOf(code, pattern = "the cluster's data is lost") {
  const script = `
    import { startNode } from "../harness/nodes.mjs";
    import { until } from "../harness/until.mjs";
    const start = (name, options, ...seeds) => startNode({ name, detectionTime: "20s", ...options }, seeds);
    ${code}
    process.exit();`;
  const options = {
    cwd: fileURLToPath(new URL(".", import.meta.url)),
    env: { ...process.env, HEADCOUNT_LOG: "warn" },
    timeout: HUNG_MS,
  };
  const { stderr } = await promisify(execFile)(process.execPath, ["--input-type=module", "-e", script], options);
  const lines = stderr.split("\n").filter((line) => /last to leave|no other node acknowledged/.test(line));
  for (const line of lines) assert.match(line, new RegExp(pattern));
  return lines.map((line) => /node=(\S+)/.exec(line)[1]);
}

test("only the last node warns, and only of data that would outlive a node", async () => {
  const code = `
    const empty = await start("empty");
    await empty.presence.owned().sadd("online", "ann");
    await empty.presence.set("deleted", "1");
    await empty.presence.del("deleted");
    await (await empty.lock("door")).release();
    await empty.leave();
    const chat = await start("chat");
    await chat.presence.history("lobby", { maxLen: 10 }).publish("hello");
    await chat.leave();
    const first = await start("first");
    await first.presence.set("gold", "7");
    const last = await start("last", {}, first);
    await first.leave();
    await last.leave();`;
  assert.deepEqual(await warnersOf(code), ["chat", "last"]);
});

test("of the last two nodes that leave at the same moment, at least one warns, and none if a third stays", async () => {
  const rounds = process.env.HEADCOUNT_LONG ? 30 : 4;
  const code = `
    await Promise.all(Array.from({ length: ${rounds} }, async (_, round) => {
      const first = await start(round + "-a");
      await first.presence.set("gold", "7");
      const second = await start(round + "-b", {}, first);
      if (round === 0) {
        const third = await start("stays", {}, first, second);
        await until(() => [first, second, third].every((node) => node.members().length === 3));
      }
      await Promise.all([first.leave(), second.leave()]);
    }));`;
  const warned = new Set((await warnersOf(code, "data is lost")).map((name) => parseInt(name)));
  assert.deepEqual(warned, new Set(Array.from({ length: rounds - 1 }, (_, index) => index + 1)));
});

test("a node with a data file does not warn, and one that outlives it warns of the later writes", async (t) => {
  const dataDir = fs.mkdtempSync(path.join(os.tmpdir(), "headcount-"));
  t.after(() => fs.rmSync(dataDir, { recursive: true, maxRetries: 5 }));
  const code = `
    const options = { dataDir: ${JSON.stringify(dataDir)} };
    const alone = await start("alone", options);
    await alone.presence.set("gold", "7");
    await alone.leave();
    const disk = await start("disk", options);
    await disk.presence.set("gold", "7");
    const memory = await start("memory", {}, disk);
    await disk.leave();
    await memory.leave();`;
  assert.deepEqual(await warnersOf(code, "written after the persistent nodes stopped"), ["memory"]);
});
