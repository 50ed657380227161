// Matchmaking for dedicated servers and Colyseus rooms.
import assert from "node:assert/strict";
import { test } from "node:test";

import { Room, Server, matchMaker } from "@colyseus/core";
import { Client } from "@colyseus/sdk";
import { WebSocketTransport } from "@colyseus/ws-transport";
import { Node } from "headcount";
import { HeadcountDriver, HeadcountPresence, matchOf, matchmade } from "headcount/colyseus";

import { NODE_OPTIONS, until } from "./support.mjs";

test("a party passes a ready check, and gets a dedicated server and a result", async (t) => {
  const node = await Node.start({ ...NODE_OPTIONS, zone: "eu/a" });
  t.after(() => node.leave());
  const matchmaking = node.matchmaking("arena");
  let match;
  matchmaking.serve({ address: "127.0.0.1:7777", capacity: 8, attributes: { region: "eu" } }, async ({ accept }) => {
    match = await accept({ ann: "one", bob: "two" });
  });
  const party = ["ann", "bob"];
  const followers = party.map((player) => matchmaking.follow(player, ({ state }) => state === "readyCheck" && matchmaking.accept(player)));

  const found = await matchmaking.pool("co-op", 2).equal("region").readyCheck(60_000).queue(party, 1500, { attributes: { region: "eu" } });
  assert.deepEqual([found.address, found.reservations], ["127.0.0.1:7777", { ann: "one", bob: "two" }]);
  await (await until(() => match)).finish({ score: 3 });
  await until(() => matchmaking.status("bob").state === "finished");
  assert.deepEqual(matchmaking.result(found.id), { score: 3 });
  for (const follower of followers) follower.end();
});

test("a queue creates a Colyseus room, and reserves its seats", async (t) => {
  class Battle extends Room {
    seatReservationTimeout = 3600;

    onCreate({ match }) {
      this.onMessage("surrender", ({ auth }) => matchOf(this).finish({ loser: auth.player, winners: match.teams[1 - auth.team] }));
    }
  }
  const presence = new HeadcountPresence(NODE_OPTIONS);
  const matchmaking = (await presence.node).matchmaking("battle");
  const transport = new WebSocketTransport({ pingMaxRetries: 100 });
  const server = new Server({ greet: false, gracefullyShutdown: false, transport, presence, driver: new HeadcountDriver(presence) });
  server.define("battle", matchmade(Battle, { matchMaker, matchmaking, capacity: 5 }));
  await server.listen(0, "127.0.0.1");
  t.after(() => server.gracefullyShutdown(false));

  const client = new Client(`http://127.0.0.1:${transport.server.address().port}`);
  const join = async (player) => {
    const { reservations } = await matchmaking.pool("duel", 2).teams(2).queue([player], 1500);
    return client.consumeSeatReservation(reservations[player]);
  };
  const [ann, bob] = await Promise.all([join("ann"), join("bob")]);
  ann.send("surrender");
  assert.deepEqual(await until(() => matchmaking.status("bob").result), { loser: "ann", winners: ["bob"] });
  await Promise.all([ann.leave(), bob.leave()]);
});
