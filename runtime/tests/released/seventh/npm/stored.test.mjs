// The file `left.data`, which `write` made under the release fbc877f1 (0.1.6). Never write it anew.
//
// Its server shut down gracefully. It holds a durable room of each name below, with `snapshotVersion` 2.
import assert from "node:assert/strict";
import fs from "node:fs";
import os from "node:os";
import path from "node:path";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { Room, Server, matchMaker } from "@colyseus/core";
import { WebSocketTransport } from "@colyseus/ws-transport";
import { HeadcountDriver, HeadcountPresence, durable, saveRoom } from "headcount/colyseus";

import { NODE_OPTIONS, until } from "./support.mjs";

const FILE = new URL("left.data", import.meta.url);

/** Starts this process's only server, with a version for each name. `restored` has the gold of each restored room. */
async function startServer(dataDir, versions) {
  const restored = {};
  class Vault extends Room {
    autoDispose = false;
    gold = 0;

    onRestoreRoom() {
      restored[this.roomName] = this.gold;
    }
  }
  const presence = new HeadcountPresence({ ...NODE_OPTIONS, name: "a", dataDir });
  const server = new Server({ greet: false, gracefullyShutdown: false, transport: new WebSocketTransport(), presence, driver: new HeadcountDriver(presence) });
  for (const [name, snapshotVersion] of Object.entries(versions)) {
    server.define(name, durable(Vault, { matchMaker, fields: ["gold"], snapshotVersion, earlyTakeover: true, hookTimeout: 60_000, leaveOnDrop: false }));
  }
  await server.listen(0, "127.0.0.1");
  return { restored, stop: () => server.gracefullyShutdown(false) };
}

export async function write(dataDir) {
  const versions = { lower: 2, same: 2, higher: 2 };
  const { stop } = await startServer(dataDir, versions);
  for (const name of Object.keys(versions)) {
    const room = matchMaker.getLocalRoomById((await matchMaker.createRoom(name, {})).roomId);
    room.gold = 7;
    await saveRoom(room);
  }
  await stop();
  fs.copyFileSync(path.join(dataDir, "a/data"), FILE);
}

test("a room of the release is restored only with at least its snapshot's version", async (t) => {
  const dataDir = fs.mkdtempSync(path.join(os.tmpdir(), "headcount-"));
  fs.mkdirSync(path.join(dataDir, "a"));
  fs.copyFileSync(FILE, path.join(dataDir, "a/data"));
  const { restored, stop } = await startServer(dataDir, { lower: 1, same: 2, higher: 3 });
  t.after(async () => {
    await stop();
    fs.rmSync(dataDir, { recursive: true, maxRetries: 5 });
  });
  await until(() => "same" in restored && "higher" in restored);
  // The three would be restored at about the same time.
  await sleep(500);
  assert.deepEqual(restored, { same: 7, higher: 7 });
});
