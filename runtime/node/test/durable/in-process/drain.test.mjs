// Draining. It has a file of its own, because a process cannot stop draining.
import assert from "node:assert/strict";
import { test } from "node:test";

import { LobbyRoom, Room, matchMaker } from "@colyseus/core";
import { drainRooms } from "headcount/colyseus";

import { create, join } from "./local.mjs";

test("draining waits for a game, but not for a lobby", async () => {
  const lobby = await create(LobbyRoom);
  const game = await create(class extends Room {}, { capacity: Infinity });
  await Promise.all([join(lobby), join(game)]);
  let isDrained = false;
  const drained = drainRooms(matchMaker).then(() => (isDrained = true));
  await join(game);
  assert.equal(isDrained, false);
  await game.disconnect();
  await drained;
  assert.equal(matchMaker.getLocalRoomById(lobby.roomId), lobby);
});
