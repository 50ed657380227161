// Three Colyseus servers, each on its own node, and players using the real SDK. The tests depend on their order.
import assert from "node:assert/strict";
import { after, before, describe, test } from "node:test";

import { Client } from "@colyseus/sdk";

import { USER, startNodes, stopAll } from "../nodes.mjs";
import { freePorts } from "../ports.mjs";
import { startServer } from "../servers.mjs";
import { until } from "../until.mjs";

const SEATS = 6;

// In seconds. Colyseus creates a second room if the first takes longer than this (default 0.5). A request that misses
// the first room's announcement waits this long, with Redis too.
process.env.COLYSEUS_MAX_CONCURRENT_CREATE_ROOM_WAIT_TIME = "4";
// In milliseconds. Colyseus removes the rooms of a server that does not reply in this time (default 2,000).
process.env.COLYSEUS_PRESENCE_SHORT_TIMEOUT = "4000";

const distinct = (values) => [...new Set(values)].sort();
const roomIds = (rooms) => distinct(rooms.map(({ roomId }) => roomId));
const processIds = (servers) => distinct(servers.map(({ processId }) => processId));

describe("Colyseus with its Redis presence and driver", () => {
  let nodes, servers;

  const join = async (server, map) => {
    const room = await new Client(server.url).joinOrCreate("game", { map });
    room.reconnection.enabled = false;
    return room;
  };
  /** Joins `count` players concurrently across the servers, expects them in one room, and returns their connections. */
  const race = async (asked, map, count = SEATS) => {
    const players = await Promise.all(Array.from({ length: count }, (_, at) => join(asked[at % asked.length], map)));
    assert.equal(roomIds(players).length, 1, `the rooms of ${map}`);
    return players;
  };
  const allList = async (asked, conditions, expected) => {
    for (const server of asked) await until(async () => roomIds(await server.ask("rooms", conditions)), expected);
  };

  before(async () => {
    nodes = await startNodes(3);
    // Colyseus must know its public address before it listens, so it cannot leave the port to the system.
    const ports = await freePorts(3);
    const script = new URL("server.mjs", import.meta.url);
    const start = ({ host, port }, at) =>
      startServer(script, { redis: { host, port, ...USER }, port: ports[at], seats: SEATS });
    servers = await Promise.all(nodes.map(start));
  });
  after(() => stopAll([...(servers ?? []), ...nodes]));

  test("each server discovers the others", async () => {
    for (const server of servers) await until(() => server.ask("processes"), processIds(servers));
  });

  test("concurrent joins on three servers create one room for each map", async () => {
    const players = await Promise.all(["desert", "forest", "sea"].map((map) => race(servers, map)));
    assert.equal(roomIds(players.flat()).length, 3);
    await allList(servers, {}, roomIds(players.flat()));
  });

  test("when a room is full, the next players share a new one", async () => {
    await allList(servers, { locked: false }, []);
    const players = await race(servers, "desert");
    const received = players.map((player) => new Promise((resolve) => player.onMessage("said", resolve)));
    players[0].send("say", "hello");
    assert.deepEqual(await Promise.all(received), Array(SEATS).fill("hello"));
    for (const server of servers) await until(async () => (await server.ask("rooms", { map: "desert" })).length, 2);
  });

  test("each server can call each room", async () => {
    const rooms = await servers[0].ask("rooms", {});
    assert.equal(rooms.length, 4);
    for (const { roomId, processId } of rooms) {
      for (const server of servers) {
        assert.deepEqual(await server.ask("describe", roomId), { processId, players: SEATS });
      }
    }
  });

  test("matchmaking continues after a node and its server are killed", async () => {
    const { roomId: lost } = await join(servers[0], "moon");
    await allList(servers, { map: "moon" }, [lost]);
    const [{ processId }] = await servers[0].ask("rooms", { map: "moon" });
    const dead = servers.findIndex((server) => server.processId === processId);
    const survivors = servers.toSpliced(dead, 1);
    await stopAll([nodes[dead], servers[dead]]);

    // Colyseus tries the dead server's room, times out, and removes that server's listings.
    const players = await race(survivors, "moon", 4);
    assert.notEqual(players[0].roomId, lost);
    await allList(survivors, { map: "moon" }, roomIds(players));
    await allList(survivors, { processId }, []);
    for (const server of survivors) await until(() => server.ask("processes"), processIds(survivors));

    const [{ roomId }] = await race(survivors, "river");
    for (const server of survivors) assert.equal((await server.ask("describe", roomId)).players, SEATS);
  });
});
