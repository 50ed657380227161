// Nodes with a `dataDir`.
import assert from "node:assert/strict";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";

import { Node } from "headcount";

test("saved data survives a crash", async (context) => {
  const dataDir = mkdtempSync(join(tmpdir(), "headcount-"));
  context.after(() => rmSync(dataDir, { recursive: true }));
  for (const score of [5, 10]) {
    const node = await Node.start({ name: "a", listen: "127.0.0.1:0", dataDir });
    await node.ready();
    assert.equal(await node.presence.hincrby("scores", "ann", 5), score);
    await node.save(1, 60_000);
    await assert.rejects(node.save(2, NaN), { code: "NOTSAVED" });
    await assert.rejects(node.save(-1), { code: "BADOPTION" });
    if (score === 5) node.kill();
    else await node.leave();
  }
});
