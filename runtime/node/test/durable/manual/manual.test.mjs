// Runs the manual's server with the manual's room, stops it, and starts it again.
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import fs from "node:fs";
import path from "node:path";
import { test } from "node:test";
import { fileURLToPath } from "node:url";

import { Client } from "@colyseus/sdk";

import { freePorts, isListening } from "../../harness/ports.mjs";
import { until } from "../../harness/processes.mjs";

console.info = () => {};

test("the manual's auction keeps its bids and its timer across a restart", async (t) => {
  const manual = fs.readFileSync(new URL("../../../docs/guides/nodejs/durable-rooms.md", import.meta.url), "utf8");
  const project = fs.mkdtempSync(fileURLToPath(new URL("manual-", import.meta.url)));
  let child, room;
  t.after(async () => {
    if (room) room.reconnection.maxRetries = 0;
    // A running node would write its data file again while the directory is being removed.
    if (child?.kill("SIGKILL")) await once(child, "exit");
    fs.rmSync(project, { recursive: true, maxRetries: 5 });
  });
  const [port, nodePort] = await freePorts(2);
  // The package `colyseus` exports everything in `@colyseus/core`.
  const write = (name, text) =>
    fs.writeFileSync(path.join(project, name), text.replace(`"colyseus"`, `"@colyseus/core"`));
  const [, config] = /```ts\n(.*?)```/s.exec(manual);
  const [auction] = /import { Room, matchMaker } from.*?(?=```)/s.exec(manual);
  write(
    "auction.mjs",
    `${auction}\nexport class MyRoom extends DurableAuction { messages = { ...this.messages, skip: () => void (this.clock.currentTime -= 3_600_000) }; }`,
  );
  write(
    "server.mjs",
    `${config
      .replace("./rooms/MyRoom.js", "./auction.mjs")
      .replace(/durable\(MyRoom, {.*?}\)/, "MyRoom")
      .replace("9020-9029", nodePort)
      .replace(`"1s"`, `"100ms"`)}\nawait server.listen(${port}, "127.0.0.1");`,
  );
  const start = async () => {
    child = spawn(process.execPath, ["server.mjs"], { cwd: project, stdio: ["ignore", "ignore", "inherit"] });
    await until(() => isListening(port));
    return child;
  };

  const first = await start();
  room = await new Client(`http://127.0.0.1:${port}`).joinOrCreate("my_room", { seconds: 3_000 });
  Object.assign(room.reconnection, { minUptime: 0, maxDelay: 200, maxRetries: 600 });
  const received = [];
  room.onError(() => {});
  room.onMessage("*", (type, amount) => received.push([type, amount]));
  room.send("bid", 7);
  await until(() => received.length === 1);
  first.kill("SIGINT");
  assert.deepEqual(await once(first, "exit"), [0, null]);

  await until(() => room.reconnection.isReconnecting);
  room.send("skip");
  await start();
  await until(() => received.length === 2);
  assert.deepEqual(received, [
    ["accepted", 7],
    ["sold", 7],
  ]);
});
