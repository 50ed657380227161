// Runs the manual's setup under pm2, through reloads with data, rooms and players.
import assert from "node:assert/strict";
import { exec } from "node:child_process";
import fs from "node:fs";
import os from "node:os";
import path from "node:path";
import { test } from "node:test";
import { clearInterval, setInterval } from "node:timers";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";

import { Client } from "@colyseus/sdk";

import { PORT_RANGE, freePortRange, freePorts, isListening } from "../../harness/ports.mjs";
import { until } from "../../harness/processes.mjs";

// The SDK reports each reconnection attempt.
console.info = () => {};

const root = fileURLToPath(new URL("../../..", import.meta.url));
const manual = fs.readFileSync(path.join(root, "docs/guides/nodejs/pm2.md"), "utf8");
const block = (language) => new RegExp(`\`\`\`${language}\n(.*?)\`\`\``, "s").exec(manual)[1];

/** They are installed only here, because no other test needs them. */
const PACKAGES = "pm2@7.1.5 @colyseus/tools@0.18.4";
const RELOADS = 3;

/** As in the template, but on loopback. */
const INDEX = `
  import { listen } from "@colyseus/tools";
  import app from "./app.config.js";
  const listenOn = app.listen.bind(app);
  app.listen = (port) => listenOn(port, "127.0.0.1");
  listen(app);`;

const ROOM = `
  import { Room } from "@colyseus/core";
  export class MyRoom extends Room {
    maxClients = 2;
    counts = { points: 0, joins: 0, leaves: 0 };
    messages = {
      point: () => void this.counts.points++,
      store: (_, value) => this.presence.sadd("stored", value),
      report: async (client) => client.send("report", { ...this.counts, stored: await this.presence.scard("stored"), pid: process.pid }),
    };
    onJoin() { this.counts.joins++; }
    onLeave() { this.counts.leaves++; }
    onCacheRoom() { return this.counts; }
    onRestoreRoom(counts) { this.counts = counts; }
  }`;

async function createProject(t, instances, change) {
  const project = fs.mkdtempSync(path.join(root, "pm2-"));
  // Short, because it contains pm2's sockets.
  const home = fs.mkdtempSync(path.join(os.tmpdir(), "pm2-"));
  const [port] = await freePorts(1);
  const env = {
    ...process.env,
    NODE_TEST_CONTEXT: undefined,
    PATH: path.join(project, "node_modules/.bin") + path.delimiter + process.env.PATH,
    PORT: String(port),
    PM2_HOME: home,
    PM2_DISABLE_VERSION_CHECK: "true",
    COLYSEUS_PRESENCE_SHORT_TIMEOUT: "30000",
  };
  const run = async (command) => (await promisify(exec)(command, { cwd: project, env })).stdout;
  const write = (name, text) => fs.writeFileSync(path.join(project, name), text);
  const log = () =>
    fs
      .readdirSync(path.join(home, "logs"))
      .map((name) => fs.readFileSync(path.join(home, "logs", name), "utf8"))
      .join("");
  t.after(async () => {
    if (fs.existsSync(path.join(home, "pm2.pid"))) await run("pm2 kill");
    for (const directory of [project, home]) fs.rmSync(directory, { recursive: true, maxRetries: 5 });
  });
  // Without this file, pm2 reports its installation to its maker.
  fs.writeFileSync(path.join(home, "touch"), "");
  write("package.json", `{ "type": "module" }`);
  await run(`npm install --ignore-scripts --legacy-peer-deps --prefer-offline --no-audit ${PACKAGES}`);
  fs.symlinkSync(root, path.join(project, "node_modules/headcount"), "junction");
  fs.mkdirSync(path.join(project, "build/rooms"), { recursive: true });
  write("build/index.js", INDEX);
  write("build/rooms/MyRoom.js", ROOM);
  // The package `colyseus` exports everything in `@colyseus/core`.
  write(
    "build/app.config.js",
    change(block("ts"))
      .replace(`"colyseus"`, `"@colyseus/core"`)
      .replace(PORT_RANGE, await freePortRange(2 * instances)),
  );
  write("ecosystem.config.cjs", block("js").replace("os.cpus().length", instances));
  return { port, run, log };
}

/** The second shows that the reload itself loses nothing, and not only the data files. */
const SETUPS = [
  ["as printed", 2, (config) => config],
  ["without data files", 3, (config) => config.replace(`, dataDir: ".headcount"`, "")],
];

for (const [name, instances, change] of SETUPS) {
  test(
    `pm2 reload keeps data, rooms and players, ${name}`,
    { skip: !process.env.HEADCOUNT_LONG && "needs HEADCOUNT_LONG=1" },
    async (t) => {
      const players = [];
      t.after(() => players.forEach(({ room }) => (room.reconnection.maxRetries = 0)));
      const { port, run, log } = await createProject(t, instances, change);
      const [start, reload] = block("sh").trim().split("\n");
      await run(start);
      await until(() => isListening(port));

      const join = async () => {
        const player = { room: await new Client(`http://127.0.0.1:${port}`).joinOrCreate("my_room"), sent: 0 };
        players.push(player);
        Object.assign(player.room.reconnection, {
          minUptime: 0,
          maxDelay: 500,
          maxRetries: 240,
          maxEnqueuedMessages: 1_000,
        });
        player.room.onError(() => {});
        player.room.onLeave((code) => (player.leftWith = code));
        player.room.onMessage("report", (report) => (player.report = report));
        player.room.send("store", player.room.sessionId);
      };
      const reportOf = async (player) => {
        player.report = undefined;
        player.room.send("report");
        await until(() => player.report ?? player.leftWith);
        assert.equal(player.leftWith, undefined, log());
        return player.report;
      };
      /** Resolves with the processes that have the rooms. */
      const check = async () => {
        for (const player of players) {
          const inRoom = players.filter(({ room }) => room.roomId === player.room.roomId);
          const expected = {
            points: inRoom.reduce((sum, { sent }) => sum + sent, 0),
            joins: inRoom.length,
            leaves: 0,
            stored: players.length,
            pid: 0,
          };
          await until(async () => ({ ...(await reportOf(player)), pid: 0 }), expected);
        }
        return players.map(({ report }) => report.pid);
      };
      const play = () => players.forEach((player) => (player.sent++, player.room.send("point")));

      for (let round = 0; round < RELOADS; round++) {
        for (let count = 0; count < 3; count++) await join();
        const before = await check();
        const timer = setInterval(play, 100);
        await run(reload).finally(() => clearInterval(timer));
        assert.deepEqual(
          (await check()).filter((pid) => before.includes(pid)),
          [],
        );
      }
      assert.doesNotMatch(log(), /last to leave|no other node acknowledged|HeadcountWarning/);

      await run("pm2 restart colyseus-app");
      await check();
      await run("pm2 kill");
      await run(start);
      await check();
    },
  );
}
