// Three Colyseus servers, each at its own node, and players with the real SDK. The tests follow each other.
import assert from "node:assert/strict";
import { once } from "node:events";
import net from "node:net";
import { after, before, describe, test } from "node:test";

import { Client } from "@colyseus/sdk";

import { USER, startNodes, stopAll } from "../nodes.mjs";
import { startServer } from "../servers.mjs";
import { until } from "../until.mjs";

const SEATS = 6;

// Seconds. Colyseus makes a second room when the first takes longer, by default half a second. A request that misses
// the news of the first room waits so long, on a Redis too.
process.env.COLYSEUS_MAX_CONCURRENT_CREATE_ROOM_WAIT_TIME = "2";

/** Colyseus must know its public address before it listens, so it cannot leave the port to the system. */
async function freePorts(count) {
  const listeners = Array.from({ length: count }, () => net.createServer().listen(0, "127.0.0.1"));
  await Promise.all(listeners.map((listener) => once(listener, "listening")));
  const ports = listeners.map((listener) => listener.address().port);
  await Promise.all(listeners.map((listener) => once(listener.close(), "close")));
  return ports;
}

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
  /** So many players ask at once, spread over the servers, and end in one room. Gives their connections. */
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
    const ports = await freePorts(3);
    const script = new URL("server.mjs", import.meta.url);
    const start = ({ host, port }, at) =>
      startServer(script, { redis: { host, port, ...USER }, port: ports[at], seats: SEATS });
    servers = await Promise.all(nodes.map(start));
  });
  after(() => stopAll([...(servers ?? []), ...nodes]));

  test("each server knows the others", async () => {
    for (const server of servers) await until(() => server.ask("processes"), processIds(servers));
  });

  test("players who ask three servers at once get one room for each map", async () => {
    const players = await Promise.all(["desert", "forest", "sea"].map((map) => race(servers, map)));
    assert.equal(roomIds(players.flat()).length, 3);
    await allList(servers, {}, roomIds(players.flat()));
  });

  test("when a room is full, the next players get one more and hear each other in it", async () => {
    await allList(servers, { locked: false }, []);
    const players = await race(servers, "desert");
    const heard = players.map((player) => new Promise((resolve) => player.onMessage("said", resolve)));
    players[0].send("say", "hello");
    assert.deepEqual(await Promise.all(heard), Array(SEATS).fill("hello"));
    for (const server of servers) await until(async () => (await server.ask("rooms", { map: "desert" })).length, 2);
  });

  test("each server calls each room", async () => {
    const rooms = await servers[0].ask("rooms", {});
    assert.equal(rooms.length, 4);
    for (const { roomId, processId } of rooms) {
      for (const server of servers) {
        assert.deepEqual(await server.ask("describe", roomId), { processId, players: SEATS });
      }
    }
  });

  test("matchmaking goes on after a node and its server are killed", async () => {
    const { roomId: lost } = await join(servers[0], "moon");
    await allList(servers, { map: "moon" }, [lost]);
    const [{ processId }] = await servers[0].ask("rooms", { map: "moon" });
    const dead = servers.findIndex((server) => server.processId === processId);
    const living = servers.toSpliced(dead, 1);
    await stopAll([nodes[dead], servers[dead]]);

    // Colyseus tries the dead server's room, finds that the server does not answer, and takes its rooms off the list.
    const players = await race(living, "moon", 4);
    assert.notEqual(players[0].roomId, lost);
    await allList(living, { map: "moon" }, roomIds(players));
    await allList(living, { processId }, []);
    for (const server of living) await until(() => server.ask("processes"), processIds(living));

    const [{ roomId }] = await race(living, "river");
    for (const server of living) assert.equal((await server.ask("describe", roomId)).players, SEATS);
  });
});
