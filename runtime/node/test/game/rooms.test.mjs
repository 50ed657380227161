// Which sockets a list of rooms selects.
import assert from "node:assert/strict";
import { after, test } from "node:test";

import { Emitter } from "headcount/socket.io";

import { startNode } from "../harness/nodes.mjs";
import { until } from "../harness/until.mjs";
import { client, closeAll, news } from "../socketio/harness/cluster.mjs";
import { startServerOn, stopAll } from "../socketio/harness/servers.mjs";

const PLAYERS = ["ann", "bob", "cat"];

const a = await startNode();
const b = await startNode({}, [a]);

after(async () => {
  closeAll();
  await stopAll();
  for (const node of [a, b]) node.kill();
});

const idsOf = async (selection) => (await selection.sockets()).map(({ id }) => id).sort();

/** Connects the players to alternate nodes, in a namespace for this test. */
async function connectPlayers({ name }) {
  const sides = await Promise.all([a, b].map((node) => node.rooms(`/${name}`)));
  const received = PLAYERS.map(() => []);
  const sockets = PLAYERS.map((id, at) => sides[at % 2].connect(id, { packet: (text) => received[at].push(text) }));
  await until(() => idsOf(sides[0]), PLAYERS);
  return { rooms: sides[0], sockets, received };
}

for (const [select, expected] of [
  [(rooms) => rooms, PLAYERS],
  [(rooms) => rooms.to(), []],
  [(rooms) => rooms.to([]), []],
  [(rooms) => rooms.to().except("ann"), []],
  [(rooms) => rooms.except("ann").to(), []],
  [(rooms) => rooms.to().to("bob").to([]), ["bob"]],
  [(rooms) => rooms.to(["ann", "bob"]), ["ann", "bob"]],
  [(rooms) => rooms.to(new Set(["ann", "bob"]), "bob"), ["ann", "bob"]],
  [(rooms) => rooms.to(Buffer.from("bob")), ["bob"]],
  [(rooms) => rooms.except().except([]), PLAYERS],
  [(rooms) => rooms.except(["ann", "bob"]), ["cat"]],
  [(rooms) => rooms.to(PLAYERS).except(new Map([["bob", 1]]).keys()), ["ann", "cat"]],
]) {
  test(`${String(select).split(" => ")[1]} selects ${expected.join(", ") || "nobody"} in each operation`, async (t) => {
    const { rooms, received } = await connectPlayers(t);
    const selection = select(rooms);
    const others = PLAYERS.filter((id) => !expected.includes(id));
    assert.deepEqual(await idsOf(selection), expected);

    await rooms.join("stayed");
    await selection.broadcast("selected");
    await selection.join("joined");
    await selection.leave("stayed");
    for (const room of ["joined", "stayed"]) await rooms.to(room).broadcast(room);
    await until(
      () => received,
      PLAYERS.map((id) => (expected.includes(id) ? ["selected", "joined"] : ["stayed"])),
    );

    await selection.disconnect();
    await until(() => idsOf(rooms), others);
  });
}

test("a socket and a selection join and leave each room of a list", async (t) => {
  const { rooms, sockets } = await connectPlayers(t);
  const ann = rooms.to("ann");
  const joined = async () => (await ann.sockets())[0].rooms;
  for (const target of [sockets[0], ann]) {
    await target.join(["blue", 7], "red");
    await target.join([]);
    await target.leave([]);
    assert.deepEqual(await joined(), ["7", "blue", "red"]);
    await target.leave(new Set(["blue", "red"]), [7]);
    assert.deepEqual(await joined(), []);
  }
});

test("an empty list selects everyone for the Socket.IO adapter and its emitter, as in Socket.IO", async (t) => {
  const server = await startServerOn(a, { closeDelay: 0 });
  const socket = await client(server);
  const emitter = await Emitter.connect({ nodes: a.me().address });
  t.after(() => emitter.close());
  server.io.to([]).emit("news", "server");
  await emitter.to([]).emit("news", "emitter");
  await until(() => news(socket), ["server", "emitter"]);
});
