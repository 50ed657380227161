// `0.1.6/npm/left.data`: a server that shut down gracefully. It holds a durable room of each name below, with 7 gold
// and `snapshotVersion` 2.
import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { Room, Server, matchMaker } from "@colyseus/core";
import { WebSocketTransport } from "@colyseus/ws-transport";
import { HeadcountDriver, HeadcountPresence, durable } from "headcount/colyseus";

import { NODE_OPTIONS, dataDirWith, until } from "./support.mjs";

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
  const server = new Server({
    greet: false,
    gracefullyShutdown: false,
    transport: new WebSocketTransport(),
    presence,
    driver: new HeadcountDriver(presence),
  });
  for (const [name, snapshotVersion] of Object.entries(versions)) {
    server.define(
      name,
      durable(Vault, {
        matchMaker,
        fields: ["gold"],
        snapshotVersion,
        hookTimeout: 60_000,
        leaveOnDrop: false,
      }),
    );
  }
  await server.listen(0, "127.0.0.1");
  return { restored, stop: () => server.gracefullyShutdown(false) };
}

test("a stored room is restored only with at least its snapshot's version", async (t) => {
  const dataDir = dataDirWith("0.1.6/npm/left.data");
  const { restored, stop } = await startServer(dataDir, { lower: 1, same: 2, higher: 3 });
  t.after(stop);
  await until(() => "same" in restored && "higher" in restored);
  // The three would be restored at about the same time.
  await sleep(500);
  assert.deepEqual(restored, { same: 7, higher: 7 });
});
