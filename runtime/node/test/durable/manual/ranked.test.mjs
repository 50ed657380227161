// Runs the server and the client of the guide "Matchmaking for Colyseus" through reloads, a deploy and a crash.
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import fs from "node:fs";
import { test } from "node:test";
import { fileURLToPath } from "node:url";

import { PORT_RANGE, freePortRange, freePorts, isListening } from "../../harness/ports.mjs";
import { exited, until, emptyDirectory } from "../../harness/processes.mjs";
import { Cluster, current } from "../processes/cluster.mjs";

const guide = fs.readFileSync(new URL("../../../docs/guides/nodejs/colyseus-matchmaking.md", import.meta.url), "utf8");
const [serverCode, clientCode] = [...guide.matchAll(/```js\n(.*?)```/gs)].map(([, code]) => code);
const AsyncFunction = (async () => {}).constructor;

// A request to a process that has just been killed waits this long, which must be less than a seat is held.
process.env.COLYSEUS_PRESENCE_SHORT_TIMEOUT = "5000";

// The SDK reports each failed connection.
console.warn = () => {};

/** Runs the guide's client. `freeze` stops its code, and leaves its connections open. */
async function openPage(sdk, player) {
  const code = clientCode
    .replace(/^import.*/, "")
    .replace(/new Client\(.*?\)/, "sdk")
    .replace(`"ann"`, `"${player}"`);
  const page = await new AsyncFunction("sdk", "console", `${code}; return () => ({ lobby, battle, status, play });`)(
    sdk,
    { log() {}, warn() {} },
  );
  page.freeze = () => {
    sdk.joinOrCreate = sdk.consumeSeatReservation = () => new Promise(() => {});
    if (page().battle) page().battle.reconnection.maxRetries = 0;
  };
  return page;
}

test("players keep their tickets and their seats", async (t) => {
  const script = fileURLToPath(new URL("ranked-example.mjs", import.meta.url));
  // Each server starts alone unless its seeds answer in time, which the first one's never do.
  fs.writeFileSync(script, serverCode.replace(PORT_RANGE, await freePortRange(4)).replace(`"1s"`, "process.argv[3]"));
  const balancer = new Cluster(current);
  const children = [];
  const pages = [];
  t.after(async () => {
    for (const page of pages) page.freeze();
    for (const child of children) child.kill("SIGKILL");
    fs.rmSync(script);
    await balancer.close();
  });
  const start = async () => {
    const [port] = await freePorts(1);
    const child = spawn(process.execPath, [script, String(port), children.length > 0 ? "60s" : "100ms"], {
      cwd: emptyDirectory(),
      stdio: ["ignore", "ignore", "inherit"],
    });
    children.push(child);
    await until(() => isListening(port));
    balancer.servers = [{ port }];
    return child;
  };
  const open = async (player) => pages[pages.push(await openPage(balancer.client(), player)) - 1];

  const first = await start();
  const [stale, bob, cat, dan] = await Promise.all(["ann", "bob", "cat", "dan"].map(open));
  stale.freeze();
  let ann = await open("ann");
  ann().play(["bob"]);
  cat().play();
  await until(() => [ann, bob, cat].every((page) => page().status?.state === "queued"));
  await stale().lobby.leave();

  const second = await start();
  const { lobby } = dan();
  first.kill("SIGTERM");
  assert.deepEqual(await exited(first), [0, null]);
  await until(() => (dan().lobby ?? lobby) !== lobby);
  dan().play();
  await until(() => [ann, bob, cat, dan].every((page) => page().battle));

  const { battle } = ann();
  ann.freeze();
  battle.connection.close(1000);
  if (process.env.HEADCOUNT_LONG) {
    await start();
    second.kill("SIGKILL");
  }
  ann = await open("ann");
  await until(() => ann().battle?.sessionId, battle.sessionId);
  ann().battle.send("surrender");
  for (const page of [ann, bob, cat, dan]) await until(() => page().status.result?.winners.toSorted(), ["cat", "dan"]);
});
