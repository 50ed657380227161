// Runs the manual's examples as printed.
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import fs from "node:fs";
import { after, test } from "node:test";
import { fileURLToPath } from "node:url";

import { io as connect } from "socket.io-client";

import { until } from "../processes.mjs";

const manual = fs.readFileSync(new URL("../node.md", import.meta.url), "utf8");
const [, section] = /^## Socket\.IO\n(.*?)^## /ms.exec(manual);
const scripts = [...section.matchAll(/```js\n(.*?)```/gs)].map(([, script], number) => {
  const file = fileURLToPath(new URL(`manual-${number}.mjs`, import.meta.url));
  fs.writeFileSync(file, script);
  return file;
});

const children = [];
function run(script, env = {}) {
  const child = spawn(process.execPath, [script], { env: { ...process.env, ...env }, stdio: ["ignore", "pipe", "inherit"] });
  children.push(child);
  return child;
}

after(() => {
  for (const child of children) child.kill("SIGKILL");
  for (const script of scripts) fs.rmSync(script);
});

test("the manual's example with two servers and an emitter works", { timeout: 60_000 }, async () => {
  const [server, emitter] = scripts;
  const servers = [run(server), run(server, { PORT: "3001" })];
  const clients = [3000, 3001].map((port) => connect(`http://127.0.0.1:${port}`, { transports: ["websocket"], forceNew: true, reconnectionDelay: 50, reconnectionDelayMax: 100 }));
  const received = clients.map((client) => once(client, "score"));
  await until(() => clients.every((client) => client.connected));
  let printed = "";
  // Servers that started at the same time take a moment to find each other.
  await until(async () => {
    [printed] = await once(run(emitter).stdout.setEncoding("utf8"), "data");
    return printed === "sockets reached: 2\n";
  });
  assert.deepEqual(await Promise.all(received), clients.map(() => [7, Buffer.from("bytes too")]));
  for (const client of clients) client.close();
  for (const child of servers) child.kill("SIGTERM");
  for (const child of servers) assert.deepEqual(child.exitCode === null ? await once(child, "exit") : [child.exitCode, null], [0, null]);
});
