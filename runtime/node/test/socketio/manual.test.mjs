// Runs the manual's examples as printed, except for their ports.
import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import fs from "node:fs";
import { after, test } from "node:test";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";

import { io as connect } from "socket.io-client";

import { PORT_RANGE, freePortRange, freePorts } from "../harness/ports.mjs";
import { TIMEOUT, exited, until, emptyDirectory } from "../harness/processes.mjs";

const manual = fs.readFileSync(new URL("../../docs/guides/nodejs/socketio.md", import.meta.url), "utf8");
const nodePorts = await freePortRange(10);
const examples = [...manual.matchAll(/```js\n(.*?)```/gs)].map(([, script]) => script);
const scripts = [...examples.slice(0, 2), examples.find((it) => it.startsWith("// visits.mjs"))].map(
  (script, number) => {
    const file = fileURLToPath(new URL(`manual-${number}.mjs`, import.meta.url));
    fs.writeFileSync(file, script.replace(PORT_RANGE, nodePorts));
    return file;
  },
);

const children = [];
function run(script, env) {
  const child = spawn(process.execPath, [script], {
    cwd: emptyDirectory(),
    env: { ...process.env, ...env },
    stdio: ["ignore", "pipe", "inherit"],
  });
  children.push(child);
  return child;
}

after(() => {
  for (const child of children) child.kill("SIGKILL");
  for (const script of scripts) fs.rmSync(script);
});

test("the manual's example with two servers and an emitter works", TIMEOUT, async (context) => {
  const [server, emitter] = scripts;
  const ports = await freePorts(2);
  const servers = ports.map((port) => run(server, { PORT: String(port) }));
  const clients = ports.map((port) =>
    connect(`http://127.0.0.1:${port}`, {
      transports: ["websocket"],
      forceNew: true,
      reconnectionDelay: 50,
      reconnectionDelayMax: 100,
    }),
  );
  const closeClients = () => clients.forEach((client) => client.close());
  context.after(closeClients);
  const received = clients.map(() => undefined);
  for (const [index, client] of clients.entries()) client.on("score", (...args) => (received[index] = args));
  await until(() => clients.every((client) => client.connected));
  // Servers that started at the same time take a moment to find each other.
  await until(async () => {
    const { stdout } = await promisify(execFile)(process.execPath, [emitter]);
    return stdout === "sockets reached: 2\n" && received.every(Boolean);
  });
  assert.deepEqual(
    received,
    clients.map(() => [7, Buffer.from("bytes too")]),
  );
  closeClients();
  for (const child of servers) child.kill("SIGTERM");
  for (const child of servers) assert.deepEqual(await exited(child), [0, null]);
});

test("the manual's example with a Redis client works", TIMEOUT, async (context) => {
  const [port] = await freePorts(1);
  const server = run(scripts[2], { PORT: String(port) });
  const client = connect(`http://127.0.0.1:${port}`, { transports: ["websocket"], reconnectionDelayMax: 100 });
  context.after(() => client.close());
  let visits;
  client.on("visits", (count) => (visits = count));
  await until(() => visits, 1);
  client.close();
  server.kill("SIGTERM");
  assert.deepEqual(await exited(server), [0, null]);
});
