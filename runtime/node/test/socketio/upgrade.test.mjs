// A rolling upgrade from release 0.1.5, the oldest that can run beside this one.
import assert from "node:assert/strict";
import { after, afterEach, before, describe, test } from "node:test";

import { Emitter } from "headcount/socket.io";

import { NODE_OPTIONS, waitForReplication } from "../harness/nodes.mjs";
import { TIMEOUT, until } from "../harness/processes.mjs";
import { client, closeAll, dropConnection, news, range, reconnect } from "./harness/cluster.mjs";
import { buildRelease, skipWithout } from "./harness/release.mjs";
import { startServer, startServerOn, stopAll, synchronize } from "./harness/servers.mjs";

const COMMIT = "d810fc1e";
const skip = skipWithout(COMMIT);
const recovery = { connectionStateRecovery: {} };

describe("with a server of 0.1.5", { skip }, () => {
  let released, oldNode;
  before(() => (released = buildRelease(COMMIT)));
  after(() => released.remove());
  afterEach(async () => {
    closeAll();
    await stopAll();
    oldNode.kill();
  });

  /** Starts an old server that has already sent a packet, and two new ones. Each gets a client in the room `red`. */
  async function startMixed(overrides) {
    const options = { ...overrides, connection: (socket) => socket.join("red") };
    oldNode = await released.Node.start({ ...NODE_OPTIONS, name: "old", seeds: [] });
    await oldNode.ready();
    const servers = [await startServerOn(oldNode, { ...options, create: released.createAdapter })];
    await synchronize(...servers);
    servers[0].io.emit("news", "before the upgrade");
    for (const name of ["one", "two"]) servers.push(await startServer(name, servers, options));
    await synchronize(...servers);
    const sockets = await Promise.all(servers.map((server) => client(server)));
    await synchronize(...servers);
    // With `toMembersOnly`, a sender must know the members of a room.
    for (const { node } of servers) await waitForReplication(node);
    return { servers, sockets };
  }

  for (const [name, options] of Object.entries({
    "by default": {},
    "with recovery": recovery,
    "with toMembersOnly": { toMembersOnly: true },
  })) {
    test(
      `all servers receive everything from servers and emitters of both versions, ${name}`,
      TIMEOUT,
      async (context) => {
        const warnings = context.mock.method(process, "emitWarning");
        const { servers, sockets } = await startMixed(options);
        const emitters = await Promise.all(
          [released.Emitter, Emitter].flatMap((type) =>
            servers.slice(0, 2).map(({ node }) => type.connect({ nodes: [node.me().address] })),
          ),
        );
        context.after(() => emitters.forEach((emitter) => emitter.close()));
        let [sent, events] = [0, 0];
        for (const { io } of servers) io.on("reload", () => events++);
        for (const sender of [...servers.map(({ io }) => io), ...emitters]) {
          const calls = range(20).flatMap(() => [
            sender.to("empty").emit("news", "unwanted"),
            sender.to("red").emit("news", sent++, Buffer.from("bytes")),
          ]);
          await Promise.all([...calls, sender.serverSideEmit("reload")]);
          for (const socket of sockets) await until(() => news(socket), range(sent));
        }
        await until(() => events, 2 * servers.length + 3 * emitters.length);
        for (const { received } of sockets) assert.ok(received.every(([, , bytes]) => String(bytes) === "bytes"));
        assert.deepEqual(
          warnings.mock.calls.map((call) => call.arguments[0]),
          [],
        );
      },
    );
  }

  test("a client recovers in both directions, and when the old server leaves", TIMEOUT, async () => {
    const {
      servers: [old, one, two],
      sockets: [socket],
    } = await startMixed(recovery);
    let sent = 0;
    old.io.emit("news", sent++);
    for (const [target, sender] of [
      [one, old],
      [old, one],
      [two, old],
    ]) {
      await until(() => news(socket), range(sent));
      await dropConnection(socket);
      range(5).forEach(() => sender.io.to("red").emit("news", sent++));
      await synchronize(old, one, two);
      if (target === two) await old.end().then(() => oldNode.leave());
      await reconnect(socket, target);
      assert.equal(socket.recovered, true);
    }
    await until(() => news(socket), range(sent));
    assert.deepEqual([one.losses(), two.losses()], [0, 0]);
  });
});
