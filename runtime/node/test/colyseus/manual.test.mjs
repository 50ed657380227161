// Runs the manual's game in two processes, with players connecting to both.
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import fs from "node:fs";
import { after, test } from "node:test";
import { fileURLToPath } from "node:url";

import { Client } from "@colyseus/sdk";

import { until } from "../processes.mjs";
import { freePorts, isListening } from "../ports.mjs";

test("players on two processes join the same room", { timeout: 60_000 }, async () => {
  const manual = fs.readFileSync(new URL("../node.md", import.meta.url), "utf8");
  const [, script] = /## Colyseus\n.*?```js\n(.*?)```/s.exec(manual);
  const game = fileURLToPath(new URL("game.mjs", import.meta.url));
  fs.writeFileSync(game, script);
  after(() => fs.rmSync(game));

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
  assert.match(output, /\d+ has game 1, on the map desert/);

  for (const child of processes) child.kill("SIGTERM");
  for (const child of processes) {
    if (child.exitCode === null) await once(child, "exit");
    assert.equal(child.exitCode, 0, output);
  }
});
