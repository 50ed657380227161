// `0.1.5/npm/left.data`: a server that shut down gracefully. It holds a matchmade room of ann and bob, with a message
// for the absent bob, and the followed ticket of cat and dan. `left.json` has the reservations that the clients kept.
import assert from "node:assert/strict";
import { after, before, describe, test } from "node:test";

import { ClientState, Room, Server, matchMaker } from "@colyseus/core";
import { Client } from "@colyseus/sdk";
import { WebSocketTransport } from "@colyseus/ws-transport";
import { HeadcountDriver, HeadcountPresence, durable, matchmade } from "headcount/colyseus";

import { NODE_OPTIONS, dataDirWith, readJson, until } from "./support.mjs";

/** Starts this process's only server. `log` lists the calls of the room's hooks. */
async function startServer(dataDir) {
  const log = [];
  class Battle extends Room {
    seatReservationTimeout = 3600;
    messages = {
      say: (_, text) => this.broadcast("said", text),
      who: (client) =>
        client.send(
          "players",
          Object.fromEntries(
            this.clients.map(({ auth, state }) => [
              auth.player,
              state === ClientState.RECONNECTING ? "absent" : "present",
            ]),
          ),
        ),
    };

    onRestoreRoom() {
      log.push(`restored with ${this.clients.map(({ auth }) => auth.player)}`);
    }

    onJoin({ auth }) {
      log.push(`${auth.player} joins`);
    }

    onReconnect({ auth }) {
      log.push(`${auth.player} returns`);
    }
  }
  const presence = new HeadcountPresence({ ...NODE_OPTIONS, name: "a", dataDir });
  const node = await presence.node;
  const matchmaking = node.matchmaking("battle");
  const transport = new WebSocketTransport({ pingMaxRetries: 100 });
  const server = new Server({
    greet: false,
    gracefullyShutdown: false,
    transport,
    presence,
    driver: new HeadcountDriver(presence),
  });
  server.define(
    "battle",
    durable(matchmade(Battle, { matchMaker, matchmaking }), {
      matchMaker,
      reconnectionTimeout: 3_600_000,
      handoverTimeout: 60_000,
      moveAfterStall: 600_000,
    }),
  );
  await server.listen(0, "127.0.0.1");
  return {
    node,
    log,
    url: `http://127.0.0.1:${transport.server.address().port}`,
    stop: () => server.gracefullyShutdown(false),
  };
}

/** Joins or returns to a match, and keeps the last message of each type in `heard`. */
async function enter(url, reservation) {
  const room = await new Client(url).consumeSeatReservation(reservation);
  const heard = {};
  room.reconnection.enabled = false;
  room.onError(() => {});
  room.onMessage("*", (type, message) => (heard[type] = message));
  return { room, heard };
}

const untilPlayers = ({ room, heard }, bob) =>
  until(() => (room.send("who"), heard.players?.ann === "present" && heard.players.bob === bob));

describe("a server that starts with the stored data", () => {
  let server;
  before(async () => {
    server = await startServer(dataDirWith("0.1.5/npm/left.data"));
  });
  after(() => server.stop());

  test("lets the players return with their reservations, and delivers what one has missed", async () => {
    const kept = readJson("0.1.5/npm/left.json");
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
    const followers = ["cat", "dan", "eve"].map((player) =>
      raids.follow(player, ({ state }) => (states[player] = state)),
    );
    t.after(() => followers.forEach((follower) => follower.end()));
    await raids
      .pool("co-op", 3)
      .equal("map")
      .enqueue("eve", 1200, { attributes: { map: "desert" } });
    await until(() => ["cat", "dan", "eve"].every((player) => states[player] === "matched"));
    const { players, rating, attributes, waited } = tickets.find((ticket) => ticket.players.length === 2);
    assert.deepEqual([players, rating, attributes, waited >= 5000], [["cat", "dan"], 1200, { map: "desert" }, true]);
  });
});
