// Runs the manual's Colyseus examples. The games run in two processes, with players connecting to both.
import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import fs from "node:fs";
import { after, test } from "node:test";
import { fileURLToPath } from "node:url";

import { Client } from "@colyseus/sdk";

import { until } from "../processes.mjs";
import { freePorts, isListening } from "../ports.mjs";

/** Saves the first match of `pattern` in a page of the manual as a script, and returns its path. */
function saveExample(page, pattern, name) {
  const [, script] = pattern.exec(fs.readFileSync(new URL(`../../docs/${page}`, import.meta.url), "utf8"));
  const file = fileURLToPath(new URL(name, import.meta.url));
  fs.writeFileSync(file, script);
  after(() => fs.rmSync(file));
  return file;
}

for (const [page, pattern, expected] of [
  ["node.md", /## Colyseus\n.*?```js\n(.*?)```/s, /\d+ has game 1, on the map desert/],
  ["one-address.md", /```js\n(.*?)```/s, /(\d+ has a player from 127\.0\.0\.1\n.*){4}/s],
]) {
  test(`${page}: players on two processes join the same room`, { timeout: 60_000 }, async () => {
    const game = saveExample(page, pattern, page.replace(".md", "-example.mjs"));
    const [a, b] = await freePorts(2);
    let output = "";
    const processes = [a, b].map((port) => {
      const child = spawn(process.execPath, [game, String(port)]);
      after(() => child.kill("SIGKILL"));
      for (const stream of [child.stdout, child.stderr]) stream.on("data", (data) => (output += data));
      return child;
    });
    for (const port of [a, b]) await until(() => isListening(port));

    const join = (port, map) => new Client(`http://127.0.0.1:${port}`).joinOrCreate("game", { map });
    const rooms = await Promise.all([a, b, a, b].map((port) => join(port, "desert")));
    assert.equal(new Set(rooms.map(({ roomId }) => roomId)).size, 1);
    await until(() => expected.test(output));

    for (const child of processes) child.kill("SIGTERM");
    for (const child of processes) {
      if (child.exitCode === null) await once(child, "exit");
      assert.equal(child.exitCode, 0, output);
    }
  });
}

test("the manual's Redis client shares the presence's data", () => {
  const script = saveExample("node.md", /(\/\/ scores\.mjs.*?)```/s, "scores.mjs");
  assert.equal(execFileSync(process.execPath, [script], { encoding: "utf8", timeout: 60_000 }), "alice has 10\n");
});
