// The file `left.data`, which `write` made under the release d810fc1e (0.1.5). Never write it anew.
//
// Its server shut down gracefully. It holds a matchmade room with a message for an absent player, and a followed ticket.
// `left.json` has the reservations that the clients kept.
import assert from "node:assert/strict";
import fs from "node:fs";
import os from "node:os";
import path from "node:path";
import { after, before, describe, test } from "node:test";
import { fileURLToPath } from "node:url";

import { Client } from "@colyseus/sdk";

import { startServer } from "./server.mjs";
import { until } from "./support.mjs";

const file = (name) => fileURLToPath(new URL(name, import.meta.url));

const CENTURY_SECONDS = 100 * 365 * 24 * 3600;

/** Joins or returns to a match, and keeps the last message of each type in `heard`. */
async function enter(url, reservation) {
  const room = await new Client(url).consumeSeatReservation(reservation);
  const heard = {};
  room.reconnection.enabled = false;
  room.onError(() => {});
  room.onMessage("*", (type, message) => (heard[type] = message));
  return { room, heard };
}

const untilPlayers = ({ room, heard }, bob) => until(() => (room.send("who"), heard.players?.ann === "present" && heard.players.bob === bob));

export async function write(dataDir) {
  const { node, matchmaking, url, stop } = await startServer(dataDir);
  const found = await Promise.all(["ann", "bob"].map((player) => matchmaking.pool("duel", 2).teams(2).queue(player, 1500)));
  const kept = { id: found[0].id, ann: found[0].reservations.ann, bob: found[1].reservations.bob };
  const [ann, bob] = [await enter(url, kept.ann), await enter(url, kept.bob)];
  await untilPlayers(ann, "present");
  bob.room.connection.close(1001);
  await untilPlayers(ann, "absent");
  ann.room.send("say", "where is bob?");
  await until(() => ann.heard.said);

  await node.matchmaking("raid").pool("co-op", 3).equal("map").enqueue(["cat", "dan"], 1200, { attributes: { map: "desert" }, waited: 5000 });
  const [ticket] = Object.keys(await node.presence.hgetall("headcount:open_tickets:1:raid:cat"));
  // These expire, and the file must outlast them.
  const keys = ["followed:1:raid:cat", "followed:1:raid:dan", "open_tickets:1:raid:cat", "open_tickets:1:raid:dan", `detached:1:raid:${ticket}`];
  for (const key of keys) assert(await node.presence.expire(`headcount:${key}`, CENTURY_SECONDS), key);
  await stop();
  fs.copyFileSync(path.join(dataDir, "a/data"), file("left.data"));
  fs.writeFileSync(file("left.json"), `${JSON.stringify(kept, null, 2)}\n`);
}

describe("a server that starts with the data of the release", () => {
  let dataDir, server;
  before(async () => {
    dataDir = fs.mkdtempSync(path.join(os.tmpdir(), "headcount-"));
    fs.cpSync(file("left.data"), path.join(dataDir, "a/data"));
    server = await startServer(dataDir);
  });
  after(async () => {
    await server.stop();
    fs.rmSync(dataDir, { recursive: true, maxRetries: 5 });
  });

  test("lets the players return with their reservations, and delivers what one has missed", async () => {
    const kept = JSON.parse(fs.readFileSync(file("left.json"), "utf8"));
    await until(() => server.log.length > 0);
    const ann = await until(() => enter(server.url, kept.ann).catch(() => undefined));
    await untilPlayers(ann, "absent");
    const bob = await enter(server.url, kept.bob);
    await untilPlayers(ann, "present");
    assert.equal(await until(() => bob.heard.said), "where is bob?");
    assert.deepEqual([ann.room.sessionId, bob.room.sessionId], [kept.ann.sessionId, kept.bob.sessionId]);
    assert.deepEqual(server.log, ["restored with ann,bob", "ann returns", "bob returns"]);
    await Promise.all([ann.room.leave(), bob.room.leave()]);
  });

  test("resumes the ticket when its players are followed", async (t) => {
    const raids = server.node.matchmaking("raid");
    let tickets;
    raids.serve({ address: "127.0.0.1:7777" }, async (assignment) => {
      tickets = assignment.tickets;
      await assignment.accept();
    });
    const states = {};
    const followers = ["cat", "dan", "eve"].map((player) => raids.follow(player, ({ state }) => (states[player] = state)));
    t.after(() => followers.forEach((follower) => follower.end()));
    await raids.pool("co-op", 3).equal("map").enqueue("eve", 1200, { attributes: { map: "desert" } });
    await until(() => ["cat", "dan", "eve"].every((player) => states[player] === "matched"));
    const { players, rating, attributes, waited } = tickets.find((ticket) => ticket.players.length === 2);
    assert.deepEqual([players, rating, attributes, waited >= 5000], [["cat", "dan"], 1200, { map: "desert" }, true]);
  });
});
