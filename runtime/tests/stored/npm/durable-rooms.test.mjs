// `left.data` and `killed.data` of 0.1.3, 0.1.4 and 0.1.9: one durable room each, of a server that shut down gracefully
// or was killed. The `.json` file beside each has what the clients kept.
//
// Ann and bob are in the room, and cat has a reserved seat. Ann has sent `play` to `durable-server.mjs`, whose fields
// and timers 0.1.3 lacked. A stored room has no deadline, and its seats are held anew when it is restored.
import assert from "node:assert/strict";
import { fork } from "node:child_process";
import { once } from "node:events";
import { test } from "node:test";

import { Client } from "@colyseus/sdk";

import { dataDirWith, readJson, until } from "./support.mjs";

// Colyseus gives another process two seconds to reply, which a loaded machine may exceed.
process.env.COLYSEUS_PRESENCE_SHORT_TIMEOUT = "60000";

/** A process that runs `durable-server.mjs`. */
class Process {
  #child = fork(new URL("durable-server.mjs", import.meta.url), { serialization: "advanced" });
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

const FIXTURES = ["0.1.3", "0.1.4", "0.1.9"].flatMap((version) =>
  ["left", "killed"].map((ending) => [version, ending]),
);

for (const [version, ending] of FIXTURES) {
  test(`the room of a server of ${version} that ${ending === "left" ? "left" : "was killed"} is restored whole, and moves on`, async (t) => {
    const kept = readJson(`${version}/npm/${ending}.json`);
    const dataDir = dataDirWith(`${version}/npm/${ending}.data`);
    const hasFields = version !== "0.1.3";
    const [first, second] = [new Process(), new Process()];
    t.after(() => Promise.all([first.kill(), second.kill()]));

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
      cache: {
        bids: new Map([["ann", 2n ** 64n]]),
        seen: new Set([1]),
        at: new Date(86_400_000),
        bytes: Uint8Array.of(0, 255),
        limit: Infinity,
        price: { $: 5 },
      },
      isShared: true,
      deck: hasFields ? [["Sword", { weight: 3, edge: "blunt" }]] : [],
      rung: hasFields ? [{ args: ["kept", 2], isRestored: true }] : [],
    };
    const { address } = await first.ask("start", { name: "a", dataDir });
    assert.deepEqual(await until(() => first.ask("describe", expected.rung.length)), expected);

    // The clients connect to a process that forwards them.
    const client = new Client((await second.ask("start", { name: "b", seeds: [address] })).url);
    const ann = await connected(client.reconnect(kept.token));
    assert.deepEqual([ann.sessionId, await request(ann, "whoami", "you")], [kept.ann, ["ann", true]]);
    assert.deepEqual(
      [kept.ann, kept.bob].map((id) => ann.state.players.get(id).secret),
      ["secret of ann", undefined],
    );
    const cat = await connected(client.consumeSeatReservation(kept.seat));
    assert.deepEqual(await request(cat, "whoami", "you"), ["cat", true]);

    await first.ask("stop");
    expected.state.players[kept.seat.sessionId] = player("cat");
    assert.deepEqual(await until(() => second.ask("describe", expected.rung.length)), expected);
  });
}
