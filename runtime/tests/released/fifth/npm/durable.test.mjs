// The files `left.data` and `killed.data`, which `write` made under the release c76576fe (0.1.4). Never write them anew.
//
// Each holds one durable room, of a server that shut down gracefully or was killed. The `.json` file beside it has what
// the clients kept. A stored room has no deadline, and its seats are held anew when it is restored.
import assert from "node:assert/strict";
import { fork } from "node:child_process";
import { once } from "node:events";
import fs from "node:fs";
import os from "node:os";
import path from "node:path";
import { test } from "node:test";
import { fileURLToPath } from "node:url";

import { Client } from "@colyseus/sdk";

import { until } from "./support.mjs";

const file = (name) => fileURLToPath(new URL(name, import.meta.url));

// Colyseus gives another process two seconds to reply, which a loaded machine may exceed.
process.env.COLYSEUS_PRESENCE_SHORT_TIMEOUT = "60000";

/** A process that runs `server.mjs`. */
class Process {
  #child = fork(file("server.mjs"), { serialization: "advanced" });
  #exited = once(this.#child, "exit");
  #loaded = this.#reply();

  async ask(...command) {
    await this.#loaded;
    this.#child.send(command);
    return this.#reply();
  }

  async #reply() {
    const [message] = await Promise.race([once(this.#child, "message"), this.#exited]);
    assert(Array.isArray(message), "the server has exited; see its output");
    return message[0];
  }

  async kill() {
    this.#child.kill("SIGKILL");
    await this.#exited;
  }
}

/** Keeps a client from reconnecting by itself. */
async function connected(joining) {
  const room = await joining;
  room.reconnection.enabled = false;
  room.onError(() => {});
  await until(() => room.state?.players?.has(room.sessionId));
  return room;
}

function request(room, type, replyType) {
  const reply = new Promise((resolve) => room.onMessage(replyType, resolve));
  room.send(type);
  return reply;
}

/** Ann and bob are in the room, and cat has a reserved seat. */
export async function write(ending, dataDir) {
  const server = new Process();
  const client = new Client((await server.ask("start", { name: "a", dataDir })).url);
  const ann = await connected(client.create("game", { name: "ann", map: "desert" }));
  const bob = await connected(client.joinById(ann.roomId, { name: "bob" }));
  const seat = await server.ask("reserve", ann.roomId, { name: "cat" });
  await request(ann, "play", "saved");
  const kept = { roomId: ann.roomId, ann: ann.sessionId, bob: bob.sessionId, token: ann.reconnectionToken, seat };
  await server.ask(ending === "left" ? "stop" : "save");
  await server.kill();
  fs.copyFileSync(path.join(dataDir, "a/data"), file(`${ending}.data`));
  fs.writeFileSync(file(`${ending}.json`), `${JSON.stringify(kept, null, 2)}\n`);
}

for (const ending of ["left", "killed"]) {
  test(`the room of a server that ${ending === "left" ? "left" : "was killed"} is restored whole, and moves on`, async (t) => {
    const kept = JSON.parse(fs.readFileSync(file(`${ending}.json`), "utf8"));
    const dataDir = fs.mkdtempSync(path.join(os.tmpdir(), "headcount-"));
    const [first, second] = [new Process(), new Process()];
    t.after(async () => {
      await Promise.all([first.kill(), second.kill()]);
      fs.rmSync(dataDir, { recursive: true, maxRetries: 5 });
    });
    fs.cpSync(file(`${ending}.data`), path.join(dataDir, "a/data"));

    const player = (name, score = 0) => ({ name, score, secret: `secret of ${name}` });
    const expected = {
      roomId: kept.roomId,
      options: { name: "ann", map: "desert" },
      maxClients: 3,
      metadata: { round: 2 },
      clients: 3,
      locked: true,
      state: {
        players: { [kept.ann]: player("ann", 1.5), [kept.bob]: player("bob") },
        leader: player("ann", 1.5),
        items: [{ weight: 1 }, { weight: 2, edge: "sharp" }],
        badges: ["first blood"],
      },
      classes: ["Item", "Sword"],
      cache: { bids: new Map([["ann", 2n ** 64n]]), seen: new Set([1]), at: new Date(86_400_000), bytes: Uint8Array.of(0, 255), limit: Infinity, price: { $: 5 } },
      isShared: true,
      deck: [["Sword", { weight: 3, edge: "blunt" }]],
      rung: [{ args: ["kept", 2], isRestored: true }],
    };
    const { address } = await first.ask("start", { name: "a", dataDir });
    assert.deepEqual(await until(() => first.ask("describe")), expected);

    // The clients connect to a process that forwards them.
    const client = new Client((await second.ask("start", { name: "b", seeds: [address] })).url);
    const ann = await connected(client.reconnect(kept.token));
    assert.deepEqual([ann.sessionId, await request(ann, "whoami", "you")], [kept.ann, ["ann", true]]);
    assert.deepEqual([kept.ann, kept.bob].map((id) => ann.state.players.get(id).secret), ["secret of ann", undefined]);
    const cat = await connected(client.consumeSeatReservation(kept.seat));
    assert.deepEqual(await request(cat, "whoami", "you"), ["cat", true]);

    await first.ask("stop");
    expected.state.players[kept.seat.sessionId] = player("cat");
    assert.deepEqual(await until(() => second.ask("describe")), expected);
  });
}
