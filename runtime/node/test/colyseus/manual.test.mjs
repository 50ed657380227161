// Runs the manual's Colyseus examples. The games run in two processes, with players connecting to both.
import assert from "node:assert/strict";
import { execFileSync, spawn, spawnSync } from "node:child_process";
import fs from "node:fs";
import { after, test } from "node:test";
import { fileURLToPath } from "node:url";

import { Client } from "@colyseus/sdk";

import { HUNG_MS, TIMEOUT, exited, until, emptyDirectory } from "../harness/processes.mjs";
import { PORT_RANGE, freePortRange, freePorts, isListening } from "../harness/ports.mjs";

// Colyseus creates a second room if the first takes half a second, or if a process does not reply for two.
process.env.COLYSEUS_MAX_CONCURRENT_CREATE_ROOM_WAIT_TIME = "6";
process.env.COLYSEUS_PRESENCE_SHORT_TIMEOUT = "60000";

/** Returns the number of Colyseus processes that the node at this port knows, as the CLI prints it. */
function countProcesses(port) {
  const cli = fileURLToPath(new URL("../../bin/headcount.js", import.meta.url));
  return spawnSync(process.execPath, [cli, "ask", `127.0.0.1:${port}`, "HLEN", "roomcount"], { encoding: "utf8" })
    .stdout;
}

/** Saves the first match of `pattern` in a page of the manual as a script with free ports, and returns its path. */
async function saveExample(page, pattern, name) {
  const [, script] = pattern.exec(
    fs.readFileSync(new URL(`../../docs/guides/nodejs/${page}`, import.meta.url), "utf8"),
  );
  const file = fileURLToPath(new URL(name, import.meta.url));
  fs.writeFileSync(file, script.replace(PORT_RANGE, await freePortRange(10)));
  after(() => fs.rmSync(file));
  return file;
}

async function startTwice(page, pattern) {
  const game = await saveExample(page, pattern, page.replace(".md", "-example.mjs"));
  const [a, b] = await freePorts(2);
  let output = "";
  const processes = [a, b].map((port) => {
    const child = spawn(process.execPath, [game, String(port)], { cwd: emptyDirectory() });
    after(() => child.kill("SIGKILL"));
    for (const stream of [child.stdout, child.stderr]) stream.on("data", (data) => (output += data));
    return child;
  });
  for (const port of [a, b]) await until(() => isListening(port));
  // Processes that start at the same time may each start alone, and find each other later.
  const firstNode = Number(/const ports = "127\.0\.0\.1:(\d+)/.exec(fs.readFileSync(game, "utf8"))[1]);
  for (const port of [firstNode, firstNode + 1]) await until(() => /\b2\n$/.test(countProcesses(port)));
  return { a, b, processes, output: () => output };
}

for (const [page, pattern, expected] of [
  ["colyseus.md", /```js\n(.*?)```/s, /\d+ has game 1, on the map desert/],
  ["colyseus-load-balancer.md", /```js\n(.*?)```/s, /(\d+ has a player from 127\.0\.0\.1\n.*){4}/s],
]) {
  test(`${page}: players on two processes join the same room`, TIMEOUT, async () => {
    const { a, b, processes, output } = await startTwice(page, pattern);
    const join = (port, map) => new Client(`http://127.0.0.1:${port}`).joinOrCreate("game", { map });
    const rooms = await Promise.all([a, b, a, b].map((port) => join(port, "desert")));
    assert.equal(new Set(rooms.map(({ roomId }) => roomId)).size, 1);
    await until(() => expected.test(output()));

    for (const child of processes) child.kill("SIGTERM");
    for (const child of processes) assert.deepEqual(await exited(child), [0, null], output());
  });
}

test("the manual's Redis client shares the presence's data", async () => {
  const script = await saveExample("colyseus.md", /(\/\/ scores\.mjs.*?)```/s, "scores.mjs");
  assert.equal(execFileSync(process.execPath, [script], { encoding: "utf8", timeout: HUNG_MS }), "alice has 10\n");
});

test("colyseus-matchmaking.md: a party and two other players finish a ranked match", TIMEOUT, async () => {
  const { a, b } = await startTwice("colyseus-matchmaking.md", /```js\n(.*?)```/s);
  const players = await Promise.all(
    ["ann", "bob", "cat", "dan"].map(async (name, index) => {
      const client = new Client(`http://127.0.0.1:${index % 2 ? a : b}`);
      const player = { lobby: await client.create("lobby", { player: name }) };
      player.lobby.onMessage("chat", (line) => (player.line = line));
      player.lobby.onMessage("status", async ({ state, reservations, result }) => {
        if (state === "readyCheck") player.lobby.send("accept");
        if (state === "matched") player.battle = await client.consumeSeatReservation(reservations[name]);
        player.result ??= result;
      });
      return player;
    }),
  );
  const [ann, , cat, dan] = players;
  ann.lobby.send("chat", "hi");
  ann.lobby.send("queue", ["bob"]);
  for (const { lobby } of [cat, dan]) lobby.send("queue");
  await until(() => players.every(({ battle, line }) => battle && line === "ann: hi"));
  dan.battle.send("surrender");
  for (const player of players) await until(() => player.result?.top.map((entry) => entry.player), ["ann", "bob"]);
  await Promise.all(players.map(({ lobby }) => lobby.leave()));
});
